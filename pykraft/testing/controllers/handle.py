"""Defines `Handle`, through which a test injects faults, waits for events, and starts and stops controllers.

The same methods serve a single controller and a quorum. The asynchronous handles and the HTTP control interface call
them in a worker thread.
"""

import logging
import math
from abc import abstractmethod
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any, Literal, TypeVar, cast

from pykraft.common.blocking import run_blocking
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.detached import detached
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.faults.crash import CrashRule, crash_rule
from pykraft.faults.disk import DiskRule, disk_rule
from pykraft.faults.errors import FaultError, check_broker_id, check_count
from pykraft.faults.requests import Api, When
from pykraft.faults.rule import Rules
from pykraft.faults.zookeeper import ZooKeeperRule, zookeeper_rule
from pykraft.gate import Gate
from pykraft.journal.journal import Journal
from pykraft.server.scheduler import Scheduling
from pykraft.testing.controllers.controller_group import ControllerGroup
from pykraft.testing.controllers.controller_thread import START_TIMEOUT_S, ControllerThread
from pykraft.testing.controllers.history import Mark
from pykraft.testing.controllers.migration_control import MigrationControl
from pykraft.testing.controllers.request_calls import RequestCalls, with_explained_wait
from pykraft.testing.controllers.searches import EventSearch, ImageCondition
from pykraft.testing.controllers.set_up_calls import SetUpCalls
from pykraft.testing.controllers.state import HandleState
from pykraft.testing.errors import ControllerEndedError, ImpossibleWaitError, WaitTimeoutError
lazy from pykraft.broker.mode import BrokerMode
lazy from pykraft.protocol.message import Message
lazy from pykraft.server.events import EventName
lazy from pykraft.testing.controllers.broker_properties import BrokerProperties, broker_properties
lazy from pykraft.toolkit.ui.clients_view import ClientsView
lazy from pykraft.toolkit.ui.page_process import start_page_process
lazy from pykraft.toolkit.ui.serve import UiEndpoint, open_in_browser

log = logging.getLogger(__name__)

T = TypeVar("T")


