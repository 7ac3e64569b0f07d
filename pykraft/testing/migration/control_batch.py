"""What ZooKeeper's controller sends the brokers. Source: ControllerChannelManager.scala (Kafka 3.9)."""

from collections.abc import Callable, Collection, Mapping
from typing import Any, Final, NamedTuple

from pykraft.broker.metadata.zk_replica_rules import PartitionName
from pykraft.core.migration.propagator import (
    LEADER_AND_ISR_VERSION,
    LEADER_DURING_DELETE,
    STOP_REPLICA_VERSION,
    UPDATE_METADATA_VERSION,
    ControlRequest,
)
from pykraft.protocol.messages import leader_and_isr_request as api
from pykraft.protocol.messages import stop_replica_request as stop
from pykraft.protocol.messages import update_metadata_request as update
from pykraft.protocol.uuids import Uuid

EPOCH_DURING_DELETE: Final = -2

type Deliver = Callable[[ControlRequest, int], None]
"""Sends a broker a request in a version, without waiting for the broker."""


class LiveBroker(NamedTuple):
    """A registered broker. `session_id` tells its starts apart."""

    session_id: int
    described: update.UpdateMetadataBroker
    deliver: Deliver


class ControlBatch:
    """Collects the LeaderAndIsr and UpdateMetadata requests of one piece of the controller's work."""

    def __init__(self, controller_id: int, epoch: int, brokers: Mapping[int, LiveBroker]) -> None:
        self._epochs: dict[str, Any] = {"controller_id": controller_id, "controller_epoch": epoch, "broker_epoch": -1}
        self._brokers = brokers
        self._metadata: dict[str, update.UpdateMetadataTopicState] = {}
        self._hosted: dict[int, dict[str, api.LeaderAndIsrTopicState]] = {each: {} for each in brokers}

    def describe(self, name: str, topic_id: Uuid, state: api.LeaderAndIsrPartitionState, *, is_marked: bool) -> None:
        """Add a partition to UpdateMetadata. Brokers forget one whose topic `is_marked` for deletion."""
        if name not in self._metadata:
            self._metadata[name] = update.UpdateMetadataTopicState(name, topic_id)
        described = update.UpdateMetadataPartitionState(
            partition_index=state.partition_index,
            leader=LEADER_DURING_DELETE if is_marked else state.leader,
            leader_epoch=state.leader_epoch,
            isr=state.isr,
            zk_version=state.partition_epoch,
            replicas=state.replicas,
        )
        self._metadata[name].partition_states.append(described)

    def command(self, name: str, topic_id: Uuid, state: api.LeaderAndIsrPartitionState) -> None:
        """Add a partition to the LeaderAndIsr of each of its live replicas."""
        for broker_id in self._hosted.keys() & state.replicas:
            if name not in (hosted := self._hosted[broker_id]):
                hosted[name] = api.LeaderAndIsrTopicState(topic_name=name, topic_id=topic_id)
            hosted[name].partition_states.append(state)

    def send(self) -> None:
        """Send every live broker its requests."""
        live = [each.described for each in self._brokers.values()]
        request = update.UpdateMetadataRequestData(
            **self._epochs, topic_states=[*self._metadata.values()], live_brokers=live
        )
        for broker_id, broker in self._brokers.items():
            if hosted := [*self._hosted[broker_id].values()]:
                broker.deliver(api.LeaderAndIsrRequestData(**self._epochs, topic_states=hosted), LEADER_AND_ISR_VERSION)
            broker.deliver(request, UPDATE_METADATA_VERSION)


def delete_replicas(epoch: int, brokers: Collection[LiveBroker], key: PartitionName) -> None:
    """Send the brokers a StopReplica that deletes a partition."""
    deleted = stop.StopReplicaTopicState(key[0], [stop.StopReplicaPartitionState(key[1], EPOCH_DURING_DELETE, True)])
    request = stop.StopReplicaRequestData(controller_epoch=epoch, broker_epoch=-1, topic_states=[deleted])
    for each in brokers:
        each.deliver(request, STOP_REPLICA_VERSION)
