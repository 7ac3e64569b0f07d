"""One segment file of the metadata log: its bytes, a sparse index over them, the scan that checks them."""

import os
import struct
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from pathlib import Path

from pykraft.core.log.batch import (
    HEADER_SIZE,
    LENGTH_OVERHEAD,
    Batch,
    BatchHeader,
    check_crc,
    check_header,
    decode_body,
    read_header,
)
from pykraft.core.log.errors import CorruptBatchError, IncompleteBatchError
from pykraft.core.log.files import open_private
from pykraft.core.log.joined import join
from pykraft.core.log.no_ops import NO_OP_BATCH_BYTES, run_length

type Decode = Callable[[bytes, int, BatchHeader, int], Batch]
"""A batch decoder such as `decode_body`: (buffer, position in it, header, position in the file) -> Batch."""

SUFFIX = ".log"
_KAFKAS_SUFFIXES = (".index", ".timeindex", ".snapshot")
INDEX_INTERVAL_BYTES = 4096
INDEX_ENTRIES_MAX = 8192
READ_CHUNK_BYTES = 4 * 1024 * 1024
WALK_BYTES = 64 * 1024

Progress = Callable[[int, int], None]
"""A callback that receives (bytes read, total bytes) while a log is read."""

_WALK = struct.Struct(">qi11xi")


def segment_name(base_offset: int) -> str:
    """File name of the segment that begins at `base_offset`."""
    return f"{base_offset:020d}{SUFFIX}"


def read_chunks(
    fd: int, position: int, end: int, *, skip_no_ops: bool = False, joined: bool = False
) -> Iterator[tuple[bytes, int, BatchHeader, int, int]]:
    """Read the byte range [position, end) of a file in chunks, and yield each batch's location and validated header.

    An item is (chunk, position in the chunk, header, position in the file, skipped). A chunk has `READ_CHUNK_BYTES`, or
    more for a larger batch. Raises `CorruptBatchError` for an incomplete batch or an invalid header. The caller checks
    the CRC and the records.

    With `skip_no_ops`, only the first and last of consecutive NoOp batches are yielded. Those between them are fully
    checked here, and the last one's `skipped` counts them. With `joined`, a series of single-record batches is fully
    checked and yielded once, with a `Joined` header.
    """
    wanted = READ_CHUNK_BYTES
    while position < end:
        chunk_size = min(wanted, end - position)
        chunk = os.pread(fd, chunk_size, position)
        if len(chunk) < chunk_size:
            raise CorruptBatchError(None, position, "the file became shorter while it was read")
        at, header, skipped = 0, None, 0
        while chunk_size - at >= HEADER_SIZE:
            header = read_header(chunk, at)
            check_header(header, position + at)
            size = header.batch_length + LENGTH_OVERHEAD
            if at + size > chunk_size:
                break
            if joined and header.record_count == 1 and not skipped and (series := join(chunk, at)):
                header, size = series, series.size
            yield chunk, at, header, position + at, skipped
            if size == NO_OP_BATCH_BYTES and skip_no_ops and not skipped and (run := run_length(chunk, at)):
                at, header, skipped = at + (run - 1) * size, None, run - 2
            else:
                at, header, skipped = at + size, None, 0
        position += at
        needed = HEADER_SIZE if header is None else header.size
        if 0 < end - position < needed:
            offset = None if header is None else header.base_offset
            reason = f"the batch needs {needed} bytes, the file ends after {end - position}"
            raise IncompleteBatchError(offset, position, reason)
        wanted = max(READ_CHUNK_BYTES, needed)


def iter_file(path: Path, *, start: int = 0, decode: Decode = decode_body) -> Iterator[tuple[int, Batch]]:
    """Yield (byte position, batch) for each validated batch of a `.log` or `.checkpoint` file, from byte `start`.

    Takes no lock. Raises `CorruptBatchError` at the first damage, OSError.
    """
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        for chunk, at, header, position, _ in read_chunks(fd, start, os.fstat(fd).st_size):
            yield position, decode(chunk, at, header, position)
    finally:
        os.close(fd)


