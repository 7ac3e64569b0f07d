"""Queues the metadata reads and write operations that `Writer` runs, so that none delays the others for long.

`Scheduling` lists when and in which thread they can run. An operation with many changes also splits itself into time
slices (pykraft.core.controller.time_slices). Each slice is committed separately, and queued work runs in between.
Losing the leadership fails the remaining slices.
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from enum import Enum, auto
from typing import Any, Final, cast

import msgspec
import trio

from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.heartbeats import SessionChange
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.errors import ErrorCode

QUEUED_OPERATIONS_MAX: Final = 10_000
GROUP_OPERATIONS_MAX: Final = 1_000
SLICES_IN_A_ROW_MAX: Final = 4
"""How many time slices of operations run before a waiting LOW_PRIORITY read."""
SMALL_REQUEST_BYTES_MAX: Final = 32 * 1024
"""The size above which a request is decoded, handled and encoded in worker threads."""
SMALL_IMAGE_PARTITIONS_MAX: Final = 10_000
"""The partition count above which operations run in a worker thread, since even small requests can then be slow."""

is_large_request: Final[ContextVar[bool]] = ContextVar("is_large_request", default=False)
"""Whether the request that the current task handles exceeds SMALL_REQUEST_BYTES_MAX."""

job_epoch: Final[ContextVar[int | None]] = ContextVar("job_epoch", default=None)
"""The only leader epoch in which the operations of the current task may run, or None. `within_epoch` sets it."""


@contextmanager
def within_epoch(epoch: int) -> Iterator[None]:
    """Restrict the operations submitted in this block, or by its child tasks, to the leader epoch `epoch`.

    In any other epoch they fail with NOT_CONTROLLER. Use this if an operation relies on earlier reads or writes. In
    between, the node can lose and regain its leadership, which aborts an open transaction, for example.
    """
    token = job_epoch.set(epoch)
    try:
        yield
    finally:
        job_epoch.reset(token)


class Scheduling(Enum):
    """When and where a read or an operation runs."""

    INLINE = auto()
    """Runs at once in the caller's task. This is for reads, and for heartbeats that only renew a session.

    It falls back to QUEUED for a read while records are uncommitted, and for an operation that turns out to write
    records.
    """
    QUEUED = auto()
    """The default. Runs in the writer's task, in order of arrival, in a group that shares one append and fsync."""
    THREAD = auto()
    """Queued, then computed in a worker thread on the committed image, while INLINE work goes on.

    This is for large requests, most operations in a large cluster, ListPartitionReassignments, and the web UI's
    comparison with ZooKeeper.
    """
    LOW_PRIORITY = auto()
    """For a long read that cannot run in a worker thread: the migration driver's steps, and its requests to brokers.

    At most one such read runs after each group of queued tasks. Up to SLICES_IN_A_ROW_MAX pending time slices of long
    operations run before it.
    """


class Task[T](msgspec.Struct, eq=False):
    """A queued write operation or read of the image, together with its response or error once it is done."""

    name: str
    scheduling: Scheduling
    operation: Callable[[OperationContext], ControllerResult[T]] | None = None
    read: Callable[[MetadataImage], T] | None = None
    runs_in_premigration: bool = False
    deadline_s: float | None = None
    on_timeout: Callable[[OperationContext], SessionChange] | None = None
    raises: tuple[type[Exception], ...] = ()
    inline_if: Callable[[OperationContext], bool] | None = None
    epoch: int | None = None
    """The leader epoch in which the operation was submitted, and the only one in which it may run.

    Another leader may have changed state that the caller relies on, such as an open transaction.
    """
    response: T | None = None
    error: Exception | None = None
    records: list[tuple[int, int]] = msgspec.field(default_factory=list)
    """The first and the last offset that each time slice wrote."""
    done: trio.Event = msgspec.field(default_factory=trio.Event)

    def result(self) -> T:
        """Return the response, or raise the error."""
        if self.error is not None:
            raise self.error
        return cast("T", self.response)

    def reject(self) -> None:
        """Complete the task with NOT_CONTROLLER, unless it is complete."""
        if not self.done.is_set():
            self.response, self.error = None, not_controller()
            self.done.set()


class Scheduler:
    """The queues of the writer: new tasks, operations with more time slices, and LOW_PRIORITY reads."""

    def __init__(self) -> None:
        self._send, self._receive = trio.open_memory_channel[Task[Any]](QUEUED_OPERATIONS_MAX)
        self._unfinished: deque[Task[Any]] = deque()
        self._low_priority: deque[Task[Any]] = deque()
        self._slices_in_a_row = 0
        self.is_closed = False

    async def submit[T](self, task: Task[T]) -> T:
        """Queue a task and return its result. Raises the task's error, or NOT_CONTROLLER after `close`."""
        try:
            await self._send.send(task)
        except trio.BrokenResourceError:
            raise not_controller() from None
        await task.done.wait()
        return task.result()

    async def wait(self) -> list[Task[Any]]:
        """Wait until there is work. Returns the new task that ended the wait, if any."""
        return [] if self._unfinished or self._low_priority else [await self._receive.receive()]

    def next_group(self, first: list[Task[Any]]) -> list[Task[Any]]:
        """Return the next tasks to run together: those in `first`, and those queued since.

        LOW_PRIORITY reads are set aside for `next_deferred`.
        """
        tasks = self._drain(first)
        self._low_priority.extend(task for task in tasks if task.scheduling is Scheduling.LOW_PRIORITY)
        return [task for task in tasks if task.scheduling is not Scheduling.LOW_PRIORITY]

    def next_deferred(self) -> list[Task[Any]]:
        """Return the next time slice of an operation or the next LOW_PRIORITY read, if there is one."""
        if self._unfinished and (self._slices_in_a_row < SLICES_IN_A_ROW_MAX or not self._low_priority):
            self._slices_in_a_row += 1
            return [self._unfinished.popleft()]
        self._slices_in_a_row = 0
        return [self._low_priority.popleft()] if self._low_priority else []

    def defer(self, task: Task[Any]) -> None:
        """Schedule the next time slice of an operation."""
        self._unfinished.append(task)

    def reject_unfinished(self) -> None:
        """Fail the operations that have run only some of their time slices.

        They must not continue in a later epoch, because the records of their earlier slices may be lost.
        """
        while self._unfinished:
            self._unfinished.popleft().reject()

    def close(self, running: list[Task[Any]]) -> None:
        """Fail `running`, all queued tasks and all later ones with NOT_CONTROLLER."""
        self.is_closed = True
        with self._receive:
            for task in (*running, *self._unfinished, *self._low_priority):
                task.reject()
            while tasks := self._drain([]):
                for task in tasks:
                    task.reject()

    def _drain(self, tasks: list[Task[Any]]) -> list[Task[Any]]:
        try:
            while len(tasks) < GROUP_OPERATIONS_MAX:
                tasks.append(self._receive.receive_nowait())
        except trio.WouldBlock:
            pass
        return tasks


def not_controller() -> ApiError:
    """Return the error of a node that is not the active controller."""
    return ApiError(ErrorCode.NOT_CONTROLLER, "No controller appears to be active.")
