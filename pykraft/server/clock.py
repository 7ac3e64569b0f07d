"""The two clocks of a node; neither ever goes back."""

from __future__ import annotations

from collections.abc import Callable

import trio

from pykraft.common import real_time
from pykraft.server.running_clock import RunningClock


def monotonic_ms() -> int:
    """Trio's clock in ms, for sessions and waits; a test may stop it."""
    return int(trio.current_time() * 1000)


def wall_clock() -> Callable[[], int]:
    """Wall-clock time in ms since 1970, which advances with trio's clock from now on, and also during pauses."""
    now_s = real_time.monotonic if isinstance(trio.lowlevel.current_clock(), RunningClock) else trio.current_time
    start_ms = real_time.time() * 1000 - now_s() * 1000
    return lambda: int(start_ms + now_s() * 1000)


def without_pauses(wall_ms: Callable[[], int]) -> Callable[[], int]:
    """Return a wall clock for timeouts: in a test it falls behind by the time in which the node could not run."""
    if not isinstance(trio.lowlevel.current_clock(), RunningClock):
        return wall_ms
    start_ms = wall_ms() - monotonic_ms()
    return lambda: start_ms + monotonic_ms()
