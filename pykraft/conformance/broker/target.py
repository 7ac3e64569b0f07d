"""Controls the lifecycle of the broker under test, injects faults, and waits for the broker's requests."""

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from enum import IntEnum
from functools import partial
from pathlib import Path
from typing import Any, ClassVar, Final, Literal, NamedTuple, Self

import trio

from pykraft.client.api_versions import NodeApiVersions
from pykraft.common.address import HostPort
from pykraft.common.polling import async_poll
from pykraft.conformance import report
from pykraft.conformance.broker.client import BrokerClient
from pykraft.conformance.broker.cluster import SNAPSHOT_EACH_BYTES, BrokerCluster
from pykraft.conformance.broker.needed_settings import REGISTRATION_TIMEOUT, for_every_start
from pykraft.conformance.broker.process import BrokerProcess
from pykraft.conformance.broker.requests import BrokerRequests
from pykraft.conformance.broker.start_steps import Step, needed_step
from pykraft.conformance.broker.start_watch import PATIENCE, Diagnosis, StartWatch
from pykraft.conformance.broker.starts import FailedStart, Starts
from pykraft.conformance.broker.topic_defaults import needed_overrides
from pykraft.conformance.broker.traffic import BrokerTraffic
from pykraft.conformance.case import Case, FailedError, MissingApiError, SkippedError, omit, require, setting_up
from pykraft.conformance.needs import unmet
from pykraft.conformance.waits import waiting_for
from pykraft.core.controller.releases import RELEASES, Release
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.journal.request import Request
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.uuids import Uuid
from pykraft.testing.controllers.async_handle import AsyncController, AsyncRule, async_controller
from pykraft.testing.controllers.zookeeper_access import ZooKeeper

KAFKA_CLIENT: Final = "apache-kafka-java"
"""The ClientSoftwareName of every Apache Kafka release."""
NODE_ID: Final = 101
RESPONSE_TIMEOUT_S: Final = 10.0
QUIET_PERIOD_S: Final = 1.0
START_TIMEOUT_S: Final = 300.0
"""The default timeout for the broker's start. A JVM can take two minutes on a busy machine."""
IDLE_INTERVAL_MS: Final = 200
"""The controller's interval between NoOpRecords. Cases wait for the next one, which also completes a waiting Fetch."""
RETRIES: Final = 6
"""How often in a row a case rejects a request that the broker must retry."""
SASL_LISTENER: Final = "SASL"
FAILED_STARTS_MAX: Final = 3
POLL_INTERVAL_S: Final = 0.01


class BrokerStage(IntEnum):
    """The stage of a broker's lifecycle. The suite holds the broker there until a case needs the next stage."""

    STOPPED = 0
    REGISTERING = 1
    """BrokerRegistration gets no response."""
    STARTING = 2
    """The broker is registered, and heartbeat responses say that it has not caught up."""
    SERVING = 3
    STOPPING = 4
    """The broker is in controlled shutdown, and gets no ShouldShutDown."""


class HiddenShutdown(NamedTuple):
    """A controlled shutdown of which the controller knows nothing, and a topic that the broker still leads."""

    topic_name: str
    topic_id: Uuid
    begun_s: float


@dataclass(frozen=True, slots=True)
class Settings:
    """How to test a broker. `directory` is for its data, and `release` is the release that it must match.

    `timeout_s` is the longest wait for a request or response once the broker has started, which may take
    `start_timeout_s`. `quiet_s` is how long a case waits to see that something does not happen.
    """

    process: BrokerProcess
    directory: Path
    release: Release | None = None
    timeout_s: float = RESPONSE_TIMEOUT_S
    quiet_s: float = QUIET_PERIOD_S
    start_timeout_s: float = START_TIMEOUT_S
    zookeeper: ZooKeeper | None = None
    """The ZooKeeper of a ZooKeeper-mode broker."""


