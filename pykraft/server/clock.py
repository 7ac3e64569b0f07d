"""A node's monotonic clock and wall clock; neither ever goes backwards."""

from collections.abc import Callable

import trio

from pykraft.common import real_time
from pykraft.server.running_clock import RunningClock


def monotonic_ms() -> int:
    """Return trio's monotonic time in ms, for sessions and timeouts. A test may stop this clock."""
    return int(trio.current_time() * 1000)


def wall_clock() -> Callable[[], int]:
    """Return a clock of ms since 1970 that follows forward steps of the host's clock and ignores backward ones.

    If a test has replaced trio's clock, the result advances only with that clock.
    """
    is_real = _has_real_clock()
    elapsed_s = real_time.monotonic if is_real else trio.current_time
    origin_s = real_time.time() - elapsed_s()

    def now_ms() -> int:
        nonlocal origin_s
        if is_real:  # The host's clock is read first, so that a delay between the two cannot look like a step.
            origin_s = max(origin_s, real_time.time() - elapsed_s())
        return int((origin_s + elapsed_s()) * 1000)

    return now_ms


def without_pauses(wall_ms: Callable[[], int]) -> Callable[[], int]:
    """Return a monotonic clock for timeouts, in ms, that starts at the current value of `wall_ms`.

    It ignores jumps of the host's clock and, in a test, the time in which the node could not run.
    """
    if not _has_real_clock():
        return wall_ms
    start_ms = wall_ms() - monotonic_ms()
    return lambda: start_ms + monotonic_ms()


def _has_real_clock() -> bool:
    return isinstance(trio.lowlevel.current_clock(), RunningClock | trio._core._run.SystemClock)  # noqa: SLF001 - has no public name
