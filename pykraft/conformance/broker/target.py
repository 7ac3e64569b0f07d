"""The broker that is judged, as its cases see it: by what it sends to its controller, and at its own listener."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path
from typing import Any, ClassVar, Final, Literal, Self, TypeVar

import trio

from pykraft.conformance import report
from pykraft.conformance.broker.conversation import Conversation
from pykraft.conformance.broker.process import BrokerProcess
from pykraft.conformance.case import FailedError, SkippedError, require
from pykraft.conformance.wire import CLIENT_ID, WireConnection, connected
from pykraft.controller.releases import RELEASES, Release
from pykraft.fakes.broker.serving import ServingBroker
from pykraft.faults.requests import api_key, match_requests
from pykraft.gate import Gate
from pykraft.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.journal.journal import Journal
from pykraft.journal.request import Request
from pykraft.protocol.api import ApiKey, api_name, request_class, response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.uuids import Uuid
from pykraft.server.proxy.relay import Route, run_proxy
from pykraft.testing.async_handle import AsyncController, AsyncRule, async_controller
from pykraft.testing.zookeeper_access import ZooKeeper
from pykraft.transport import connect

KAFKA_CLIENT: Final = "apache-kafka-java"
"""What every release of Apache Kafka calls itself in ApiVersions."""
NODE_ID: Final = 101
PEER_ID: Final = 102
PEER_HEARTBEAT_INTERVAL_S: Final = 0.1
PATIENCE_S: Final = 10.0
SILENCE_S: Final = 1.0
START_TIMEOUT_S: Final = 300.0
"""A JVM takes its time on a busy machine: two minutes were seen."""
SNAPSHOT_EACH_BYTES: Final = 2_000
"""So that there is one soon for the cases that need it."""
VAIN_STARTS_MAX: Final = 3
POLL_INTERVAL_S: Final = 0.01
PROPERTIES: Final = {
    # Cases that wait for heartbeats take less time.
    "broker_heartbeat_interval_ms": 500,
    # Cases keep it waiting.
    "initial_broker_registration_timeout_ms": 600_000,
    # Cases wait for replicas to leave the ISR.
    "replica_lag_time_max_ms": 1500,
}

T = TypeVar("T")


class Stage(IntEnum):
    """How far a broker is in its life. The suite holds it there, until a case wants it to go on."""

    STOPPED = 0
    REGISTERING = 1
    """It asks to be registered, and is not answered."""
    STARTING = 2
    """It is registered, and hears that it has not caught up with the metadata."""
    SERVING = 3
    STOPPING = 4
    """It was asked to end, as by SIGTERM."""


@dataclass(frozen=True, slots=True)
class Settings:
    """How a broker is judged. `folder` is for its data; `like_kafka` is the release that it has to be like. Within
    `patience_s` comes what must come, once it has started, which may take `start_timeout_s`; `silence_s` is how long
    nothing has to come."""

    process: BrokerProcess
    folder: Path
    like_kafka: Release | None = None
    patience_s: float = PATIENCE_S
    silence_s: float = SILENCE_S
    start_timeout_s: float = START_TIMEOUT_S
    zookeeper: ZooKeeper | None = None
    """Where a broker in ZooKeeper mode registers, too."""


class Broker:
    """A broker whose only controller is pykraft's, which does what the cases want.

    A case has it at the stage it needs with `registering`, `starting` or `serving`. Then `on` changes what the
    controller answers, and `next` waits for what the broker does. Both end with the case.
    """

    MODE: ClassVar[Literal["kraft", "zk"]] = "kraft"
    leader_epoch: ClassVar[int] = 0
    """The same for all cases: only they change the controller."""
    session_s: ClassVar[float] = math.inf
    """It sends heartbeats as long as it lives."""

    def __init__(
        self, settings: Settings, controller: AsyncController, release: Release, nursery: trio.Nursery
    ) -> None:
        self.settings = settings
        self.controller = controller
        self.release = release
        self.id = NODE_ID
        self.stage = Stage.STOPPED
        self.incarnations: list[Uuid] = []
        """What it called itself in each of its lives."""
        self.log_dirs: list[Path] = []
        self.versions: dict[int, tuple[int, int]] = {}
        """What it offers its clients."""
        self.peer_journal = Journal()
        self.past_topics: set[Uuid] = set()
        """Those of cases that have ended."""
        self._nursery = nursery
        self._peer: ServingBroker | None = None
        self._is_peer_fenced = False
        self._connection: WireConnection | None = None
        self._directories = 0
        self._vain_starts = 0
        """How often in a row it did not come to serve."""
        self._before = 0
        """The number of the last request before this life."""
        self._said = Conversation(controller.journal)
        self._exits = AsyncExitStack()
        self._hold: tuple[str, dict[str, Any]] | None = None
        """What keeps it at its stage: a rule for an API."""
        self._holding: AsyncRule | None = None

    # -- its life ------------------------------------------------------------------------------------------------

    @classmethod
    @asynccontextmanager
    async def started(cls, settings: Settings) -> AsyncIterator[Self]:
        """Runs a controller and the broker, whose release it finds out. Raises FailedError for one that does not
        register."""
        release = settings.like_kafka
        if release is None:
            # Every release understands the first level.
            latest = next(each for each in reversed(RELEASES) if cls.MODE == "kraft" or each.has_zookeeper)
            async with cls._with_controller(settings, latest, RELEASES[0]) as broker:
                release = min(latest, await broker._find_release())
        async with cls._with_controller(settings, release, release) as broker:
            yield broker

    async def _find_release(self) -> Release:
        """That of the latest metadata.version that it supports. Raises FailedError."""
        features = (await self.registering()).message.features
        level = next((each.max_supported_version for each in features if each.name == FEATURE_NAME), 0)
        return Release.of_metadata_version(MetadataVersion(min(level, max(MetadataVersion))))

    @classmethod
    @asynccontextmanager
    async def _with_controller(
        cls, settings: Settings, release: Release, level: Release, zookeeper: ZooKeeper | None = None
    ) -> AsyncIterator[Self]:
        async with (
            async_controller(
                release=str(release),
                inter_broker_protocol_version=str(level),
                metadata_log_max_record_bytes_between_snapshots=SNAPSHOT_EACH_BYTES,
                zookeeper=zookeeper,
            ) as controller,
            trio.open_nursery() as nursery,
        ):
            try:
                yield cls(settings, controller, release, nursery)
            finally:
                with trio.CancelScope(shield=True):
                    await settings.process.kill()
                nursery.cancel_scope.cancel()

    async def running(self) -> None:
        """Have it run, at whatever stage. Raises FailedError."""
        if self.stage in (Stage.STOPPED, Stage.STOPPING) or self.settings.process.ended:
            await self.restart()

    async def registering(self) -> Request:
        """Have it ask to be registered, without an answer; its first request for that in this life.

        Raises FailedError.
        """
        if self.stage is not Stage.REGISTERING or self.settings.process.ended:
            return await self.restart()
        return await self.next("BrokerRegistration")

    async def starting(self) -> None:
        """Have it registered, with metadata that it has not read yet. Raises FailedError."""
        if self.stage not in (Stage.REGISTERING, Stage.STARTING) or self.settings.process.ended:
            await self.restart()
        if self.stage is Stage.REGISTERING:
            self._hold_with("BrokerHeartbeat", times=None, change=_not_caught_up, change_request=_want_fence)
            await self.until(lambda: self.epoch, "it registers")
            self.stage = Stage.STARTING

    async def serving(self) -> None:
        """Have it serve clients. Raises FailedError."""
        await self.running()
        self._hold_with(None)
        with self._start():
            await self.until(self._is_unfenced, "it asks to be unfenced", self.settings.start_timeout_s)
        if self.stage is not Stage.SERVING:
            await self.eventually(self.connect)
            self.stage = Stage.SERVING
        self._vain_starts = 0

    async def restart(self, **properties: object) -> Request:
        """Begin another life, with these properties besides the usual ones; its first request to be registered.

        Raises FailedError.
        """
        with self._start():
            await self.start(**properties)
            registration = await self.next("BrokerRegistration", within_s=self.settings.start_timeout_s)
        self.incarnations.append(registration.message.incarnation_id)
        return registration

    @contextmanager
    def _start(self) -> Iterator[None]:
        """A part of a start, which was in vain if it fails. Raises SkippedError after VAIN_STARTS_MAX of them."""
        if self._vain_starts >= VAIN_STARTS_MAX:
            raise SkippedError("it does not come to serve")
        self._vain_starts += 1
        yield
        self._vain_starts -= 1

    async def start(self, **properties: object) -> None:
        """Begin another life, after SIGKILL if it runs, and wait for nothing."""
        await self.end()
        self._before = max((each.number for each in self.controller.journal), default=0)
        self._hold_with("BrokerRegistration", times=None, hold=True, close=True)
        overrides: dict[str, Any] = {**PROPERTIES, **properties}
        written = await self.controller.broker_properties(self.id, mode=self.MODE, **overrides)
        self.log_dirs = [Path(each) for each in written["log.dirs"].split(",")]
        path = self.settings.folder / "server.properties"
        path.write_text(str(written))
        host, _, port = written["listeners"].partition("://")[2].rpartition(":")
        await self.settings.process.start(
            {
                "properties": str(path),
                "node_id": str(self.id),
                "host": host,
                "port": port,
                "data": written["log.dirs"],
                "cluster_id": self.controller.cluster_id,
                "voters": written["controller.quorum.voters"],
            }
        )
        self.stage = Stage.REGISTERING

    async def stop(self) -> None:
        """Ask it to end, once it serves, unless that was done; does not wait. Raises FailedError."""
        if self.stage is not Stage.STOPPING:
            await self.serving()
            await self.settings.process.stop()
            self.stage = Stage.STOPPING

    def new_directory(self) -> Path:
        """An empty one, to restart it without its data."""
        self._directories += 1
        return self.settings.folder / f"data-{self._directories}"

    async def end(self) -> None:
        """End it as SIGKILL does, if it runs; the controller knows at once."""
        await self.settings.process.kill()
        self.stage = Stage.STOPPED
        if await self.controller.read(lambda image: self.id in image.brokers):
            await self.controller.fence(self.id)

    def _hold_with(self, api: str | None, **rule: Any) -> None:
        """Keep it at its stage with this rule from now on, not with the one before; None lets it go on."""
        self._hold = None if api is None else (api, rule)
        self._renew_hold()

    def _renew_hold(self) -> None:
        """Let go what is held. The broker sends it again, and it meets the rules that there are now."""
        last, self._holding = self._holding, None
        if self._hold is not None:
            api, rule = self._hold
            self._holding = self.controller.on(api, **self._whose(api), **rule, optional=True)
        if last is not None:
            last.remove()

    def _is_unfenced(self) -> bool | None:
        last = next((each for each in self._newest("BrokerHeartbeat") if each.answer is not None), None)
        return True if last is not None and not last.errors and not last.response.is_fenced else None

    # -- its surroundings ----------------------------------------------------------------------------------------

    async def peer(self) -> ServingBroker:
        """Another broker of the cluster, a simulated one; what it is sent is in `peer_journal`."""
        if self._peer is None:
            host, _, port = self.controller.address.rpartition(":")
            self._peer = ServingBroker(
                PEER_ID, self.controller.cluster_id, (host, int(port)),
                release=str(self.release), heartbeat_interval_s=PEER_HEARTBEAT_INTERVAL_S,
            )  # fmt: skip
            self._peer.gate = Gate(self.peer_journal)
            await self._nursery.start(self._peer.serve)
        await self.controller.wait(lambda image: PEER_ID in image.brokers and not image.brokers[PEER_ID].fenced)
        self._exits.callback(setattr, self._peer, "replicates", True)
        return self._peer

    async def beside(self, function: Callable[..., Awaitable[object]], *args: object) -> Any:
        """Run a function until the end of the suite; what it reports started with."""
        return await self._nursery.start(function, *args)

    async def second_address(self) -> tuple[str, Journal]:
        """Another address that leads to the controller, and what is asked there."""
        journal = Journal()
        host, _, port = self.controller.address.rpartition(":")
        routes = [Route((host, 0), (host, int(port)))]
        ((host, number),) = await self.beside(run_proxy, routes, Gate(journal))
        return f"{host}:{number}", journal

    async def fence_peer(self) -> None:
        """Take the other broker out of the cluster until the case ends, or `unfence_peer`; it goes on fetching."""
        await self.controller.fence(PEER_ID, hold=True)
        self._is_peer_fenced = True
        self.at_end(self.unfence_peer)

    async def unfence_peer(self) -> None:
        """Let the other broker come back."""
        if self._is_peer_fenced:
            self._is_peer_fenced = False
            await self.controller.unfence(PEER_ID)

    async def ask_controller(self, request: Message) -> Any:
        """The controller's answer to an administrator."""
        host, _, port = self.controller.address.rpartition(":")
        key = ApiKey(request.API_KEY)
        async with connect(host, int(port), CLIENT_ID) as connection:
            return await connection.ask(request, self.release.apis[key][1], response_class(key))

    async def connect(self) -> WireConnection:
        """A client's connection to it, until the end of the case. Raises FailedError."""
        listener = self.sent("BrokerRegistration")[-1].message.listeners[0]
        address = f"{listener.host}:{listener.port}"
        connecting = connected(address, self._said, self.settings.patience_s)
        try:
            return await self._exits.enter_async_context(connecting)
        except OSError as error:
            raise FailedError(f"a connection to {address}", str(error)) from error

    async def ask(self, request: Message, highest: int | None = None) -> Any:
        """Its answer to a client, in the highest version that both sides have, or a lower one. Raises FailedError."""
        if self._connection is None or not self._connection.is_usable:
            self._connection = await self.connect()
            answer = await self._connection.ask(ApiVersionsRequestData(), 0)
            self.versions = {each.api_key: (each.min_version, each.max_version) for each in answer.api_keys}
        version = self.version(request)
        return await self._connection.ask(request, min(version, highest or version))

    def version(self, request: Message) -> int:
        """The highest version that both sides have, once it was asked for anything. Raises FailedError for none."""
        key = request.API_KEY
        require(key in self.versions, f"ApiVersions with {api_name(key)}", list(map(api_name, self.versions)))
        return min(self.versions[key][1], type(request).MAX_VERSION, response_class(key).MAX_VERSION)

    # -- for cases -----------------------------------------------------------------------------------------------

    @asynccontextmanager
    async def case(self) -> AsyncIterator[Conversation]:
        """Runs a case in the block; its rules and connections end with it, and the broker's life if it fails."""
        self._said = Conversation(self.controller.journal)
        try:
            async with AsyncExitStack() as self._exits:
                yield self._said
        except Exception:
            await self.end()
            raise
        finally:
            self._connection = None
            self._said.end()

    async def facts(self) -> report.Target:
        """What reports say of it: its name and version are those of its client, as it tells its controller."""
        await self.registering()
        is_kafka = self._version_of_kafka() is not None
        return report.Target(
            "broker", self.id, self.controller.address, self.controller.cluster_id,
            name="kafka" if is_kafka else None, version=str(self.release) if is_kafka else None,
            metadata_version=await self.controller.read(lambda image: image.metadata_version),
            api_versions=self.versions,
        )  # fmt: skip

    def _version_of_kafka(self) -> str | None:
        """That of its client, as it tells its controller; None unless that is Apache Kafka's."""
        asked = (each.message for each in self.sent("ApiVersions"))
        return next((each.client_software_version for each in asked if each.client_software_name == KAFKA_CLIENT), None)

    @property
    def epoch(self) -> int | None:
        """What the controller gave it in this life, None before."""
        answers = (each.response for each in self._newest("BrokerRegistration") if each.answer is not None)
        return next((each.broker_epoch for each in answers if each.error_code == ErrorCode.NONE), None)

    @property
    def latest(self) -> Request:
        """The latest request of all that came to the controller, to ask for what comes `after` it."""
        return list(self.controller.journal)[-1]

    def on(self, api: str, **options: Any) -> AsyncRule:
        """Have the controller do something else than usual with its requests until the case ends: see
        `pykraft.testing.Controller.on`."""
        rule = self.controller.on(api, **self._whose(api), **options, optional=True)
        self._exits.callback(rule.remove)
        self._renew_hold()
        return rule

    def at_end(self, function: Callable[[], Awaitable[object]]) -> None:
        """Have a function called when the case ends."""
        self._exits.push_async_callback(function)

    def sent(self, api: str, after: Request | None = None, **fields: Any) -> list[Request]:
        """Its requests in this life, later than another one if given, oldest first; `fields` are theirs."""
        return list(self._newest(api, after, **fields))[::-1]

    def _newest(self, api: str, after: Request | None = None, **fields: Any) -> Iterator[Request]:
        """`sent`, newest first: most who ask want one of the last few."""
        matches = match_requests(api, **self._whose(api), **fields)
        number = self._before if after is None else after.number
        for each in reversed(list(self.controller.journal)):
            if each.number <= number:
                return
            if each.is_readable and matches(each):
                yield each

    async def next(
        self, api: str, after: Request | None = None, *, within_s: float | None = None, **fields: Any
    ) -> Request:
        """Its first request in this life, or after another one. Raises FailedError when none comes in time."""

        def found() -> Request | None:
            return next(iter(self.sent(api, after, **fields)), None)

        words = "".join(f" {name}={value}" for name, value in fields.items())
        request = await self.until(found, f"{api}{words}", within_s)
        self._said.add_earlier(request)
        return request

    async def has_read(self, offset: int) -> None:
        """Wait until it fetches metadata behind an offset. Raises FailedError."""

        def found() -> bool | None:
            topics = next((each.message.topics for each in self._newest("Fetch")), None)
            return True if topics and topics[0].partitions[0].fetch_offset > offset else None

        await self.until(found, f"a Fetch of the metadata behind offset {offset}")

    async def met(self, rule: AsyncRule, times: int = 1) -> Request:
        """The request that a rule has applied to last, once there are so many and it is dealt with.

        Raises FailedError when there are fewer in time.
        """

        def found() -> Request | None:
            if len(rule.requests) < times:
                return None
            sent = rule.requests[times - 1].sent
            return next((each for each in self.controller.journal if each.sent is sent and each.duration_s), None)

        return await self.until(found, f"{times} requests like {rule.sync.description}")

    async def until(self, found: Callable[[], T | None], expected: str, within_s: float | None = None) -> T:
        """What `found` gives when it is not None. Raises FailedError when that takes too long, or the broker ends that
        the suite has not ended."""
        within_s = self.settings.patience_s if within_s is None else within_s
        deadline_s = trio.current_time() + within_s
        while True:
            # Asked first: what it did just before it ended counts.
            ended = None if self.stage is Stage.STOPPED else self.settings.process.ended
            if (result := found()) is not None:
                return result
            if ended is not None:
                raise FailedError(expected, ended)
            if trio.current_time() > deadline_s:
                raise FailedError(expected, f"not within {within_s:g} s")
            await trio.sleep(POLL_INTERVAL_S)

    async def eventually(self, check: Callable[[], Awaitable[T]], within_s: float | None = None) -> T:
        """The result of a check, which is repeated until it no longer raises FailedError, or raises it in the end."""
        deadline_s = trio.current_time() + (self.settings.patience_s if within_s is None else within_s)
        while True:
            try:
                return await check()
            except FailedError as failure:
                if (ended := self.settings.process.ended) is not None:
                    raise FailedError(failure.expected, ended) from failure
                if trio.current_time() > deadline_s:
                    raise
            await trio.sleep(POLL_INTERVAL_S)

    async def ends(self, within_s: float) -> None:
        """Wait until its process ends by itself. Raises FailedError."""
        with suppress(FailedError):
            await self.until(lambda: None, "", within_s)
        require(self.settings.process.ended is not None, "its process ends", f"it runs after {within_s:g} s")

    def _whose(self, api: str) -> dict[str, Any]:
        """What says that a request is from this broker; there are others in some cases."""
        if api == "AlterPartition":
            return {"broker_id": self.id, "when": self._is_of_this_case}
        has_id = "broker_id" in request_class(api_key(api)).__struct_fields__
        return {"broker_id": self.id} if has_id else {"broker": self.id} if api == "Fetch" else {}

    def _is_of_this_case(self, request: Request) -> bool:
        """Until it has read that the topic of the last case is deleted, it may still ask to change its ISR."""
        return any(topic.topic_id not in self.past_topics for topic in request.message.topics)


def _not_caught_up(_: Request, response: Any) -> None:
    response.is_caught_up, response.is_fenced = False, True


def _want_fence(request: Request) -> None:
    request.message.want_fence = True
