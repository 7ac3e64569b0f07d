"""Lets the polls of a long wait reuse the results of checks that read all of ZooKeeper.

Before `pykraft migration run` goes on after such a wait, it makes the checks again.
"""

from collections.abc import Awaitable, Callable
from typing import Final

import trio

REUSE_S_MAX: Final = 30.0
"""The longest time for which a waiting command reuses a result."""
REUSED_SHARE: Final = 0.25
"""The share of a wait's duration so far for which a result is reused, so that a short wait is hardly prolonged."""


def reuse_s(waited_s: float) -> float:
    """Return how old a result may be in a wait that has lasted this long."""
    return min(REUSE_S_MAX, REUSED_SHARE * waited_s)


class SlowRead[T]:
    """The last result of one check."""

    def __init__(self) -> None:
        self._last: tuple[float, T] | None = None

    async def result(self, read: Callable[[], Awaitable[T]], age_s_max: float) -> T:
        """Return the last result if it is younger than `age_s_max`, or else a new one from `read`."""
        if self._last is None or trio.current_time() - self._last[0] >= age_s_max:
            self._last = None
            found = await read()
            self._last = trio.current_time(), found
        return self._last[1]
