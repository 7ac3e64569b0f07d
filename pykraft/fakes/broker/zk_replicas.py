"""What a controller has sent to a simulated ZooKeeper-mode broker, and the usual answers to it."""

from __future__ import annotations

from pykraft.protocol.api import ApiKey, release_apis
from pykraft.protocol.message import Message
from pykraft.protocol.messages.api_versions_response import ApiVersion, ApiVersionsResponseData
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

SERVED = (ApiKey.LEADER_AND_ISR, ApiKey.STOP_REPLICA, ApiKey.UPDATE_METADATA, ApiKey.API_VERSIONS)
_TOPIC_IDS_FROM = 5
"""The version of LeaderAndIsr that answers by topic id. Source: LeaderAndIsrResponse.json."""
_DELETED = -2
"""The leader of a partition that is being deleted. Source: LeaderAndIsr.scala."""


class SimulatedReplicas:
    """Applies LeaderAndIsr, UpdateMetadata and StopReplica.

    `partitions` has the latest state of each replica by (topic, partition), `leaders` what every broker is sent about
    all partitions, `live_brokers` the ids of the brokers that serve.
    """

    def __init__(self, release: str) -> None:
        self._release = release
        self.partitions: dict[tuple[str, int], LeaderAndIsrPartitionState] = {}
        self.leaders: dict[tuple[str, int], int] = {}
        self.live_brokers: frozenset[int] = frozenset()

    def answer(self, request: Message, version: int) -> Message | None:
        """Apply a request and answer it as a broker without faults does; None for one that brokers do not serve."""
        match request:
            case LeaderAndIsrRequestData():
                return self._leader_and_isr(request, version)
            case UpdateMetadataRequestData():
                return self._update_metadata(request)
            case StopReplicaRequestData():
                return self._stop_replica(request)
        return self._api_versions() if request.API_KEY == ApiKey.API_VERSIONS else None

    def _api_versions(self) -> ApiVersionsResponseData:
        offered = release_apis(self._release)
        return ApiVersionsResponseData(
            api_keys=[
                ApiVersion(api_key=key, min_version=offered[key].min_version, max_version=offered[key].max_version)
                for key in SERVED
                if key in offered
            ]
        )

    def _update_metadata(self, request: UpdateMetadataRequestData) -> UpdateMetadataResponseData:
        self.live_brokers = frozenset(broker.id for broker in request.live_brokers)
        for topic in request.topic_states:
            for state in topic.partition_states:
                key = topic.topic_name, state.partition_index
                if state.leader == _DELETED:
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
