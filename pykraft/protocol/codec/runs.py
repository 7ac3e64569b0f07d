"""A fast path that reads and writes arrays of structs in bulk.

The *shape* of a struct is the tuple of the lengths of its strings, bytes and arrays. Structs of one shape have the same
size, and every field at the same position. A *run* is a sequence of consecutive structs of one shape. A regular
expression over the length prefixes finds the end of a run, and one `struct.Struct` unpacks or packs each whole struct.
This makes arrays of partitions two to three times as fast. The results are the same with `compiler.RUNS` off.

The decorators here wrap the general function for an array. A shape gets its own compiled code once it has been seen
often. The general function handles all other structs, and detects all invalid bytes and values.
"""

import re
import threading
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, Final

from pykraft.protocol.codec import run_source, source
from pykraft.protocol.codec.failures import WRITE_FAILURES
from pykraft.protocol.shapes import Shape, Shaped, pattern
from pykraft.protocol.structs import AnyStruct

RUN_MIN: Final = 3
"""The minimum array length for decoding structs in bulk. Shorter arrays are decoded one struct at a time."""
RUN_MAX: Final = 5_000
"""The maximum number of structs decoded in one bulk call, during which no other thread can run."""
SAMPLE: Final = 16
"""The number of structs that are coded one by one, to sample their byte layouts, before bulk coding is retried."""
MET_MIN: Final = 64
"""How often a struct layout must be seen before code is compiled for it. Compiling costs as much as 1,000 reads."""
PAUSE_MAX: Final = 4096
"""The maximum number of structs for which bulk encoding or decoding is suspended when it does not pay off.

The pause doubles whenever `MET_MIN` structs were sampled without benefit.
"""
SHAPES_MAX: Final = 32
"""The maximum number of compiled byte layouts per struct type, because a peer could keep sending new ones."""
COUNTED_MAX: Final = 256
"""The maximum number of byte layouts whose frequency is counted per struct type. At this limit, counting restarts."""

type ReadArray = Callable[[bytes, int, int], tuple[list[Any], int]]
type WriteArray = Callable[[Sequence[Any], list[bytes]], None]


def read_in_runs(cls: type[AnyStruct], version: int, flexible: bool) -> Callable[[ReadArray], ReadArray]:
    """Return a decorator that adds the bulk path to an array reader `(data, position, count) -> (structs, end)`."""
    return lambda one_by_one: ReadRuns(cls, version, flexible, one_by_one).read


def write_in_runs(cls: type[AnyStruct], version: int, flexible: bool) -> Callable[[WriteArray], WriteArray]:
    """Return a decorator that adds the bulk path to an array writer `(structs, output parts)`."""
    return lambda one_by_one: WriteRuns(cls, version, flexible, one_by_one).write


class Shapes(ABC):
    """Counts the byte layouts (shapes) of one struct type and compiles the frequent ones. Threads share it."""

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
        """Execute generated source with the globals `given`, and return the object that it defines as `name`."""
        return source.run(text, self.cls, name, given)

    def learn(self, structs: Sequence[Any]) -> None:
        """Count the layouts of structs that missed the bulk path, and compile code for the frequent layouts."""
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
        """Reset the backoff that suspends bulk coding, because bulk coding succeeded or a new layout was compiled."""
        self.useless, self.next_pause = 0, MET_MIN

    @abstractmethod
    def add_code(self, shaped: Shaped) -> None:
        """Compile and register the bulk code for structs with one byte layout."""


class ReadRuns(Shapes):
    """Reads arrays of one struct type, in bulk where consecutive structs have the same byte layout."""

    def __init__(self, cls: type[AnyStruct], version: int, flexible: bool, one_by_one: ReadArray) -> None:
        super().__init__(cls, version, flexible)
        self.one_by_one = one_by_one
        # Reads an array whose structs have the shape met last, and gives None for others.
        self.read_last: Callable[[bytes, int, int], tuple[list[Any], int] | None] = _no_shape
        # Matches a run. The number of the matching group selects the entry of `known`, which is
        # (array reader, run reader, struct size).
        self.find: Callable[[bytes, int], re.Match[bytes] | None] = _no_run
        self.known: list[tuple[Any, Callable[[bytes], list[Any]], int]] = []
        self.patterns: list[bytes] = []

    def read(self, data: bytes, p: int, n: int) -> tuple[list[Any], int]:
        """Read `n` structs at position `p`, and return them with the end position."""
        if n < RUN_MIN:
            return self.one_by_one(data, p, n)
        pause = self.pause
        if pause >= n:
            self.pause = pause - n
            return self.one_by_one(data, p, n)
        return (self.read_last(data, p, n) if n <= RUN_MAX else None) or self.read_mixed(data, p, n)

    def read_mixed(self, data: bytes, p: int, n: int) -> tuple[list[Any], int]:
        """Read `n` structs whose byte layouts may differ, and return them with the end position."""
        structs: list[Any] = []
        while n:
            pause = self.pause
            while not pause and (run := self.find(data, p)):
                read_array, read_run, size = self.known[(run.lastindex or 0) - 1]
                end = run.end()
                count = (end - p) // size
                if count < SAMPLE < n:  # Where shapes change often, what follows takes as long as the reading.
                    structs += read_run(run[0])
                    p, n = end, n - count
                    continue
                if count >= SAMPLE:
                    self.read_last = read_array
                    self.was_useful()
                end = p + min(n, count) * size
                while end - p > RUN_MAX * size:
                    structs += read_run(data[p : p + RUN_MAX * size])
                    p += RUN_MAX * size
                structs += read_run(data[p:end])
                p = end
                if count >= n:
                    return structs, p
                n -= count
            count = min(n, pause or SAMPLE)
            sample, p = self.one_by_one(data, p, count)
            if pause:
                self.pause = pause - count
            else:
                self.learn(sample)
            structs += sample
            n -= count
        return structs, p

    def add_code(self, shaped: Shaped) -> None:
        self.read_last, read_run = self.run(run_source.reader(shaped), "both")
        self.known.append((self.read_last, read_run, shaped.size))
        self.patterns.append(b"(%s)" % pattern(shaped.marks(), shaped.size))
        self.find = re.compile(b"|".join(self.patterns), re.DOTALL).match


class WriteRuns(Shapes):
    """Writes arrays of one struct type, using specialised code for the frequent byte layouts."""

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
        """Encode the structs and append their bytes to `out`."""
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
        """Encode `structs[i:]`, whose byte layouts may differ, and append their bytes to `out`."""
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
            sample = structs[i : i + (pause or SAMPLE)]
            self.one_by_one(sample, out)
            if pause:
                self.pause = pause - len(sample)
            else:
                self.learn(sample)
            i += len(sample)

    def add_code(self, shaped: Shaped) -> None:
        self.write_run[shaped.shape], self.write_one[shaped.shape] = self.run(run_source.writer(shaped), "both")


# The shape has no code, or the struct cannot be written, which the decorated function finds out.
_NOT_WRITTEN: Final = (KeyError, *WRITE_FAILURES)


def _no_shape(data: bytes, p: int, n: int) -> None:
    return None


def _no_run(data: bytes, p: int) -> None:
    return None
