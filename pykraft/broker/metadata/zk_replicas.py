"""The metadata of an in-memory broker in ZooKeeper mode, which the controller sends to it; no IO."""

from collections.abc import Callable

from pykraft.broker.metadata.zk_metadata import ZkMetadata
from pykraft.broker.metadata.zk_replica_rules import PartitionName, ReplicaRules
from pykraft.core.migration.propagator import ControlRequest, RequestType
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrPartitionState, LeaderAndIsrRequestData
from pykraft.protocol.messages.leader_and_isr_response import (
    LeaderAndIsrPartitionError,
    LeaderAndIsrResponseData,
    LeaderAndIsrTopicError,
)
from pykraft.protocol.messages.stop_replica_request import StopReplicaRequestData
from pykraft.protocol.messages.stop_replica_response import StopReplicaPartitionError, StopReplicaResponseData
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataRequestData
from pykraft.protocol.messages.update_metadata_response import UpdateMetadataResponseData
from pykraft.protocol.uuids import Uuid

CONTROL_APIS = (ApiKey.LEADER_AND_ISR, ApiKey.STOP_REPLICA, ApiKey.UPDATE_METADATA)
_TOPIC_IDS_FROM = 5
"""The version of LeaderAndIsr whose response has topic ids. Source: LeaderAndIsrResponse.json."""


class SimulatedReplicas:
    """Applies LeaderAndIsr, UpdateMetadata and StopReplica.

    `partitions` has the latest state of each replica by (topic, partition). `logs` has the topic id of each replica on
    the disk, which outlasts a restart. `metadata` is what UpdateMetadata has told the broker. `on_change` gets a
    replica's name, its topic id and its new state, which is None for a removed replica. `on_stop` is called for a
    replica that is stopped but kept. `rules` validates each request; if it is None, every request is accepted.
    """

    def __init__(self, rules: ReplicaRules | None = None, logs: dict[PartitionName, Uuid] | None = None) -> None:
        self.partitions: dict[PartitionName, LeaderAndIsrPartitionState] = {}
        self.metadata = ZkMetadata()
        self.logs = logs or {}
        self.on_change: Callable[[PartitionName, Uuid, LeaderAndIsrPartitionState | None], None] = lambda *_: None
        self.on_stop: Callable[[PartitionName, Uuid], None] = lambda *_: None
        self._rules = rules

    @property
    def leaders(self) -> dict[PartitionName, int]:
        """The leader of every partition in the cluster."""
        topics = self.metadata.topics.values()
        return {(topic.name, number): state.leader for topic in topics for number, state in topic.partitions.items()}

    def apply(self, request: ControlRequest, version: int) -> Message:
        """Apply a request, and return the response of a healthy broker."""
        error = ErrorCode.NONE if self._rules is None else self._rules.admit(request)
        match request:
            case LeaderAndIsrRequestData():
                return self._leader_and_isr(request, version, error)
            case UpdateMetadataRequestData():
                return UpdateMetadataResponseData(error) if error else self._update_metadata(request)
            case StopReplicaRequestData():
                return StopReplicaResponseData(error) if error else self._stop_replica(request)

    def _replaces_all(self, request: LeaderAndIsrRequestData | UpdateMetadataRequestData) -> bool:
        return self._rules is not None and self._rules.knows_full_requests and request.type == RequestType.FULL

    def _update_metadata(self, request: UpdateMetadataRequestData) -> UpdateMetadataResponseData:
        self.metadata = (ZkMetadata() if self._replaces_all(request) else self.metadata).updated(request)
        return UpdateMetadataResponseData()

    def _leader_and_isr(
        self, request: LeaderAndIsrRequestData, version: int, error: ErrorCode
    ) -> LeaderAndIsrResponseData:
        if not error and self._replaces_all(request):
            self._remove_strays(request)
        topics = []
        for topic in request.topic_states:
            errors = [
                LeaderAndIsrPartitionError(
                    topic_name=topic.topic_name if version < _TOPIC_IDS_FROM else "",
                    partition_index=state.partition_index,
                    error_code=error or self._set_state(request, topic.topic_name, topic.topic_id, state),
                )
                for state in topic.partition_states
            ]
            topics.append(LeaderAndIsrTopicError(topic_id=topic.topic_id, partition_errors=errors))
        if version < _TOPIC_IDS_FROM:
            errors = [each for topic in topics for each in topic.partition_errors]
            return LeaderAndIsrResponseData(error, partition_errors=errors)
        return LeaderAndIsrResponseData(error, topics=topics)

    def _set_state(
        self, request: LeaderAndIsrRequestData, name: str, topic_id: Uuid, state: LeaderAndIsrPartitionState
    ) -> ErrorCode:
        key = name, state.partition_index
        if self._rules is not None:
            held = self.partitions.get(key)
            error = self._rules.state_error(
                name, state, topic_id, held, self.logs.get(key), is_from_kraft=request.is_kraft_controller
            )
            if error or state == held or (held is not None and state.partition_epoch < held.partition_epoch):
                return error
        if self.logs.get(key, topic_id) != topic_id:
            self._remove(key)
        self.logs[key], self.partitions[key] = topic_id, state
        self.on_change(key, topic_id, state)
        return ErrorCode.NONE

    def _remove_strays(self, request: LeaderAndIsrRequestData) -> None:
        assigned = {
            ((topic.topic_name, state.partition_index), topic.topic_id)
            for topic in request.topic_states
            for state in topic.partition_states
        }
        for key, _ in self.logs.items() - assigned:
            self._remove(key)

    def _stop_replica(self, request: StopReplicaRequestData) -> StopReplicaResponseData:
        errors = []
        for topic in request.topic_states:
            for state in topic.partition_states:
                key, rules = (topic.topic_name, state.partition_index), self._rules
                error = 0 if rules is None else rules.stop_error(state.leader_epoch, self.partitions.get(key))
                if state.delete_partition and not error:
                    self._remove(key)
                elif key in self.logs and not error:
                    self.on_stop(key, self.logs[key])
                errors.append(StopReplicaPartitionError(*key, error))
        return StopReplicaResponseData(partition_errors=errors)

    def _remove(self, key: PartitionName) -> None:
        self.partitions.pop(key, None)
        if (topic_id := self.logs.pop(key, None)) is not None:
            self.on_change(key, topic_id, None)
