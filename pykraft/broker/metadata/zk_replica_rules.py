"""The rules by which Kafka's brokers in ZooKeeper mode accept or reject a controller's requests; no IO.

Source: KafkaApis.scala, ReplicaManager.scala (becomeLeaderOrFollower, stopReplicas) and LogManager.scala (Kafka 3.9).
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from pykraft.core.migration.propagator import ControlRequest
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrPartitionState
from pykraft.protocol.uuids import Uuid

type PartitionName = tuple[str, int]
UNKNOWN_BROKER_EPOCH: Final = -1


@dataclass(slots=True)
class ReplicaRules:
    """Validates LeaderAndIsr, UpdateMetadata and StopReplica requests for one incarnation of a broker.

    With `knows_full_requests`, as from Kafka 3.6.1 on, a request of type FULL replaces the broker's earlier state.
    """

    broker_id: int
    knows_full_requests: bool = True
    broker_epoch: Callable[[], int] = lambda: UNKNOWN_BROKER_EPOCH
    controller_epoch: int = -1
    allows_log: Callable[[str], bool] = lambda _topic: True
    """Whether the broker can create a log of a topic, for which it must parse the topic's config."""

    def admit(self, request: ControlRequest) -> ErrorCode:
        """Check a request's broker and controller epochs. Return the error, or adopt the controller epoch if valid."""
        if UNKNOWN_BROKER_EPOCH != request.broker_epoch < self.broker_epoch():
            return ErrorCode.STALE_BROKER_EPOCH
        if request.controller_epoch < self.controller_epoch:
            return ErrorCode.STALE_CONTROLLER_EPOCH
        self.controller_epoch = request.controller_epoch
        return ErrorCode.NONE

    def state_error(
        self,
        topic: str,
        state: LeaderAndIsrPartitionState,
        topic_id: Uuid,
        held: LeaderAndIsrPartitionState | None,
        log: Uuid | None,
        *,
        is_from_kraft: bool,
    ) -> ErrorCode:
        """Validate one partition of a LeaderAndIsr request, and return its error code.

        `held` is the broker's current state of the partition, and `log` the topic id of the replica on disk. Only a
        KRaft controller can change a partition without raising its leader epoch.
        """
        if log not in (None, topic_id):
            return ErrorCode.INCONSISTENT_TOPIC_ID
        if held is not None and state.leader_epoch < held.leader_epoch + (not is_from_kraft):
            return ErrorCode.STALE_CONTROLLER_EPOCH
        if self.broker_id not in state.replicas:
            return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        return ErrorCode.NONE if log is not None or self.allows_log(topic) else ErrorCode.UNKNOWN_SERVER_ERROR

    def stop_error(self, leader_epoch: int, held: LeaderAndIsrPartitionState | None) -> ErrorCode:
        """Return a partition's error in StopReplica. A negative epoch, as for a deleted topic, is always accepted."""
        is_stale = held is not None and 0 <= leader_epoch < held.leader_epoch
        return ErrorCode.FENCED_LEADER_EPOCH if is_stale else ErrorCode.NONE
