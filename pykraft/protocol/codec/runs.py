"""Reads and writes arrays of structs a run at a time: some structs in a row that have the same lengths in them.

Such structs take the same number of bytes and have the same bytes in the same places, so that one `struct.Struct` reads
or writes a whole one, and a regular expression finds how many follow each other. Arrays of partitions are read and
written twice to three times as fast. Nothing else changes: with `compiler.RUNS` off the codec does without.

What is decorated here reads or writes any array. It still takes all structs that have no known shape, the shape being
the lengths in a struct; a shape gets code of its own when it was met often. It also is the one that fails: nothing here
says what is wrong with bytes or values.
"""

from __future__ import annotations

import re
import threading
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, Final, TypeAlias

from pykraft.protocol.codec import run_source, source
from pykraft.protocol.codec.failures import WRITE_FAILURES
from pykraft.protocol.shapes import Shape, Shaped, pattern
from pykraft.protocol.structs import AnyStruct

RUN_MIN: Final = 3
"""Arrays of fewer structs are read one by one."""
RUN_MAX: Final = 5_000
"""How many structs are read by one call, which lets no other thread run."""
SAMPLE: Final = 16
"""Where no run begins, the shapes of so many structs are counted before a run is looked for again."""
MET_MIN: Final = 64
"""How many structs of a shape are counted before it gets code, which takes as long to make as reading a thousand."""
PAUSE_MAX: Final = 4096
"""When `MET_MIN` structs were counted without use, twice as many as the last time, up to this, are not looked at."""
SHAPES_MAX: Final = 32
"""How many shapes of a struct get code, ever: a peer could send new ones all the time."""
COUNTED_MAX: Final = 256
"""How many shapes of a struct are counted at a time."""

ReadArray: TypeAlias = Callable[[bytes, int, int], tuple[list[Any], int]]
WriteArray: TypeAlias = Callable[[Sequence[Any], list[bytes]], None]


def read_in_runs(cls: type[AnyStruct], version: int, flexible: bool) -> Callable[[ReadArray], ReadArray]:
    """Decorates the function that reads arrays of a struct: `(data, position, count) -> structs, position behind`."""
    return lambda one_by_one: ReadRuns(cls, version, flexible, one_by_one).read


def write_in_runs(cls: type[AnyStruct], version: int, flexible: bool) -> Callable[[WriteArray], WriteArray]:
    """Decorates the function that writes arrays of a struct: `(structs, parts of the message)`."""
    return lambda one_by_one: WriteRuns(cls, version, flexible, one_by_one).write


class Shapes(ABC):
    """The shapes of a struct that were met; threads share it."""

    def __init__(self, cls: type[AnyStruct], version: int, flexible: bool) -> None:
        self.cls, self.version, self.flexible = cls, version, flexible
        self.shape_of: Callable[[Any], Shape] = self.run(run_source.shape_of(cls, version), "shape_of")
        self.coded: set[Shape] = set()
        self.met: Counter[Shape] = Counter()
        self.lock = threading.Lock()  # held while shapes are counted and get their code
        self.useless = 0  # how many structs were counted since looking for runs was last of use
        # For how many structs no run is looked for. Threads change it from what they read once: it is never negative.
        self.pause = 0
        self.next_pause = MET_MIN

    def run(self, text: str, name: str, **given: object) -> Any:
        """Run source; gives what it calls `name`."""
        return source.run(text, self.cls, name, given)

    def learn(self, structs: Sequence[Any]) -> None:
        """Count the shapes of structs where no run begins; give code to those that are met often."""
        self.useless += len(structs)
        with self.lock:
            if len(self.met) >= COUNTED_MAX:
                self.met.clear()
            for shape, count in Counter(map(self.shape_of, structs)).items():
                if shape not in self.coded and len(self.coded) < SHAPES_MAX:
                    self.met[shape] += count
                    if self.met[shape] >= MET_MIN and run_source.fits(self.cls, self.version, shape):
                        self.add_code(Shaped(self.cls, self.version, shape, flexible=self.flexible))
                        self.coded.add(shape)
                        self.was_useful()
        if self.useless >= MET_MIN:
            self.useless, self.pause = 0, self.next_pause
            self.next_pause = min(2 * self.next_pause, PAUSE_MAX)

    def was_useful(self) -> None:
        """Looking for runs has paid."""
        self.useless, self.next_pause = 0, MET_MIN

    @abstractmethod
    def add_code(self, shaped: Shaped) -> None:
        """Make the code for structs of one shape."""


