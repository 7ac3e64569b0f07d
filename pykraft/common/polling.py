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
    deadline_s = real_time.monotonic() + timeout_s
    while not until(result := probe()) and (left_s := deadline_s - real_time.monotonic()) > 0:
        real_time.sleep(min(interval_s, left_s))
    return result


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
    deadline_s = trio.current_time() + timeout_s
    while True:
        result = await probe()
        if until(result) or (left_s := deadline_s - trio.current_time()) <= 0:
            return result
        await trio.sleep(min(interval_s, left_s))
