"""Lets threads wait for a condition that other threads make true."""

import math
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio

from pykraft.common import real_time
from pykraft.faults.errors import FaultError

RECHECK_INTERVAL_S: Final = 0.1
"""The interval at which a wait checks for unreported changes, such as the cancellation of its trio task."""


class Changes:
    """Wakes waiting threads. All methods may be called from any thread."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)
        self._count = self._waiting = 0

    def notify(self) -> None:
        """Report a change."""
        with self._lock:
            self._count += 1
            if self._waiting:
                self._changed.notify_all()

    def wait_for[T](self, found: Callable[[], T], timeout_s: float) -> T:
        """Call `found` now and after each change, and return its first true result, or its last after `timeout_s`.

        In a worker thread of trio, raises trio.Cancelled when the task is cancelled. Raises FaultError for a timeout
        that is not a number.
        """
        check_timeout(timeout_s)
        deadline_s = real_time.monotonic() + timeout_s
        while True:
            count = self._count
            result = found()  # Without the lock: a controller must not wait for a search.
            if result or (left_s := deadline_s - real_time.monotonic()) <= 0:
                return result
            with self._changed:
                if self._count == count:
                    self._waiting += 1
                    self._changed.wait(min(left_s, RECHECK_INTERVAL_S))
                    self._waiting -= 1
            with suppress(RuntimeError):  # Not a worker thread of trio.
                trio.from_thread.check_cancelled()


def check_timeout(timeout_s: object) -> None:
    """Raise FaultError for a timeout that is not a number."""
    if not isinstance(timeout_s, int | float) or math.isnan(timeout_s):
        raise FaultError(f"timeout_s={timeout_s!r}: give a number of seconds")
