"""Lets a simulated broker act as a ZooKeeper-mode broker, handling requests from clients and the controller."""

import json
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final
from unittest.mock import patch

from pykraft.broker.broker import SimulatedBroker
from pykraft.broker.clients import ClientService
from pykraft.core.image.model import NO_LEADER, TopicPartition
from pykraft.core.migration.propagator import LEADER_DURING_DELETE, RequestType
from pykraft.protocol.api import ApiKey, response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_topics_request import CreateTopicsRequestData
from pykraft.protocol.messages.create_topics_response import CreatableTopicResult, CreateTopicsResponseData
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrPartitionState, LeaderAndIsrRequestData
from pykraft.protocol.messages.leader_and_isr_response import (
    LeaderAndIsrPartitionError,
    LeaderAndIsrResponseData,
    LeaderAndIsrTopicError,
)
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.protocol.messages.metadata_response import (
    MetadataResponseBroker,
    MetadataResponseData,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from pykraft.protocol.messages.stop_replica_request import StopReplicaPartitionState, StopReplicaRequestData
from pykraft.protocol.messages.stop_replica_response import StopReplicaPartitionError, StopReplicaResponseData
from pykraft.protocol.messages.update_metadata_request import (
    UpdateMetadataBroker,
    UpdateMetadataPartitionState,
    UpdateMetadataRequestData,
    UpdateMetadataTopicState,
)
from pykraft.protocol.messages.update_metadata_response import UpdateMetadataResponseData
from pykraft.protocol.uuids import Uuid, random_uuid
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.ops import ensure_paths, get_data
from pykraft.zookeeper.port import Create

CONTROLLER_EPOCH: Final = 1
"""The epoch in which the simulated broker is itself the ZooKeeper-mode controller."""


@asynccontextmanager
async def zookeeper_session(zookeeper: FakeZooKeeper, broker_id: int) -> AsyncIterator[None]:
    """Register a broker in ZooKeeper as both broker and controller, and keep its session open within the block."""
    port = zookeeper.connect()
    try:
        await ensure_paths(port, paths.PERSISTENT_PATHS)
        leader = {"version": 2, "brokerid": broker_id, "timestamp": "1", "kraftControllerEpoch": -1}
        znodes = {
            paths.CONTROLLER_EPOCH: CONTROLLER_EPOCH,
            paths.CONTROLLER: leader,
            f"{paths.BROKER_IDS}/{broker_id}": {},
        }
        missing = [path for path in znodes if await get_data(port, path) is None]
        await port.multi([Create(path, json.dumps(znodes[path]).encode()) for path in missing])
        yield
    finally:
        port.close()


class ZkModeApis:
    """Adds ZooKeeper-mode request handlers to a simulated broker.

    The broker creates topics by itself until a KRaft controller takes over.
    """

    def __init__(self, broker: SimulatedBroker, clients: ClientService) -> None:
        self.broker_id = broker.broker_id
        self._manager, self.replicas = clients.replicas, clients.replicas.partitions
        self._broker, self._topic_ids, self._handlers = broker, clients.replicas.topic_ids, clients.listener.handlers
        self._random = random.Random(broker.seed)
        self._controller_epoch = CONTROLLER_EPOCH
        self._topics: dict[str, tuple[Uuid, dict[int, UpdateMetadataPartitionState]]] = {}
        self._live: list[UpdateMetadataBroker] = []
        self._has_kraft_controller = False
        clients.channel.send = partial(self._alter_partition, clients.channel.send)
        clients.forwarder.send = partial(self._forward, clients.forwarder.send)
        self._manager.isr_proposals = partial(self._isr_proposals, self._manager.isr_proposals)
        self._handlers |= {
            ApiKey.METADATA: self._metadata,
            ApiKey.CREATE_TOPICS: self._create_topics,
            ApiKey.UPDATE_METADATA: self._update_metadata,
            ApiKey.LEADER_AND_ISR: self._leader_and_isr,
            ApiKey.STOP_REPLICA: self._stop_replica,
        }

    async def _alter_partition(self, send, connection, request, *arguments, **options):
        """Send a request, but fail AlterPartition until a KRaft controller has taken over."""
        if request.API_KEY == ApiKey.ALTER_PARTITION and not self._has_kraft_controller:
            return response_class(request.API_KEY)(error_code=ErrorCode.UNKNOWN_SERVER_ERROR)
        return await send(connection, request, *arguments, **options)

    def _isr_proposals(self, isr_proposals):
        """Return the ISR changes, also for a topic that UpdateMetadata has deleted and that awaits StopReplica."""
        with patch.dict(self._topic_ids, {replica.topic: key.topic_id for key, replica in self.replicas.items()}):
            return isr_proposals()

    async def _forward(self, send, request):
        """Forward AllocateProducerIds or Envelope, or reject it if no KRaft controller has taken over yet."""
        if not self._has_kraft_controller:
            return response_class(request.API_KEY)(error_code=ErrorCode.UNKNOWN_SERVER_ERROR)
        return await send(request)

    def _log_of(self, topic: str, index: int) -> TopicPartition | None:
        return next((key for key, held in self.replicas.items() if (held.topic, held.index) == (topic, index)), None)

    def _publish_topic_ids(self) -> None:
        self._topic_ids.clear()
        self._topic_ids |= {name: topic_id for name, (topic_id, _) in self._topics.items()}

    async def _create_topics(self, request: CreateTopicsRequestData, version: int) -> CreateTopicsResponseData:
        response = CreateTopicsResponseData()
        for topic in request.topics:
            topic_id, own = random_uuid(self._random), [self.broker_id]
            known = UpdateMetadataPartitionState(leader=self.broker_id, replicas=own, isr=own)
            self._topics[topic.name] = topic_id, dict.fromkeys(range(topic.num_partitions), known)
            self._publish_topic_ids()
            for index in range(topic.num_partitions):
                state = LeaderAndIsrPartitionState(partition_index=index, leader=self.broker_id, replicas=own, isr=own)
                self._lead_or_follow(topic.name, topic_id, state)
            response.topics.append(CreatableTopicResult(name=topic.name, topic_id=topic_id))
        return response

    async def _metadata(self, request: MetadataRequestData, version: int) -> MetadataResponseData:
        live = [
            MetadataResponseBroker(node.id, node.endpoints[0].host, node.endpoints[0].port, node.rack)
            for node in self._live
        ]
        response = MetadataResponseData(
            brokers=live or [MetadataResponseBroker(self.broker_id, "127.0.0.1", self._broker.port)]
        )
        for name in self._topics if request.topics is None else [each.name or "" for each in request.topics]:
            if name not in self._topics:
                response.topics.append(MetadataResponseTopic(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, name))
                continue
            topic_id, partitions = self._topics[name]
            found = [
                MetadataResponsePartition(
                    ErrorCode.LEADER_NOT_AVAILABLE if each.leader == NO_LEADER else ErrorCode.NONE,
                    number,
                    each.leader,
                    each.leader_epoch,
                    each.replicas,
                    each.isr,
                )
                for number, each in partitions.items()
            ]
            response.topics.append(MetadataResponseTopic(ErrorCode.NONE, name, topic_id, partitions=found))
        return response

    # -- what the controller commands ----------------------------------------------------------------------------

    def _refusal(self, request: Any) -> ErrorCode:
        if 0 <= request.broker_epoch < self._broker.epoch:
            return ErrorCode.STALE_BROKER_EPOCH
        if request.controller_epoch < self._controller_epoch:
            return ErrorCode.STALE_CONTROLLER_EPOCH
        self._controller_epoch = request.controller_epoch
        if request.is_kraft_controller:
            self._has_kraft_controller = True
            self._handlers.pop(ApiKey.CREATE_TOPICS, None)  # From now on it forwards them.
        return ErrorCode.NONE

    async def _update_metadata(self, request: UpdateMetadataRequestData, version: int) -> UpdateMetadataResponseData:
        error = self._refusal(request)
        if error:
            return UpdateMetadataResponseData(error)
        if request.type == RequestType.FULL:
            self._topics.clear()
        self._live = request.live_brokers
        for topic in request.topic_states:
            self._learn(topic)
        self._publish_topic_ids()
        return self._broker.zk_replicas.apply(request, version)

    def _learn(self, topic: UpdateMetadataTopicState) -> None:
        _, partitions = self._topics.get(topic.topic_name, (topic.topic_id, {}))
        partitions |= {each.partition_index: each for each in topic.partition_states}
        left = {number: each for number, each in partitions.items() if each.leader != LEADER_DURING_DELETE}
        self._topics[topic.topic_name] = topic.topic_id, left
        if not left:
            del self._topics[topic.topic_name]

    async def _leader_and_isr(self, request: LeaderAndIsrRequestData, version: int) -> LeaderAndIsrResponseData:
        response = LeaderAndIsrResponseData(self._refusal(request))
        if response.error_code:
            return response
        if request.type == RequestType.FULL:
            named = {
                TopicPartition(topic.topic_id, each.partition_index)
                for topic in request.topic_states
                for each in topic.partition_states
            }
            for stray in self.replicas.keys() - named:
                self._manager.remove(stray)
        for topic in request.topic_states:
            logs = (self._log_of(topic.topic_name, state.partition_index) for state in topic.partition_states)
            known = next((key.topic_id for key in logs if key), topic.topic_id)
            errors = [
                LeaderAndIsrPartitionError(
                    partition_index=each.partition_index,
                    error_code=ErrorCode.INCONSISTENT_TOPIC_ID
                    if known != topic.topic_id
                    else self._lead_or_follow(topic.topic_name, known, each),
                )
                for each in topic.partition_states
            ]
            response.topics.append(LeaderAndIsrTopicError(topic.topic_id, errors))
        return response

    def _lead_or_follow(self, topic: str, topic_id: Uuid, state: LeaderAndIsrPartitionState) -> ErrorCode:
        """Apply a partition's LeaderAndIsr state, and return the partition's error code."""
        key = TopicPartition(topic_id, state.partition_index)
        if self.broker_id not in state.replicas:
            return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        if key in self.replicas and state.leader_epoch < self.replicas[key].state.leader_epoch:
            return ErrorCode.STALE_CONTROLLER_EPOCH
        self._manager.update(key, topic, state)  # type: ignore[arg-type]  # it has the same fields
        self._manager.release_held([key])
        return ErrorCode.NONE

    async def _stop_replica(self, request: StopReplicaRequestData, version: int) -> StopReplicaResponseData:
        response = StopReplicaResponseData(self._refusal(request))
        if not response.error_code:
            response.partition_errors = [
                StopReplicaPartitionError(topic.topic_name, each.partition_index, self._stop(topic.topic_name, each))
                for topic in request.topic_states
                for each in topic.partition_states
            ]
        return response

    def _stop(self, topic: str, state: StopReplicaPartitionState) -> ErrorCode:
        key = self._log_of(topic, state.partition_index)
        replica = self.replicas.get(key)
        if replica is None:
            return ErrorCode.NONE
        if 0 <= state.leader_epoch < replica.state.leader_epoch:
            return ErrorCode.FENCED_LEADER_EPOCH
        if state.delete_partition:
            self._manager.remove(key)
        else:
            self._manager.hold([key])
        return ErrorCode.NONE
