"""Simulated brokers without data: they register, send heartbeats, follow the metadata log and answer the controller.

For tests and benchmarks that need brokers but not their data, without a JVM: hundreds of them run in one thread. Each
sends what a real broker of its release sends. They work with pykraft and with Apache Kafka's controller, in KRaft mode
or in ZooKeeper mode, migrating. Source: BrokerLifecycleManager.scala.
"""

from __future__ import annotations

import random
import sys
import threading
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import KW_ONLY, dataclass, field
from functools import partial
from typing import Any, Final, Literal, TypeAlias, TypeVar

import trio

from pykraft.controller.releases import Release
from pykraft.errors import PykraftError, root_causes
from pykraft.fakes.background import BackgroundLoop
from pykraft.fakes.broker.followed_log import FollowedLog
from pykraft.fakes.broker.isr import expand_isrs
from pykraft.fakes.broker.zk_replicas import SimulatedReplicas
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.metadata_version import FEATURE_NAME
from pykraft.image.model import PartitionRegistration
from pykraft.log.errors import CorruptBatchError
from pykraft.protocol.api import ApiKey, api_name, release_apis, releases, response_class
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.frame import decode_request, decode_request_header, encode_response
from pykraft.protocol.message import Message
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData, Feature, Listener
from pykraft.protocol.messages.broker_registration_response import BrokerRegistrationResponseData
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic, ReplicaState
from pykraft.protocol.messages.fetch_response import FetchResponseData, PartitionData
from pykraft.protocol.messages.fetch_snapshot_request import (
    FetchSnapshotRequestData,
    PartitionSnapshot,
    SnapshotId,
    TopicSnapshot,
)
from pykraft.protocol.messages.fetch_snapshot_response import FetchSnapshotResponseData
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrPartitionState
from pykraft.protocol.metadata_topic import METADATA_TOPIC
from pykraft.protocol.uuids import METADATA_TOPIC_ID, Uuid, random_uuid
from pykraft.transport import BlockingConnection, Connection, FrameError, FrameStream, connect

HOST: Final = "127.0.0.1"
REQUEST_TIMEOUT_S: Final = 30.0
RETRY_INTERVAL_S_MIN: Final = 0.01
RETRY_INTERVAL_S_MAX: Final = 0.2
"""After errors in a row the wait doubles, from one to the other."""
HEARTBEAT_INTERVAL_S: Final = 0.5
WAIT_TIMEOUT_S: Final = 10.0
FETCH_WAIT_MS: Final = 500
OFFSET_MAX: Final = 2**63 - 1
FETCH_BYTES_MAX: Final = 8 * 1024 * 1024
SWITCH_INTERVAL_S: Final = 0.0001
"""How long a thread of Python's may run while another one waits, as long as brokers run in a thread. They and a
controller in the same process answer each other all the time; with Python's 5 ms most of it would be waiting."""

T = TypeVar("T")
ResponseT = TypeVar("ResponseT", bound=Message)
Kind: TypeAlias = Literal["kraft", "zookeeper"]
Partition: TypeAlias = LeaderAndIsrPartitionState | PartitionRegistration
"""Both have `leader`, `leader_epoch`, `isr`, `replicas` and `partition_epoch`."""
Answer: TypeAlias = Callable[[Any, Any], Message]
"""Called with a request and its usual response, both of `pykraft.protocol.messages`; returns the response to send."""
Tap: TypeAlias = Callable[[int, float, ApiKey, bytes], None]
"""Called with (broker id, monotonic time in s when its last byte was read, API, content): the frame of a controller's
request, or the record batches in an answer to Fetch."""

_FINAL: Final = {ErrorCode.INCONSISTENT_CLUSTER_ID, ErrorCode.UNSUPPORTED_VERSION, ErrorCode.INVALID_REGISTRATION}
"""Errors of a registration that no repetition changes. A real broker repeats it all the same, for a minute."""
_LOST: Final = (OSError, trio.BrokenResourceError, trio.TooSlowError, FrameError, ProtocolError, CorruptBatchError)
"""Why a broker gives up a connection and opens another one."""
_REPLICA_STATE_FROM: Final = 15
"""The version of Fetch that has the replica's id in another place. Source: FetchRequest.json."""
_DIRECTORY_FROM: Final = 17
_HIGH_WATERMARK_FROM: Final = 18


class SimulatedBrokerError(PykraftError):
    """A simulated broker cannot go on, or what a test waits for did not happen in time."""