class Broker:
    """A broker whose only controller is a pykraft controller that the cases steer.

    A case first calls `registering`, `registered_but_fenced` or `serving`. Then `on` injects faults into the
    controller's responses until the case ends, and `next` waits for a request of the broker.
    """

    MODE: ClassVar[Literal["kraft", "zk"]] = "kraft"
    leader_epoch: ClassVar[int] = 0
    """The epoch by which the runner detects unplanned elections. It is constant, since broker tests have none."""
    session_s: ClassVar[float] = math.inf
    """The session timeout by which the runner detects slow cases. Infinite, because this broker sends its own
    heartbeats.
    """

    def __init__(
        self, settings: Settings, controller: AsyncController, release: Release, nursery: trio.Nursery
    ) -> None:
        self.settings = settings
        self.controller = controller
        self.release = release
        self.id = NODE_ID
        self.stage = BrokerStage.STOPPED
        self.incarnations: list[Request] = []
        """The first BrokerRegistration of each incarnation."""
        self.hidden_shutdown: HiddenShutdown | None = None
        self.log_dirs: list[Path] = []
        self.requests = BrokerRequests(controller.journal, self.id)
        self._exits = AsyncExitStack()
        self.cluster = BrokerCluster(controller, release, nursery, self._exits)
        self._properties: Mapping[str, str] = {}
        """The properties file of the current incarnation."""
        self._directories = 0
        self.starts = Starts(settings.start_timeout_s, settings.timeout_s)
        self._standing: list[str] = []
        """The descriptions of the fault rules that belong to the set-up of every case."""
        self._watch = self._new_watch({})
        self._failed_starts = 0
        self._exit: str | None = None
        self._is_exit_known = False
        self._versions: NodeApiVersions | None = None
        """The APIs of the client listener, once a case has connected to the serving broker."""
        self._topic_overrides: dict[str, str] | None = None
        self._hold: tuple[str, dict[str, Any]] | None = None
        """The API and options of the fault rule that keeps the broker from advancing to its next lifecycle stage."""
        self._holding: AsyncRule | None = None
        self._begin_case()

    def _begin_case(self) -> None:
        self.topic_ids: set[Uuid] = set()
        """The topics to delete when the case ends."""
        self._rule_apis: dict[AsyncRule, str] = {}
        self._traffic = BrokerTraffic(self.controller.journal)
        self._peer_numbers = {id_: journal.last_number for id_, journal in self.cluster.peer_journals.items()}
        self.client = BrokerClient(self._listener, self._traffic, self.settings.timeout_s, self._exits)

    def _listener(self) -> str:
        listeners = self.requests.sent("BrokerRegistration")[-1].message.listeners
        require(listeners, "BrokerRegistrationRequest.listeners", "a listener", "none")
        listener = min(listeners, key=lambda listener: listener.name == SASL_LISTENER)
        return str(HostPort(listener.host, listener.port))

    # -- lifecycle -----------------------------------------------------------------------------------------------

    @classmethod
    @asynccontextmanager
    async def started(cls, settings: Settings) -> AsyncIterator[Self]:
        """Run a controller of the broker's release, and yield the `Broker`, not yet started.

        Without `release`, first starts the broker once to detect its release. Raises FailedError if it exits
        then without a request.
        """
        release, failed = settings.release, None
        if release is None:
            # Every release supports the lowest metadata.version.
            latest = next(each for each in reversed(RELEASES) if cls.MODE == "kraft" or each.has_zookeeper)
            probing = latest if cls.MODE == "kraft" else RELEASES[0]  # A later release cannot migrate at that level.
            async with cls._with_controller(settings, probing, RELEASES[0]) as broker:
                await broker._walk(Step.CONNECT)  # noqa: SLF001 - same class
                failed = broker.starts.failed
                release = latest if failed else min(latest, await broker._find_release())  # noqa: SLF001 - same class
        async with cls._with_controller(settings, release, release) as broker:
            broker.starts.failed = failed
            yield broker

    def avoid(self, cause: str) -> None:
        """Do nothing, because the suite observes a broker with its own controller, and checks only its start."""

    async def prepare(self, cases: Sequence[Case[Any]]) -> None:
        """Take the broker through its start without a fault, as far as the cases need.

        A step that fails is kept for `require_apis`. Raises FailedError if the broker exits without a request.
        """
        goal = max(map(needed_step, cases), default=Step.CONNECT)
        if goal >= Step.SNAPSHOT:  # Otherwise it would depend on the broker's speed whether it meets one.
            await self.cluster.force_snapshot()
        await self._walk(goal)

    async def _walk(self, goal: Step) -> None:
        stages = {Step.CONNECT: self.registering, Step.REGISTER: self.registered_but_fenced}
        try:
            async with self.case():
                await stages.get(goal, self.serving)()
        except FailedError:
            if self.starts.failed is None:
                raise

    async def _find_release(self) -> Release:
        """Return the release of the highest metadata.version that the broker supports. Raises FailedError.

        If the broker lists none, it is the oldest release that has the version of the broker's registration.
        """
        request = await self.registering()
        level = next((each.max_supported_version for each in request.message.features if each.name == FEATURE_NAME), 0)
        if not level:
            fitting = (each for each in RELEASES if each.apis[ApiKey.BROKER_REGISTRATION][1] >= request.version)
            return next(fitting, RELEASES[-1])
        return Release.of_metadata_version(MetadataVersion(max(min(MetadataVersion), min(level, max(MetadataVersion)))))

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
                metadata_max_idle_interval_ms=IDLE_INTERVAL_MS,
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
        """Start the broker if it is stopped, stopping or has exited; otherwise do nothing. Raises FailedError."""
        if self.stage in (BrokerStage.STOPPED, BrokerStage.STOPPING) or self.settings.process.ended:
            await self.restart()

    async def registering(self) -> Request:
        """Bring the broker to REGISTERING, and return its first BrokerRegistration. Raises FailedError."""
        if self.stage is not BrokerStage.REGISTERING or self.settings.process.ended:
            return await self.restart()
        return await self.next("BrokerRegistration")

    async def registered_but_fenced(self) -> None:
        """Bring the broker to the STARTING stage: registered, but still fenced. Raises FailedError."""
        self.starts.require(Step.REGISTER)
        if self.stage not in (BrokerStage.REGISTERING, BrokerStage.STARTING) or self.settings.process.ended:
            await self.restart()
        if self.stage is BrokerStage.REGISTERING:
            self._hold_with("BrokerHeartbeat", times=None, change=_not_caught_up, change_request=_want_fence)
            await self._is_accepted(self.settings.timeout_s if Step.REGISTER in self.starts.reached else None)
            self.stage = BrokerStage.STARTING

    async def serving(self) -> None:
        """Bring the broker to SERVING: it is unfenced and accepts clients. Raises FailedError."""
        self.starts.require(Step.CLIENTS)
        await self.running()
        self._hold_with(None)
        with self._counting_failed_starts(), setting_up("unfencing the broker"):
            await self._is_accepted()
            await self._take_step(Step.UNFENCE, self._has_joined, "a heartbeat that unfences the broker")
        if self.stage is not BrokerStage.SERVING:
            with setting_up("connecting to the broker"):
                await self._accepts_clients()
            self.stage = BrokerStage.SERVING
        self._failed_starts = 0

    async def _is_accepted(self, within_s: float | None = None) -> None:
        await self._take_step(Step.REGISTER, lambda: self.epoch, "an accepted BrokerRegistration", within_s)

    async def _accepts_clients(self) -> None:
        if Step.CLIENTS in self.starts.reached:
            await self.eventually(self.client.connect)
            return

        def diagnosis(failure: FailedError) -> Diagnosis:
            observation = failure.cause or str(failure).partition("\n")[0]
            return Diagnosis(Step.CLIENTS, observation, self._last_registration(), may_be_slow=True)

        with self._as_step(Step.CLIENTS, diagnosis), waiting_for("an ApiVersions response of the client listener"):
            await self.eventually(self.client.negotiate, PATIENCE * self.settings.timeout_s)

    def _last_registration(self) -> Request | None:
        return next(self.requests.newest("BrokerRegistration"), None)

    async def _take_step[T](
        self, goal: Step, found: Callable[[], T | None], expected: str, within_s: float | None = None
    ) -> T:
        """Wait for a step of the start like `until`, unless the broker is stuck. Raises FailedError."""
        stuck: Diagnosis | None = None

        def found_or_stuck() -> T | None:
            nonlocal stuck
            if (result := found()) is None:
                # A broker that has taken this step before is more likely to be slowed down by the case than wrong.
                stuck = self._watched().stuck(self.settings.timeout_s, may_be_slow=goal in self.starts.reached)
                if stuck is not None:
                    raise FailedError(expected, stuck.observation, "broker")
            return result

        with self._as_step(goal, lambda _: stuck or self._watched().diagnosis(goal)):
            return await self.until(found_or_stuck, expected, within_s or self.starts.limit_s)

    @contextmanager
    def _as_step(self, goal: Step, diagnose: Callable[[FailedError], Diagnosis]) -> Iterator[None]:
        """Explain a failure of the block, which waits for a step of the start.

        If the broker has never taken the step, and the case injects no fault, the failure blocks later cases too.
        """
        begun_s = trio.current_time()
        try:
            yield
        except FailedError as failure:
            diagnosis = diagnose(failure)
            if self.settings.process.ended is not None:
                if not (self.starts.reached or self._watched().has_requests):
                    raise  # The command is wrong, and there is no broker to report on.
                diagnosis = diagnosis._replace(
                    observation=f"{diagnosis.observation}; the broker has exited", may_be_slow=False
                )
            if goal not in self.starts.reached and not self._rule_apis:
                self.starts.failed = FailedStart(
                    goal, str(failure.expected), str(failure.got), diagnosis, [*self._traffic]
                )
                self.starts.require(goal)
            failure.circumstances = f"{diagnosis.cause}\n{diagnosis.evidence}"
            raise
        self.starts.note_step(goal, trio.current_time() - begun_s)

    def _new_watch(self, features: Mapping[str, int]) -> StartWatch:
        return StartWatch(self.id, features, self.controller.broker_session_timeout_ms / 1000, self._standing)

    def _watched(self) -> StartWatch:
        """Return the watch of the current incarnation, with all of its requests so far."""
        for request in self.requests.take_completed():
            if not self.cluster.is_own(request):
                self._watch.add(request)
        return self._watch

    async def restart(self, **properties: object) -> Request:
        """Kill and start the broker, and return its first BrokerRegistration. Raises FailedError."""
        self.starts.require(Step.CONNECT)
        with self._counting_failed_starts(), setting_up("starting the broker"):
            await self.start(**properties)
            await self._take_step(Step.CONNECT, self._last_registration, "BrokerRegistration")
            registration = await self.next("BrokerRegistration")
        self.incarnations.append(registration)
        return registration

    async def restart_with_data(self) -> Request:
        """Restart the broker with its current log directories, which an earlier case may have chosen."""
        return await self.restart(log_dirs=",".join(map(str, self.log_dirs)))

    @contextmanager
    def _counting_failed_starts(self) -> Iterator[None]:
        """Count an error in the block as a failed start. Raises SkippedError after FAILED_STARTS_MAX in a row."""
        if self._failed_starts >= FAILED_STARTS_MAX:
            reason = f"the broker failed to start {FAILED_STARTS_MAX} times in a row"
            raise SkippedError(reason, cause="the broker does not start, or is never unfenced")
        self._failed_starts += 1
        yield
        self._failed_starts -= 1

    async def start(self, **properties: object) -> None:
        """Kill the broker if it runs, and start a new incarnation with these additional properties. Does not wait."""
        self._note_exit()
        await self.kill()
        self._is_exit_known = False
        self.requests.begin_incarnation()
        self._watch = self._new_watch(await self.controller.read(lambda image: dict(image.features)))
        self.client.reconnect()
        self._hold_with("BrokerRegistration", times=None, hold=True, close=True)
        overrides: dict[str, Any] = {**for_every_start(is_kraft=self.MODE == "kraft"), **properties}
        written = self._properties = await self.controller.broker_properties(self.id, mode=self.MODE, **overrides)
        self.log_dirs = [Path(each) for each in written["log.dirs"].split(",")]
        path = self.settings.directory / "server.properties"
        path.write_text(str(written))
        listener = HostPort.parse(written["listeners"].partition(",")[0].partition("://")[2])
        await self.settings.process.start(
            {
                "properties": str(path),
                "node_id": str(self.id),
                "host": listener.host,
                "port": str(listener.port),
                "data": written["log.dirs"],
                "cluster_id": self.controller.cluster_id,
                "voters": written["controller.quorum.voters"],
            }
        )
        self.stage = BrokerStage.REGISTERING

    async def stop(self, *, is_hidden: bool = False) -> None:
        """Bring the broker to STOPPING, without waiting for its exit. Raises FailedError.

        With `is_hidden`, the controller sees no WantShutDown until the next call.
        """
        if is_hidden:
            await self._stop_with(change_request={"want_shut_down": False})
        else:
            await self._stop_with(change={"should_shut_down": False})

    async def _stop_with(self, **heartbeat_rule: Any) -> None:
        if self.stage is not BrokerStage.STOPPING:
            await self.serving()
        self.hidden_shutdown = None
        self._hold_with("BrokerHeartbeat", times=None, **heartbeat_rule)
        if self.stage is not BrokerStage.STOPPING:
            await self.settings.process.stop()
            self.stage = BrokerStage.STOPPING

    async def shut_down(self) -> None:
        """Complete a controlled shutdown of the broker. Raises FailedError if its process does not exit.

        ShouldShutDown is set in just one heartbeat response.
        """
        was_sent = False

        def only_once(_: Request, response: Any) -> None:
            nonlocal was_sent
            response.should_shut_down &= not was_sent
            was_sent |= response.should_shut_down

        await self._stop_with(change=only_once)
        await self.exits(self.settings.timeout_s)

    @asynccontextmanager
    async def if_possible(self, part: str = "a part of the set-up") -> AsyncIterator[None]:
        """Run the block as an optional set-up step: if it fails, kill the broker and let the case continue.

        Other cases test the step itself. `part` names the step in the note of the report.
        """
        failed_starts = self._failed_starts
        try:
            yield
        except FailedError as failure:
            omit(part, failure)
            await self.kill()
            self._failed_starts = failed_starts

    async def fail_over(self) -> int:
        """Restart the controller, and return its new leader epoch."""
        await self.controller.restart()
        return await self.controller.read(lambda image: image.epoch)

    def new_directory(self) -> Path:
        """Return an unused log directory, to restart the broker without its data."""
        self._directories += 1
        return self.settings.directory / f"data-{self._directories}"

    async def kill(self) -> None:
        """Kill the broker if it runs, and fence it at once."""
        await self.settings.process.kill()
        self.stage, self.hidden_shutdown = BrokerStage.STOPPED, None
        if await self.controller.read(lambda image: self.id in image.brokers):
            await self.controller.fence(self.id)

    def _hold_with(self, api: str | None, **rule: Any) -> None:
        """Replace the fault rule that keeps the broker at its lifecycle stage.

        An `api` of None only removes the rule.
        """
        self._hold = None if api is None else (api, rule)
        self._renew_hold()

    def _renew_hold(self) -> None:
        """Recreate the fault rule that keeps the broker at its lifecycle stage.

        Removing the old rule releases any requests that it was delaying, so the broker's retries hit the current rules.
        """
        last, self._holding = self._holding, None
        if self._hold is not None:
            api, rule = self._hold
            self._holding = self.controller.on(api, **self.requests.filter(api), **rule, optional=True)
        if last is not None:
            last.remove()

    def _has_joined(self) -> bool | None:
        """Return True if the broker is unfenced. The first time, that must not be due to one snapshot after the other.

        The controller writes snapshots so often that a broker catches up by them even if every Fetch is wrong.
        """
        if Step.UNFENCE not in self.starts.reached and self._watched().repeats_snapshots:
            return None
        last = next((each for each in self.requests.newest("BrokerHeartbeat") if each.answer is not None), None)
        return True if last is not None and not last.errors and not last.response.is_fenced else None

    # -- for cases -----------------------------------------------------------------------------------------------

    @asynccontextmanager
    async def case(self) -> AsyncIterator[BrokerTraffic]:
        """Run a case in the block, then remove its fault rules, topics and connections. A failure kills the broker."""
        self._begin_case()
        try:
            async with self._exits:
                try:
                    yield self._traffic
                finally:
                    self.requests.past_topics |= self.topic_ids
                    await self.cluster.delete_topics(self.topic_ids)
        except Exception as error:
            if isinstance(error, FailedError) and self._may_have_given_up():
                self._advise(error, REGISTRATION_TIMEOUT.key)
            await self.kill()
            raise
        finally:
            self._traffic.end()
            self._versions = self.client.versions or self._versions

    def take_exit(self) -> str | None:
        """Return, only once, a description of an unexpected exit of the broker. The next case starts it again."""
        self._note_exit()
        ended, self._exit = self._exit, None
        return ended

    def _note_exit(self) -> None:
        should_run = self.stage not in (BrokerStage.STOPPED, BrokerStage.STOPPING) and not self._is_exit_known
        if should_run and (ended := self.settings.process.ended) is not None:
            advice = f"\n{self._advice(REGISTRATION_TIMEOUT.key)}" if self._may_have_given_up() else ""
            self._exit, self._is_exit_known = ended + advice, True

    def _may_have_given_up(self) -> bool:
        """Return whether the broker has exited by itself while the suite held back its registration."""
        is_held = self.stage is BrokerStage.REGISTERING and bool(self.requests.sent("BrokerRegistration"))
        return is_held and self.settings.process.ended is not None

    @contextmanager
    def depending_on(self, key: str) -> Iterator[None]:
        """Name a setting of the properties file in a failure of the block, which another value could have caused.

        The rows of the failure stay as they are, because they are compared with those of known failures.
        """
        try:
            yield
        except FailedError as failure:
            self._advise(failure, key)
            raise

    def _advise(self, failure: FailedError, key: str) -> None:
        if key not in (failure.circumstances or ""):
            failure.circumstances = "\n".join(filter(None, (failure.circumstances, self._advice(key))))

    def _advice(self, key: str) -> str:
        return f"check that the broker runs with {key}={self._properties[key]}, on which this case depends"

    def require_apis(self, case: Case[Any]) -> None:
        """Raise FailedError if a step of the start that the case needs has failed, and MissingApiError if the client
        listener is known to lack an API of the case.
        """
        self.starts.require(needed_step(case))
        if self._versions is not None and (missing := unmet(case.apis, self._versions)):
            raise MissingApiError(*missing)

    async def facts(self) -> report.Target:
        """Describe the broker for the report. It counts as Kafka if its ApiVersions requests say so."""
        is_kafka = self._version_of_kafka() is not None
        return report.Target(
            "broker",
            self.id,
            self.controller.address,
            self.controller.cluster_id,
            name="kafka" if is_kafka else None,
            version=str(self.release) if is_kafka else None,
            metadata_version=await self.controller.read(lambda image: image.metadata_version),
            api_versions={},
        )

    async def topic_overrides(self) -> dict[str, str]:
        """Return the configs that a topic of the suite must set. They are unknown until the broker accepts clients."""
        accepts_clients = self.stage is BrokerStage.SERVING or self.MODE == "zk"
        if self._topic_overrides is None and accepts_clients:
            self._topic_overrides = await needed_overrides(self.client, self.id)
        return self._topic_overrides or {}

    def _version_of_kafka(self) -> str | None:
        """Return the broker's ClientSoftwareVersion, or None unless its ClientSoftwareName is Apache Kafka's."""
        sent = (each.message for each in self.requests.sent("ApiVersions"))
        return next((each.client_software_version for each in sent if each.client_software_name == KAFKA_CLIENT), None)

    @property
    def epoch(self) -> int | None:
        """The broker epoch of the current incarnation, or None before it is registered."""
        responses = (each.response for each in self.requests.newest("BrokerRegistration") if each.answer is not None)
        return next((each.broker_epoch for each in responses if each.error_code == ErrorCode.NONE), None)

    def on(self, api: str, **options: Any) -> AsyncRule:
        """Add a fault rule for the broker's requests until the case ends: see `pykraft.testing.Controller.on`."""
        rule = self.controller.on(api, **self.requests.filter(api), **options, optional=True)
        self._rule_apis[rule] = api
        self._exits.callback(rule.remove)
        self._renew_hold()
        return rule

    def requests_to_peer(self, peer_id: int) -> list[Request]:
        """Return the requests that a peer has received during this case, from any sender, oldest first."""
        return self.cluster.peer_journals[peer_id].after(self._peer_numbers[peer_id])

    def at_end(self, function: Callable[[], Awaitable[object]]) -> None:
        """Call a function when the case ends."""
        self._exits.push_async_callback(function)

    async def next(
        self, api: str, after: Request | None = None, *, within_s: float | None = None, **fields: Any
    ) -> Request:
        """Wait for the broker's first `api` request that matches `fields`, and return it. Raises FailedError.

        Only requests of the current incarnation count and, if `after` is given, only those that follow that request.
        """

        def found() -> Request | None:
            return next(iter(self.requests.sent(api, after, **fields)), None)

        conditions = "".join(f" {name}={value}" for name, value in fields.items())
        request = await self.until(found, f"{api}{conditions}", within_s)
        self._traffic.add_earlier(request)
        return request

    async def has_read(self) -> None:
        """Wait until the broker has fetched the metadata log up to its current end. Raises FailedError."""
        offset = await self.controller.read(lambda image: image.offset)

        def found() -> bool | None:
            topics = next((each.message.topics for each in self.requests.newest("Fetch")), None)
            return True if topics and topics[0].partitions[0].fetch_offset > offset else None

        await self.until(found, f"a metadata Fetch with FetchOffset above {offset}")

    async def fired(self, rule: AsyncRule, times: int = 1, *, delay_s: float = 0.0) -> Request:
        """Wait until a fault rule has fired on `times` requests, and return the last of them once it is complete.

        `delay_s` is the delay that the rule injects, which is added to the timeout. Raises FailedError.
        """

        def arrived(number: int) -> bool | None:
            return len(rule.requests) >= number or None

        def done(number: int) -> Request | None:
            sent = rule.requests[number - 1].sent
            newest = reversed(list(self.controller.journal))
            request = next((request for request in newest if request.sent is sent), None)
            return request if request is not None and request.duration_s else None

        api, found = self._rule_apis[rule], []
        for number in range(1, times + 1):
            expected = api if times == 1 else f"{api} request {number} of {times}"
            await self.until(partial(arrived, number), expected)
            found.append(await self.until(partial(done, number), expected, delay_s + self.settings.timeout_s))
        return found[-1]

    async def retried(self, api: str, times: int = 1, **fault: Any) -> Request:
        """Inject a fault into the next `times` requests of an API, and return the broker's retry after the last.

        Raises FailedError.
        """
        fired = partial(self.fired, self.on(api, times=times, **fault), delay_s=fault.get("delay_s", 0.0))
        following = [await self.next(api, await fired(number)) for number in range(1, times + 1)]
        return following[-1]

    async def heartbeats(self, count: int) -> list[Request]:
        """Wait for the next heartbeats. Raises FailedError."""
        requests = [self.requests.latest]
        for _ in range(count):
            requests.append(await self.next("BrokerHeartbeat", requests[-1]))
        return requests[1:]

    async def until[T](self, found: Callable[[], T | None], expected: str, within_s: float | None = None) -> T:
        """Poll `found` until it is not None. Raises FailedError at the timeout, or when the broker exits by itself."""
        within_s = self.settings.timeout_s if within_s is None else within_s

        async def probe() -> T | None:
            # Read first, so that a request just before the exit counts.
            ended = None if self.stage is BrokerStage.STOPPED else self.settings.process.ended
            if (result := found()) is None and ended is not None:
                raise FailedError(expected, ended, "broker")
            return result

        with waiting_for(expected):
            result = await async_poll(probe, within_s, until=lambda each: each is not None, interval_s=POLL_INTERVAL_S)
        if result is None:
            self.starts.note_timeout(within_s)
            failure = FailedError(expected, f"none within {within_s:g} s", "broker")
            failure.circumstances = self._watched().last_rejection()
            raise failure
        return result

    async def eventually[T](self, check: Callable[[], Awaitable[T]], within_s: float | None = None) -> T:
        """Repeat `check` until it no longer raises FailedError. Raises its last FailedError at the timeout."""

        async def probe() -> T | FailedError:
            try:
                return await check()
            except FailedError as failure:
                if (ended := self.settings.process.ended) is not None:
                    raise FailedError(failure.expected, ended, "broker") from failure
                return failure

        within_s = self.settings.timeout_s if within_s is None else within_s
        result = await async_poll(
            probe, within_s, until=lambda each: not isinstance(each, FailedError), interval_s=POLL_INTERVAL_S
        )
        if isinstance(result, FailedError):
            self.starts.note_timeout(within_s)
            raise result
        return result

    async def exits(self, within_s: float) -> None:
        """Wait until the broker's process exits by itself. Raises FailedError."""
        self._is_exit_known = True
        with suppress(FailedError):
            await self.until(lambda: None, "the exit of the broker", within_s)
        require(self.settings.process.ended is not None, "broker process", "an exit", f"none within {within_s:g} s")


def _not_caught_up(_: Request, response: Any) -> None:
    response.is_caught_up, response.is_fenced = False, True


def _want_fence(request: Request) -> None:
    request.message.want_fence = True
