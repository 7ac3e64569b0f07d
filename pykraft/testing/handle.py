"""The handle of a controller that runs in a thread of its own: fault injection, waits and lifecycle."""

from __future__ import annotations

import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal, TypeVar, cast

import trio

from pykraft.controller.configs.controller_config import ControllerConfig
from pykraft.errors import root_causes
from pykraft.faults.crash import CrashRule, crash_rule
from pykraft.faults.disk import DiskRule, disk_rule
from pykraft.faults.interceptors import ends_by_rule
from pykraft.faults.requests import Change, RequestRule, Respond, When, match_requests, request_rule
from pykraft.faults.rule import Rules
from pykraft.faults.zookeeper import ZooKeeperRule, zookeeper_rule
from pykraft.gate import KilledError
from pykraft.image.metadata_image import MetadataImage
from pykraft.journal.journal import Journal
from pykraft.journal.request import Request
from pykraft.server.control.runs import NodeRunner
from pykraft.server.node import Node
from pykraft.server.settings import NodeSettings
from pykraft.testing.broker_properties import BrokerProperties, broker_properties
from pykraft.testing.errors import ControllerError
from pykraft.testing.migration_control import MigrationControl

if TYPE_CHECKING:
    from pykraft.fakes.broker.mode import BrokerMode
    from pykraft.ui.present import Look, Present

START_TIMEOUT_S: Final = 30.0
STOP_TIMEOUT_S: Final = 30.0
SEEN_SHOWN_MAX: Final = 20

T = TypeVar("T")


