"""The virtual clock and the network of a simulated cluster."""

import heapq
import itertools
import math
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from random import Random
from typing import Final

from pykraft.simulator.invariants import InvariantError
from pykraft.simulator.simulation import NOTES_MAX, STEPS_AT_ONCE_MAX, Note, SimulationError

_BEGIN_MS: Final = 1_700_000_000_000

type Task = Iterator[int]
"""A generator that works in steps, and yields the wait in ms before each next step."""


class World:
    """The simulation's scheduler and virtual clock. While `has_faults` is set, messages are delayed or lost."""

    def __init__(self, seed: int) -> None:
        self.seed, self.random = seed, Random(seed)
        self.now_ms = 0
        self.notes: deque[Note] = deque(maxlen=NOTES_MAX)
        self.has_faults = False
        self._delay_ms_max = self.random.choice((2, 2, 20, 100))
        self._loss = self.random.choice((0, 0, 0.02, 0.1))
        self._due: list[tuple[int, int, Callable[[], object]]] = []
        self._numbers = itertools.count()

    @contextmanager
    def running(self) -> Iterator[None]:
        """Turn any exception in the block into a SimulationError with the trace."""
        try:
            yield
        except Exception as error:
            reason = str(error) if isinstance(error, InvariantError) else repr(error)
            raise SimulationError(self.seed, reason, list(self.notes)) from error

    def now_s(self) -> float:
        """Return the virtual time."""
        return self.now_ms / 1000

    def wall_time_ms(self) -> int:
        """Return the simulated wall-clock time, in ms since 1970."""
        return _BEGIN_MS + self.now_ms

    def note(self, node_id: int | None, text: str) -> None:
        """Add an entry to the simulation's trace, at the current virtual time."""
        self.notes.append(Note(self.now_ms, node_id, text))

    def after(self, wait_ms: int, happen: Callable[[], object]) -> None:
        """Schedule a call of `happen` after `wait_ms` of virtual time."""
        heapq.heappush(self._due, (self.now_ms + wait_ms, next(self._numbers), happen))

    def at(self, time_s: float, happen: Callable[[], object]) -> None:
        """Schedule a call just after `time_s`. A past time means the next millisecond, and infinity means never."""
        if time_s < math.inf:
            self.after(int(max(0, time_s * 1000 - self.now_ms)) + 1, happen)

    def start(self, task: Task) -> None:
        """Run a generator task now, and resume it after each delay in ms that it yields."""
        if (wait_ms := next(task, None)) is not None:
            self.after(wait_ms, lambda: self.start(task))

    def delay_ms(self) -> int:
        """Return the network delay for the next message: random while faults are enabled, and otherwise 1 ms."""
        return 1 + int(self.random.random() ** 3 * self._delay_ms_max) if self.has_faults else 1

    def is_lost(self) -> bool:
        """Decide at random whether the next message is lost through a broken connection."""
        return self.has_faults and self.random.random() < self._loss

    def play(self, duration_ms: int, until: Callable[[], bool] | None = None) -> None:
        """Run the scheduled events for `duration_ms` of virtual time, or until `until()` holds.

        Raises InvariantError.
        """
        end_ms, due, steps = self.now_ms + duration_ms, self._due, 0
        while due and due[0][0] <= end_ms:
            time_ms, _, happen = heapq.heappop(due)
            self.now_ms, steps = time_ms, steps + 1 if time_ms == self.now_ms else 0
            if steps > STEPS_AT_ONCE_MAX:
                raise InvariantError("the brokers are in a loop that takes no time")
            happen()
            if until is not None and until():
                return
        self.now_ms = end_ms
