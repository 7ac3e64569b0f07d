"""Shows the orchestrator what simulated brokers know and hold, without a request that a test's rule could catch."""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

from pykraft.broker.broker import clients_of
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers
from pykraft.toolkit.migration.orchestrator.following_check import LagLimits
from pykraft.toolkit.migration.orchestrator.observation.broker_views import BrokerView, PartitionKey, PartitionView

LIMITS: Final = LagLimits(in_flight_s=0, cut_off_s=1, starting_s=3, beyond_doubt_s=5)


class SimulatedViews:
    """Implements the orchestrator's `Brokers` interface by reading the simulated brokers' state directly."""

    def __init__(self, brokers: ClusterBrokers) -> None:
        self._brokers = brokers

    async def view(self, broker_id: int, topics: Sequence[str]) -> BrokerView:
        if not (broker := self._brokers[broker_id]).is_zk_broker:
            return broker.metadata_log.read(partial(_view_of_image, broker_id, topics))
        replicas = broker.zk_replicas
        metadata = replicas.metadata
        led = {key for key, state in replicas.partitions.copy().items() if state.leader == broker_id}
        partitions = {
            (name, number): PartitionView(state.leader_epoch, frozenset(state.isr), (name, number) in led)
            for name in topics
            if name in metadata.topics
            for number, state in metadata.topics[name].partitions.items()
        }
        return BrokerView(bool(metadata.brokers), metadata.has_kraft_controller, partitions)

    async def end_offsets(self, broker_id: int, leader_epochs: Mapping[PartitionKey, int]) -> dict[PartitionKey, int]:
        def read() -> dict[PartitionKey, int]:
            replicas = clients_of(self._brokers[broker_id]).replicas.partitions.values()
            return {
                key: each.log.end_of_epoch(leader_epochs[key])[1] if each.is_leader else each.log.end_offset
                for each in replicas
                if (key := (each.topic, each.index)) in leader_epochs
            }

        return self._brokers.call(read)


def _view_of_image(broker_id: int, topics: Sequence[str], image: MetadataImage) -> BrokerView:
    partitions = {
        (name, number): PartitionView(state.leader_epoch, frozenset(state.isr), state.leader == broker_id)
        for name in topics
        if name in image.topics_by_name
        for number, state in image.topics_by_name[name].partitions.items()
    }
    return BrokerView(has_metadata=True, has_kraft_controller=True, partitions=partitions)
