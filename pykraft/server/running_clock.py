"""A clock for nodes in a test's process, which excludes the time during which they could not run.

A test that holds the GIL or stops in a debugger stops all nodes at once. On the real clock, their sessions and timeouts
would have expired by the time they resume.
"""

import math
from collections.abc import Awaitable, Callable
from typing import Final

import trio

from pykraft.common import real_time

LATENESS_S_MAX: Final = 0.1
"""How late the event loop's next iteration may be before the loop counts as stalled."""


class Stalls(trio.abc.Instrument):
    """Adds up the time for which an event loop was stalled. Any thread may read it."""

    def __init__(self) -> None:
        self._state = 0.0, math.inf
        """The total seconds of past stalls, and the time after which the loop will count as stalled again."""

    def total_s(self, now_s: float) -> float:
        """Return the total stalled time up to the monotonic time `now_s`, including an ongoing stall."""
        total_s, stalled_s = self._state
        return total_s if now_s <= stalled_s else total_s + now_s - stalled_s

    def before_io_wait(self, timeout: float) -> None:
        self._expect_turn(timeout)

    def after_io_wait(self, timeout: float) -> None:
        if timeout:
            self._expect_turn(0)

    def after_run(self) -> None:
        self._expect_turn(math.inf)

    def _expect_turn(self, after_s: float) -> None:
        now_s = real_time.monotonic()
        self._state = self.total_s(now_s), now_s + after_s + LATENESS_S_MAX


class RunningClock(trio.abc.Clock):
    """A trio clock that stops while its event loop is stalled, for example because a test holds the GIL.

    It also stops for the stalls of a second event loop, if `others` measures one. A stall that begins while the loop
    sleeps is noticed when the loop should wake, which is after at most `sleep_s_max`.
    """

    def __init__(
        self, own: Stalls | None = None, *, others: Stalls | None = None, sleep_s_max: float = math.inf
    ) -> None:
        self._own = own or Stalls()
        self._others = others or self._own
        self._sleep_s_max = sleep_s_max
        self._own_s = self._others_s = self._skipped_s = self._latest_s = 0.0

    def run(self, main: Callable[..., Awaitable[object]], *arguments: object) -> None:
        """Like `trio.run`, on this clock."""
        trio.run(main, *arguments, clock=self, instruments=[self._own])

    def start_clock(self) -> None:
        """Do nothing. trio's clock interface requires this method."""

    def current_time(self) -> float:
        now_s = real_time.monotonic()
        own_s = self._own.total_s(now_s)
        others_s = own_s if self._others is self._own else self._others.total_s(now_s)
        if own_s != self._own_s or others_s != self._others_s:
            self._skipped_s += max(own_s - self._own_s, others_s - self._others_s)
            self._own_s, self._others_s = own_s, others_s
        if (now_s := now_s - self._skipped_s) > self._latest_s:
            self._latest_s = now_s
        return self._latest_s

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return min(deadline - self.current_time(), self._sleep_s_max)
