"""Polls a condition until a deadline, in a thread or in trio."""

import math
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from types import CoroutineType, GeneratorType
from typing import Final

import trio

from pykraft.common import real_time

POLL_INTERVAL_S: Final = 0.05
FIRST_PAUSE_S: Final = 0.002
"""The first pause of a poll. Each further one is twice as long, up to the interval."""


def _next_pause_s(previous_s: float, probe_s: float, interval_s: float) -> float:
    """Return a pause that is no shorter than its probe, so that costly probes do not follow each other more closely."""
    return min(max(FIRST_PAUSE_S, 2 * previous_s, probe_s), interval_s)


def is_true(result: object, error: type[Exception] = TypeError) -> bool:
    """Return `bool(result)`. Raises `error` for a coroutine or a lazy iterator, which would always be true."""
    if isinstance(result, CoroutineType):
        result.close()
        raise error("the condition returns a coroutine, which is always true: give a plain function")
    if type(result) in (GeneratorType, map, filter):
        raise error("the condition returns an iterator, which is always true: use all() or any()")
    return bool(result)


def poll[T](
    probe: Callable[[], T],
    timeout_s: float,
    *,
    until: Callable[[T], object] = bool,
    interval_s: float = POLL_INTERVAL_S,
) -> T:
    """Call `probe` until `until` accepts its result or `timeout_s` has passed, and return the last result.

    `probe` is called at least once, and once more at the deadline. The caller decides what a timeout means.
    """
    deadline_s, pause_s = real_time.monotonic() + timeout_s, 0.0
    while True:
        begun_s, result = real_time.monotonic(), probe()
        if until(result) or (left_s := deadline_s - (now_s := real_time.monotonic())) <= 0:
            return result
        pause_s = _next_pause_s(pause_s, now_s - begun_s, interval_s)
        real_time.sleep(min(pause_s, left_s))


def wait_cancellably(changed: threading.Condition, condition: Callable[[], object], timeout_s: float | None) -> None:
    """Like `changed.wait_for`, but in a worker thread of trio it raises trio.Cancelled when the task is cancelled."""
    deadline_s = math.inf if timeout_s is None else real_time.monotonic() + timeout_s
    with changed:
        while not condition() and (left_s := deadline_s - real_time.monotonic()) > 0:
            changed.wait(min(left_s, POLL_INTERVAL_S))
            with suppress(RuntimeError):  # Not a worker thread of trio.
                trio.from_thread.check_cancelled()


async def async_poll[T](
    probe: Callable[[], Awaitable[T]],
    timeout_s: float,
    *,
    until: Callable[[T], object] = bool,
    interval_s: float = POLL_INTERVAL_S,
) -> T:
    """Like `poll`, on trio's clock. A running `probe` is not cancelled at the deadline."""
    deadline_s, pause_s = trio.current_time() + timeout_s, 0.0
    while True:
        begun_s, result = trio.current_time(), await probe()
        if until(result) or (left_s := deadline_s - trio.current_time()) <= 0:
            return result
        pause_s = _next_pause_s(pause_s, trio.current_time() - begun_s, interval_s)
        await trio.sleep(min(pause_s, left_s))
