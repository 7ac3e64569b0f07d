"""A simulated controller that applies the real controller operations to a metadata image, without Raft."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

from pykraft.broker.controller_client.identity import BrokerIdentity
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.election import elect_leaders
from pykraft.core.controller.fencing import end_session, process_broker_heartbeat
from pykraft.core.controller.heartbeats import BrokerHeartbeatManager
from pykraft.core.controller.reassignment import alter_partition_reassignments
from pykraft.core.controller.registration import register_broker
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.topics import create_topics
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME
from pykraft.core.image.model import PartitionRegistration
from pykraft.protocol.messages import alter_partition_reassignments_request as reassignments
from pykraft.protocol.messages import create_topics_request as creation
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData, TopicPartitions
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.simulator.replication.world import World

CLUSTER_ID: Final = "simulated"
TOPIC: Final = "t"
_ELR: Final = "eligible.leader.replicas.version"
_CREATE_TOPICS_VERSION: Final = 7


class Controller:
    """Runs real controller operations and commits their records at once.

    Broker sessions end only through `fence`. `on_change` gets the index and previous state of each changed partition.
    """

    def __init__(
        self, world: World, config: ControllerConfig, on_change: Callable[[Mapping[int, PartitionRegistration]], None]
    ) -> None:
        self.image = MetadataImage()
        self.records: list[Any] = []
        self._world, self._config, self._on_change = world, config, on_change
        self._heartbeats = BrokerHeartbeatManager(config.broker_session_timeout_ms)
        self.enable(FEATURE_NAME, config.release.metadata_versions[-1].value)
        if any(each.name == _ELR for each in config.release.features):
            self.enable(_ELR, 1)

    def enable(self, feature: str, level: int) -> None:
        """Set the level of a feature, before the brokers start."""
        self._apply(FeatureLevelRecord(name=feature, feature_level=level))

    @property
    def partitions(self) -> Mapping[int, PartitionRegistration]:
        """The partitions of the simulation's only topic."""
        topic = self.image.topics_by_name.get(TOPIC)
        return {} if topic is None else topic.partitions

    def run[T](self, operation: Callable[[OperationContext], ControllerResult[T]]) -> T:
        """Run an operation and commit its records. Raises ApiError."""
        before, next_offset = dict(self.partitions), len(self.records)
        result = operation(
            OperationContext(
                self.image, self._config, self._heartbeats, CLUSTER_ID, next_offset, 0, 0, self._world.random
            )
        )
        for record in result.records:
            self._apply(record.message)
        if result.session is not None:
            self._heartbeats.apply(result.session, 0)
        if result.records:
            self._on_change({index: each for index, each in before.items() if self.partitions[index] is not each})
        return result.response if result.rest is None else self.run(result.rest)

    def _apply(self, record: Any) -> None:
        self.image.apply(record, len(self.records), 1)
        self.records.append(record)

    def register(self, identity: BrokerIdentity, previous_epoch: int) -> None:
        """Fence a broker's previous incarnation, register the new one, and store its epoch in `identity`."""
        self.fence(identity.id)
        request = identity.registration(previous_broker_epoch=previous_epoch)
        identity.epoch = self.run(partial(register_broker, request=request)).broker_epoch

    def heartbeat(self, identity: BrokerIdentity, *, shuts_down: bool = False) -> None:
        """Process a broker heartbeat, which unfences the broker or, with `shuts_down`, moves its leaders away."""
        self.run(partial(process_broker_heartbeat, request=identity.heartbeat_request(want_shut_down=shuts_down)))

    def fence(self, broker_id: int) -> None:
        """End a broker's session."""
        self.run(partial(end_session, broker_id=broker_id))

    def create_topic(self, assignments: Sequence[list[int]], configs: Mapping[str, str]) -> None:
        """Create the simulation's only topic."""
        topic = creation.CreatableTopic(
            TOPIC,
            -1,
            -1,
            [creation.CreatableReplicaAssignment(*each) for each in enumerate(assignments)],
            [creation.CreatableTopicConfig(*each) for each in configs.items()],
        )
        self.run(lambda ctx: create_topics(ctx, creation.CreateTopicsRequestData([topic]), _CREATE_TOPICS_VERSION))

    def reassign(self, index: int, replicas: list[int]) -> None:
        """Move a partition to other replicas, or change their order."""
        topic = reassignments.ReassignableTopic(TOPIC, [reassignments.ReassignablePartition(index, replicas)])
        request = reassignments.AlterPartitionReassignmentsRequestData(topics=[topic])
        self.run(partial(alter_partition_reassignments, request=request))

    def elect(self, index: int, *, is_unclean: bool = False) -> None:
        """Run a preferred leader election for a partition, or an unclean one."""
        request = ElectLeadersRequestData(int(is_unclean), [TopicPartitions(TOPIC, [index])])
        self.run(partial(elect_leaders, request=request))