class Handle(SetUpCalls, RequestCalls):
    """The test API that `Controller` and `Quorum` share. Call it from any thread except a controller's own.

    An unknown name, such as that of an API or an error, raises FaultError (a ValueError) at once, with the closest
    valid name. A wait that expires raises WaitTimeoutError. A call that needs a running controller raises
    ControllerError if a controller has failed.
    """

    def __init__(self, threads: Sequence[ControllerThread], state: HandleState) -> None:
        self._threads = threads
        self._state = state
        self._group = ControllerGroup(threads, state, self._serving, self.check)
        self.broker_session_timeout_ms = threads[0].config.broker_session_timeout_ms
        self.rules: Rules = state.rules
        """The fault rules of this handle."""
        self.journal: Journal = state.journal
        """The latest requests, oldest first."""
        self.events: list[dict[str, object]] = state.timeline.events
        """The latest 10,000 events, as `pykraft controller` prints them."""
        self.migration = MigrationControl(threads, self._group.migration_state, self._group.wait_for)
        """Pauses and resumes the migration from ZooKeeper."""

    @abstractmethod
    def _serving(self) -> ControllerThread | None:
        """Return the controller that currently handles reads and writes, or None if there is none."""

    def _state_for(self, api: Api | None) -> HandleState:
        return self._state

    def _wait_for(self, found: Callable[[], T], timeout_s: float) -> T:
        return self._group.wait_for(found, timeout_s)

    @property
    def cluster_id(self) -> str:
        """The id of the cluster."""
        return next((each.cluster_id for each in self._threads if each.cluster_id), "")

    @property
    def address(self) -> str:
        """The `host:port` of each controller, separated by commas, as `bootstrap.controllers` takes them."""
        return ",".join(each.address for each in self._threads)

    @property
    def node_id(self) -> int:
        """The controller's node id. For a quorum, this is the active controller's id."""
        return self._one().config.node_id

    @property
    def data_directory(self) -> Path:
        """The controller's metadata log directory. For a quorum, this is the active controller's directory."""
        return self._one().data_directory

    # -- faults ------------------------------------------------------------------------------------------------------

    def on_zookeeper(
        self,
        op: str | None = None,
        path: str = "*",
        *,
        error: str | None = None,
        applied: bool = False,
        stale: bool = False,
        delay_s: float = 0.0,
        hold: bool = False,
        times: int | None = 1,
        nth: int | None = None,
        every: int | None = None,
        probability: float | None = None,
        optional: bool = False,
    ) -> ZooKeeperRule:
        """Inject a fault into the migration's requests to ZooKeeper.

        Args:
            op: Select `get`, `children`, `acl`, `create`, `set`, `delete` or `check`; `multi` for any transaction; None
                for any request.
            path: Select znodes; `*` matches any text.
            error: ZooKeeper's name of an error. `ConnectionLoss` and `SessionExpired` break the connection. Any other
                error, such as `BadVersion` or `NoAuth`, fails the operation; with `op="multi"` it fails the middle
                operation, and with it the whole transaction.
            applied: Break the connection after the request was applied, not before it is sent.
            stale: A read returns its previous result.
            delay_s: Wait this many seconds first.
            hold: First wait for the rule's `release()`.
            times: How often the rule fires; None for always.
            nth: Start firing at the nth match.
            every: Fire once per this many matches.
            probability: The chance that it fires on a match.
            optional: Whether the test passes although the rule has never fired.

        Raises FaultError, a ValueError, for an unknown name or contradictory options.

        >>> c.on_zookeeper("set", "/brokers/topics/*", error="ConnectionLoss", applied=True)
        """
        options: dict[str, Any] = {"times": times, "nth": nth, "every": every, "probability": probability}
        options |= {"error": error, "applied": applied, "stale": stale, "delay_s": delay_s, "hold": hold}
        return with_explained_wait(zookeeper_rule(self.rules, op, path, optional=optional, **options))

    def on_disk(
        self,
        op: Literal["append", "fsync", "replace", "snapshot", "delete"] | None = None,
        path: str = "*",
        *,
        error: str | None = None,
        delay_s: float = 0.0,
        hold: bool = False,
        times: int | None = 1,
        nth: int | None = None,
        every: int | None = None,
        probability: float | None = None,
        optional: bool = False,
    ) -> DiskRule:
        """Delay a disk operation, or fail it with an `error` such as `EIO` or `ENOSPC`.

        Args:
            op: `append` writes records to the log and `fsync` makes them durable; `replace` rewrites a small file, such
                as `*/quorum-state`; `snapshot` writes part of a snapshot; `delete` removes old snapshots.
            path: Select files; `*` matches any text.
            error: The operating system's name of the error.
            delay_s: Wait this many seconds first.
            hold: First wait for the rule's `release()`.
            times: How often the rule fires; None for always.
            nth: Start firing at the nth match.
            every: Fire once per this many matches.
            probability: The chance that it fires on a match.
            optional: Whether the test passes although the rule has never fired.

        A controller that cannot write its log ends: `wait_end()` waits for that, and `restart()` starts it again.
        Raises FaultError, a ValueError, for an unknown name or contradictory options.

        >>> c.on_disk("fsync", error="EIO")
        """
        options: dict[str, Any] = {"times": times, "nth": nth, "every": every, "probability": probability}
        return with_explained_wait(
            disk_rule(self.rules, op, path, error=error, delay_s=delay_s, hold=hold, optional=optional, **options)
        )

    def crash(
        self,
        /,
        at: Literal["append", "fsync", "commit", "reply", "zookeeper-write"],
        *,
        before: bool = False,
        api: Api | None = None,
        broker: int | None = None,
        version: int | None = None,
        client_id: str | None = None,
        when: When | None = None,
        path: str | None = None,
        nth: int | None = None,
        probability: float | None = None,
        optional: bool = False,
        **fields: object,
    ) -> CrashRule:
        """Crash the controller after a step of its work, or `before` the step, as if its process were killed there.

        Nothing more is written or sent. `wait_end()` waits for the crash, and `restart()` starts the controller again
        on the same port and data.

        Args:
            at: The step. A change goes through `append` (its records are written), `fsync` (they are durable), `commit`
                (they are committed) and `reply`. The migration then does a `zookeeper-write`.
            before: Crash before the step, not after it.
            api: For `reply`, select the requests of this API.
            broker: For `reply`, select the requests of this broker.
            version: For `reply`, select this version of the request.
            client_id: For `reply`, select the requests of this client.
            when: For `reply`, select the requests for which `when(request)` is true.
            path: For `zookeeper-write`, select the znode.
            nth: The number of the match at which the controller crashes.
            probability: The chance that it crashes at a match.
            optional: Whether the test passes without a crash.
            **fields: For `reply`, select by the values of the request's fields.

        Raises FaultError, a ValueError, for an unknown name or contradictory options.

        >>> c.crash(at="fsync", before=True)
        """
        options: dict[str, Any] = {
            "api": api,
            "broker": broker,
            "version": version,
            "client_id": client_id,
            "when": when,
            "path": path,
            "nth": nth,
            "probability": probability,
        }
        chosen: dict[str, Any] = {name: value for name, value in options.items() if value is not None}
        chosen.update(fields)
        return with_explained_wait(crash_rule(self.rules, at, before=before, optional=optional, **chosen))

    def fence(self, broker: int, *, hold: bool = False) -> None:
        """Fence a broker as if its session had expired: the broker loses its partition leaderships.

        The broker's next heartbeat unfences it; with `hold`, only a heartbeat after `unfence` does. Raises FaultError
        for a broker that is not registered.
        """
        self._group.call(lambda node: self._state.fenced.fence(node.writer, broker, hold=hold))

    def unfence(self, broker: int) -> None:
        """End the hold of `fence(…, hold=True)`, so that the next heartbeat unfences the broker. Raises FaultError."""
        self._state.fenced.unfence(broker)

    def broker_gate(self, broker_id: int, apis: Iterable[int] = ()) -> Gate:
        """Return the interceptor chain that applies this handle's journal and fault rules to an in-memory broker.

        `apis` are the APIs that the broker serves. From then on, a quorum's fault rules and request searches for these
        APIs apply to the brokers instead of the controllers. Not a stable API.
        """
        return self._state.broker_gate(broker_id, apis)

    # -- events ------------------------------------------------------------------------------------------------------

    def find_events(
        self, /, event: EventName | str | None = None, *, since: Mark | str | None = None, **fields: object
    ) -> list[dict[str, object]]:
        """Return the recorded events that have this name and these field values, optionally only `since` a mark.

        `broker` is short for the field `broker_id`. Raises ControllerError if an event that could match was dropped.
        """
        return EventSearch(self._state, event, since, fields).so_far()

    def wait_event(
        self,
        /,
        event: EventName | str,
        timeout_s: float = 10.0,
        *,
        since: Mark | str | None = None,
        count: int = 1,
        **fields: object,
    ) -> dict[str, object]:
        """Wait for an event with this name and these field values, and return it. With `count=3`, wait for the third.

        Without `since`, past events match too. `broker` is short for the field `broker_id`.
        """
        return self.wait_events(event, timeout_s, since=since, count=count, **fields)[-1]

    def wait_events(
        self,
        /,
        event: EventName | str | None = None,
        timeout_s: float = 10.0,
        *,
        since: Mark | str | None = None,
        count: int = 1,
        **fields: object,
    ) -> list[dict[str, object]]:
        """Wait for `count` matching events, and return them. The options are as in `wait_event`."""
        check_count(count)
        try:
            search = EventSearch(self._state, event, since, fields)
        except FaultError as error:
            raise ImpossibleWaitError(f"no event can match within {timeout_s} s: {error}") from None
        found = self._group.wait_for(partial(search.first, count), timeout_s)
        if not found:
            raise search.timeout(count, timeout_s)
        return found

    # -- metadata ----------------------------------------------------------------------------------------------------

    def read(self, fn: Callable[[MetadataImage], T]) -> T:
        """Call `fn` with the committed image in the controller's thread, and return a copy of the result."""
        errors: list[Exception] = []

        def guarded(image: MetadataImage) -> T | None:
            try:
                return detached(fn(image))
            except Exception as error:  # The writer would turn it into an error of the protocol.
                errors.append(error)
                return None

        result = self._group.call(lambda node: node.writer.read(guarded))
        if errors:
            raise errors[0]
        return cast("T", result)

    def wait(self, condition: Callable[[MetadataImage], T], timeout_s: float = 10.0) -> T:
        """Call `condition` with the committed image now and after each change, and return its first true result.

        A KeyError counts as false, because the broker or topic may appear later. It is included in the error message if
        the wait times out. Other errors of `condition` are raised.

        >>> c.wait(lambda image: not image.brokers[2].fenced and "orders" in image.topics_by_name)
        """
        watched = ImageCondition(condition)

        def is_decided() -> bool:
            if not watched.is_decided and (thread := self._group.available()) is not None:
                with suppress(ControllerEndedError, ApiError):  # The next call knows whether another one takes over.
                    thread.call(lambda node: node.writer.read(watched.evaluate))
            return watched.is_decided

        with self._state.timeline.watching(lambda image, delta: watched.evaluate(image)):
            watched.changes.wait_for(is_decided, timeout_s)
        return watched.result(timeout_s)

    def _set_up(self, subject: str, request: Message) -> None:
        self._group.set_up(subject, request)
        self._after_change()

    def _after_change(self) -> None:
        """Run after a set-up operation is committed. `Cluster` overrides this hook to wait for its brokers."""

    # -- brokers and the web UI --------------------------------------------------------------------------------------

    def broker_properties(
        self, /, node_id: int, *, mode: BrokerMode = "kraft", **overrides: object
    ) -> BrokerProperties:
        """Return the properties of a broker for this cluster; `str()` turns them into a server.properties.

        The broker knows all controllers, and gets a free port and a formatted log directory, which `stop` removes. Its
        meta.properties has a `directory.id`, unless there are several directories and metadata.version is below 3.7.
        `mode="zk"`, or `"zookeeper"`, is for a broker of the cluster that the controller migrates.
        `overrides` are Kafka's keys with `_` for `.`.
        """
        check_broker_id(node_id, "node_id")
        if node_id in self._state.history.controller_ids:
            raise self._state.history.not_a_broker(node_id)
        directory = self._state.broker_directory(node_id)
        properties = broker_properties(self._threads[0].node.services, directory, node_id, mode, overrides)
        self._state.history.external_broker_ids.add(node_id)
        return properties

    def ui(self) -> str:
        """Open the web UI in a browser to debug a test, and return its URL. It shows the cluster and requests live.

        The page is served until the process ends. For a quorum, it follows the active controller.

        >>> c.ui()
        >>> breakpoint()
        """
        return open_ui(self._threads, self.journal, self._page_of_clients(), self._node_addresses)

    def _node_addresses(self) -> dict[int, str]:
        """Return the address of each node to which the web UI can resend a request."""
        return {each.config.node_id: each.address for each in self._threads}

    def _page_of_clients(self) -> Callable[[], ClientsView | None] | None:
        """Return the function that supplies the web UI's clients page, or None if this handle has no brokers."""
        return None

    # -- lifecycle ---------------------------------------------------------------------------------------------------

    @property
    def is_active(self) -> bool:
        """Whether this controller is the active controller. For a `Quorum`, whether it has an active controller."""
        return any(each.is_active for each in self._threads)

    @property
    def leader_epoch(self) -> int:
        """The latest leader epoch that a controller of this handle knows."""
        return max(each.leader_epoch for each in self._threads)

    @property
    def is_running(self) -> bool:
        """Whether any controller of this handle is running. False after `stop`, `kill`, a crash or a failure."""
        return any(each.is_running for each in self._threads)

    def wait_end(self, timeout_s: float = 10.0) -> None:
        """Wait until a controller ends by itself, through a crash or because its log cannot be written."""

        def has_ended() -> bool:
            return any(each.has_ended_by_itself for each in self._threads)

        if not self._state.history.changes.wait_for(has_ended, timeout_s):
            state = "still runs" if self.is_running else "was stopped or killed, and has not ended by itself"
            raise WaitTimeoutError(f"the controller at {self.address} {state} after {timeout_s} s")

    @abstractmethod
    def check(self) -> None:
        """Raise ControllerError if a controller has failed."""

    def start(self, timeout_s: float | None = START_TIMEOUT_S) -> None:
        """Start the controllers that do not run, each in a thread, and wait until they are ready."""
        for each in self._threads:
            each.launch()
        for each in self._threads:  # Wait only after launching all: none is ready until a majority runs.
            each.wait_ready(math.inf if timeout_s is None else timeout_s)

    def restart(self) -> None:
        """Stop the controllers and start them again on the same ports and data, in a new leader epoch. Rules and the
        journal are kept."""
        with self._state.restarting():
            self._end(ControllerThread.stop)
            self.start()

    def kill(self) -> None:
        """End the controllers as SIGKILL would. Acknowledged changes stay on disk, for the next `start`."""
        self._end(ControllerThread.kill)

    def stop(self) -> None:
        """Shut the controllers down cleanly, as SIGTERM would, and remove all rules."""
        for state in self._states:
            state.drop_rules()
        try:
            self._end(ControllerThread.stop)
        finally:
            for state in self._states:
                state.remove_broker_directories()

    def reset(self) -> None:
        """Prepare for the next test: remove all rules, holds and network partitions, start the controllers that have
        ended, and forget requests and events. The metadata stays."""
        for state in self._states:
            state.drop_rules()
        self.migration.go()
        self.start()
        self._state.history.last_reset = self.mark()
        self.journal.clear()
        for state in self._states:
            state.timeline.clear()

    @property
    def _states(self) -> set[HandleState]:
        return {self._state, *(each.state for each in self._threads)}

    def _one(self) -> ControllerThread:
        return self._threads[0] if len(self._threads) == 1 else self._group.wait_available()

    def _end(self, end: Callable[[ControllerThread], None]) -> None:
        with ExitStack() as stack:  # The active controller comes last, so that nobody holds an election.
            for each in sorted(self._threads, key=lambda each: not each.is_active):
                stack.callback(end, each)


