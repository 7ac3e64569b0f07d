"""Delays requests that wait for records or for followers. As in Kafka's purgatory, short waits share one timer.

Most waits end within a millisecond. Creating and cancelling a timer for each would cost more than the request's other
work.
"""

from collections.abc import Awaitable, Callable
from typing import Final

import trio
from trio.lowlevel import Abort, Task

TICK_S: Final = 0.02
"""How long a delayed operation waits on the shared timer before it gets its own timer and becomes interruptible."""

_PARKED: Final = trio.lowlevel.RunVar[dict["Delayed", Task] | None]("purgatory", None)
"""The delayed operations that share one timer, oldest first; None while that timer is not running."""


class Delayed:
    """A delayed operation: one task waits on it until `complete` is called or the wait times out."""

    __slots__ = ("_is_complete", "_parked", "_scope", "begun_s")

    def __init__(self) -> None:
        self.begun_s = trio.current_time()
        self._is_complete = False
        self._parked: dict[Delayed, Task] = {}
        self._scope: trio.CancelScope | None = None

    def complete(self) -> None:
        """End the wait. Further calls do nothing."""
        self._is_complete = True
        if self in self._parked:
            trio.lowlevel.reschedule(self._parked.pop(self))
        elif self._scope is not None:
            self._scope.cancel()

    async def wait(self, timeout_s: float, interruption: Callable[[], Awaitable[object]] = trio.sleep_forever) -> None:
        """Return after `complete`, after the timeout, or when `interruption` returns."""
        if timeout_s > TICK_S and not self._is_complete:
            if (parked := _PARKED.get()) is None:
                _PARKED.set(parked := {})
                trio.lowlevel.spawn_system_task(_tick, parked)
            self._parked, parked[self] = parked, trio.lowlevel.current_task()
            await trio.lowlevel.wait_task_rescheduled(self._abort)
        if not self._is_complete:
            with trio.CancelScope(deadline=self.begun_s + timeout_s) as self._scope:
                await interruption()

    def _abort(self, _: object) -> Abort:
        del self._parked[self]
        return Abort.SUCCEEDED


async def _tick(parked: dict[Delayed, Task]) -> None:
    while parked:
        oldest = next(iter(parked))
        if (due_s := oldest.begun_s + TICK_S) > trio.current_time():
            await trio.sleep_until(due_s)
        else:
            trio.lowlevel.reschedule(parked.pop(oldest))
    _PARKED.set(None)
