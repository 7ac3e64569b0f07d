"""The read loop behind `pykraft log dump`. Subclasses of `Dump` supply the output format.

A log can hold millions of nearly identical records, and decoding each into an object would be slow. The loop therefore
looks for repetitive stretches and formats each stretch in one call. At each batch it tries, in this order:

1. A joined series: consecutive batches of one record each (`Dump.joined`).
2. A run of batches that each hold one NoOpRecord, as an idle controller writes them (`Dump.no_ops`).
3. A plain batch: intact, uncompressed, and without producer fields (`Dump.plain_batch`).
4. The general path (`Dump.batch` and `Dump.record`), which also handles control records and damage. Within a batch, it
   still formats a run of records with the same byte layout at once; see `records.record_runs`.

A fast path must produce the same text as the general path. On anything unusual it returns None and the next path is
tried, so only the general path reports errors in records.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

from pykraft.core.log.batch import HEADER_SIZE, LENGTH_OVERHEAD, BatchHeader, batch_crc, check_header, decode_body
from pykraft.core.log.batch_walk import Buffer, RawRecord, UnreadableError, file_bytes, header_at, records, release
from pykraft.core.log.errors import CorruptBatchError
from pykraft.core.log.joined import Joined, join
from pykraft.core.log.no_ops import NO_OP_BATCH_BYTES, NO_OP_VALUE, run_length, run_rows
from pykraft.toolkit.log.records.record_runs import RUN_MIN, Finder, RecordShape, Run
from pykraft.toolkit.log.records.record_text import Payloads, is_partition_change

LEARN_EVERY: Final = 16
"""While printing records one by one, sample every Nth for a byte layout that allows bulk formatting."""
MAPPED_BYTES_KEPT: Final = 4 << 20
_NOT_FOR_RUNS: Final = 0x0F  # The attribute bits for compression and LogAppendTime.
_NO_PRODUCER: Final = -1, -1, -1

Progress = Callable[[int, int], None]
"""Called with (bytes done, bytes in all)."""


class Gap(NamedTuple):
    """Two consecutive records whose offsets are not consecutive."""

    offset: int
    next_offset: int


class RunFrame(NamedTuple):
    """The fixed parts of the output lines for records with the same layout.

    Each line is `head`, the offset, `middle`, the record's JSON and `tail`. Without `offsets`, it starts at `middle`.
    """

    head: str
    middle: str
    tail: str
    offsets: bool = True


class Dump(ABC):
    """Formats one log file as text. The public attributes collect the gaps and damage found while reading."""

    def __init__(self, path: Path, release: str | None, *, progress: Progress | None = None) -> None:
        self.path = path
        self.release = release
        self.gaps: list[Gap] = []
        self.damaged_batches = self.trailing_bytes = 0
        self.ends_with_control = False
        self._finder = Finder(release)
        self._payloads = Payloads(release)
        self._progress = progress
        self._last_offset = -1
        self._one_by_one_until = 0

    @abstractmethod
    def begin(self) -> str:
        """Return the text that precedes the first batch. Raises NotALogError, OSError."""

    @abstractmethod
    def batch(self, header: BatchHeader, position: int, batch: bytes, texts: Iterator[str]) -> Iterator[str]:
        """Yield the text of a batch, given the `texts` of its records. Those may end with UnreadableError."""

    @abstractmethod
    def record(self, record: RawRecord, header: BatchHeader) -> Iterator[str]:
        """Yield the text of one record."""

    @abstractmethod
    def run_frame(self, shape: RecordShape, header: BatchHeader) -> RunFrame:
        """Return the fixed text around the JSON of each record, for consecutive records with this layout."""

    @abstractmethod
    def plain_batch(self, header: BatchHeader, position: int, values: list[bytes], payloads: list[str]) -> str:
        """Format an intact, uncompressed data batch. `payloads` has each record's JSON without the opening brace."""

    @abstractmethod
    def no_ops(self, epoch: int, position: int, rows: Iterable[tuple[int, int, int]], payload: str) -> str:
        """Format consecutive NoOpRecord batches, each given as (offset, CRC, time in ms)."""

    @abstractmethod
    def joined(self, series: Joined, payloads: list[str]) -> str:
        """Format consecutive single-record batches. `payloads` has each record's JSON without the opening brace."""

    @abstractmethod
    def end(self, position: int, trailing: int) -> str:
        """Return the message about `trailing` bytes at the end of the file that are not a complete batch."""

    def lines(self) -> Iterator[str]:
        """Yield the dump of the file, in pieces that need not be single lines.

        Raises UnreadableError where Kafka's reader would stop, after yielding all earlier text. Also raises
        NotALogError and OSError.
        """
        yield self.begin()
        with file_bytes(self.path) as data:
            valid, released, name, last = 0, 0, str(self.path), None
            while (header := header_at(data, valid, name)) is not None:
                size = header.batch_length + LENGTH_OVERHEAD
                if header.record_count == 1 and (run := self._joined(data, valid) or self._no_ops(data, valid, header)):
                    text, size = run
                    yield text
                elif (plain := self._plain_batch(data[valid : valid + size], valid, header)) is not None:
                    yield plain
                else:
                    yield from self._batch(data, valid, header)
                valid += size
                last = header
                if valid - released > MAPPED_BYTES_KEPT:
                    released = release(data, valid)
                if self._progress is not None:
                    self._progress(valid, len(data))
            self.ends_with_control = last is not None and last.is_control and valid > last.size
            self.trailing_bytes = len(data) - valid
            if valid < len(data):
                yield self.end(valid, len(data) - valid)

    def _joined(self, data: Buffer, position: int) -> tuple[str, int] | None:
        """Format consecutive single-record batches at `position`. Return (text, bytes consumed), or None."""
        series = join(data, position) if position >= self._one_by_one_until else None
        if series is None:
            return None
        payloads: list[Any] = [*map(self._payloads.of, series.values)]
        if None in payloads:
            self._one_by_one_until = position + series.size
            return None
        self._track_offsets(series.base_offset, series.next_offset - 1)
        return self.joined(series, payloads), series.size

    def _no_ops(self, data: Buffer, position: int, header: BatchHeader) -> tuple[str, int] | None:
        """Format consecutive NoOpRecord batches at `position`. Return (text, bytes consumed), or None."""
        count = run_length(data, position)
        payload = self._payloads.of(NO_OP_VALUE)
        if not count or payload is None:
            return None
        size = count * NO_OP_BATCH_BYTES
        self._track_offsets(header.base_offset, header.base_offset + count - 1)
        return self.no_ops(header.leader_epoch, position, run_rows(data[position : position + size]), payload), size

    def _plain_batch(self, batch: bytes, position: int, header: BatchHeader) -> str | None:
        """Format an intact, ordinary data batch. Return None for any other batch, or if `_batch` is likely faster."""
        if header.attributes or header[9:12] != _NO_PRODUCER:
            return None
        try:
            check_header(header)
            if header.record_count >= RUN_MIN and not any(
                is_partition_change(record.value or b"") for record, _ in records(batch, header, count=2)
            ):
                return None
            values = decode_body(batch, 0, header, position).values
        except CorruptBatchError, UnreadableError:
            return None
        payloads: list[Any] = [*map(self._payloads.of, values)]
        if None in payloads:
            return None
        self._track_offsets(header.base_offset, header.base_offset + header.last_offset_delta)
        return self.plain_batch(header, position, values, payloads)

    def _batch(self, data: Buffer, position: int, header: BatchHeader) -> Iterator[str]:
        batch = data[position : position + header.size]
        self.damaged_batches += batch_crc(batch, 0, header.size) != header.crc
        yield from self.batch(header, position, batch, self._records(batch, header))

    def _records(self, batch: bytes, header: BatchHeader) -> Iterator[str]:
        at, done, count = HEADER_SIZE, 0, header.record_count
        may_run = not header.is_control and not header.attributes & _NOT_FOR_RUNS
        while done < count or count < 0:
            run = self._finder.find(batch, at, done, count - done) if may_run else None
            text = None if run is None else self._run(run, batch, at, header, done)
            if run is not None and text is not None:
                yield text
                at, done = at + run.records * run.shape.size, done + run.records
                continue
            for record, next_position in records(batch, header, at, done, 1):
                self._track_offsets(record.offset, record.offset)
                yield from self.record(record, header)
                if may_run and not done % LEARN_EVERY:
                    self._finder.learn(batch, at, done, record.value or b"")
                at = next_position
            done += 1

    def _run(self, run: Run, batch: bytes, at: int, header: BatchHeader, done: int) -> str | None:
        """Format records with the same layout in bulk. Return None if they are malformed and must be read singly."""
        end = at + run.records * run.shape.size
        if done + run.records == header.record_count and end != len(batch):
            return None
        offset = header.base_offset + done
        head, middle, tail, offsets = self.run_frame(run.shape, header)
        lines = run.shape.lines(offsets=offsets, hides_secrets=self.release is None)
        try:
            text = "".join(lines(batch[at:end], offset, head, middle, tail))
        except UnicodeDecodeError:
            return None
        self._track_offsets(offset, offset + run.records - 1)
        return text

    def _track_offsets(self, first: int, last: int) -> None:
        if self._last_offset not in (-1, first - 1):
            self.gaps.append(Gap(self._last_offset, first))
        self._last_offset = last
