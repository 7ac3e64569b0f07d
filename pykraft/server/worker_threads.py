"""Worker thread pools for requests, kept apart from trio's default 40 threads so that the log always gets one."""

from collections.abc import Callable
from typing import Final

import trio


class WorkerThreads:
    """Runs functions in at most `total` worker threads per event loop; further calls wait."""

    def __init__(self, total: int) -> None:
        self._total = total
        self._limiter: Final = trio.lowlevel.RunVar[trio.CapacityLimiter]("worker threads")

    async def run[T](self, function: Callable[[], T], *, abandon_on_cancel: bool = False) -> T:
        """Call `function` in one of this pool's threads, like `trio.to_thread.run_sync`."""
        try:
            limiter = self._limiter.get()
        except LookupError:
            limiter = trio.CapacityLimiter(self._total)
            self._limiter.set(limiter)
        return await trio.to_thread.run_sync(function, limiter=limiter, abandon_on_cancel=abandon_on_cancel)


LARGE_REQUESTS: Final = WorkerThreads(1)
"""The single worker thread that decodes large requests and encodes their responses."""
HOST_NAMES: Final = WorkerThreads(10)
"""The worker threads for DNS lookups, each of which can take half a minute."""