class Segment:
    """An open segment file.

    `size` is what readers may see; bytes after it belong to an append in progress. Not thread-safe by itself:
    `MetadataLog` serialises everything except reads of `fd` below `size`, where bytes never change.
    """

    def __init__(self, path: Path, base_offset: int, fd: int) -> None:
        self.path = path
        self.base_offset = base_offset
        self.fd = fd
        self.size = 0
        self.first_timestamp_ms: int | None = None
        self._interval_bytes = INDEX_INTERVAL_BYTES
        self._offsets = array("q")
        self._positions = array("q")

    @classmethod
    def open(cls, directory: Path, base_offset: int, *, create: bool) -> Segment:
        """Open a segment file or, with `create`, create it with O_EXCL. Raises OSError.

        The caller must fsync the directory after creating a segment.
        """
        path = directory / segment_name(base_offset)
        flags = os.O_RDWR | (os.O_CREAT | os.O_EXCL if create else 0)
        return cls(path, base_offset, open_private(path, flags))

    def close(self) -> None:
        os.close(self.fd)
        self.fd = -1

    def add_batch(self, header: BatchHeader, position: int) -> None:
        """Index the batch that was written at `position`, and make everything up to its end visible to readers."""
        if self.first_timestamp_ms is None:
            self.first_timestamp_ms = header.max_timestamp_ms
        if not self._positions or position - self._positions[-1] >= self._interval_bytes:
            self._offsets.append(header.base_offset)
            self._positions.append(position)
            if len(self._positions) >= INDEX_ENTRIES_MAX:
                self._offsets = self._offsets[::2]
                self._positions = self._positions[::2]
                self._interval_bytes *= 2
        self.size = position + header.size

    def cut(self, position: int) -> None:
        """Truncate the segment at the batch boundary `position`. The caller syncs the file. Raises OSError."""
        os.ftruncate(self.fd, position)
        kept = bisect_left(self._positions, position)
        del self._offsets[kept:], self._positions[kept:]
        self.size = position
        if position == 0:
            self.first_timestamp_ms = None

    def scan(self, file_size: int) -> Iterator[tuple[BatchHeader, int, int]]:
        """Check each batch's CRC and yield (header, position, number of NoOp batches skipped before it).

        Raises `CorruptBatchError` at the first bad batch.
        """
        for chunk, at, header, position, skipped in read_chunks(self.fd, 0, file_size, skip_no_ops=True):
            check_crc(chunk, header, at, file_position=position)
            yield header, position, skipped

    def unlink(self) -> None:
        """Delete the segment file and Kafka's index files for it. The caller fsyncs the directory. Raises OSError."""
        for suffix in _KAFKAS_SUFFIXES:
            self.path.with_suffix(suffix).unlink(missing_ok=True)
        self.path.unlink(missing_ok=True)

    def read(self, offset: int, max_bytes: int) -> tuple[int, bytes]:
        """Return (byte position, bytes) of whole batches, starting with the one that contains `offset`.

        The result is limited to `max_bytes`, but always has at least one batch.
        """
        start, first_size = self._find(offset)
        stop = start + first_size
        limit = min(self.size, start + max_bytes)
        if limit > stop:
            stop = limit if limit == self.size else self._boundary(stop, limit)
        return start, os.pread(self.fd, stop - start, start)

    def position_of(self, offset: int) -> int:
        """Byte position of the batch that holds `offset`, which the segment must hold."""
        return self._find(offset)[0]

    def offset_at(self, position: int) -> int:
        """The first offset of the batch that begins at `position`."""
        return int(_WALK.unpack_from(os.pread(self.fd, _WALK.size, position))[0])

    def _find(self, offset: int) -> tuple[int, int]:
        i = bisect_right(self._offsets, offset) - 1
        for position, next_offset, size in self._walk(self._positions[max(i, 0)]):
            if next_offset > offset:
                return position, size
        raise AssertionError(f"{self.path} does not hold offset {offset}")

    def _boundary(self, start: int, limit: int) -> int:
        """Return the last batch boundary in [start, limit]. `start` must be a boundary, and `limit` below `size`."""
        indexed = self._positions[bisect_right(self._positions, limit) - 1]
        return next(position for position, _, size in self._walk(max(start, indexed)) if position + size > limit)

    def _walk(self, position: int) -> Iterator[tuple[int, int, int]]:
        """Yield (position, next offset, size) of each batch from `position` on, excluding an append in progress."""
        block, block_start = b"", 0
        while position < self.size:
            at = position - block_start
            if not block or at + _WALK.size > len(block):
                block, block_start, at = os.pread(self.fd, WALK_BYTES, position), position, 0
            base_offset, length, last_delta = _WALK.unpack_from(block, at)
            size = length + LENGTH_OVERHEAD
            yield position, base_offset + last_delta + 1, size
            position += size
