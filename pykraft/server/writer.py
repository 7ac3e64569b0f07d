"""The single writer: one task owns the image, and every change of it goes through this task.

Waiting operations are run as a group: one after the other on the image, then one append and fsync for all of their
records, then publishers get the changes, then the responses are sent. One group is in flight at a time.

pykraft.server.scheduler decides the order, and which work runs in a worker thread.
"""

import logging
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from random import Random
from typing import Any, Protocol

import trio

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.heartbeats import BrokerHeartbeatManager, SessionChange
from pykraft.core.controller.migration_differences import Difference
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.image.replay import apply_messages
from pykraft.core.log.batch import BATCH_BYTES_MAX, BATCH_RECORDS_MAX, encode_batches, encode_control_batch
from pykraft.core.log.errors import BatchTooLargeError, LogError
from pykraft.errors import PykraftError
from pykraft.journal.request import current_request
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.record_encoder import encode_records
from pykraft.server.clock import monotonic_ms
from pykraft.server.scheduler import (
    SMALL_IMAGE_PARTITIONS_MAX,
    Scheduler,
    Scheduling,
    Task,
    is_large_request,
    job_epoch,
    not_controller,
)
from pykraft.server.services import Operation, ReadImage

log = logging.getLogger(__name__)

GROUP_BYTES_MAX = 8 * 1024 * 1024

type Publisher = Callable[[MetadataImage, MetadataDelta], None]
type CatchUp = Callable[[MetadataImage, Callable[[], None]], Awaitable[MetadataImage]]
"""A function that brings the writer's image up to date with the committed log, and returns it or a new image.

It gets the image, which has only committed records, and a callback that publishes the image's changes.
"""


class CommitLog(Protocol):
    """The interface through which the writer commits records to the Raft quorum."""

    @property
    def kraft_version(self) -> int: ...

    @property
    def voter_ids(self) -> tuple[int, ...]: ...

    async def append(self, batches: Sequence[bytes], /) -> None:
        """Make record batches durable and committed. Raises LeadershipLostError, LogError, OSError."""


class LeadershipLostError(PykraftError):
    """This node is no longer the leader. The next leader decides whether its last records are committed."""


class WriterStoppedError(PykraftError):
    """The log cannot be written any more: nothing is acknowledged from now on."""


def _too_large(values: Sequence[bytes]) -> ApiError:
    """The error for records that do not fit into one batch, in the words of Kafka's BatchAccumulator.java."""
    return ApiError(
        ErrorCode.RECORD_LIST_TOO_LARGE,
        f"The total record(s) size of {sum(map(len, values))} exceeds the maximum allowed batch size of"
        f" {BATCH_BYTES_MAX}: these are {len(values)} records; change less in one request",
    )


