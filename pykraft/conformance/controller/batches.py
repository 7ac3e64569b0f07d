"""Reads the batches of another implementation's metadata log, and notes where they differ from Kafka's.

pykraft's own reader (`log/batch.py`) accepts only what Kafka writes. This one goes on wherever the values can be found,
so that one irregularity fails one case. Source of what Kafka accepts: RecordsIterator.readBatch and readRecord.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from enum import Enum
from typing import Final, TypeAlias

from pykraft.broker.storage.compression import Compression, decompress
from pykraft.conformance.case import SkippedError
from pykraft.controller.errors import ApiError
from pykraft.log.batch import (
    COMPRESSION_MASK,
    CONTROL_ATTRIBUTE,
    HEADER_SIZE,
    MAGIC,
    Batch,
    BatchHeader,
    check_crc,
    decode_batch,
    read_header,
    whole_batches,
)
from pykraft.log.errors import CorruptBatchError
from pykraft.protocol.errors import ErrorCode

VARLONG_BYTES_MAX: Final = 10
_CONTROL_KEY: Final = struct.Struct(">hh")


class Irregularity(Enum):
    """A difference from Kafka's logs: the field, its regular value, and whether Kafka's reader rejects it."""

    TIMESTAMP_DELTA = "timestamp delta of a record", "0", True
    KEY = "key of a metadata record", "none", True
    HEADERS = "headers of a record", "none", True
    OFFSET_DELTA = "offset delta of a record", "its index in the batch", False
    RECORD_ATTRIBUTES = "attributes of a record", "0", False
    BATCH_ATTRIBUTES = "attributes of a batch", "no compression, and no flag but the control flag", False
    CONTROL_KEY = "key of a control record", "4 bytes of version 0", False
    PADDING = "unused bytes in a batch", "none", False
    REPLAY = "replay of a record", "success", False

    def __init__(self, field: str, regular: str, is_rejected: bool) -> None:
        self.field = field
        self.regular = regular
        self.is_rejected = is_rejected


Note: TypeAlias = Callable[[Irregularity, str], object]
"""Receives an irregularity with its value and offset."""


def read_batches(data: bytes, note: Note = lambda *_: None) -> Iterator[Batch]:
    """Yield the batches in the bytes of a response or snapshot, without a last one that is cut off.

    Raises CorruptBatchError, and SkippedError for a compression whose library is not installed.
    """
    data, position = whole_batches(data), 0
    while position < len(data):
        try:
            batch = decode_batch(data, position)
        except CorruptBatchError:
            if len(data) - position < HEADER_SIZE:
                raise
            header = read_header(data, position)
            if header.magic != MAGIC or not HEADER_SIZE < header.size <= len(data) - position:
                raise
            if header.record_count < 1 or header.last_offset_delta != header.record_count - 1:
                raise
            check_crc(data, header, position)
            try:
                batch = _irregular_batch(header, data[position + HEADER_SIZE : position + header.size], note)
            except (ValueError, struct.error) as error:
                raise CorruptBatchError(header.base_offset, position, str(error)) from None
        yield batch
        position += batch.header.size


class _Bytes:
    """Reads the parts of a batch or record. Raises ValueError at the end of the bytes."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self.left = len(data)

    def take(self, size: int) -> bytes:
        if not 0 <= size <= self.left:
            raise ValueError(f"a length of {size} bytes where {self.left} are left")
        start = len(self._data) - self.left
        self.left -= size
        return self._data[start : start + size]

    def varint(self) -> int:
        value = 0
        for number in range(VARLONG_BYTES_MAX):
            (byte,) = self.take(1)
            value |= (byte & 0x7F) << 7 * number
            if not byte & 0x80:
                return (value >> 1) ^ -(value & 1)
        raise ValueError("a varint without an end")

    def sized(self) -> bytes | None:
        size = self.varint()
        return None if size < 0 else self.take(size)


def _irregular_batch(header: BatchHeader, body: bytes, note: Note) -> Batch:
    if header.attributes & ~CONTROL_ATTRIBUTE:
        note(Irregularity.BATCH_ATTRIBUTES, f"{header.attributes:#x} at offset {header.base_offset}")
    records, batch = _Bytes(_decompressed(header.attributes & COMPRESSION_MASK, body)), Batch(header, [], [])
    for index in range(header.record_count):
        record = _Bytes(records.take(records.varint()))
        (attributes,), timestamp_delta, offset_delta = record.take(1), record.varint(), record.varint()
        key, value, headers = record.sized(), record.sized(), record.varint()
        if not value:
            raise ValueError(f"record {index} has no value")
        batch.values.append(value)
        found = {
            Irregularity.RECORD_ATTRIBUTES: attributes and f"{attributes}",
            Irregularity.TIMESTAMP_DELTA: timestamp_delta and f"{timestamp_delta}",
            Irregularity.OFFSET_DELTA: offset_delta != index and f"{offset_delta} in record {index}",
            Irregularity.HEADERS: headers and f"{headers}",
            Irregularity.PADDING: not headers and record.left and f"{record.left} in a record",
        }
        if header.is_control:
            version, control_type = _CONTROL_KEY.unpack_from(key or b"")
            batch.control_types.append(control_type)
            size = len(key or b"")
            found[Irregularity.CONTROL_KEY] = (version or size != _CONTROL_KEY.size) and f"{size} bytes of v{version}"
        elif key is not None:
            found[Irregularity.KEY] = f"{len(key)} bytes"
        for kind, actual in found.items():
            if actual:
                note(kind, f"{actual} at offset {header.base_offset + index}")
    if records.left:
        note(Irregularity.PADDING, f"{records.left} after the records at offset {header.base_offset}")
    return batch


def _decompressed(codec: int, body: bytes) -> bytes:
    try:
        return decompress(Compression(codec), body)
    except ApiError as error:
        if error.code == ErrorCode.UNSUPPORTED_COMPRESSION_TYPE:
            raise SkippedError(str(error), cause=str(error)) from None
        raise ValueError(str(error)) from None
