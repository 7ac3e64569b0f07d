"""Worker threads for requests, limited separately so that they never use up the 40 of trio that the log needs."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeVar

import trio

T = TypeVar("T")


class WorkerThreads:
    """Up to `total` threads at a time in each event loop; what else is to run there waits."""

    def __init__(self, total: int) -> None:
        self._total = total
        self._limiter: Final = trio.lowlevel.RunVar[trio.CapacityLimiter]("worker threads")

    async def run(self, function: Callable[[], T], *, abandon_on_cancel: bool = False) -> T:
        """Call `function` in one of them. As `trio.to_thread.run_sync`."""
        try:
            limiter = self._limiter.get()
        except LookupError:
            limiter = trio.CapacityLimiter(self._total)
            self._limiter.set(limiter)
        return await trio.to_thread.run_sync(function, limiter=limiter, abandon_on_cancel=abandon_on_cancel)


LARGE_REQUESTS: Final = WorkerThreads(1)
"""Decodes large requests and encodes their responses, one at a time."""
HOST_NAMES: Final = WorkerThreads(10)
"""Resolves host names, each of which can take half a minute."""
