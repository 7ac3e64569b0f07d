"""Shortens Python's thread switch interval while brokers run in a thread, and restores it afterwards."""

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

SWITCH_INTERVAL_S: Final = 0.0001
"""The GIL switch interval while brokers run.

A thread waits this long after each system call if another thread is computing. With Python's default of 5 ms, a request
would take tens of milliseconds while the test or the controller is busy.
"""


class _SwitchInterval:
    """Shortens Python's thread switch interval while any `shortened` block is active, in any thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._users = 0
        self._original_s = self._shortened_s = 0.0

    @contextmanager
    def shortened(self) -> Iterator[None]:
        """Shorten Python's thread switch interval during the block.

        The last block to exit restores the original interval, unless other code has changed the interval meanwhile.
        """
        with self._lock:
            if not self._users:
                self._original_s = sys.getswitchinterval()
                _set(min(self._original_s, SWITCH_INTERVAL_S))
                self._shortened_s = sys.getswitchinterval()
            self._users += 1
        try:
            yield
        finally:
            with self._lock:
                self._users -= 1
                if not self._users and sys.getswitchinterval() == self._shortened_s:
                    _set(self._original_s)


def _set(interval_s: float) -> None:
    sys.setswitchinterval(interval_s + 5e-7)  # Python cuts the value down to whole microseconds.


short_switch_interval: Final = _SwitchInterval().shortened
