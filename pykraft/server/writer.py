"""The single writer: one task owns the image, and every change of it goes through this task.

Waiting operations are run as a group: one after the other on the image, then one append and fsync for all of their
records, then publishers get the changes, then the replies are sent. One group is in flight at a time.

Nobody waits for long work. What may take long is worked out in a worker thread, on an image that stays as it is: others
read it meanwhile, and heartbeats that change nothing are answered. What would change too much at once comes in parts,
each a group of its own, between which the operations that wait are run.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import Any, Generic, Protocol, TypeAlias, TypeVar, cast

import msgspec
import trio

from pykraft.controller.configs.controller_config import ControllerConfig
from pykraft.controller.errors import ApiError
from pykraft.controller.heartbeats import BrokerHeartbeatManager, SessionChange
from pykraft.controller.result import ControllerResult, OperationContext
from pykraft.errors import PykraftError
from pykraft.image.delta import MetadataDelta
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import ZkMigrationState
from pykraft.image.replay import apply_messages
from pykraft.journal.request import current_request
from pykraft.log.batch import BATCH_BYTES_MAX, BATCH_RECORDS_MAX, encode_batches, encode_control_batch
from pykraft.log.errors import BatchTooLargeError, LogError
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.record_encoder import encode_records
from pykraft.server.clock import monotonic_ms
from pykraft.server.services import Operation, ReadImage, is_large_request

log = logging.getLogger(__name__)

QUEUED_OPERATIONS_MAX = 10_000
GROUP_OPERATIONS_MAX = 1_000
GROUP_BYTES_MAX = 8 * 1024 * 1024
PARTS_IN_A_ROW_MAX = 4
"""How many parts of operations go before a read that can wait."""
SMALL_IMAGE_PARTITIONS_MAX = 10_000
"""With more partitions, an operation may take long whatever the size of its request."""

T = TypeVar("T")
Publisher: TypeAlias = Callable[[MetadataImage, MetadataDelta], None]


class CommitLog(Protocol):
    """What the writer needs of the quorum."""

    @property
    def kraft_version(self) -> int: ...

    @property
    def voter_ids(self) -> tuple[int, ...]: ...

    async def append(self, batches: Sequence[bytes], /) -> None:
        """Make record batches durable and committed. Raises LeadershipLostError, LogError, OSError."""


class LeadershipLostError(PykraftError):
    """This node does not lead any more: whether its last records are committed, the next leader decides."""


class WriterStoppedError(PykraftError):
    """The log cannot be written any more: nothing is acknowledged from now on."""


def _too_large(values: Sequence[bytes]) -> ApiError:
    """The error for records that do not fit into one batch, in the words of Kafka's BatchAccumulator.java."""
    return ApiError(
        ErrorCode.RECORD_LIST_TOO_LARGE,
        f"The total record(s) size of {sum(map(len, values))} exceeds the maximum allowed batch size of"
        f" {BATCH_BYTES_MAX}: these are {len(values)} records; change less in one request",
    )


class _Task(msgspec.Struct, Generic[T], eq=False):
    """A queued operation or, with `read`, a read of the image, and later its outcome."""

    name: str
    operation: Operation[T] | None
    read: ReadImage[T] | None = None
    runs_in_premigration: bool = False
    deadline_s: float | None = None
    on_timeout: Callable[[OperationContext], SessionChange] | None = None
    raises: tuple[type[Exception], ...] = ()
    aside: bool = False
    """Whether it may take long: it is run in a worker thread."""
    at_once: Callable[[OperationContext], bool] | None = None
    """Whether it takes no time, and need not wait in the queue."""
    can_wait: bool = False
    """Whether it is a read that others go before."""
    response: T | None = None
    error: Exception | None = None
    records: list[tuple[int, int]] = msgspec.field(default_factory=list)
    """The first and the last offset of what each part wrote."""
    done: trio.Event = msgspec.field(default_factory=trio.Event)

    async def outcome(self) -> T:
        await self.done.wait()
        return self.result()

    def result(self) -> T:
        if self.error is not None:
            raise self.error
        return cast("T", self.response)