@dataclass(slots=True, eq=False)
class SimulatedBroker:
    """One broker. `serve` runs it; `pykraft.testing.simulated_brokers` runs several, in a thread.

    Settings: `controller` is (host, port); among several `controllers` it is the one asked now, until that does not
    lead; `release` such as `3.9.1`; `kind` is `kraft`, or `zookeeper` for a broker in ZooKeeper mode that migrates.
    Without `fetches` it does not read the metadata log. With a `tap` it passes on what it receives, not decoded.

    A test may change, at any time: `silent`, with which it sends no heartbeats, and `answers`, functions by the name
    of an API (`LeaderAndIsr`) that change what it answers.

    State: `running` until it is stopped; `epoch` is -1 until it is registered; `fenced` is what the latest heartbeat
    was answered; `failure` is why it ended; `refusals` counts its refused registrations by error,
    `requests` by API what the controller sent.
    """

    broker_id: int
    cluster_id: str
    controller: tuple[str, int]
    _: KW_ONLY
    controllers: Sequence[tuple[str, int]] = ()
    release: str = "3.9.1"
    kind: Kind = "kraft"
    rack: str | None = None
    seed: int = 0
    heartbeat_interval_s: float = HEARTBEAT_INTERVAL_S
    fetches: bool = True
    tap: Tap | None = None
    silent: bool = False
    answers: dict[str, Answer] = field(default_factory=dict)
    epoch: int = -1
    fenced: bool = True
    port: int = 0
    running: bool = False
    failure: str | None = None
    refusals: Counter[str] = field(default_factory=Counter)
    requests: Counter[str] = field(default_factory=Counter)
    changed: threading.Condition = field(default_factory=threading.Condition, repr=False)
    """Notified after each change of the state; several brokers may share one."""
    _log: FollowedLog = field(init=False, repr=False)
    _replicas: SimulatedReplicas = field(init=False, repr=False)
    _highest: dict[int, int] = field(init=False, default_factory=dict, repr=False)
    """The highest version of each API that both sides have."""
    _incarnation: Uuid = field(init=False, default=b"", repr=False)
    _log_dir: Uuid = field(init=False, default=b"", repr=False)
    _random: random.Random = field(init=False, repr=False)
    _previous_epoch: int = field(init=False, default=-1, repr=False)
    _shuts_down: bool = field(init=False, default=False, repr=False)
    _is_ready: bool = field(init=False, default=False, repr=False)
    """Whether it has caught up with the metadata once, and so asks to be unfenced."""
    _due: trio.Event = field(init=False, default_factory=trio.Event, repr=False)
    """Set when the next heartbeat is not to wait for its interval."""
    _error: BaseException | None = field(init=False, default=None, repr=False)
    """What ended it, if it is not the controller's refusal."""
    _scope: trio.CancelScope = field(init=False, default_factory=trio.CancelScope, repr=False)
    _loop: BackgroundLoop | None = field(init=False, default=None, repr=False)
    _others: Sequence[SimulatedBroker] = field(init=False, default=(), repr=False)
    """The brokers in the same thread."""

    def __post_init__(self) -> None:
        release = Release.from_text(self.release)
        if self.kind == "zookeeper" and not release.has_zookeeper:
            raise ValueError(f"release {release} has no brokers in ZooKeeper mode: use one of 3.4 to 3.9")
        if self.release not in releases():
            self.release = next(known for known in releases() if known.startswith(f"{release}."))
        self._random = random.Random(f"{self.seed}/{self.broker_id}")
        self._log_dir = random_uuid(self._random)
        self._replicas = SimulatedReplicas()
        self._log = FollowedLog()

    # -- for tests, from any thread ------------------------------------------------------------------------------

    def read(self, fn: Callable[[MetadataImage], T]) -> T:
        """The result of `fn`, called with the metadata that this broker has read from the log."""
        return self._log.read(fn)

    @property
    def partitions(self) -> Mapping[tuple[str, int], Partition]:
        """The replicas on this broker by (topic, partition), as it was last informed."""
        if self.kind == "zookeeper":
            return self._replicas.partitions
        return self.read(
            lambda image: {
                (topic.name, number): state
                for topic in image.topics_by_name.values()
                for number, state in topic.partitions.items()
                if self.broker_id in state.replicas
            }
        )

    @property
    def leaders(self) -> Mapping[tuple[str, int], int]:
        """The leader of each partition of the cluster, as it was last informed; -1 for one without."""
        if self.kind == "zookeeper":
            return self._replicas.leaders
        return self.read(
            lambda image: {
                (topic.name, number): state.leader
                for topic in image.topics_by_name.values()
                for number, state in topic.partitions.items()
            }
        )

    @property
    def live_brokers(self) -> frozenset[int]:
        """The brokers that serve, as it was last informed."""
        if self.kind == "zookeeper":
            return self._replicas.live_brokers
        return self.read(lambda image: frozenset(each.id for each in image.brokers.values() if not each.fenced))

    @property
    def fetched_offset(self) -> int:
        """The offset after the last committed record that it has read."""
        return self._log.committed_offset + 1

    def wait(self, condition: Callable[[SimulatedBroker], bool], timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Wait until `condition`, called with this broker, is true. Raises SimulatedBrokerError."""
        with self.changed:
            reached = self.changed.wait_for(lambda: self.failure is not None or condition(self), timeout_s)
        if not reached or not condition(self):
            raise SimulatedBrokerError(self.failure or f"not within {timeout_s} s: {self}")

    def wait_unfenced(self, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Wait until the controller lets it serve. Raises SimulatedBrokerError."""
        self.wait(lambda _: not self.fenced, timeout_s)

    def ask(self, request: Message, timeout_s: float = REQUEST_TIMEOUT_S) -> Any:
        """Send a request as this broker, such as AlterPartition, and return the response.

        It goes out in the highest version that both sides have. Raises OSError, ProtocolError.
        """
        version = self._version(request.API_KEY)
        with BlockingConnection(*self.controller, str(self.broker_id), timeout_s) as connection:
            return connection.ask(request, version, response_class(request.API_KEY))

    def catch_up(self, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Have the leaders take it into the ISRs it is missing from, as they do after a restart once it has all data.

        Only simulated leaders of the same group do so, and only in KRaft mode. Raises SimulatedBrokerError when it is
        still missing from one after `timeout_s`.
        """
        self.wait_unfenced(timeout_s)
        end_offset = self.fetched_offset
        for leader in self._others:
            if leader is not self and leader.running:
                leader.wait(lambda each: each.fetched_offset >= end_offset, timeout_s)
                version = leader._version(ApiKey.ALTER_PARTITION)
                request = leader.read(
                    partial(expand_isrs, leader_id=leader.broker_id, broker_id=self.broker_id, version=version)
                )
                if request is not None:
                    leader.ask(request)
        self.wait(lambda _: all(self.broker_id in each.isr for each in self.partitions.values()), timeout_s)

    def create_topic(self, name: str, partitions: int = 1, replication_factor: int = 1) -> None:
        """Create a topic, as a client does that asks this broker. Raises SimulatedBrokerError when it is refused."""
        topic = CreatableTopic(name=name, num_partitions=partitions, replication_factor=replication_factor)
        answer = self.ask(CreateTopicsRequestData(topics=[topic], timeout_ms=int(WAIT_TIMEOUT_S * 1000))).topics[0]
        if answer.error_code:
            raise SimulatedBrokerError(f"topic {name}: {ErrorCode(answer.error_code).name}: {answer.error_message}")

    # -- its life ------------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start it again after `kill` or `shut_down`, with its id, port and log."""
        self._in_thread().start(self._serve_until_stopped)

    def kill(self) -> None:
        """End it as SIGKILL would: its connections close, and the controller fences it when its session has expired."""
        self._in_thread().call(self._scope.cancel)
        self.wait(lambda _: not self.running)

    def shut_down(self, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """End it as SIGTERM would: the controller moves its leaders to other brokers first.

        Raises SimulatedBrokerError when the controller does not let it go in time.
        """
        self._in_thread().call(self._begin_shutdown)
        self.wait(lambda _: not self.running, timeout_s)

    def _in_thread(self) -> BackgroundLoop:
        if self._loop is None:
            raise SimulatedBrokerError(f"broker {self.broker_id} is run by `serve`: cancel that instead")
        return self._loop

    def _begin_shutdown(self) -> None:
        self._shuts_down = True
        self._due.set()

    async def _serve_until_stopped(self, task_status: trio.TaskStatus[None]) -> None:
        """`serve` for a broker that others outlive: `failure` says why it ended."""
        try:
            await self.serve(task_status=task_status)
        except* SimulatedBrokerError:
            pass
        except* Exception as errors:
            self._error = errors
            self.failure = f"broker {self.broker_id} failed: {', '.join(map(repr, root_causes(errors)))}"
            self._notify()

    async def serve(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Listen, register and send heartbeats until cancelled, or until its controlled shutdown is over.

        Reports started once it listens. Served again, it is the same broker after a restart. Raises
        SimulatedBrokerError when the controller refuses the registration for good.
        """
        # After a clean shutdown the registration names the epoch before (KIP-966).
        self._previous_epoch = self.epoch if self._shuts_down else -1
        self._incarnation = random_uuid(self._random)
        self.epoch, self.fenced, self.failure, self.running = -1, True, None, True
        self._shuts_down = self._is_ready = False
        self._scope = trio.CancelScope()
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    listen = partial(trio.serve_tcp, self._serve_controller, self.port, host=HOST)
                    listeners: list[trio.SocketListener] = await nursery.start(listen)
                    self.port = listeners[0].socket.getsockname()[1]
                    task_status.started()
                    if self.fetches:
                        nursery.start_soon(self._connected, f"raft-client-{self.broker_id}", self._fetch)
                    await self._connected(str(self.broker_id), self._register_and_heartbeat)
                    nursery.cancel_scope.cancel()
        finally:
            self.running = False
            self._notify()

    def _notify(self) -> None:
        with self.changed:
            self.changed.notify_all()

    async def _connected(self, client_id: str, talk: Callable[[Connection], Awaitable[bool]]) -> None:
        """Call `talk` with a new connection to the controller, again and again until it returns False."""
        retry_s = RETRY_INTERVAL_S_MIN
        while True:
            begun_s, asked = trio.current_time(), self.controller
            try:
                async with connect(*asked, client_id) as connection:
                    await self._negotiate(connection)
                    if not await talk(connection):
                        return
            except _LOST:
                pass
            if self.controllers and asked == self.controller:
                self.controller = self.controllers[(self.controllers.index(asked) + 1) % len(self.controllers)]
            if trio.current_time() - begun_s > RETRY_INTERVAL_S_MAX:
                retry_s = RETRY_INTERVAL_S_MIN
            await trio.sleep(retry_s)
            retry_s = min(2 * retry_s, RETRY_INTERVAL_S_MAX)

    def _require_leader(self, error_code: int) -> None:
        """Raises ConnectionError when another one of several controllers is to be asked."""
        if self.controllers and error_code in (ErrorCode.NOT_CONTROLLER, ErrorCode.NOT_LEADER_OR_FOLLOWER):
            raise ConnectionError("this controller does not lead")

    async def _negotiate(self, connection: Connection) -> None:
        own = release_apis(self.release)
        request = ApiVersionsRequestData(client_software_name="apache-kafka-java", client_software_version=self.release)
        for version in range(own[ApiKey.API_VERSIONS].max_version, -1, -1):
            try:
                answer = await self._ask(connection, request, ApiVersionsResponseData, version)
                break
            except ProtocolError:
                # An older controller refuses the version, with an answer in version 0 (KIP-511).
                if version == 0:
                    raise
        self._highest = {
            each.api_key: min(each.max_version, own[ApiKey(each.api_key)].max_version)
            for each in answer.api_keys
            if each.api_key in own and each.min_version <= own[ApiKey(each.api_key)].max_version
        }

    def _version(self, key: int) -> int:
        highest = self._highest.get(key)
        if highest is None:
            raise SimulatedBrokerError(
                f"{api_name(key)}: broker {self.broker_id} and its controller do not both have it"
            )
        return highest

    async def _ask(
        self, connection: Connection, request: Message, response: type[ResponseT], version: int | None = None
    ) -> ResponseT:
        if version is None:
            version = self._version(request.API_KEY)
        with trio.fail_after(REQUEST_TIMEOUT_S):
            return await connection.ask(request, version, response)

    # -- registration and heartbeats -----------------------------------------------------------------------------

    async def _register_and_heartbeat(self, connection: Connection) -> bool:
        """Register, if that is to do, and send heartbeats; False after its shutdown.

        A broker that is refused its heartbeats does not register again: that needs a restart.
        """
        retry_s = RETRY_INTERVAL_S_MIN
        while True:
            self._due = trio.Event()
            wait_s = self.heartbeat_interval_s
            if self.epoch < 0:
                if self._shuts_down:
                    return False
                if await self._register(connection):
                    continue
                wait_s = retry_s
            elif not self.silent or self._shuts_down:
                was_ready = self._is_ready
                answer = await self._heartbeat(connection)
                if answer.should_shut_down:
                    return False
                if self._is_ready and not was_ready:
                    continue  # Now it asks to be unfenced.
                if answer.error_code or self._shuts_down:
                    wait_s = retry_s
                elif self.fenced and self._is_ready:
                    # A test keeps it out, and may end that soon. One that has the metadata to read first sends the next
                    # one when that is done.
                    wait_s = min(wait_s, RETRY_INTERVAL_S_MAX)
            with trio.move_on_after(wait_s):
                await self._due.wait()
            retry_s = min(2 * retry_s, RETRY_INTERVAL_S_MAX) if wait_s == retry_s else RETRY_INTERVAL_S_MIN

    async def _register(self, connection: Connection) -> bool:
        version = self._version(ApiKey.BROKER_REGISTRATION)
        request = BrokerRegistrationRequestData(
            broker_id=self.broker_id,
            cluster_id=self.cluster_id,
            incarnation_id=self._incarnation,
            listeners=[Listener(name="PLAINTEXT", host=HOST, port=self.port, security_protocol=0)],
            features=self._features(),
            rack=self.rack,
            is_migrating_zk_broker=self.kind == "zookeeper",
            log_dirs=[self._log_dir],
            previous_broker_epoch=self._previous_epoch,
        )
        answer = await self._ask(connection, request, BrokerRegistrationResponseData, version)
        self._require_leader(answer.error_code)
        error = ErrorCode(answer.error_code)
        if error is ErrorCode.NONE:
            self.epoch = answer.broker_epoch
            self._notify()
            return True
        self.refusals[error.name] += 1
        self._notify()
        if error in _FINAL:
            self.failure = f"broker {self.broker_id}: the registration was refused: {error.name}"
            raise SimulatedBrokerError(self.failure)
        return False

    def _features(self) -> list[Feature]:
        """What it supports; one in ZooKeeper mode only the metadata.version of its inter.broker.protocol.version."""
        return [
            Feature(
                each.name,
                each.max_version if self.kind == "zookeeper" and each.name == FEATURE_NAME else each.min_version,
                each.max_version,
            )
            for each in Release.from_text(self.release).features
        ]

    async def _heartbeat(self, connection: Connection) -> BrokerHeartbeatResponseData:
        version = self._version(ApiKey.BROKER_HEARTBEAT)
        request = BrokerHeartbeatRequestData(
            broker_id=self.broker_id,
            broker_epoch=self.epoch,
            # One that does not read the log counts as caught up. Its epoch would not do: when it registers again, it
            # keeps that, but has to have read the later registration.
            current_metadata_offset=self._log.committed_offset if self.fetches else OFFSET_MAX,
            want_fence=self.fetches and not self._is_ready,
            want_shut_down=self._shuts_down,
        )
        answer = await self._ask(connection, request, BrokerHeartbeatResponseData, version)
        self._require_leader(answer.error_code)
        if not answer.error_code:
            self.fenced = answer.is_fenced
            self._is_ready |= answer.is_caught_up
            self._notify()
            if self._shuts_down:
                # It may end when all the others have reported that they read of it.
                for other in self._others:
                    other._due.set()
        return answer

    # -- the metadata log ----------------------------------------------------------------------------------------

    async def _fetch(self, connection: Connection) -> bool:
        """Follow the metadata log; True when the controller cannot serve a Fetch."""
        leader_epoch = 0
        version = self._version(ApiKey.FETCH)
        log = self._log
        while True:
            wanted = FetchPartition(
                current_leader_epoch=leader_epoch,
                fetch_offset=log.end_offset,
                last_fetched_epoch=log.last_epoch,
            )
            if version >= _DIRECTORY_FROM:
                wanted.replica_directory_id = self._log_dir
            if version >= _HIGH_WATERMARK_FROM:
                wanted.high_watermark = log.high_watermark or -1
            request = FetchRequestData(
                cluster_id=self.cluster_id,
                max_wait_ms=FETCH_WAIT_MS,
                max_bytes=FETCH_BYTES_MAX,
                topics=[FetchTopic(topic_id=METADATA_TOPIC_ID, partitions=[wanted])],
            )
            if version >= _REPLICA_STATE_FROM:
                request.replica_state = ReplicaState(replica_id=self.broker_id)
            else:
                request.replica_id = self.broker_id
            answer = await self._ask(connection, request, FetchResponseData, version)
            if answer.error_code or not answer.responses:
                return True
            data = answer.responses[0].partitions[0]
            self._require_leader(data.error_code)
            asked_epoch, leader_epoch = leader_epoch, max(leader_epoch, data.current_leader.leader_epoch)
            if 0 <= data.current_leader.leader_epoch < asked_epoch:
                continue  # It leads no longer.
            if not data.error_code:
                await self._take(connection, data, leader_epoch)
            elif leader_epoch == asked_epoch:
                await trio.sleep(RETRY_INTERVAL_S_MIN)

    async def _take(self, connection: Connection, data: PartitionData, leader_epoch: int) -> None:
        """Add what a Fetch returned to the log."""
        log = self._log
        if data.snapshot_id.epoch >= 0:
            end = SnapshotId(end_offset=data.snapshot_id.end_offset, epoch=data.snapshot_id.epoch)
            log.load(end.end_offset, end.epoch, await self._fetch_snapshot(connection, end, leader_epoch))
        elif data.diverging_epoch.epoch >= 0:
            log.truncate(data.diverging_epoch.end_offset, data.diverging_epoch.epoch)
        elif data.records:
            if self.tap is not None:
                self.tap(self.broker_id, time.monotonic(), ApiKey.FETCH, data.records)
            log.append(data.records, keep=self.tap is None)
        if data.high_watermark > log.high_watermark:
            log.high_watermark = data.high_watermark
            self._notify()
            if not self._is_ready and 0 <= self.epoch <= log.committed_offset:
                self._due.set()

    async def _fetch_snapshot(self, connection: Connection, end: SnapshotId, leader_epoch: int) -> bytes:
        content = bytearray()
        while True:
            wanted = PartitionSnapshot(current_leader_epoch=leader_epoch, snapshot_id=end, position=len(content))
            request = FetchSnapshotRequestData(
                cluster_id=self.cluster_id,
                replica_id=self.broker_id,
                max_bytes=FETCH_BYTES_MAX,
                topics=[TopicSnapshot(name=METADATA_TOPIC, partitions=[wanted])],
            )
            answer = await self._ask(connection, request, FetchSnapshotResponseData)
            piece = answer.topics[0].partitions[0]
            if answer.error_code or piece.error_code:
                raise FrameError(f"no snapshot {end}: {ErrorCode(answer.error_code or piece.error_code).name}")
            content += piece.unaligned_records or b""
            if len(content) >= piece.size:
                return bytes(content)

    # -- what the controller sends -------------------------------------------------------------------------------

    async def _serve_controller(self, stream: trio.SocketStream) -> None:
        """Answer what a controller sends on one connection, in order."""
        frames = FrameStream(stream)
        try:
            while (data := await frames.read()) is not None:
                arrived_s = time.monotonic()
                header = decode_request_header(data)[0]
                key, version = ApiKey(header.request_api_key), header.request_api_version
                self.requests[api_name(key)] += 1
                if self.tap is not None and key is not ApiKey.API_VERSIONS:
                    self.tap(self.broker_id, arrived_s, key, data)
                    answer: Message = response_class(key)()
                else:
                    answer = self._answer(key, version, decode_request(data).body)
                await frames.write(encode_response(key, version, header.correlation_id, answer))
                self._notify()
        except (trio.BrokenResourceError, FrameError):
            return  # The controller closed the connection, or it is none.

    def _answer(self, key: ApiKey, version: int, request: Message) -> Message:
        usual = self._replicas.apply(request, version)  # type: ignore[arg-type]
        if usual is None:
            raise SimulatedBrokerError(f"broker {self.broker_id} was sent {key.name}, which it does not serve")
        changed = self.answers.get(api_name(key))
        return usual if changed is None else changed(request, usual)


@contextmanager
def running(brokers: Iterable[SimulatedBroker]) -> Iterator[None]:
    """Run brokers in a thread, for code that is not asynchronous, until the end of the block.

    Raises SimulatedBrokerError at the end of the block if one of them has failed.
    """
    brokers = tuple(brokers)
    switch_interval_s = sys.getswitchinterval()
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    loop = BackgroundLoop("simulated-brokers")
    try:
        for broker in brokers:
            broker._loop, broker._others = loop, brokers
        loop.start(*(broker._serve_until_stopped for broker in brokers))
        yield
    finally:
        loop.close()
        sys.setswitchinterval(switch_interval_s)
    for broker in brokers:
        if broker.failure is not None:
            raise SimulatedBrokerError(broker.failure) from broker._error