class Writer:
    """Owns the image of the active controller; rejects operations with NOT_CONTROLLER while this node is not active.

    Batches are appended to `log`. `reload` is `ImageLoader.reload`; it is called when the image has records that are
    not in the log or may be lost. So a task that gets the writer's lock finds only committed records in the image.
    `now_ms` is the wall clock, in ms since 1970; everything else uses trio's clock.
    """

    def __init__(
        self,
        *,
        config: ControllerConfig,
        cluster_id: str,
        rng: Random,
        log: CommitLog,
        reload: Callable[[int, int | None], Awaitable[MetadataImage]],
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
        self._is_stopping = False
        self._next_offset = 0
        self._batches: list[bytes] = []
        self._batches_bytes = 0
        self._ran: list[Task[Any]] = []
        self._published_offset = -1
        self._publishers: list[Publisher] = []
        self._scheduler = Scheduler()
        self._lock = trio.Lock()
        self.last_append_s = 0.0
        self.takeovers = 0
        """The number of times that this node has become the active controller.

        A takeover can change the image without notifying the publishers.
        """

    @property
    def heartbeats(self) -> BrokerHeartbeatManager:
        """The tracker of the brokers' sessions; only operations change it."""
        return self._heartbeats

    async def lead(self, catch_up: CatchUp, epoch: int) -> None:
        """Accept operations as the active controller of `epoch`, once `catch_up` has applied the whole log."""
        async with self._lock:
            await self._adopt(catch_up(self._image, self._publish_changes))
            self.takeovers += 1
            self._epoch, self._next_offset = epoch, self._image.offset + 1
            self._heartbeats.activate(self._image, monotonic_ms())
            self.last_append_s = trio.current_time()

    @property
    def is_active(self) -> bool:
        """Whether this node is the active controller."""
        return self._epoch is not None

    @property
    def has_stopped(self) -> bool:
        """Whether `run` has ended, so that queued reads and operations fail with NOT_CONTROLLER."""
        return self._scheduler.is_closed

    def resign(self) -> None:
        """Stop being the active controller, so that new and in-flight operations are rejected.

        Whether the records in flight are committed is up to the next leader.
        """
        self._epoch = None

    def refuse_operations(self) -> None:
        """Reject new operations with NOT_CONTROLLER, because the node stops. The queued ones are still committed."""
        self._is_stopping = True

    async def follow(self, catch_up: CatchUp) -> None:
        """Bring a standby's image up to date by calling `catch_up`. Does nothing on the active controller."""
        async with self._lock:
            if self._epoch is None:
                await self._adopt(catch_up(self._image, self._publish_changes))

    @property
    def next_offset(self) -> int:
        """The offset that the next record gets, counting the records that are not committed yet."""
        return self._next_offset

    def subscribe(self, publisher: Publisher) -> None:
        """Register `publisher` to be called after each commit that changes the image.

        It is not called while the image has changes of an open transaction. Responses wait for the call, so the
        publisher must do slow work in its own task.
        """
        self._publishers.append(publisher)

    async def write[T](
        self,
        op: Operation[T],
        /,
        *,
        name: str = "",
        runs_in_premigration: bool = False,
        timeout_ms: int | None = None,
        on_timeout: Callable[[OperationContext], SessionChange] | None = None,
        raises: tuple[type[Exception], ...] = (),
        inline_if: Callable[[OperationContext], bool] | None = None,
    ) -> T:
        """Run an operation and return its response once its records are committed.

        The operation is QUEUED, or runs in a THREAD for a large request or a large image. It runs INLINE if `inline_if`
        returns True, which promises that the operation is short and depends on no uncommitted record.

        An operation that has waited longer than `timeout_ms` fails with REQUEST_TIMED_OUT without running. The broker
        session change that `on_timeout` returns is still applied.

        The exception types in `raises` are passed on unchanged. Other failures raise ApiError: UNKNOWN_SERVER_ERROR for
        an unexpected error, and NOT_CONTROLLER once the writer has stopped or the epoch of `within_epoch` has ended.
        """
        # This is not left to the queue, which may be waiting for a load: an epoch must begin with its activation.
        if self._epoch is None or self._is_stopping or job_epoch.get() not in (None, self._epoch):
            await trio.lowlevel.checkpoint()
            raise not_controller()
        deadline_s = None if timeout_ms is None else trio.current_time() + timeout_ms / 1000
        task = Task(
            name or _name(op), Scheduling.QUEUED, op, None, runs_in_premigration, deadline_s, on_timeout, raises
        )
        task.epoch = self._epoch
        if is_large_request.get():
            task.scheduling = Scheduling.THREAD
        elif inline_if is not None:
            task.inline_if = inline_if
            if self._run_inline(task, op):
                return task.result()
        response = await self._scheduler.submit(task)
        if task.records and (request := current_request.get()) is not None:
            request.records += task.records
        return response

    async def read[T](self, fn: ReadImage[T], /, scheduling: Scheduling = Scheduling.INLINE) -> T:
        """Run `fn` on the committed image, never on a state that may still be lost."""
        if scheduling is Scheduling.INLINE and self._is_settled:
            return fn(self._image)
        return await self._scheduler.submit(Task("read", scheduling, read=fn))

    @property
    def _is_settled(self) -> bool:
        """Whether all records in the image are committed and published."""
        return self._image.offset == self._published_offset

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the queued reads and operations until cancelled. Raises WriterStoppedError if a log write fails."""
        task_status.started()
        tasks: list[Task[Any]] = []
        try:
            while True:
                tasks = await self._scheduler.wait()
                async with self._lock:
                    tasks = self._scheduler.next_group(tasks)
                    await self._run_group(tasks)
                    tasks = self._scheduler.next_deferred()
                    await self._run_group(tasks)
        finally:
            self._scheduler.close(tasks)

    async def _run_group(self, tasks: list[Task[Any]]) -> None:
        for task in tasks:
            if task.read is not None:
                task.response = await self._compute(task, partial(task.read, self._image))
                task.done.set()
        for task in tasks:
            if task.operation is not None:
                if task.scheduling is Scheduling.THREAD:
                    await self._commit()  # so that INLINE reads can use the image meanwhile
                self._ran.append(task)
                await self._run_operation(task, task.operation)
            if self._batches_bytes >= GROUP_BYTES_MAX:
                await self._commit()
        await self._commit()

    async def _run_operation(self, task: Task[Any], operation: Operation[Any]) -> None:
        epoch = self._epoch
        if epoch is None or epoch != task.epoch:
            task.error = not_controller()
            return
        ctx = self._context()
        is_short = self._guard(task, partial(self._check, task, ctx))
        if task.error is not None:
            return
        if self._image.partition_count > SMALL_IMAGE_PARTITIONS_MAX and not is_short:
            task.scheduling = Scheduling.THREAD
        outcome = await self._compute(task, partial(_execute, operation, ctx, epoch))
        if self._epoch is None:
            task.error = not_controller()  # Leadership was lost during the computation.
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
            task.operation, task.deadline_s, task.inline_if = result.rest, None, None
            self._ran.remove(task)
            self._scheduler.defer(task)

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

    def _run_inline[T](self, task: Task[T], operation: Operation[T]) -> bool:
        """Try to run an operation without queueing it. Return False, with no effect, if it has to be queued."""
        if self._epoch is None:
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

    def _check(self, task: Task[Any], ctx: OperationContext) -> bool:
        """Check that an operation may run, and return whether its `inline_if` lets it run on the event loop.

        Raises ApiError if the operation has timed out or is not allowed in pre-migration mode.
        """
        if task.deadline_s is not None and trio.current_time() > task.deadline_s:
            if task.on_timeout is not None:
                self._heartbeats.apply(task.on_timeout(ctx), ctx.monotonic_ms)
            raise ApiError(ErrorCode.REQUEST_TIMED_OUT, f"{task.name} waited longer than its timeout")
        in_premigration = self._image.zk_migration_state is ZkMigrationState.PRE_MIGRATION
        awaits_copy = in_premigration and (
            ctx.migration_enabled or ctx.config.differences.as_kafka(Difference.PRE_MIGRATION)
        )
        if awaits_copy and not task.runs_in_premigration:
            log.info("Cannot run write operation %s in pre-migration mode. Returning NOT_CONTROLLER.", task.name)
            raise ApiError(ErrorCode.NOT_CONTROLLER, "The controller is in pre-migration mode.")
        return task.inline_if is not None and task.inline_if(ctx)

    async def _compute[T](self, task: Task[Any], run: Callable[[], T]) -> T | None:
        """Call the read-only `run`: in a worker thread for `Scheduling.THREAD`, else on the event loop."""
        if task.scheduling is Scheduling.THREAD:
            return await trio.to_thread.run_sync(self._guard, task, run, abandon_on_cancel=True)
        return self._guard(task, run)

    def _guard[T](self, task: Task[Any], run: Callable[[], T]) -> T | None:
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

    async def _recover(self, task: Task[Any], error: Exception) -> None:
        """Fail a task whose records cannot be applied, append the records of earlier tasks, and reload the image."""
        log.exception("%s: its records do not apply (%s); loading the image from the log again", task.name, error)
        task.error = ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, str(error))
        await self._append_batches()
        if self._epoch is None:
            await self._discard_uncommitted()
            return
        self._image = await self._reload(self._next_offset, self._published_offset)
        self._heartbeats.activate(self._image, monotonic_ms())

    async def _discard_uncommitted(self) -> None:
        """Drop the uncommitted records after losing leadership, by reloading the image up to the published offset."""
        await self._adopt(self._reload(self._published_offset + 1, None))

    async def _adopt(self, loading: Awaitable[MetadataImage]) -> None:
        self._image = await loading
        self._publish_changes()

    async def _append_batches(self) -> None:
        if not self._batches:
            return
        try:
            await self._log.append(self._batches)
        except LeadershipLostError as lost:
            log.info("%s: pending operations fail with NOT_CONTROLLER.", lost)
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
            for task in self._ran:
                task.reject()
            self._scheduler.reject_unfinished()
            self._ran.clear()
            if not self._is_settled:
                await self._discard_uncommitted()
            return
        self._publish_changes()
        for task in self._ran:
            task.done.set()
        self._ran.clear()

    def _publish_changes(self) -> None:
        # Publishers take the new values from the image, so earlier changes wait for a transaction that has changed it.
        uncommitted = self._image.transaction_changes
        delta = self._image.take_delta() if uncommitted is None or uncommitted.is_empty else None
        self._published_offset = self._image.offset
        if delta is not None:
            for publish in self._publishers:
                self._publish(publish, delta)

    def _publish(self, publish: Publisher, delta: MetadataDelta) -> None:
        try:
            publish(self._image, delta)
        except Exception:
            log.exception("publisher %s failed at offset %d", _name(publish), self._image.offset)


def _execute(operation: Operation[Any], ctx: OperationContext, epoch: int) -> tuple[ControllerResult[Any], list[bytes]]:
    """Run an operation, and return its result and its encoded batches.

    Encoding comes first, so that no record is applied that cannot be written.
    """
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


def _name(function: Callable[..., object]) -> str:
    inner = function.func if isinstance(function, partial) else function
    return getattr(inner, "__name__", type(inner).__name__)
