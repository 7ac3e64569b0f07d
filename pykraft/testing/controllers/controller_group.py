"""Finds the serving controller among a test's controllers, and retries calls that a failover interrupts."""

import threading
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from pykraft.common import real_time
from pykraft.common.host import require_host
from pykraft.common.node_thread import NodeThread
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.fencing import free_broker_id
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.server.node import Node
from pykraft.testing.controllers import admin
from pykraft.testing.controllers.controller_thread import ControllerThread
from pykraft.testing.controllers.state import HandleState
from pykraft.testing.errors import ControllerEndedError, ControllerError, RejectedError

STALLED_READ_S: Final = 2.0
LEADER_TIMEOUT_S: Final = 30.0
ENDING_TIMEOUT_S: Final = 10.0
_ALREADY_DONE: Final = frozenset(
    {
        ErrorCode.TOPIC_ALREADY_EXISTS,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.INVALID_PARTITIONS,
        ErrorCode.NO_REASSIGNMENT_IN_PROGRESS,
        ErrorCode.ELECTION_NOT_NEEDED,
    }
)
"""The errors that a retried admin request gets if its first attempt has already taken effect."""


class ControllerGroup:
    """The threads of one controller or of a quorum, and their state.

    `serving` returns the controller that currently handles reads and writes, or None. `check` raises the error of a
    failed node.
    """

    def __init__(
        self,
        threads: Sequence[ControllerThread],
        state: HandleState,
        serving: Callable[[], ControllerThread | None],
        check: Callable[[], None],
    ) -> None:
        self.threads, self.state, self.serving = threads, state, serving
        self._check = check

    def _require_running(self) -> None:
        if not self.state.is_restarting:
            self._check()
            if not any(each.is_running for each in self.threads):
                address = ",".join(each.address for each in self.threads)
                raise ControllerError(f"the controller at {address} {self.state.why_not_running}")

    def available(self) -> ControllerThread | None:
        """Return the thread of the controller that handles reads and writes, or None during a failover.

        Raises ControllerError if no controller is running, or if a controller has failed.
        """
        self._require_running()
        return self.serving()

    def wait_available(self, timeout_s: float = LEADER_TIMEOUT_S) -> ControllerThread:
        """Wait until a controller can handle reads and writes, and return its thread. Raises ControllerError."""
        thread = self.state.history.changes.wait_for(self.available, timeout_s)
        if thread is None:
            advice = self.threads[0].slow_disk_advice or ": is a majority running?"
            raise ControllerError(f"no controller was active within {LEADER_TIMEOUT_S} s{advice}")
        return thread

    def call[T](self, function: Callable[[Node], Awaitable[T]]) -> T:
        """Run `function` in the serving controller's thread. If a failover interrupts it, retry on the successor."""
        deadline_s = real_time.monotonic() + LEADER_TIMEOUT_S
        while True:
            thread = self.wait_available(deadline_s - real_time.monotonic())
            epoch = thread.leader_epoch
            try:
                return thread.call(function)
            except (ApiError, ControllerEndedError) as error:
                is_lost = not isinstance(error, ApiError) or error.code is ErrorCode.NOT_CONTROLLER
                if not (is_lost and self._is_replaced(thread, epoch)):
                    raise

    def read_if_serving[T](self, function: Callable[[MetadataImage], T]) -> T | None:
        """Call a function with the committed image. Return None if no controller serves, or its commits are stalled."""
        return self._call_if_serving(lambda node: node.writer.read(function))

    def free_broker_id(self, broker_id: int, epoch: int) -> None:
        """End the session of a stopped broker if it is fenced. Without a serving controller there is no session."""
        operation = partial(free_broker_id, broker_id=broker_id, epoch=epoch)
        self._call_if_serving(lambda node: node.writer.write(operation, name="freeBrokerId", runs_in_premigration=True))

    def _call_if_serving[T](self, function: Callable[[Node], Awaitable[T]]) -> T | None:
        async def call(node: Node) -> T | None:
            with trio.move_on_after(STALLED_READ_S):
                return await function(node)
            return None

        if isinstance(threading.current_thread(), NodeThread):  # The condition of a `wait` runs in a controller.
            return None
        with suppress(ControllerEndedError, ApiError):
            if (thread := self.serving()) is not None:
                return thread.call(call)
        return None

    def _is_replaced(self, thread: ControllerThread, epoch: int) -> bool:
        """Return whether a failed call can be retried, because its controller is restarting or has lost leadership.

        `epoch` is the leader epoch in which the call was made.
        """
        if len(self.threads) == 1:
            return self.serving() is not thread and self.state.is_restarting
        # A controller that crashes fails its calls before it has ended.
        return self.state.history.changes.wait_for(
            lambda: self.serving() is not thread or thread.leader_epoch != epoch, ENDING_TIMEOUT_S
        )

    def wait_for[T](self, found: Callable[[], T], timeout_s: float) -> T:
        """Call `found` after each event and request until it returns a truthy value, and return that value.

        If `timeout_s` passes first, return the last (falsy) value. Raises ControllerError if the value is falsy and a
        controller has failed, or none is running.
        """

        def found_while_running() -> T:
            try:
                self._require_running()
            except ControllerError:
                if result := found():
                    return result
                raise
            return found()

        return self.state.history.changes.wait_for(found_while_running, timeout_s)

    def migration_state(self) -> str:
        """Return the migration driver's state. For a quorum, use the active controller; `UNINITIALIZED` if none."""
        thread = self.threads[0] if len(self.threads) == 1 else self.serving()
        return "UNINITIALIZED" if thread is None else thread.migration_state

    def set_up(self, subject: str, request: Message) -> None:
        """Execute an admin request, bypassing fault rules and the journal. Raises RejectedError."""
        require_host()
        was_written = False

        async def execute(node: Node) -> None:
            nonlocal was_written
            is_repeated, offset = was_written, node.writer.next_offset
            try:
                await admin.execute(node, request)
            except ApiError as error:
                # A leader that was lost after it had written the change may have passed it on to this one.
                if not (is_repeated and error.code in _ALREADY_DONE):
                    raise
            finally:
                was_written |= node.writer.next_offset > offset

        try:
            self.call(execute)
        except ApiError as error:
            raise RejectedError(f"{subject}: {error}".removesuffix(": "), error.code) from None
