"""A partition of a coordinator's topic while this broker leads it: a shard's writes, tasks and timers."""

import math
from collections.abc import Awaitable, Callable, Hashable, Iterator, Sequence

import trio

from pykraft.broker.context import BrokerServices
from pykraft.broker.coordinator.records import KeyAndValue


class StatePartition:
    """Gives a coordinator shard its partition's log, background tasks and timers.

    After `unload`, the tasks are cancelled and the timers no longer fire.
    """

    def __init__(self, services: BrokerServices, topic: str, index: int) -> None:
        self._replicas, self._nursery = services.replicas, services.nursery
        self.replica = services.replicas.leader(topic, index)
        self.index, self.log = index, self.replica.log
        self.is_loaded = True
        self._tasks: set[trio.CancelScope] = set()
        self._timers: dict[Hashable, trio.CancelScope] = {}
        self._watchers: list[Callable[[], None]] = []

    @property
    def coordinator_epoch(self) -> int:
        """The partition's leader epoch, which fences the markers of earlier coordinators."""
        return self.replica.state.leader_epoch

    def unload(self) -> None:
        """End the tasks, timers and watchers, because another broker leads the partition now."""
        self.is_loaded = False
        for task in self._tasks:
            task.cancel()
        for watcher in self._watchers:
            self.replica.watchers.pop(watcher, None)

    # -- the log -------------------------------------------------------------------------------------------------

    def batches(self) -> Iterator[bytes]:
        """Yield all batches. As in Kafka, a new coordinator also loads those above the high watermark."""
        return self.log.batches(self.log.start_offset, self.log.end_offset)

    def watch_batches(self, on_batch: Callable[[bytes], None]) -> None:
        """Call `on_batch` with each batch that anybody appends from now on, at the moment of the append."""
        seen = self.log.end_offset

        def read() -> None:
            nonlocal seen
            if seen < self.log.end_offset and self.replica.is_leader:
                offset, seen = seen, self.log.end_offset
                for batch in self.log.batches(offset, seen):
                    on_batch(batch)

        self._watchers.append(read)
        self.replica.watchers[read] = None

    def append(
        self, records: Sequence[KeyAndValue], producer: tuple[int, int] | None = None, *, needs_min_isr: bool = True
    ) -> int:
        """Append records as one batch, and return its end offset. Raises the partition's ApiError.

        With a producer's id and epoch, the batch is part of that producer's transaction.
        """
        return self._replicas.append_records(self.replica, records, producer, needs_min_isr=needs_min_isr)

    async def wait_replicated(self, end_offset: int, timeout_s: float) -> None:
        """Wait until the ISR has the records before an offset. Raises the partition's ApiError."""
        await self._replicas.wait_committed(self.replica, end_offset, timeout_s)

    # -- tasks and timers ----------------------------------------------------------------------------------------

    def start_soon(self, run: Callable[[], Awaitable[object]]) -> None:
        """Start a background task that is cancelled when the shard is unloaded."""

        async def run_until_unloaded() -> None:
            with scope:
                await run()
            self._tasks.discard(scope)

        if self.is_loaded:
            self._tasks.add(scope := trio.CancelScope())
            self._nursery.start_soon(run_until_unloaded)

    async def sleep(self, duration_s: float) -> None:
        """Sleep on the event loop's clock."""
        await trio.sleep(duration_s)

    def set_timer(self, key: Hashable, deadline_s: float, on_deadline: Callable[[], object]) -> None:
        """Call `on_deadline` once, at `deadline_s` on trio's clock. An infinite deadline cancels the key's timer.

        If the key has a timer already, only its deadline changes.
        """

        async def wait() -> None:
            with timer:
                await trio.sleep_forever()
            if self._timers.get(key) is timer:
                del self._timers[key]
                if self.is_loaded:
                    on_deadline()

        running = self._timers.get(key)
        if running is not None and deadline_s < math.inf and not running.cancel_called:
            running.deadline = deadline_s
            return
        if running is not None:
            self._timers.pop(key).cancel()
        if deadline_s < math.inf:
            timer = self._timers[key] = trio.CancelScope(deadline=deadline_s)
            self.start_soon(wait)
