"""Runs one controller in a thread of its own, and calls functions there."""

import math
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

import trio
from msgspec.structs import replace

from pykraft.common.address import HostPort
from pykraft.common.host import host_error
from pykraft.common.node_thread import NodeThread, keep_sockets_from_children
from pykraft.common.port_blocks import block_of
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.log.files import is_synced
from pykraft.errors import root_causes
from pykraft.faults.interceptors import ends_by_rule
from pykraft.gate import KilledError
from pykraft.protocol.errors import ErrorCode
from pykraft.server.gated_node import NodeRunner
from pykraft.server.node import Node
from pykraft.server.running_clock import RunningClock, Stalls
from pykraft.server.settings import NodeSettings
from pykraft.testing import avoided_problems
from pykraft.testing.controllers.state import HandleState, QuorumState
from pykraft.testing.errors import ControllerEndedError, ControllerError

START_TIMEOUT_S: Final = 30.0
STOP_TIMEOUT_S: Final = 30.0
VOTER_SLEEP_S_MAX: Final = 0.1
"""The longest time that a quorum controller's event loop sleeps at once.

The controller's clock skips pauses of the process, but notices them only on waking. A pause during a longer sleep could
therefore count towards the Raft fetch timeout.
"""


class _Run:
    """One run of a controller, from its start to its end."""

    def __init__(self) -> None:
        self.scope = trio.CancelScope()
        self.token: trio.lowlevel.TrioToken | None = None
        self.has_begun = threading.Event()
        self.is_ready = False
        self.has_ended = False
        self.is_stopped = False
        """Whether `stop` or `kill` was called for this run."""
        self.is_end_wanted = False
        """Whether the test caused `error` on purpose, with `kill` or a fault rule."""
        self.error: BaseException | None = None
        self.led_epoch = -1
        self.migration_state = "UNINITIALIZED"
        self.awaited: str | None = None
        """A description of what the starting controller is waiting for, if anything."""