class Controller:
    """A running controller. Its methods may be called from any thread but the controller's own.

    `address` is `host:port` for `controller.quorum.voters` or `bootstrap.controllers`. `events` has the latest 10,000
    events, as `pykraft controller` prints them. `journal` has the latest requests. `migration` pauses and resumes the
    migration from ZooKeeper.
    """

    def __init__(self, settings: NodeSettings, config: ControllerConfig) -> None:
        self.node_id = config.node_id
        self.broker_session_timeout_ms = config.broker_session_timeout_ms
        self.data_directory: Path = settings.data_directory
        self.address = ""
        self.cluster_id = ""
        self.rules: Rules = Rules(settings.seed)
        self._changed = threading.Condition()
        self._changes = 0
        self.journal: Journal = Journal(self._notify)
        self._runner = NodeRunner(config, settings, self.rules, self.journal)
        self.events: list[dict[str, object]] = self._runner.events
        self.migration = MigrationControl(self._runner.hold, self._run_in_controller, self._wait_for)
        self._token: trio.lowlevel.TrioToken | None = None
        self._scope: trio.CancelScope | None = None
        self._error: BaseException | None = None
        self._ended_on_purpose = False
        self._thread: threading.Thread | None = None
        self._brokers: tempfile.TemporaryDirectory[str] | None = None

    def on(
        self,
        api: str,
        *,
        broker: int | None = None,
        version: int | None = None,
        client_id: str | None = None,
        when: When | None = None,
        times: int | None = 1,
        nth: int | None = None,
        every: int | None = None,
        probability: float | None = None,
        error: str | None = None,
        delay_s: float = 0.0,
        hold: bool = False,
        drop: bool = False,
        close: bool = False,
        truncate: int | None = None,
        corrupt: Literal["crc", "length", "offset", "epoch"] | None = None,
        respond: Respond | None = None,
        change: Change | None = None,
        change_request: Respond | None = None,
        optional: bool = False,
        **fields: object,
    ) -> RequestRule:
        """Inject a fault into requests of an API: once, or `times` times (None: always).

        The rule applies to incoming requests, and to the requests that the controller sends to ZooKeeper-mode brokers.

        Select requests by `broker` (its id), `version`, `client_id`, the values of request `fields`, or a predicate
        `when(request)`. Apply the rule from the `nth` match on, to one match in `every`, or with a `probability`.

        Faults: respond with an `error` (its name); wait `delay_s` seconds before handling the request, or `hold` it
        until `release()`; `drop` the request without a response; `close` the connection; send `truncate` bytes of the
        response and close; `corrupt` the records of a Fetch response. `respond(request)` returns the whole response,
        `change(request, response)` a changed response, and `change_request(request)` a changed request; a function that
        returns None has changed its argument in place.

        Only the first matching rule applies: rules with limited `times` come first, then older before newer. A rule
        that never applied fails the test at its end, unless the rule is `optional`.
        Raises FaultError, a ValueError, for an unknown name or contradictory options.

        >>> c.on("BrokerHeartbeat", broker=2, error="NOT_CONTROLLER")
        """
        options: dict[str, Any] = {
            "broker": broker, "version": version, "client_id": client_id, "when": when,
            "times": times, "nth": nth, "every": every, "probability": probability,
            "error": error, "delay_s": delay_s, "hold": hold, "drop": drop, "close": close, "truncate": truncate,
            "corrupt": corrupt, "respond": respond, "change": change, "change_request": change_request,
        }  # fmt: skip
        return request_rule(self.rules, api, optional=optional, **options, **fields)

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
        """Inject a fault into the migration's requests to ZooKeeper. `times` and the like are as in `on`.

        Select requests by operation `op` (`get`, `children`, `acl`, `create`, `set`, `delete`, `check`; `multi` for any
        transaction; None for any request) and by znode `path`, in which `*` matches any text.

        `error` is ZooKeeper's name of an error. `ConnectionLoss` and `SessionExpired` break the connection before the
        request is sent or, with `applied`, after it was applied. Any other error, such as `BadVersion` or `NoAuth`,
        fails the operation; with `op="multi"` it fails the middle operation, and with it the whole transaction. With
        `stale`, a read returns its previous result. `delay_s` and `hold` take effect first.

        Raises FaultError, a ValueError, for an unknown name or contradictory options.

        >>> c.on_zookeeper("set", "/brokers/topics/*", error="ConnectionLoss", applied=True)
        """
        options: dict[str, Any] = {"times": times, "nth": nth, "every": every, "probability": probability}
        options |= {"error": error, "applied": applied, "stale": stale, "delay_s": delay_s, "hold": hold}
        return zookeeper_rule(self.rules, op, path, optional=optional, **options)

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
        """Delay a disk operation, or fail it with an `error` such as `EIO` or `ENOSPC`. `times` is as in `on`.

        `append` writes records to the log and `fsync` makes them durable; `replace` rewrites a small file, such as
        `*/quorum-state`; `snapshot` writes part of a snapshot; `delete` removes old snapshots. `path` selects the file,
        and `*` in it matches any text.

        A controller that cannot write its log ends: `wait_end()` waits for that, and `restart()` starts it again.
        Raises FaultError, a ValueError, for an unknown name or contradictory options.

        >>> c.on_disk("fsync", error="EIO")
        """
        options: dict[str, Any] = {"times": times, "nth": nth, "every": every, "probability": probability}
        return disk_rule(self.rules, op, path, error=error, delay_s=delay_s, hold=hold, optional=optional, **options)

    def crash(
        self,
        at: Literal["append", "fsync", "commit", "reply", "zookeeper-write"],
        *,
        before: bool = False,
        api: str | None = None,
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

        A change goes through `append` (its records are written), `fsync` (they are durable), `commit` (they are
        committed) and `reply`; for `reply`, select requests with the options of `on`. The migration then does a
        `zookeeper-write`, for which `path` selects the znode.

        Raises FaultError, a ValueError, for an unknown name or contradictory options.

        >>> c.crash(at="fsync", before=True)
        """
        options: dict[str, Any] = {
            "api": api, "broker": broker, "version": version, "client_id": client_id, "when": when, "path": path,
            "nth": nth, "probability": probability,
        }  # fmt: skip
        chosen: dict[str, Any] = {name: value for name, value in options.items() if value is not None}
        chosen.update(fields)
        return crash_rule(self.rules, at, before=before, optional=optional, **chosen)

    def requests(
        self,
        api: str,
        *,
        broker: int | None = None,
        version: int | None = None,
        client_id: str | None = None,
        when: When | None = None,
        **fields: object,
    ) -> list[Request]:
        """Return the requests of an API so far, oldest first; the options are as in `on`. Raises FaultError."""
        match = match_requests(api, broker=broker, version=version, client_id=client_id, when=when, **fields)
        return [each for each in self.journal if each.is_readable and match(each)]

    def wait_request(
        self,
        api: str,
        *,
        timeout_s: float = 10.0,
        broker: int | None = None,
        version: int | None = None,
        client_id: str | None = None,
        when: When | None = None,
        **fields: object,
    ) -> Request:
        """Return the first matching request, past or future, once it is handled; `message` and `response` are decoded.

        The options are as in `on`. Raises FaultError for a wrong option, and ControllerError after `timeout_s`, listing
        the requests that came instead.
        """
        match = match_requests(api, broker=broker, version=version, client_id=client_id, when=when, **fields)
        passed = 0  # Requests up to this number need not be looked at again.

        def found() -> Request | None:
            nonlocal passed
            is_complete = when is None  # A predicate's result may change.
            for each in self.journal:
                if each.number <= passed:
                    continue
                if each.duration_s is None:
                    is_complete = False
                elif each.is_readable and match(each):
                    return each
                elif is_complete:
                    passed = each.number
            return None

        request = self._wait_for(found, timeout_s)
        if request is None:
            wanted = {"broker": broker, "version": version, "client_id": client_id, **fields}
            words = "".join(f" {name}={value!r}" for name, value in wanted.items() if value is not None)
            raise ControllerError(f"no request {api}{words} within {timeout_s} s; {self._seen()}")
        return request

    def wait_event(self, event: str, timeout_s: float = 10.0, **fields: object) -> dict[str, object]:
        """Return the first event with this name and these fields, past or future; ControllerError after `timeout_s`."""
        wanted = {"event": event, **fields}
        match = self._wait_for(
            lambda: next((each for each in self.events if wanted.items() <= each.items()), None), timeout_s
        )
        if match is None:
            seen = [str(each["event"]) for each in self.events]
            reasons = [
                f"; broker {each['broker_id']} was refused: {each['reason']}"
                for each in self.events
                if each["event"] == "broker_refused"
            ]
            raise ControllerError(
                f"no event {wanted} within {timeout_s} s; there were {seen}{''.join(dict.fromkeys(reasons))}"
            )
        return match

    def wait(self, condition: Callable[[MetadataImage], T], timeout_s: float = 10.0) -> T:
        """Call `condition` with the committed image after each change, and return its first true result.

        Raises ControllerError after `timeout_s`, and the errors of `condition`.

        >>> c.wait(lambda image: 2 in image.brokers and "orders" in image.topics_by_name)
        """

        async def until_true() -> T | None:
            with trio.move_on_after(timeout_s):
                while True:
                    changed = self._runner.changes.next()
                    result = await self._node.writer.read(condition)
                    if result:
                        return result
                    await changed.wait()
            return None

        result: T | None = self._run_in_controller(until_true)
        if result is None:
            raise ControllerError(f"the condition was not true within {timeout_s} s; now {self.read(repr)}")
        return result

    def read(self, fn: Callable[[MetadataImage], T]) -> T:
        """Call `fn` with the committed image in the controller's thread, and return the result."""
        result: T = self._run_in_controller(partial(self._node.writer.read, fn))
        return result

    def fence(self, broker: int, *, hold: bool = False) -> None:
        """Fence a broker as if its session had expired: the broker loses its partition leaderships.

        The broker's next heartbeat unfences it; with `hold`, only a heartbeat after `unfence` does. Raises FaultError
        for a broker that is not registered.
        """
        self._run_in_controller(partial(self._runner.fenced.fence, self._node.writer, broker, hold=hold))

    def unfence(self, broker: int) -> None:
        """End the hold of `fence(…, hold=True)`, so that the next heartbeat unfences the broker. Raises FaultError."""
        self._runner.fenced.unfence(broker)

    def broker_properties(self, node_id: int, *, mode: BrokerMode = "kraft", **overrides: object) -> BrokerProperties:
        """Return the properties of a broker for this controller; `str()` turns them into a server.properties.

        The broker gets a free port and a formatted log directory, which `stop` removes. `mode="zk"`, or
        `"zookeeper"`, is for a broker of the cluster that the controller migrates.
        `overrides` are Kafka's keys with `_` for `.`.
        """
        if self._brokers is None:
            self._brokers = tempfile.TemporaryDirectory(prefix="pykraft-brokers-", ignore_cleanup_errors=True)
        directory = Path(self._brokers.name) / str(node_id)
        return broker_properties(self._node.services, directory, node_id, mode, overrides)

    def ui(self) -> str:
        """Open a live page of the cluster and the requests in a browser, for debugging a test. Returns the link.

        The page is served until the process ends.

        >>> c.ui()
        >>> breakpoint()
        """
        from pykraft.ui.beside import Shown, show_beside
        from pykraft.ui.serve import Place, open_in_browser

        def ask(look: Look) -> Present:
            return cast("Present", self._run_in_controller(partial(look, self._node)))

        place: Place = self._run_in_controller(partial(Place.at, "127.0.0.1", 0))
        shown = Shown(f"controller {self.node_id}", self.data_directory, self.address)
        show_beside(place, shown, self.journal, ask)
        open_in_browser(place.link)
        return place.link

    @property
    def is_active(self) -> bool:
        """Whether this controller is the active controller of its quorum."""
        return self.is_running and self._runner.node is not None and self._node.writer.is_active

    @property
    def leader_epoch(self) -> int:
        """The latest leader epoch that this controller knows."""
        return 0 if self._runner.node is None else self._node.services.quorum.epoch

    @property
    def is_running(self) -> bool:
        """Whether the controller runs: False after `stop`, `kill`, a crash or a failure."""
        return self._thread is not None and self._thread.is_alive() and self._error is None

    def wait_end(self, timeout_s: float = 10.0) -> None:
        """Wait until the controller ends by itself, through a crash or because its log cannot be written.

        Raises ControllerError after `timeout_s`.
        """
        if self._thread is not None:
            self._thread.join(timeout_s)
            if self._thread.is_alive():
                raise ControllerError(f"the controller at {self.address} still runs after {timeout_s} s")

    def check(self) -> None:
        """Raise ControllerError if the controller has failed."""
        if self._error is not None:
            causes = "; ".join(str(cause) or type(cause).__name__ for cause in root_causes(self._error))
            raise ControllerError(f"the controller of {self.data_directory} failed: {causes}") from self._error

    def restart(self) -> None:
        """Stop the controller and start it again on the same port and data, in a new leader epoch. Rules and the
        journal are kept. Raises ControllerError."""
        self._stop()
        self.start()

    def kill(self) -> None:
        """End the controller as SIGKILL would. Acknowledged changes stay in `data_directory`, for the next `start`."""
        if self._runner.gate is not None:
            self._runner.gate.kill()
            self._ended_on_purpose = True
            self._stop()

    def stop(self) -> None:
        """Shut the controller down cleanly, as SIGTERM would, and remove all rules. Raises ControllerError."""
        self.rules.clear()
        try:
            self._stop()
        finally:
            if self._brokers is not None:
                self._brokers.cleanup()

    def start(self) -> None:
        """Start the controller in a thread and wait until it is ready. Raises ControllerError."""
        self._error, self._ended_on_purpose = None, False
        self.migration.state = "UNINITIALIZED"
        started = threading.Event()
        self._thread = threading.Thread(target=self._run, args=(started,), name="pykraft controller", daemon=True)
        self._thread.start()
        if not started.wait(START_TIMEOUT_S):
            raise ControllerError(f"the controller was not ready within {START_TIMEOUT_S} s")
        self.check()

    def _stop(self) -> None:
        thread, self._thread = self._thread, None
        if thread is None:
            return
        if self._scope is not None and thread.is_alive():
            with suppress(trio.RunFinishedError):
                trio.from_thread.run_sync(self._scope.cancel, trio_token=self._token)
        thread.join(STOP_TIMEOUT_S)
        if thread.is_alive():
            raise ControllerError(f"the controller at {self.address} has not stopped within {STOP_TIMEOUT_S} s")
        if not self._ended_on_purpose:
            self.check()

    def _run(self, started: threading.Event) -> None:
        try:
            trio.run(self._main, started)
        except BaseException as error:
            self._error, self._ended_on_purpose = error, ends_by_rule(error, self.rules)
        finally:
            started.set()
            self._notify()

    async def _main(self, started: threading.Event) -> None:

        def on_start(node: Node) -> None:
            self.address, self.cluster_id = node.address, node.cluster_id
            started.set()

        self._token = trio.lowlevel.current_trio_token()
        with trio.CancelScope() as self._scope:
            await self._runner.run(self._emit, on_start)

    @property
    def _node(self) -> Node:
        assert self._runner.node is not None, "start() comes first"
        return self._runner.node

    def _run_in_controller(self, function: Callable[[], Any]) -> Any:
        self.check()
        try:
            return trio.from_thread.run(function, trio_token=self._token)
        except (KilledError, trio.Cancelled, trio.RunFinishedError) as error:
            raise ControllerError(f"the controller at {self.address} ended during the call") from error

    def _wait_for(self, found: Callable[[], T | None], timeout_s: float) -> T | None:
        """Poll `found` after each event and request, and return its first result; None after `timeout_s`."""
        deadline_s = time.monotonic() + timeout_s
        while True:
            alive, changes = self.is_running, self._changes
            match = found()
            if match is not None:
                return match
            if not alive:
                self.check()
                raise ControllerError("the controller stopped during the wait")
            with self._changed:
                # The lock is free during a search: the controller must not wait for it.
                while self._changes == changes:
                    left_s = deadline_s - time.monotonic()
                    if left_s <= 0:
                        return None
                    self._changed.wait(left_s)

    def _seen(self) -> str:
        counts = Counter(request.summary for request in self.journal).most_common(SEEN_SHOWN_MAX)
        return f"there were {', '.join(f'{count} {api}' for api, count in counts) or 'no requests'}"

    def _emit(self, event: str, **fields: object) -> None:
        if event == "migration_state":
            self.migration.state = str(fields["state"])
        self._notify()

    def _notify(self) -> None:
        with self._changed:
            self._changes += 1
            self._changed.notify_all()