class Writer:
    """Owns the image of the active controller; refuses operations with NOT_CONTROLLER while this node is not active.

    `log` takes its batches. `reload(offset, end_offset)` replays the log before `end_offset` into a new image whose
    delta starts after `offset`; it is called when the image holds what is not in the log, or may be lost. `now_ms` is
    the wall clock, in ms since 1970; everything else uses trio's clock.
    """

    def __init__(
        self,
        *,
        config: ControllerConfig,
        cluster_id: str,
        rng: Random,
        log: CommitLog,
        reload: Callable[[int, int], MetadataImage],
        now_ms: Callable[[], int],
    ) -> None:
        self._image = MetadataImage()
        self._config = config
        self._cluster_id = cluster_id
        self._heartbeats = BrokerHeartbeatManager(config.broker_session_timeout_ms)
        self._rng = rng
        self._log = log
        self._reload = reload
        self._now_ms = now_ms
        self._epoch: int | None = None
        self._next_offset = 0
        self._batches: list[bytes] = []
        self._batches_bytes = 0
        self._ran: list[_Task[Any]] = []
        self._unfinished: deque[_Task[Any]] = deque()
        self._can_wait: deque[_Task[Any]] = deque()
        self._parts_in_a_row = 0
        self._published_offset = -1
        self._publishers: list[Publisher] = []
        self._send, self._receive = trio.open_memory_channel[_Task[Any]](QUEUED_OPERATIONS_MAX)
        self._turn = trio.Lock()
        self.last_append_s = 0.0

    @property
    def heartbeats(self) -> BrokerHeartbeatManager:
        """Which brokers are alive; only operations change it."""
        return self._heartbeats

    async def lead(self, image: MetadataImage, epoch: int, next_offset: int) -> None:
        """Accept operations from now on, as the active controller of `epoch`, on an image at `next_offset` - 1."""
        async with self._turn:
            self._image, self._epoch, self._next_offset = image, epoch, next_offset
            self._published_offset = image.offset
            self._heartbeats.activate(image, monotonic_ms())
            self.last_append_s = trio.current_time()

    @property
    def is_active(self) -> bool:
        """Whether this node is the active controller."""
        return self._epoch is not None

    def resign(self) -> None:
        """Refuse operations from now on, also those in flight: another leader may have decided their outcome."""
        self._epoch = None

    async def follow(self, update: Callable[[MetadataImage], MetadataImage]) -> None:
        """Bring the image to what another leader has committed: `update` gets the image and returns the new one, with
        the delta between them. Does nothing while this node is active."""
        async with self._turn:
            if self._epoch is None:
                self._image = update(self._image)
                self._publish_changes()

    @property
    def next_offset(self) -> int:
        """The offset of the next record, past those of the group in flight."""
        return self._next_offset

    def subscribe(self, publisher: Publisher) -> None:
        """Call `publisher` after each commit that changed something, never while a transaction is open. Replies wait
        for it, so it must do longer work in a task of its own."""
        self._publishers.append(publisher)

    async def write(
        self,
        op: Operation[T],
        /,
        *,
        name: str = "",
        runs_in_premigration: bool = False,
        timeout_ms: int | None = None,
        on_timeout: Callable[[OperationContext], SessionChange] | None = None,
        raises: tuple[type[Exception], ...] = (),
        at_once: Callable[[OperationContext], bool] | None = None,
    ) -> T:
        """Run an operation and return its response once its records are committed.

        Where `at_once` gives True, an operation takes no time and needs nothing that is not committed yet. Then it does
        not wait in the queue, unless it changes metadata: so it is run again in its turn.

        An operation that waited longer than `timeout_ms` is not run: REQUEST_TIMED_OUT is raised. The change of its
        broker's session that `on_timeout` returns is applied nevertheless.
        `raises` are errors of the operation that are passed to the caller unchanged.
        Raises ApiError, also for unexpected errors (UNKNOWN_SERVER_ERROR) and once the writer has stopped
        (NOT_CONTROLLER).
        """
        deadline_s = None if timeout_ms is None else trio.current_time() + timeout_ms / 1000
        is_large = is_large_request.get()
        task = _Task(name or _name(op), op, None, runs_in_premigration, deadline_s, on_timeout, raises, is_large)
        task.at_once = None if is_large else at_once
        if self._changes_nothing(task, op):
            return task.result()
        await self._queue(task)
        response = await task.outcome()
        if task.records and (request := current_request.get()) is not None:
            request.records += task.records
        return response

    async def read(self, fn: ReadImage[T], /, *, after_replies: bool = False, aside: bool = False) -> T:
        """Run `fn` on the committed image, never on a state that may still be lost.

        Long reads should use `aside`, which runs them in a worker thread, or if they must not run there
        `after_replies`: replies that are ready are sent first, and operations under way go on before it.
        """
        if not after_replies and not aside and self._is_settled:
            return fn(self._image)
        task = _Task("read", None, fn, aside=aside, can_wait=after_replies)
        await self._queue(task)
        return await task.outcome()

    @property
    def _is_settled(self) -> bool:
        """Whether all that the image holds is committed and published."""
        return self._image.offset == self._published_offset

    async def _queue(self, task: _Task[Any]) -> None:
        try:
            await self._send.send(task)
        except trio.BrokenResourceError:
            raise _no_controller() from None

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until cancelled. Raises WriterStoppedError when the log cannot be written."""
        task_status.started()
        waiting: list[_Task[Any]] = []
        with self._receive:
            try:
                while True:
                    waiting = [] if self._unfinished or self._can_wait else [await self._receive.receive()]
                    async with self._turn:
                        self._drain(waiting)
                        self._can_wait.extend(task for task in waiting if task.can_wait)
                        waiting = [task for task in waiting if not task.can_wait]
                        await self._run_group(waiting)
                        waiting = self._next_long()
                        await self._run_group(waiting)
            finally:
                self._refuse([*waiting, *self._unfinished, *self._can_wait])

    def _next_long(self) -> list[_Task[Any]]:
        """The next part of an operation, or the next read that can wait, if there is any."""
        if self._unfinished and (self._parts_in_a_row < PARTS_IN_A_ROW_MAX or not self._can_wait):
            self._parts_in_a_row += 1
            return [self._unfinished.popleft()]
        self._parts_in_a_row = 0
        return [self._can_wait.popleft()] if self._can_wait else []

    def _drain(self, waiting: list[_Task[Any]]) -> None:
        try:
            while len(waiting) < GROUP_OPERATIONS_MAX:
                waiting.append(self._receive.receive_nowait())
        except trio.WouldBlock:
            return

    def _refuse(self, waiting: list[_Task[Any]]) -> None:
        while waiting:
            for task in waiting:
                if not task.done.is_set():
                    task.response, task.error = None, _no_controller()
                    task.done.set()
            waiting = []
            self._drain(waiting)

    async def _run_group(self, waiting: list[_Task[Any]]) -> None:
        for task in waiting:
            if task.read is not None:
                task.response = await self._work_out(task, partial(task.read, self._image))
                task.done.set()
        for task in waiting:
            if task.operation is not None:
                if task.aside:
                    await self._commit()  # so that others can be served from the image meanwhile
                self._ran.append(task)
                await self._run_operation(task, task.operation)
            if self._batches_bytes >= GROUP_BYTES_MAX:
                await self._commit()
        await self._commit()

    async def _run_operation(self, task: _Task[Any], operation: Operation[Any]) -> None:
        epoch = self._epoch
        if epoch is None:
            task.error = _no_controller()
            return
        ctx = self._context()
        takes_no_time = self._guard(task, partial(self._check, task, ctx))
        if task.error is not None:
            return
        task.aside = task.aside or (self._image.partition_count > SMALL_IMAGE_PARTITIONS_MAX and not takes_no_time)
        outcome = await self._work_out(task, partial(_carry_out, operation, ctx, epoch))
        if self._epoch is None:
            task.error = _no_controller()  # lost while others were served
        if outcome is None or task.error is not None:
            return
        result, batches = outcome
        try:
            first_offset = ctx.next_offset + len(result.control_records)
            apply_messages(self._image, [record.message for record in result.records], first_offset, epoch)
        except Exception as error:
            await self._recover(task, error)
            return
        if result.session is not None:
            self._heartbeats.apply(result.session, ctx.monotonic_ms)
        task.response = result.response
        self._batches += batches
        self._batches_bytes += sum(map(len, batches))
        self._next_offset += len(result.control_records) + len(result.records)
        if self._next_offset > ctx.next_offset:
            task.records.append((ctx.next_offset, self._next_offset - 1))
        if result.rest is not None:
            task.operation, task.deadline_s, task.at_once = result.rest, None, None
            self._ran.remove(task)
            self._unfinished.append(task)

    def _context(self) -> OperationContext:
        return OperationContext(
            image=self._image,
            config=self._config,
            heartbeats=self._heartbeats,
            cluster_id=self._cluster_id,
            next_offset=self._next_offset,
            now_ms=self._now_ms(),
            monotonic_ms=monotonic_ms(),
            rng=self._rng,
            controller_ids=frozenset(self._log.voter_ids),
            kraft_version=self._log.kraft_version,
        )

    def _changes_nothing(self, task: _Task[T], operation: Operation[T]) -> bool:
        """Run an operation outside of the queue. False if it changes metadata, or cannot be run now: then nothing has
        happened yet."""
        if task.at_once is None or self._epoch is None:
            return False
        ctx = self._context()

        def attempt() -> ControllerResult[T] | None:
            return operation(ctx) if self._check(task, ctx) else None

        result = self._guard(task, attempt)
        if result is None:
            return task.error is not None
        if result.records or result.control_records or result.rest is not None:
            return False
        if result.session is not None:
            self._heartbeats.apply(result.session, ctx.monotonic_ms)
        task.response = result.response
        return True

    def _check(self, task: _Task[Any], ctx: OperationContext) -> bool:
        """Whether an operation takes no time. Raises ApiError for one that must not be run now."""
        if task.deadline_s is not None and trio.current_time() > task.deadline_s:
            if task.on_timeout is not None:
                self._heartbeats.apply(task.on_timeout(ctx), ctx.monotonic_ms)
            raise ApiError(ErrorCode.REQUEST_TIMED_OUT, f"{task.name} waited longer than its time-out")
        in_premigration = self._image.zk_migration_state is ZkMigrationState.PRE_MIGRATION
        if in_premigration and ctx.migration_enabled and not task.runs_in_premigration:
            log.info("Cannot run write operation %s in pre-migration mode. Returning NOT_CONTROLLER.", task.name)
            raise ApiError(ErrorCode.NOT_CONTROLLER, "The controller is in pre-migration mode.")
        return task.at_once is not None and task.at_once(ctx)

    async def _work_out(self, task: _Task[Any], run: Callable[[], T]) -> T | None:
        """Call `run`, which changes nothing; in a worker thread if it may take long."""
        if task.aside:
            return await trio.to_thread.run_sync(self._guard, task, run, abandon_on_cancel=True)
        return self._guard(task, run)

    def _guard(self, task: _Task[Any], run: Callable[[], T]) -> T | None:
        """Call `run`; an exception becomes the task's error, and unexpected ones are logged."""
        try:
            return run()
        except Exception as error:
            if isinstance(error, (ApiError, *task.raises)):
                task.error = error
                return None
            log.exception("%s: event failed with %s; nothing was changed", task.name, type(error).__name__)
            task.error = ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, f"{type(error).__name__}: {error}")
        return None

    async def _recover(self, task: _Task[Any], error: Exception) -> None:
        """An operation's records do not apply: write those of earlier operations, then load the image again."""
        log.error("%s: its records do not apply (%s); loading the image from the log again", task.name, error)
        task.error = ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, str(error))
        await self._append_batches()
        self._image = self._reload(self._published_offset, self._next_offset)
        self._heartbeats.activate(self._image, monotonic_ms())

    async def _append_batches(self) -> None:
        if not self._batches:
            return
        try:
            await self._log.append(self._batches)
        except LeadershipLostError as lost:
            log.info("%s: what waits is refused with NOT_CONTROLLER.", lost)
            self.resign()
        except (LogError, OSError) as error:
            raise WriterStoppedError(
                f"the metadata log cannot be written: {error}; nothing of this was acknowledged; start again once the"
                " disk has room and works"
            ) from error
        self.last_append_s = trio.current_time()
        self._batches = []
        self._batches_bytes = 0

    async def _commit(self) -> None:
        if self._epoch is not None:
            await self._append_batches()
        if self._epoch is None:
            self._batches, self._batches_bytes = [], 0
            if not self._is_settled:
                self._image = self._reload(self._published_offset, self._published_offset + 1)
            for task in self._ran:
                task.response, task.error = None, _no_controller()
                task.done.set()
            self._ran.clear()
            return
        self._publish_changes()
        for task in self._ran:
            task.done.set()
        self._ran.clear()

    def _publish_changes(self) -> None:
        delta = self._image.take_delta()
        self._published_offset = self._image.offset
        if delta is not None:
            for publish in self._publishers:
                self._publish(publish, delta)

    def _publish(self, publish: Publisher, delta: MetadataDelta) -> None:
        try:
            publish(self._image, delta)
        except Exception:
            log.exception("publisher %s failed at offset %d", _name(publish), self._image.offset)


def _carry_out(
    operation: Operation[Any], ctx: OperationContext, epoch: int
) -> tuple[ControllerResult[Any], list[bytes]]:
    """The operation's result and its batches, encoded first so that nothing is applied that cannot be written."""
    result = operation(ctx)
    batches: list[bytes] = []
    offset, timestamp_ms = ctx.next_offset, ctx.now_ms
    if result.control_records:
        control = result.control_records
        batches.append(encode_control_batch(control, base_offset=offset, leader_epoch=epoch, timestamp_ms=timestamp_ms))
        offset += len(control)
    if result.records:
        values = encode_records(result.records)
        try:
            batches += encode_batches(
                values,
                base_offset=offset,
                leader_epoch=epoch,
                timestamp_ms=timestamp_ms,
                atomic=result.atomic,
            )
        except BatchTooLargeError as error:
            if len(values) > BATCH_RECORDS_MAX:
                raise
            raise _too_large(values) from error
    return result, batches


def _no_controller() -> ApiError:
    return ApiError(ErrorCode.NOT_CONTROLLER, "No controller appears to be active.")


def _name(function: Callable[..., object]) -> str:
    inner = function.func if isinstance(function, partial) else function
    return getattr(inner, "__name__", type(inner).__name__)