class ControllerThread:
    """Starts, stops and kills a controller, always on the same ports and data. Its methods are thread-safe.

    The controller applies the fault rules in `state` and in `quorum`, and reports to both objects. `on_start` is called
    in the controller's thread each time the controller becomes ready.
    """

    def __init__(
        self,
        settings: NodeSettings,
        config: ControllerConfig,
        state: HandleState,
        quorum: QuorumState | None = None,
        on_start: Callable[[Node], None] | None = None,
    ) -> None:
        self.config = config
        self.data_directory = settings.data_directory
        self.state = state
        self.quorum = quorum
        self.broker_stalls: Stalls | None = None
        """Measures how long the simulated brokers' thread is stalled and cannot send heartbeats.

        The controller's clock stops for that time.
        """
        self.address = ""
        self.cluster_id = ""
        shared = None if quorum is None else quorum.rules
        self._runner = NodeRunner(
            config, replace(settings, on_wait=self._on_wait), state.rules, state.history.journal, shared
        )
        state.journal = self._runner.journal
        self.hold = self._runner.hold
        self._on_start = on_start
        self._changes = state.history.changes
        self._lifecycle = threading.RLock()
        self._thread: NodeThread | None = None
        self._run = _Run()
        self._port_block = block_of(settings.port)
        """Keeps the controller's port from other processes while the controller is stopped."""

    @property
    def node(self) -> Node:
        """The `Node` from the controller's latest start. Raises ControllerError before the first start."""
        if self._runner.node is None:
            raise ControllerError("the controller has not been started")
        return self._runner.node

    @property
    def is_running(self) -> bool:
        return self._thread is not None and not self._run.has_ended

    @property
    def is_ready(self) -> bool:
        run = self._run
        return run.is_ready and not run.has_ended and not run.is_stopped

    @property
    def is_active(self) -> bool:
        """Whether the controller is the leader and has already emitted the `leader` event of this epoch."""
        return self.is_ready and not self._runner.is_standby() and self._run.led_epoch == self.leader_epoch

    @property
    def has_ended_by_itself(self) -> bool:
        return self._run.has_ended and not self._run.is_stopped

    @property
    def error(self) -> BaseException | None:
        """The exception that has ended the controller since its latest start, or None."""
        return self._run.error

    @property
    def leader_epoch(self) -> int:
        return 0 if self._runner.node is None else self._runner.node.services.quorum.epoch

    @property
    def migration_state(self) -> str:
        return self._run.migration_state

    def check(self, *, only_unwanted: bool = False) -> None:
        """Raise ControllerError if the controller has failed. `only_unwanted` ignores an end by `kill` or a rule."""
        run = self._run
        if run.error is not None and not (only_unwanted and run.is_end_wanted):
            causes = "; ".join(str(cause) or type(cause).__name__ for cause in root_causes(run.error))
            raise ControllerError(f"the controller of {self.data_directory} failed: {causes}") from run.error

    def reconfigure(self, settings: NodeSettings, config: ControllerConfig) -> None:
        """Replace the settings for the controller's next start. The node id and data directory must stay the same."""
        self.config = config
        self._runner.reconfigure(config, replace(settings, on_wait=self._on_wait))

    def launch(self) -> None:
        """Start the controller's thread unless it is running, without waiting until the controller is ready."""
        with self._lifecycle:
            if self.is_running:
                return
            self._run = run = _Run()
            self._thread = NodeThread("pykraft controller", partial(self._main, run))
            self._thread.start()
            run.has_begun.wait()

    def wait_ready(self, timeout_s: float) -> None:
        """Wait until the controller is ready. Raises ControllerError."""
        run = self._run
        if not self._changes.wait_for(lambda: run.is_ready or run.has_ended, timeout_s):
            raise ControllerError(f"the controller was not ready within {timeout_s} s: it waits for {self._awaited()}")
        self.check()

    def _on_wait(self, awaited: str | None) -> None:
        self._run.awaited = awaited

    def _awaited(self) -> str:
        if self._run.awaited is not None:
            return self._run.awaited
        if len(voters := self.config.voter_ids) > 1 or self.config.has_dynamic_quorum:
            ids = ", ".join(map(str, sorted(voters)))
            needs_super_users = (
                self.config.authorizer_class_name and self.config.controller_protocol.name != "PLAINTEXT"
            )
            super_users = ", each with a principal in super.users" if needs_super_users else ""
            return f"a leader, which takes a majority of the voters {ids}{super_users}{self.slow_disk_advice}"
        return "its metadata log to be loaded"

    @property
    def slow_disk_advice(self) -> str:
        """Advice about slow disks, to append to an error about a missing leader. Empty if elections need no fsync."""
        if (len(self.config.voter_ids) < 2 and not self.config.has_dynamic_quorum) or not is_synced(
            self.data_directory
        ):
            return ""
        return (
            f". If a majority is running and connected, the disk of {self.data_directory} may be too slow:"
            " an election needs several fsyncs within its timeout. Use a faster disk, or raise"
            f" controller.quorum.election.timeout.ms (now {self.config.controller_quorum_election_timeout_ms}) and"
            f" controller.quorum.fetch.timeout.ms (now {self.config.controller_quorum_fetch_timeout_ms})"
        )

    def kill(self) -> None:
        """End the controller as SIGKILL would."""
        with self._lifecycle:
            if self._runner.gate is not None:
                self._run.is_end_wanted = self._run.is_stopped = True
                self._runner.gate.kill()
            self.stop()

    def stop(self) -> None:
        """Shut the controller down. Raises ControllerError if it does not stop, or has failed."""
        with self._lifecycle:
            thread, run = self._thread, self._run
            if thread is None or thread.is_of_parent:
                return
            run.is_stopped = True
            if run.token is not None:
                with suppress(trio.RunFinishedError):
                    run.token.run_sync_soon(run.scope.cancel)
            thread.join(STOP_TIMEOUT_S)
            self._thread = None
            if thread.is_alive():
                raise ControllerError(f"the controller at {self.address} has not stopped within {STOP_TIMEOUT_S} s")
            self.check(only_unwanted=True)

    def call[T](self, function: Callable[[Node], Awaitable[T]]) -> T:
        """Call a function with the node, in the controller's thread. Raises ControllerEndedError."""
        thread, run = self._thread, self._run
        if thread is None or not run.is_ready:
            raise ControllerEndedError(f"the controller at {self.address} is not running")

        async def call() -> T:
            node = self.node
            try:
                return await function(node)
            except ApiError as error:
                if error.code is ErrorCode.NOT_CONTROLLER and node.writer.has_stopped:
                    raise ControllerEndedError(ended) from error
                raise

        ended = f"the controller at {self.address} ended during the call"
        try:
            return thread.wait_for(lambda: trio.from_thread.run(call, trio_token=run.token))
        except (KilledError, trio.Cancelled, trio.RunFinishedError) as error:
            raise ControllerEndedError(ended) from error

    def _main(self, run: _Run) -> None:
        sleep_s_max = VOTER_SLEEP_S_MAX if len(self.config.controller_quorum_voters) != 1 else math.inf
        try:
            RunningClock(others=self.broker_stalls, sleep_s_max=sleep_s_max).run(self._serve, run)
        except BaseException as error:
            rules = (*self.state.rules, *(() if self.quorum is None else self.quorum.rules))
            run.is_end_wanted |= ends_by_rule(error, rules)
            run.error = host_error() or error
        finally:
            run.has_ended = True
            run.has_begun.set()
            self._changes.notify()

    async def _serve(self, run: _Run) -> None:
        keep_sockets_from_children()
        run.token = trio.lowlevel.current_trio_token()
        run.has_begun.set()
        with run.scope:
            await self._runner.run(self._emit, partial(self._started, run))

    def _started(self, run: _Run, node: Node) -> None:
        self.address, self.cluster_id = node.address, node.cluster_id
        self._port_block = block_of(HostPort.parse(node.address).port)
        node.writer.subscribe(self._commit)
        try:
            if self._on_start is not None:
                self._on_start(node)
        finally:
            run.is_ready = True
            self._changes.notify()

    def _emit(self, event: str, **fields: object) -> None:
        if event == "migration_state":
            self._run.migration_state = str(fields["state"])
        elif event == "kafka_problem_avoided":
            avoided_problems.note(fields, self.data_directory)
        with self.state.history.lock:  # No mark falls between these steps.
            if event == "leader":
                self._run.led_epoch = int(str(fields["epoch"]))
            self.state.timeline.add(event, **fields)
            if self.quorum is not None:
                self.quorum.feed.add(self.config.node_id, event, fields)

    def _commit(self, image: MetadataImage, delta: MetadataDelta) -> None:
        if self.quorum is not None:
            self.quorum.feed.commit(image, delta, is_active=self.node.writer.is_active)
        self.state.timeline.commit(image, delta)
