"""Simulated brokers that serve clients: they keep records in memory, lead partitions and follow other leaders.

They do what clients and other brokers see of a KRaft broker; there are no transactions, groups, quotas and snapshots of
topics. Sources: KafkaApis.scala, AlterPartitionManager.scala, ForwardingManager.scala.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from functools import cached_property
from ipaddress import ip_address
from pathlib import Path
from typing import Any, Final, TypeAlias

import msgspec
import trio
from msgspec.structs import replace

from pykraft.controller.releases import Release
from pykraft.fakes.broker.partition import SimulatedPartition
from pykraft.fakes.broker.serving_base import SimulatedBroker
from pykraft.gate import Gate, UnansweredError
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import DIRECTORY_UNASSIGNED, PartitionRegistration, TopicPartition
from pykraft.log.errors import CorruptBatchError
from pykraft.protocol.api import ApiKey, release_apis, response_class
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.frame import decode_request, decode_request_header, encode_response
from pykraft.protocol.message import Message
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData
from pykraft.protocol.messages.alter_partition_request import (
    AlterPartitionRequestData,
    BrokerState,
    PartitionData,
    TopicData,
)
from pykraft.protocol.messages.alter_partition_response import AlterPartitionResponseData
from pykraft.protocol.messages.alter_partition_response import PartitionData as AlteredPartition
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import ApiVersion, ApiVersionsResponseData
from pykraft.protocol.messages.assign_replicas_to_dirs_request import (
    AssignReplicasToDirsRequestData,
    DirectoryData,
)
from pykraft.protocol.messages.assign_replicas_to_dirs_request import PartitionData as ReplicaData
from pykraft.protocol.messages.assign_replicas_to_dirs_request import TopicData as TopicOfReplicas
from pykraft.protocol.messages.assign_replicas_to_dirs_response import AssignReplicasToDirsResponseData
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData
from pykraft.protocol.messages.default_principal_data import DefaultPrincipalData
from pykraft.protocol.messages.envelope_request import EnvelopeRequestData
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic, ReplicaState
from pykraft.protocol.messages.fetch_response import FetchableTopicResponse, FetchResponseData
from pykraft.protocol.messages.fetch_response import PartitionData as FetchedPartition
from pykraft.protocol.messages.init_producer_id_request import InitProducerIdRequestData
from pykraft.protocol.messages.init_producer_id_response import InitProducerIdResponseData
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.protocol.messages.metadata_response import (
    MetadataResponseBroker,
    MetadataResponseData,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from pykraft.protocol.messages.produce_request import ProduceRequestData
from pykraft.protocol.messages.produce_response import (
    PartitionProduceResponse,
    ProduceResponseData,
    TopicProduceResponse,
)
from pykraft.protocol.uuids import METADATA_TOPIC_ID, Uuid
from pykraft.server.dispatch import refusal
from pykraft.server.registry import handler
from pykraft.transport import Connection, FrameError, FrameStream, KafkaRequest, connect

TICK_S: Final = 0.01
"""How often it looks whether there is something to do."""
REQUEST_TIMEOUT_S: Final = 2.0
"""As quorum.request.timeout.ms of Kafka."""
RETRY_S: Final = 0.05
FORWARDING_TIMEOUT_S: Final = 60.0
FETCH_WAIT_MS: Final = 50
FETCH_BYTES: Final = 1 << 20
_REPLICA_STATE_FROM: Final = 15
"""The version of Fetch that has the replica's id in another place. Source: FetchRequest.json."""
_EPOCHS_FROM: Final = 3
"""The version of AlterPartition that names the epochs of the brokers. Source: AlterPartitionRequest.json."""
_LOST: Final = (OSError, trio.BrokenResourceError, trio.TooSlowError, FrameError, ProtocolError, CorruptBatchError)

Answer: TypeAlias = Callable[[Any, int], Awaitable[Message]]