class ReadRuns(Shapes):
    """Reads the arrays of a struct."""

    def __init__(self, cls: type[AnyStruct], version: int, flexible: bool, one_by_one: ReadArray) -> None:
        super().__init__(cls, version, flexible)
        self.one_by_one = one_by_one
        # Reads an array whose structs have the shape met last, and gives None for others.
        self.read_last: Callable[[bytes, int, int], tuple[list[Any], int] | None] = _no_shape
        # Finds how many structs of one shape follow each other. Its group says which of the known shapes that is: what
        # reads an array of such structs, what reads bytes that are nothing but them, the size of one.
        self.find: Callable[[bytes, int], re.Match[bytes] | None] = _no_run
        self.known: list[tuple[Any, Callable[[bytes], list[Any]], int]] = []
        self.patterns: list[bytes] = []

    def read(self, data: bytes, p: int, n: int) -> tuple[list[Any], int]:
        """Read `n` structs at `p`; gives also the position behind them."""
        if n < RUN_MIN:
            return self.one_by_one(data, p, n)
        pause = self.pause
        if pause >= n:
            self.pause = pause - n
            return self.one_by_one(data, p, n)
        return (self.read_last(data, p, n) if n <= RUN_MAX else None) or self.read_mixed(data, p, n)

    def read_mixed(self, data: bytes, p: int, n: int) -> tuple[list[Any], int]:
        """As `read`, for an array whose structs do not all have the shape met last."""
        found: list[Any] = []
        while n:
            pause = self.pause
            while not pause and (run := self.find(data, p)):
                read_array, read_run, size = self.known[(run.lastindex or 0) - 1]
                end = run.end()
                count = (end - p) // size
                if count < SAMPLE < n:  # Where shapes change often, what follows takes as long as the reading.
                    found += read_run(run[0])
                    p, n = end, n - count
                    continue
                if count >= SAMPLE:
                    self.read_last = read_array
                    self.was_useful()
                end = p + min(n, count) * size
                while end - p > RUN_MAX * size:
                    found += read_run(data[p : p + RUN_MAX * size])
                    p += RUN_MAX * size
                found += read_run(data[p:end])
                p = end
                if count >= n:
                    return found, p
                n -= count
            count = min(n, pause or SAMPLE)
            some, p = self.one_by_one(data, p, count)
            if pause:
                self.pause = pause - count
            else:
                self.learn(some)
            found += some
            n -= count
        return found, p

    def add_code(self, shaped: Shaped) -> None:
        self.read_last, read_run = self.run(run_source.reader(shaped), "both")
        self.known.append((self.read_last, read_run, shaped.size))
        self.patterns.append(b"(%s)" % pattern(shaped.marks(), shaped.size))
        self.find = re.compile(b"|".join(self.patterns), re.DOTALL).match


class WriteRuns(Shapes):
    """Writes the arrays of a struct."""

    def __init__(self, cls: type[AnyStruct], version: int, flexible: bool, one_by_one: WriteArray) -> None:
        super().__init__(cls, version, flexible)
        self.one_by_one = one_by_one
        self.write_run: dict[Shape, WriteArray] = {}
        self.write_one: dict[Shape, Callable[[Any], bytes]] = {}
        # Writes structs up to the first that has no code, where it raises.
        self.write_known: WriteArray = self.run(
            run_source.writer_of_known(cls, version), "write", write_one=self.write_one
        )

    def write(self, structs: Sequence[Any], out: list[bytes]) -> None:
        """Append the parts of a message that the structs are."""
        pause = self.pause - len(structs)
        if pause >= 0:
            self.pause = pause
            self.one_by_one(structs, out)
            return
        first = len(out)
        try:
            self.write_run[self.shape_of(structs[0])](structs, out)
        except _NOT_WRITTEN:
            self.write_mixed(structs, len(out) - first, out)

    def write_mixed(self, structs: Sequence[Any], i: int, out: list[bytes]) -> None:
        """As `write`, from the struct `i` on, for an array whose structs do not all have the shape of the first."""
        while i < len(structs):
            pause = self.pause
            if not pause:
                first = len(out)
                try:
                    self.write_known(structs[i:], out)
                    return
                except _NOT_WRITTEN:
                    i += len(out) - first
                if len(out) - first >= SAMPLE:
                    self.was_useful()
            some = structs[i : i + (pause or SAMPLE)]
            self.one_by_one(some, out)
            if pause:
                self.pause = pause - len(some)
            else:
                self.learn(some)
            i += len(some)

    def add_code(self, shaped: Shaped) -> None:
        self.write_run[shaped.shape], self.write_one[shaped.shape] = self.run(run_source.writer(shaped), "both")


# The shape has no code, or the struct cannot be written, which the decorated function finds out.
_NOT_WRITTEN: Final = (KeyError, *WRITE_FAILURES)


def _no_shape(data: bytes, p: int, n: int) -> None:
    return None


def _no_run(data: bytes, p: int) -> None:
    return None
