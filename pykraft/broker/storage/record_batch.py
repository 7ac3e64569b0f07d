"""The record batches of topics: builds, stamps and reads them; no IO. Source: DefaultRecordBatch.java.

Unlike the batches of the metadata log in `pykraft.log.batch`, they have keys, timestamps and compression.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from crc32c import crc32c

from pykraft.broker.storage.compression import Compression, decompress
from pykraft.controller.errors import ApiError
from pykraft.log.batch import (
    COMPRESSION_MASK,
    CRC_START,
    HEADER,
    HEADER_SIZE,
    LENGTH_OVERHEAD,
    LOG_APPEND_TIME_ATTRIBUTE,
    MAGIC,
    BatchHeader,
    read_header,
)
from pykraft.log_tools import batch_walk
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.varint import varint

RECORDS_READ_MAX: Final = 250_000
"""The number of records in a batch that is looked into; 1 MB holds at most 150,000 without compression."""


class Record(NamedTuple):
    """A record without its headers."""

    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None


def encode_batch(records: Sequence[tuple[bytes | None, bytes | None]], timestamp_ms: int) -> bytes:
    """Build an uncompressed batch of (key, value) pairs, as a producer without idempotence does."""
    bodies = [
        b"\0\0" + varint(2 * delta) + _encode_bytes(key) + _encode_bytes(value) + b"\0"
        for delta, (key, value) in enumerate(records)
    ]
    body = b"".join(map(_encode_bytes, bodies))
    length, count = HEADER_SIZE - LENGTH_OVERHEAD + len(body), len(records)
    return _with_crc(
        BatchHeader(0, length, -1, MAGIC, 0, 0, count - 1, timestamp_ms, timestamp_ms, -1, -1, -1, count), body
    )


def _encode_bytes(data: bytes | None) -> bytes:
    return b"\x01" if data is None else varint(2 * len(data)) + data


def _with_crc(header: BatchHeader, body: bytes) -> bytes:
    crc = crc32c(HEADER.pack(*header)[CRC_START:] + body)
    return HEADER.pack(*header._replace(crc=crc)) + body


def stamped(batch: bytes, base_offset: int, leader_epoch: int, append_time_ms: int = -1) -> bytes:
    """Return a producer's batch as the leader stores it, with the log append time if that is not -1."""
    header = read_header(batch)._replace(base_offset=base_offset, leader_epoch=leader_epoch)
    if append_time_ms < 0:
        return HEADER.pack(*header) + batch[HEADER_SIZE:]  # The CRC covers neither field.
    attributes = header.attributes | LOG_APPEND_TIME_ATTRIBUTE
    return _with_crc(header._replace(attributes=attributes, max_timestamp_ms=append_time_ms), batch[HEADER_SIZE:])


def split_batches(data: bytes) -> Iterator[bytes]:
    """Yield the whole batches of a Fetch response; Kafka may cut off the last one."""
    position = 0
    while len(data) - position >= HEADER_SIZE:
        size = read_header(data, position).size
        if not HEADER_SIZE <= size <= len(data) - position:
            return
        yield data[position : position + size]
        position += size


def decode_records(batch: bytes) -> list[Record]:
    """Return the records of a batch with a known codec. Raises ApiError as `decompress` does, and INVALID_RECORD."""
    header = read_header(batch)
    if header.record_count > RECORDS_READ_MAX:
        raise ApiError(ErrorCode.INVALID_RECORD, f"A batch of more than {RECORDS_READ_MAX} records cannot be read.")
    data = decompress(Compression(header.attributes & COMPRESSION_MASK), batch[HEADER_SIZE:])
    has_append_time = header.attributes & LOG_APPEND_TIME_ATTRIBUTE
    records, position = [], 0
    try:
        for offset in range(header.base_offset, header.next_offset):
            record, position = batch_walk.nullable_bytes(data, position)
            record = record or b""
            delta_ms, at = batch_walk.varint(record, 1, bytes_max=10)
            _, at = batch_walk.varint(record, at)  # The offset delta.
            key, at = batch_walk.nullable_bytes(record, at)
            value, _ = batch_walk.nullable_bytes(record, at)
            timestamp_ms = header.max_timestamp_ms if has_append_time else header.base_timestamp_ms + delta_ms
            records.append(Record(offset, timestamp_ms, key, value))
    except batch_walk.UnreadableError:
        raise ApiError(ErrorCode.INVALID_RECORD, f"Record {len(records)} of the batch cannot be read.") from None
    return records
