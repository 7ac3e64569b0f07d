"""Stores a description of every change in a metadata log, so that the UI can list and search them without a replay.

They are kept in an unnamed temporary file, one JSON array per line, since a large cluster has a million in a week.
"""

import os
import re
import tempfile
import weakref
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import accumulate, groupby
from pathlib import Path
from typing import IO, Final

import msgspec

from pykraft.common.written_files import naming
from pykraft.toolkit.log.timeline.changes import Change, changes, changes_of, consequences
from pykraft.toolkit.log.timeline.keyframes import Series
from pykraft.toolkit.log.timeline.playback import Entry, Step
from pykraft.toolkit.ui.elements import shortened

TEXT_MAX: Final = 300
"""The maximum length of a change's description, in characters."""
BLOCK_BYTES: Final = 1 << 18
"""The approximate number of bytes that a search reads from the index file at a time."""
HEAD_BYTES: Final = 1 << 12
"""The number of bytes to read from the index file for each requested line."""
_FIRST: Final = "migration", "broker", "feature", "topic"


class Line(msgspec.Struct, array_like=True, gc=False):
    """The description of a change in timeline step `number`. With `is_sum`, it summarizes several partition changes."""

    number: int
    text: str
    tone: str
    topic: str | None
    partition: int | None
    is_sum: bool = False


_ENCODER, _DECODER = msgspec.json.Encoder(), msgspec.json.Decoder(Line)


def _discard(file: IO[bytes]) -> None:
    with suppress(OSError):  # Closing repeats a write that has failed.
        file.close()


class ChangeIndex:
    """A searchable file of change descriptions, by timeline step. One thread may `add` while others read."""

    def __init__(self) -> None:
        self._file = tempfile.TemporaryFile(prefix="pykraft-")  # noqa: SIM115 - open as long as the page
        self._directory = Path(tempfile.gettempdir())
        weakref.finalize(self, _discard, self._file)
        self._positions = array("q", [0])
        self.counts = array("i")
        """The number of metadata changes in each step of the log's history."""
        self._noted: list[Change] = []

    def note(self, entry: Entry) -> None:
        """Collect the descriptions of a log entry's changes, for the next call of `add` or `add_series`."""
        self._noted += changes_of(entry) if isinstance(entry, list) else changes(entry)

    def add(self, step: Step) -> None:
        """Write the changes collected by `note` to the index as one timeline step. Raises OSError.

        Summary lines are inserted after the first change.
        """
        noted, self._noted = sorted(self._noted, key=_importance), []
        lines = [line_of(step.number, change) for change in noted]
        self.counts.append(len(lines))
        if len(lines) > 1:
            lines[1:1] = [Line(step.number, each.text, each.tone, None, None, True) for each in consequences(noted)]
        self._positions.append(self._positions[-1] + self._write(_ENCODER.encode_lines(lines)))

    def add_series(self, series: Series) -> None:
        """Write the partition changes collected by `note` to the index, one per timeline step. Raises OSError."""
        lines = [
            _ENCODER.encode(line_of(number, each)) + b"\n" for number, each in enumerate(self._noted, series.number)
        ]
        self._noted = []
        self._write(b"".join(lines))
        self.counts.extend([1] * len(lines))
        self._positions.extend([*accumulate(map(len, lines), initial=self._positions[-1])][1:])

    def _write(self, data: bytes) -> int:
        with naming(self._directory):
            return self._file.write(data)

    def lines(self, number: int, most: int) -> list[Line]:
        """Return the first `most` changes of a timeline step, plus its summary lines. Raises OSError."""
        begin = self._positions[number]
        data = self._read(begin, min(self._positions[number + 1], begin + (most + 1) * HEAD_BYTES))
        found = _DECODER.decode_lines(b"\n".join(data.split(b"\n", most + 3)[:-1]))
        return found[: most + sum(line.is_sum for line in found)]

    def search(self, steps: range, texts: Iterable[str], matches: Callable[[Line], bool]) -> Iterator[list[Line]]:
        """Yield the changes that satisfy `matches`, as one list per history step.

        Only changes that contain all `texts`, ignoring case, may match, and summary lines only if there is a text. The
        range `steps` may run backwards. Raises OSError.
        """
        # Only ASCII has a lower case in bytes.
        longest = max((part for text in texts for part in re.findall("[ -~]+", text)), key=len, default="")
        needle, positions = _ENCODER.encode(longest)[1:-1].lower(), self._positions
        while steps:
            if steps.step > 0:
                size = bisect_left(positions, positions[steps[0]] + BLOCK_BYTES) - steps[0]
            else:
                size = steps[0] + 2 - bisect_right(positions, positions[steps[0] + 1] - BLOCK_BYTES)
            some, steps = steps[:size], steps[size:]
            first, last = sorted((some[0], some[-1]))
            data = self._read(positions[first], positions[last + 1])
            if needle in data.lower():
                lines = (_DECODER.decode(each) for each in data.splitlines() if needle in each.lower())
                chosen = (line for line in lines if (needle or not line.is_sum) and matches(line))
                found = [[*group] for _, group in groupby(chosen, lambda line: line.number)]
                yield from found[:: some.step]

    def _read(self, begin: int, end: int) -> bytes:
        with naming(self._directory):
            self._file.flush()
        return os.pread(self._file.fileno(), end - begin, begin)


def _importance(change: Change) -> int:
    """Return a sort key that puts causes, such as a broker's fencing, before the partition changes that they led to."""
    return _FIRST.index(kind) if (kind := change.kind.partition("-")[0]) in _FIRST else len(_FIRST)


def line_of(number: int, change: Change) -> Line:
    """Return the description of a change in timeline step `number`."""
    topic = change.topic and change.topic[:TEXT_MAX]
    return Line(number, shortened(change.text, TEXT_MAX), change.tone, topic, change.partition)
