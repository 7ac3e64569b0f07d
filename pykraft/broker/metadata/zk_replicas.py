"""The metadata of a fake broker in ZooKeeper mode, which the controller sends to it; no IO."""

from __future__ import annotations

from pykraft.migration.propagator import LEADER_DURING_DELETE, ControlRequest
from pykraft.protocol.api import ApiKey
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

CONTROL_APIS = (ApiKey.LEADER_AND_ISR, ApiKey.STOP_REPLICA, ApiKey.UPDATE_METADATA)
_TOPIC_IDS_FROM = 5
"""The version of LeaderAndIsr whose response has topic ids. Source: LeaderAndIsrResponse.json."""


class SimulatedReplicas:
    """Applies LeaderAndIsr, UpdateMetadata and StopReplica.

    `partitions` has the latest state of each replica by (topic, partition), `leaders` the leader of every partition in
    the cluster, and `live_brokers` the ids of the live brokers.
    """

    def __init__(self) -> None:
        self.partitions: dict[tuple[str, int], LeaderAndIsrPartitionState] = {}
        self.leaders: dict[tuple[str, int], int] = {}
        self.live_brokers: frozenset[int] = frozenset()

    def apply(self, request: ControlRequest, version: int) -> Message:
        """Apply a request, and return the response of a healthy broker."""
        match request:
            case LeaderAndIsrRequestData():
                return self._leader_and_isr(request, version)
            case UpdateMetadataRequestData():
                return self._update_metadata(request)
            case StopReplicaRequestData():
                return self._stop_replica(request)

    def _update_metadata(self, request: UpdateMetadataRequestData) -> UpdateMetadataResponseData:
        self.live_brokers = frozenset(broker.id for broker in request.live_brokers)
        for topic in request.topic_states:
            for state in topic.partition_states:
                key = topic.topic_name, state.partition_index
                if state.leader == LEADER_DURING_DELETE:
                    self.leaders.pop(key, None)
                else:
                    self.leaders[key] = state.leader
        return UpdateMetadataResponseData()

    def _leader_and_isr(self, request: LeaderAndIsrRequestData, version: int) -> LeaderAndIsrResponseData:
        topics = []
        for topic in request.topic_states:
            errors = []
            for state in topic.partition_states:
                self.partitions[topic.topic_name, state.partition_index] = state
                errors.append(
                    LeaderAndIsrPartitionError(
                        topic_name=topic.topic_name if version < _TOPIC_IDS_FROM else "",
                        partition_index=state.partition_index,
                    )
                )
            topics.append(LeaderAndIsrTopicError(topic_id=topic.topic_id, partition_errors=errors))
        if version < _TOPIC_IDS_FROM:
            return LeaderAndIsrResponseData(
                partition_errors=[error for topic in topics for error in topic.partition_errors]
            )
        return LeaderAndIsrResponseData(topics=topics)

    def _stop_replica(self, request: StopReplicaRequestData) -> StopReplicaResponseData:
        errors = []
        for topic in request.topic_states:
            for state in topic.partition_states:
                if state.delete_partition:
                    self.partitions.pop((topic.topic_name, state.partition_index), None)
                errors.append(
                    StopReplicaPartitionError(topic_name=topic.topic_name, partition_index=state.partition_index)
                )
        return StopReplicaResponseData(partition_errors=errors)
