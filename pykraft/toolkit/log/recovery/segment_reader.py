"""Finds the offsets and leader epochs in a segment of a replica. Source: LogSegment.recover, OffsetIndex.

Where Kafka will validate a segment, every batch is read with its checksum. Elsewhere only a few headers are read: the
epochs in a segment never decrease, so a binary search in the offset index finds the end of each.
"""

import os
import struct
import zlib
from bisect import bisect_left
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from crc32c import crc32c
from msgspec.structs import replace

from pykraft.common.path_checks import exists
from pykraft.core.log.batch import CRC_START, HEADER_SIZE, LENGTH_OVERHEAD, MAGIC, read_header
from pykraft.toolkit.log.recovery.survey import Run, Segment

CHUNK_BYTES: Final = 1 << 20
_HEAD: Final = struct.Struct(">qiIb")
"""The leading fields of a batch: offset, length, CRC (only in formats before Kafka 0.11) and magic byte."""
_OLD_MESSAGE_BYTES_MIN: Final = 26
_INDEX_ENTRY: Final = struct.Struct(">II")
_TIME_INDEX_ENTRY: Final = struct.Struct(">qI")
_RELATIVE_OFFSET_MAX: Final = 2**31 - 1


class _Batch(NamedTuple):
    position: int
    end_position: int
    run: Run
    timestamp_ms: int
    crc: int
    is_old_format: bool


def read_segment(path: Path, on_position: Callable[[int], None], *, is_trusted: bool) -> tuple[Segment, bool]:
    """Return a segment's offsets and epochs, and whether invalid bytes follow its batches.

    `is_trusted` means that Kafka will not validate the segment, so only some headers are read. Raises OSError.
    """
    if is_trusted:
        with path.open("rb") as file, path.with_suffix(".index").open("rb", 0) as index:
            if (segment := _Reader(path, file).skim(index)) is not None:
                return segment, False
    with path.open("rb", CHUNK_BYTES) as file:
        segment, is_torn = _Reader(path, file).validate(on_position)
    return replace(segment, has_wrong_index=is_trusted), is_torn


def is_shorter_than_index(path: Path) -> bool:
    """Return whether the last entry of a segment's offset index points beyond the segment. Raises OSError."""
    with path.with_suffix(".index").open("rb", 0) as index:
        entries = os.fstat(index.fileno()).st_size // _INDEX_ENTRY.size
        position = _indexed_position(index, entries - 1) if entries else 0
    return position > 0 and position >= path.stat().st_size


def _indexed_position(index: BinaryIO, entry: int) -> int:
    data = os.pread(index.fileno(), _INDEX_ENTRY.size, entry * _INDEX_ENTRY.size)
    return int(_INDEX_ENTRY.unpack(data)[1])


