"""Runs tasks in a thread pool, and shows which one the run is waiting for."""

from collections.abc import Callable, Collection, Iterator
from concurrent.futures import Executor, wait
from typing import Final, NamedTuple

_REPEAT_S: Final = 1.0


class Workers(NamedTuple):
    """A thread pool, with a callback `show` that displays the progress of its work."""

    pool: Executor
    show: Callable[[str], None]

    def map[Item, Result](
        self, work: Callable[[Item], Result], items: Collection[Item], status: str
    ) -> Iterator[Result]:
        """Run `work` on all items in parallel, and yield the results in order.

        `status` may use `{number}` and `{count}`.
        """
        futures = [self.pool.submit(work, item) for item in items]
        try:
            for number, future in enumerate(futures, 1):
                is_done = False
                while not is_done:
                    self.show(status.format(number=number, count=len(futures)))
                    is_done = bool(wait([future], _REPEAT_S).done)
                yield future.result()
        finally:
            for future in futures:
                future.cancel()