class ServingBroker(SimulatedBroker):
    """A simulated broker with data, which outlives a restart.

    What comes to its listener passes `gate`. Without `replicates` it does not fetch from leaders. A request that is not
    answered in `request_timeout_s` is sent again on a new connection; what a client has asked for, no longer than
    `forwarding_timeout_s`. A replica that has not caught up for `replica_lag_s` leaves the ISR. With `more_directories`
    it has others besides the one in which all replicas are.
    """

    def __post_init__(self) -> None:
        SimulatedBroker.__post_init__(self)
        self.gate = Gate()
        self.replicates = True
        self.request_timeout_s = REQUEST_TIMEOUT_S
        self.forwarding_timeout_s = FORWARDING_TIMEOUT_S
        self.replica_lag_s = 0.3
        self.more_directories: dict[Uuid, Path] = {}
        self.replicas: dict[TopicPartition, SimulatedPartition] = {}
        self.voters: dict[int, tuple[str, int]] = {}
        """The controllers that it knows by their ids, if there are several."""
        self._leader_epoch = -1
        self._unfenced = trio.Event()
        """Set once it may serve clients, in this life."""
        self._refreshed_offset = -1
        self._producer_ids: Iterator[int] = iter(())
        self._last_producer_id = -1
        self._answers: dict[ApiKey, Answer] = {
            ApiKey.API_VERSIONS: self._api_versions,
            ApiKey.METADATA: self._metadata,
            ApiKey.PRODUCE: self._produce,
            ApiKey.FETCH: self._serve_fetch,
            ApiKey.INIT_PRODUCER_ID: self._init_producer_id,
        }

    async def serve(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        self._unfenced = trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._replicate)
            nursery.start_soon(self._connected, str(self.broker_id), self._alter_isrs)
            if self.more_directories:
                nursery.start_soon(self._connected, str(self.broker_id), self._assign_directories)
            await SimulatedBroker.serve(self, task_status=task_status)
            nursery.cancel_scope.cancel()

    async def _ask(self, connection: Connection, request: Any, response: Any, version: int | None = None) -> Any:
        if isinstance(request, FetchRequestData):
            request.max_wait_ms = FETCH_WAIT_MS  # It has to be answered in time.
        elif isinstance(request, BrokerRegistrationRequestData):
            request.log_dirs += self.more_directories
        elif isinstance(request, BrokerHeartbeatRequestData):
            request.offline_log_dirs = [each for each, path in self.more_directories.items() if not path.is_dir()]
        with trio.fail_after(self.request_timeout_s):
            answer: Any = await SimulatedBroker._ask(self, connection, request, response, version)
        if isinstance(answer, BrokerHeartbeatResponseData) and not answer.error_code and not answer.is_fenced:
            self._unfenced.set()
        elif isinstance(answer, FetchResponseData) and request.topics[0].topic_id == METADATA_TOPIC_ID:
            self._follow_leader(answer)
        return answer

    def _version(self, key: int) -> int:
        if self._highest and key not in self._highest:
            raise FrameError(f"the controller has no version of API {key} that this broker has")  # It may get one.
        return SimulatedBroker._version(self, key)

    def _follow_leader(self, answer: FetchResponseData) -> None:
        """Go on at the address of the leader that an answer names. Raises FrameError where that is another one."""
        leaders = [part.current_leader for topic in answer.responses for part in topic.partitions]
        addresses = {each.node_id: (each.host, each.port) for each in answer.node_endpoints} or self.voters
        for leader in leaders:
            address = addresses.get(leader.leader_id, self.controller)
            if leader.leader_epoch > self._leader_epoch:
                self._leader_epoch = leader.leader_epoch
                if address != self.controller:
                    self.controller = address
                    raise FrameError(f"node {leader.leader_id} leads now")

    def _refresh(self) -> dict[TopicPartition, SimulatedPartition]:
        """Its replicas, as the metadata has them now."""
        if self._log.committed_offset == self._refreshed_offset:
            return self.replicas
        self._refreshed_offset = self._log.committed_offset

        def own(image: MetadataImage) -> dict[TopicPartition, PartitionRegistration]:
            return {
                TopicPartition(topic.id, number): state
                for topic in image.topics_by_name.values()
                for number, state in topic.partitions.items()
                if self.broker_id in state.replicas
            }

        states = self.read(own)
        for gone in self.replicas.keys() - states.keys():
            del self.replicas[gone]
        for key, state in states.items():
            replica = self.replicas.setdefault(key, SimulatedPartition(self.broker_id, state))
            replica.update(state, trio.current_time())
        return self.replicas

    def _topic_ids(self) -> dict[str, Uuid]:
        """The topics that it knows, by name."""
        return self.read(lambda image: {name: topic.id for name, topic in image.topics_by_name.items()})

    # -- its listener --------------------------------------------------------------------------------------------

    async def _serve_controller(self, stream: trio.SocketStream) -> None:
        """Answer requests on one connection, in order; in KRaft mode they are from clients and other brokers."""
        frames = FrameStream(stream)
        host, port = stream.socket.getpeername()[:2]
        if self.kind == "kraft":
            await self._unfenced.wait()
        with suppress(trio.BrokenResourceError, FrameError, ProtocolError):
            while (frame := await frames.read()) is not None:
                try:
                    request = KafkaRequest(frame, f"{host}:{port}", is_incoming=True)
                    await frames.write(await self.gate.pass_on(request, self._serve_request, is_incoming=True))
                except UnansweredError as fault:
                    await frames.break_off(fault)
                    return

    async def _serve_request(self, request: KafkaRequest) -> bytes:
        header = decode_request_header(request.frame)[0]
        key, version = ApiKey(header.request_api_key), header.request_api_version
        lowest, highest = self._offered().get(key, (0, -1))
        if not lowest <= version <= highest:
            if key is not ApiKey.API_VERSIONS:
                raise UnansweredError(closes=True)
            own = ApiVersion(key, lowest, highest)
            unsupported = ApiVersionsResponseData(error_code=ErrorCode.UNSUPPORTED_VERSION, api_keys=[own])
            return encode_response(key, 0, header.correlation_id, unsupported)
        if key not in self._answers:
            return await self._forward(request)
        answer = await self._answers[key](decode_request(request.frame).body, version)
        return encode_response(key, version, header.correlation_id, answer)

    def _offered(self) -> dict[ApiKey, tuple[int, int]]:
        """The versions of each API that it offers: its own, and those that its controller has."""
        offered = {}
        for key, spec in release_apis(self.release).items():
            if key in self._answers:
                offered[key] = spec.min_version, spec.max_version
            elif key in self._forwardable and self._highest.get(key, -1) >= spec.min_version:
                offered[key] = spec.min_version, self._highest[key]
        return offered

    @cached_property
    def _forwardable(self) -> frozenset[ApiKey]:
        return frozenset(key for key in Release.from_text(self.release).apis if handler(key).forwardable)

    async def _api_versions(self, request: Any, version: int) -> ApiVersionsResponseData:
        return ApiVersionsResponseData(api_keys=[ApiVersion(key, *offered) for key, offered in self._offered().items()])

    async def _metadata(self, request: MetadataRequestData, version: int) -> MetadataResponseData:
        return self.read(lambda image: _metadata(image, request))

    async def _produce(self, request: ProduceRequestData, version: int) -> ProduceResponseData:
        replicas = self._refresh()
        ids = self._topic_ids()
        answer, appended = ProduceResponseData(), []
        for topic in request.topic_data:
            topic_id = ids.get(topic.name, topic.topic_id)
            found = []
            for data in topic.partition_data:
                replica = replicas.get(TopicPartition(topic_id, data.index))
                error = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if replica is None else replica.leader_error(-1)
                part = PartitionProduceResponse(data.index, error, base_offset=-1)
                if replica is not None and not error:
                    part.base_offset = replica.log.append(data.records or b"")
                    replica.advance()
                    appended.append((replica, replica.log.end_offset, part))
                found.append(part)
            answer.responses.append(TopicProduceResponse(topic.name, topic.topic_id, found))
        if request.acks == -1:
            with trio.move_on_after(request.timeout_ms / 1000):
                while any(each.log.high_watermark < end for each, end, _ in appended):  # noqa: ASYNC110 - it is short
                    await trio.sleep(TICK_S)
            for replica, end_offset, part in appended:
                if replica.log.high_watermark < end_offset:
                    part.error_code = ErrorCode.REQUEST_TIMED_OUT
        return answer

    async def _serve_fetch(self, request: FetchRequestData, version: int) -> FetchResponseData:
        replica_id = request.replica_state.replica_id if version >= _REPLICA_STATE_FROM else request.replica_id
        ids = self._topic_ids()
        deadline_s = trio.current_time() + request.max_wait_ms / 1000
        while True:
            replicas, answer = self._refresh(), FetchResponseData()
            for topic in request.topics:
                found = []
                for wanted in topic.partitions:
                    replica = replicas.get(TopicPartition(ids.get(topic.topic, topic.topic_id), wanted.partition))
                    if replica is None:
                        found.append(FetchedPartition(wanted.partition, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION))
                    else:
                        found.append(replica.fetch(wanted, replica_id, trio.current_time()))
                answer.responses.append(FetchableTopicResponse(topic.topic, topic.topic_id, found))
            parts = [part for topic in answer.responses for part in topic.partitions]
            if trio.current_time() >= deadline_s or any(part.error_code or part.records for part in parts):
                return answer
            await trio.sleep(TICK_S)

    # -- what it asks others -------------------------------------------------------------------------------------

    async def _ask_controller(self, request: Message) -> Any:
        """The controller's answer. Raises trio.TooSlowError."""
        with trio.fail_after(self.forwarding_timeout_s):
            while True:
                with suppress(*_LOST):
                    async with connect(*self.controller, str(self.broker_id)) as connection:
                        await self._negotiate(connection)
                        response = response_class(request.API_KEY)
                        answer: Any = await SimulatedBroker._ask(self, connection, request, response)
                        if answer.error_code != ErrorCode.NOT_CONTROLLER:
                            return answer
                await trio.sleep(TICK_S)

    async def _forward(self, request: KafkaRequest) -> bytes:
        """What the controller answers to a request of a client."""
        principal = DefaultPrincipalData(type="User", name="ANONYMOUS").encode(0)
        host = ip_address(request.peer.rpartition(":")[0]).packed
        try:
            answer = await self._ask_controller(EnvelopeRequestData(request.frame, b"\0\0" + principal, host))
        except trio.TooSlowError:
            return refusal(replace(request, error=ErrorCode.REQUEST_TIMED_OUT))
        if answer.error_code == ErrorCode.UNSUPPORTED_VERSION:
            raise UnansweredError(closes=True)  # The client asks for the versions again.
        if answer.error_code:
            return refusal(replace(request, error=ErrorCode.UNKNOWN_SERVER_ERROR))
        data: bytes = answer.response_data
        return data

    async def _init_producer_id(self, request: InitProducerIdRequestData, version: int) -> InitProducerIdResponseData:
        producer_id = next(self._producer_ids, None)
        if producer_id is None:
            block = await self._ask_controller(AllocateProducerIdsRequestData(self.broker_id, self.epoch))
            if block.error_code or block.producer_id_start <= self._last_producer_id:
                return InitProducerIdResponseData(error_code=ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
            self._producer_ids = iter(range(block.producer_id_start, block.producer_id_start + block.producer_id_len))
            producer_id = next(self._producer_ids)
        self._last_producer_id = producer_id
        return InitProducerIdResponseData(producer_id=producer_id)

    async def _alter_isrs(self, connection: Connection) -> bool:
        """Ask for the ISRs that it sees as a leader, those of all partitions at once."""
        while True:
            await trio.sleep(TICK_S)
            wanted = self._wanted_isrs()
            if not wanted or self.epoch < 0:
                continue
            version = self._version(ApiKey.ALTER_PARTITION)
            epochs = self.read(lambda image: {each.id: each.epoch for each in image.brokers.values()})
            request = AlterPartitionRequestData(self.broker_id, self.epoch)
            for (topic_id, number), isr in wanted.items():
                replica = self.replicas[TopicPartition(topic_id, number)]
                replica.proposed = isr
                state = PartitionData(number, replica.state.leader_epoch, partition_epoch=replica.state.partition_epoch)
                if version >= _EPOCHS_FROM:
                    state.new_isr_with_epochs = [BrokerState(each, epochs[each]) for each in sorted(isr)]
                else:
                    state.new_isr = sorted(isr)
                request.topics.append(TopicData(topic_id=topic_id, partitions=[state]))
            answer = await self._ask(connection, request, AlterPartitionResponseData, version)
            if answer.error_code == ErrorCode.NOT_CONTROLLER:
                return True
            for topic in answer.topics:
                for part in topic.partitions:
                    if part.error_code != ErrorCode.NOT_CONTROLLER:
                        self._settle(TopicPartition(topic.topic_id, part.partition_index), part)
            if answer.error_code or any(part.error_code for topic in answer.topics for part in topic.partitions):
                await trio.sleep(RETRY_S)

    async def _assign_directories(self, connection: Connection) -> bool:
        """Say where the replicas are that the controller has in no directory yet."""
        while True:
            await trio.sleep(TICK_S)
            unknown = [
                TopicOfReplicas(key.topic_id, [ReplicaData(key.partition)])
                for key, each in self._refresh().items()
                if dict(zip(each.state.replicas, each.state.directories, strict=False)).get(self.broker_id)
                == DIRECTORY_UNASSIGNED
            ]
            if unknown and self.epoch >= 0:
                directories = [DirectoryData(self._log_dir, unknown)]
                request = AssignReplicasToDirsRequestData(self.broker_id, self.epoch, directories)
                answer = await self._ask(connection, request, AssignReplicasToDirsResponseData)
                if answer.error_code == ErrorCode.NOT_CONTROLLER:
                    return True
                await trio.sleep(RETRY_S)

    def _wanted_isrs(self) -> dict[TopicPartition, frozenset[int]]:
        """The ISRs that are to be changed."""
        live, now_s = self.live_brokers, trio.current_time()
        wanted = {
            key: replica.wanted_isr(now_s, self.replica_lag_s, live)
            for key, replica in self._refresh().items()
            if replica.is_leader and not replica.is_deposed
        }
        return {key: isr for key, isr in wanted.items() if isr != frozenset(self.replicas[key].state.isr)}

    def _settle(self, key: TopicPartition, answer: AlteredPartition) -> None:
        """Take over what the controller has agreed to; otherwise the ISR is what it was."""
        replica = self.replicas.get(key)
        if replica is not None:
            replica.is_deposed = answer.error_code == ErrorCode.NEW_LEADER_ELECTED
            replica.proposed = frozenset()
            if not answer.error_code:
                agreed = {"isr": tuple(answer.isr), "partition_epoch": answer.partition_epoch}
                replica.update(msgspec.structs.replace(replica.state, **agreed), trio.current_time())

    async def _replicate(self) -> None:
        """Fetch from the leaders of its other replicas, from one after the other."""
        while True:
            await trio.sleep(TICK_S)
            leaders = {each.state.leader for each in self._refresh().values() if not each.is_leader}
            for leader in leaders & self.live_brokers if self.replicates else ():
                with suppress(*_LOST):
                    await self._fetch_from(leader)

    async def _fetch_from(self, leader: int) -> None:
        """Fetch from a leader as long as it is one. Raises _LOST."""
        listener = self.read(lambda image: image.brokers[leader].listeners[0])
        async with connect(listener.host, listener.port, f"broker-{self.broker_id}-fetcher-0") as connection:
            offered = await self._ask(connection, ApiVersionsRequestData(), ApiVersionsResponseData, 0)
            highest = next(each.max_version for each in offered.api_keys if each.api_key == ApiKey.FETCH)
            version = min(highest, release_apis(self.release)[ApiKey.FETCH].max_version)
            while self.replicates:
                followed = {key: each for key, each in self._refresh().items() if each.state.leader == leader}
                if not followed:
                    return
                request = FetchRequestData(max_wait_ms=FETCH_WAIT_MS, min_bytes=1, max_bytes=FETCH_BYTES)
                if version >= _REPLICA_STATE_FROM:
                    request.replica_state = ReplicaState(self.broker_id, self.epoch)
                else:
                    request.replica_id = self.broker_id
                request.topics = [
                    FetchTopic(topic_id=key.topic_id, partitions=[_next_fetch(key.partition, each)])
                    for key, each in followed.items()
                ]
                answer = await self._ask(connection, request, FetchResponseData, version)
                for topic in answer.responses:
                    for part in topic.partitions:
                        followed[TopicPartition(topic.topic_id, part.partition_index)].append_fetched(part)
                if answer.error_code or any(part.error_code for topic in answer.responses for part in topic.partitions):
                    await trio.sleep(RETRY_S)


def _next_fetch(number: int, replica: SimulatedPartition) -> FetchPartition:
    return FetchPartition(
        partition=number,
        current_leader_epoch=replica.state.leader_epoch,
        fetch_offset=replica.log.end_offset,
        last_fetched_epoch=replica.log.last_epoch,
        log_start_offset=0,
        partition_max_bytes=FETCH_BYTES,
    )


def _metadata(image: MetadataImage, request: MetadataRequestData) -> MetadataResponseData:
    brokers = [
        MetadataResponseBroker(each.id, each.listeners[0].host, each.listeners[0].port, each.rack)
        for each in image.brokers.values()
        if not each.fenced
    ]
    wanted = image.topics_by_name if request.topics is None else [each.name or "" for each in request.topics]
    answer = MetadataResponseData(brokers=brokers)
    for name in wanted:
        topic = image.topics_by_name.get(name)
        if topic is None:
            answer.topics.append(MetadataResponseTopic(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, name))
            continue
        partitions = [
            MetadataResponsePartition(
                ErrorCode.LEADER_NOT_AVAILABLE if state.leader < 0 else ErrorCode.NONE,
                number, state.leader, state.leader_epoch, list(state.replicas), list(state.isr),
                [each for each in state.replicas if each not in image.brokers or image.brokers[each].fenced],
            )
            for number, state in topic.partitions.items()
        ]  # fmt: skip
        answer.topics.append(MetadataResponseTopic(ErrorCode.NONE, name, topic.id, partitions=partitions))
    return answer