class _Reader:
    """Reads the offsets and leader epochs of one segment file."""

    def __init__(self, path: Path, file: BinaryIO) -> None:
        self._path = path
        self._file = file
        self._base_offset = int(path.name.partition(".")[0])
        self._size = os.fstat(file.fileno()).st_size
        self._position = 0
        self._runs: list[Run] = []
        self._first_timestamp_ms = -1
        self._max_timestamp_ms = -1

    def validate(self, on_position: Callable[[int], None]) -> tuple[Segment, bool]:
        while (batch := self._batch_at(self._position)) and self._has_valid_crc(batch):
            self._take(batch)
            on_position(self._position)
        self._file.seek(self._position)
        has_unread_bytes = any(chunk != bytes(len(chunk)) for chunk in iter(lambda: self._file.read(CHUNK_BYTES), b""))
        return replace(self._segment(), has_unread_bytes=has_unread_bytes), self._position < self._size

    def skim(self, index: BinaryIO) -> Segment | None:
        """Summarize the segment from a few batch headers, found through its index. Return None on signs of damage."""
        position_of = partial(_indexed_position, index)

        def is_past_the_epoch(entry: int) -> bool:
            position = position_of(entry)
            if 0 < position < self._position:
                return False
            indexed = self._batch_at(position)
            return indexed is None or indexed.run.epoch != self._runs[-1].epoch

        entries = range(os.fstat(index.fileno()).st_size // _INDEX_ENTRY.size)
        if entries and position_of(entries[-1]) and self._batch_at(position_of(entries[-1])) is None:
            return None
        has_skipped = False
        while batch := self._batch_at(self._position):
            begins_epoch = not self._runs or self._runs[-1].epoch != batch.run.epoch
            self._take(batch)
            if begins_epoch and entries:
                within = len(entries)
                if is_past_the_epoch(entries[-1]):
                    within = bisect_left(entries, True, key=is_past_the_epoch)
                if within and position_of(within - 1) > self._position:
                    self._position = position_of(within - 1)
                    has_skipped = True
        if has_skipped:
            indexed_ms = _last_indexed_timestamp_ms(self._path.with_suffix(".timeindex"))
            self._max_timestamp_ms = max(self._max_timestamp_ms, indexed_ms) if indexed_ms > 0 else -1
        return self._segment() if self._position == self._size else None

    def _batch_at(self, position: int) -> _Batch | None:
        """Return the batch at a position, if its header is plausible and it can follow the batches read so far."""
        self._file.seek(position)
        head = self._file.read(HEADER_SIZE)
        if len(head) < _HEAD.size:
            return None
        offset, length, old_crc, magic = _HEAD.unpack_from(head)
        size = length + LENGTH_OVERHEAD
        next_offset = self._runs[-1].end if self._runs else self._base_offset
        if magic == MAGIC and HEADER_SIZE <= size <= self._size - position:
            header = read_header(head)
            run = Run(max(offset, next_offset), header.next_offset, header.leader_epoch)
            batch = _Batch(position, position + size, run, header.max_timestamp_ms, header.crc, is_old_format=False)
        elif magic in (0, 1) and _OLD_MESSAGE_BYTES_MIN <= size <= self._size - position:
            # A compressed message of this format states only the last offset in it.
            batch = _Batch(position, position + size, Run(next_offset, offset + 1, -1), -1, old_crc, is_old_format=True)
        else:
            return None
        return batch if batch.run.first < batch.run.end <= self._base_offset + _RELATIVE_OFFSET_MAX + 1 else None

    def _has_valid_crc(self, batch: _Batch) -> bool:
        start = self._file.seek(batch.position + (_HEAD.size - 1 if batch.is_old_format else CRC_START))
        crc = 0
        for position in range(start, batch.end_position, CHUNK_BYTES):
            chunk = self._file.read(min(CHUNK_BYTES, batch.end_position - position))
            crc = zlib.crc32(chunk, crc) if batch.is_old_format else crc32c(chunk, crc)
        return crc == batch.crc

    def _take(self, batch: _Batch) -> None:
        if not self._runs:
            self._first_timestamp_ms = batch.timestamp_ms
        if self._runs and self._runs[-1].epoch == batch.run.epoch:
            self._runs[-1] = Run(self._runs[-1].first, batch.run.end, batch.run.epoch)
        else:
            self._runs.append(batch.run)
        self._max_timestamp_ms = max(self._max_timestamp_ms, batch.timestamp_ms)
        self._position = batch.end_position

    def _segment(self) -> Segment:
        return Segment(
            self._path.name,
            self._base_offset,
            self._size,
            tuple(self._runs),
            first_timestamp_ms=self._first_timestamp_ms if self._first_timestamp_ms > 0 else None,
            max_timestamp_ms=self._max_timestamp_ms if self._max_timestamp_ms > 0 else None,
        )


def _last_indexed_timestamp_ms(time_index: Path) -> int:
    """Return a closed segment's largest timestamp from its time index; 0 if that is missing, empty or truncated."""
    size = time_index.stat().st_size if exists(time_index) else 0
    if not size or size % _TIME_INDEX_ENTRY.size:
        return 0
    with time_index.open("rb", 0) as file:
        file.seek(size - _TIME_INDEX_ENTRY.size)
        return int(_TIME_INDEX_ENTRY.unpack(file.read(_TIME_INDEX_ENTRY.size))[0])
