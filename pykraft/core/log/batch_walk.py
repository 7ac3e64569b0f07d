"""Reads the batches and records of a file, tolerating the same damage as Kafka's reader.

`pykraft.core.log.batch` rejects a file at the first invalid byte; this module continues wherever kafka-dump-log does.
Sources: clients/.../record/FileLogInputStream.java, DefaultRecordBatch.java, DefaultRecord.java.
"""

import mmap
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from pykraft.core.log.batch import (
    COMPRESSION_MASK,
    HEADER_SIZE,
    LENGTH_OVERHEAD,
    LOG_APPEND_TIME_ATTRIBUTE,
    MAGIC,
    BatchHeader,
    read_header,
)
from pykraft.errors import PykraftError

COMPRESSION_NAMES: Final = ("none", "gzip", "snappy", "lz4", "zstd")
_UP_TO_MAGIC: Final = 17
_RECORD_OVERHEAD_MIN: Final = 14
_SIZE_AND_MAGIC: Final = struct.Struct(">8xi4xB")

Buffer = bytes | mmap.mmap


class UnreadableError(PykraftError, ValueError):
    """The file has damage at which Kafka's reader would stop with an exception."""


class RawRecord(NamedTuple):
    """An undecoded record with its absolute offset and timestamp. A null key or value is None."""

    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    header_keys: tuple[str, ...]
    header_values: tuple[bytes | None, ...] = ()


@contextmanager
def file_bytes(path: Path) -> Iterator[Buffer]:
    """Memory-map a file for reading. Raises OSError."""
    with path.open("rb") as file:
        file.seek(0, 2)
        if not file.tell():
            yield b""
            return
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as mapped:
            yield mapped


def release(data: Buffer, position: int) -> int:
    """Release the pages of a memory-mapped file before `position`, to save memory, and return `position`."""
    if isinstance(data, mmap.mmap):
        data.madvise(mmap.MADV_DONTNEED, 0, position - position % mmap.PAGESIZE)
    return position


def walk(data: Buffer, name: str) -> Iterator[tuple[int, BatchHeader]]:
    """Yield (position, header) for each batch, until one is incomplete. Raises UnreadableError."""
    position = 0
    while (header := header_at(data, position, name)) is not None:
        yield position, header
        position += header.size


def header_at(data: Buffer, position: int, name: str) -> BatchHeader | None:
    """Return the header of the batch at `position`, or None if the batch extends beyond the data.

    Raises UnreadableError for an impossible length or a magic below 2.
    """
    left = len(data) - position
    if left <= _UP_TO_MAGIC:
        return None
    size, magic = _SIZE_AND_MAGIC.unpack_from(data, position)
    if size < _RECORD_OVERHEAD_MIN:
        raise UnreadableError(
            f"Found record size {size} smaller than minimum record overhead ({_RECORD_OVERHEAD_MIN}) in file {name}."
        )
    if LENGTH_OVERHEAD + size > left:
        return None
    if magic < MAGIC or left < HEADER_SIZE:
        raise UnreadableError(f"the batch at byte {position} of {name} is of a format older than 2")
    return read_header(data[position : position + HEADER_SIZE])


def compression_of(header: BatchHeader) -> str:
    """Return the name of the batch's compression codec. Raises UnreadableError for an unknown codec id."""
    number = header.attributes & COMPRESSION_MASK
    if number >= len(COMPRESSION_NAMES):
        raise UnreadableError(f"Unknown compression type id: {number}")
    return COMPRESSION_NAMES[number]


def records(
    batch: bytes, header: BatchHeader, position: int = HEADER_SIZE, first: int = 0, count: int | None = None
) -> Iterator[tuple[RawRecord, int]]:
    """Yield each record of a batch with the byte position after it. `batch` includes the 61-byte header.

    Starts with record number `first`, at byte `position`, and yields `count` records, or all the rest. Raises
    UnreadableError for a compressed or malformed batch.
    """
    if compression_of(header) != "none":
        raise UnreadableError("the batch is compressed, which no controller does")
    if header.record_count < 0:
        raise UnreadableError(f"Found invalid record count {header.record_count} in magic v{header.magic} batch")
    last = header.record_count if count is None else first + count
    for number in range(first, last):
        record, position = _record(batch, position, header)
        if number + 1 == header.record_count and position != len(batch):
            raise UnreadableError("Incorrect declared batch size, records still remaining in file")
        yield record, position


def _record(batch: bytes, position: int, header: BatchHeader) -> tuple[RawRecord, int]:
    size, position = varint(batch, position)
    stop = position + size
    if size < 0 or stop > len(batch):
        raise UnreadableError(
            f"Invalid record size: expected {size} bytes in record payload, but instead the buffer has only"
            f" {len(batch) - position} remaining bytes."
        )
    timestamp_delta, at = varint(batch, position + 1, bytes_max=10)
    offset_delta, at = varint(batch, at)
    key, at = nullable_bytes(batch, at)
    value, at = nullable_bytes(batch, at)
    count, at = varint(batch, at)
    if not 0 <= count <= len(batch) - at:
        raise UnreadableError(f"Found invalid number of record headers {count}")
    keys, values = [], []
    for _ in range(count):
        name, at = nullable_bytes(batch, at)
        if name is None:
            raise UnreadableError("Invalid negative header key size -1")
        keys.append(name.decode(errors="replace"))
        data, at = nullable_bytes(batch, at)
        values.append(data)
    if at != stop:
        raise UnreadableError(
            f"Invalid record size: expected to read {size} bytes in record payload, but instead read {at - position}"
        )
    has_append_time = header.attributes & LOG_APPEND_TIME_ATTRIBUTE
    timestamp = header.max_timestamp_ms if has_append_time else header.base_timestamp_ms + timestamp_delta
    return RawRecord(header.base_offset + offset_delta, timestamp, key, value, tuple(keys), tuple(values)), stop


def nullable_bytes(batch: bytes, position: int) -> tuple[bytes | None, int]:
    """Read length-prefixed bytes; return them (None for null) and the next position. Raises UnreadableError."""
    size, position = varint(batch, position)
    if size < 0:
        return None, position
    if position + size > len(batch):
        raise UnreadableError("Found invalid record structure")
    return batch[position : position + size], position + size


def varint(data: bytes, position: int, *, bytes_max: int = 5) -> tuple[int, int]:
    """Read a zigzag varint; return it and the next position. Raises UnreadableError."""
    raw = shift = 0
    for byte in data[position : position + bytes_max]:
        position += 1
        raw |= (byte & 127) << shift
        if byte < 128:
            return (raw >> 1) ^ -(raw & 1), position
        shift += 7
    raise UnreadableError("Found invalid record structure")