def open_ui(
    threads: Sequence[ControllerThread],
    journal: Journal,
    clients: Callable[[], ClientsView | None] | None,
    addresses: Callable[[], dict[int, str]],
) -> str:
    """Serve the web UI for these controllers and this journal, open it in a browser, and return its URL."""
    place = run_blocking(partial(UiEndpoint.at, "127.0.0.1", 0))
    controllers = {each.config.node_id: each.call for each in threads}
    start_page_process(place, "pykraft", journal, controllers, clients, addresses)
    open_in_browser(place.link)
    return place.link


def group_of(handle: Handle) -> ControllerGroup:
    """Return the controllers' threads and the state behind a handle, for pykraft's own code."""
    return handle._group  # noqa: SLF001 - hidden from users, not from this module


def read_in_thread(handle: Handle, fn: Callable[[MetadataImage], T]) -> T:
    """Call `fn` with the committed image in a worker thread, while the controller responds to heartbeats and voters.

    Changes wait meanwhile, so `fn` should only copy what a longer job needs.
    """
    return group_of(handle).call(lambda node: node.writer.read(fn, Scheduling.THREAD))


def copied_image_of(handle: Handle) -> MetadataImage:
    """Return a copy of the committed image, for pykraft's own work that is too long for the controller's thread."""
    return read_in_thread(handle, detached)
