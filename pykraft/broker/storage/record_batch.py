"""The record batches of topics: builds, stamps and reads them; no IO. Source: DefaultRecordBatch.java.

Unlike the batches of the metadata log in `pykraft.core.log.batch`, they have keys, timestamps and compression.
"""

import struct
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from crc32c import crc32c

from pykraft.broker.storage.compression import Compression, decompress
from pykraft.core.controller.errors import ApiError
from pykraft.core.log import batch_walk
from pykraft.core.log.batch import (
    COMPRESSION_MASK,
    CONTROL_ATTRIBUTE,
    CRC_START,
    HEADER,
    HEADER_SIZE,
    LENGTH_OVERHEAD,
    LOG_APPEND_TIME_ATTRIBUTE,
    MAGIC,
    TRANSACTIONAL_ATTRIBUTE,
    BatchHeader,
    ControlRecordType,
    read_header,
)
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.varint import long_varint, read_varint, varint

RECORDS_READ_MAX: Final = 1_000_000
"""The limit on records per batch, which is the most that librdkafka can be configured to send."""
_TIMESTAMP_SPAN_MS: Final = 2**31
"""The initial bound with which `summarize` searches for the smallest and the largest timestamp delta."""
_STAMP: Final = struct.Struct(">qii")
"""The base offset, the length and the leader epoch, with which a batch begins."""
_MARKER_KEY, _MARKER_VALUE = struct.Struct(">hh"), struct.Struct(">hi")
"""The layouts of a marker's key (version, control record type) and value (version, coordinator epoch)."""


class Record(NamedTuple):
    """A record without its headers."""

    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None


class Marker(NamedTuple):
    """The control record that ends a producer's transaction in a partition. Source: EndTransactionMarker.java."""

    producer_id: int
    producer_epoch: int
    is_commit: bool
    coordinator_epoch: int


def encode_batch(
    records: Sequence[tuple[bytes | None, bytes | None]],
    timestamp_ms: int,
    producer: tuple[int, int] | None = None,
    sequence: int = 0,
) -> bytes:
    """Build an uncompressed batch of (key, value) pairs; with a producer's id and epoch, a transactional one."""
    if producer is None:
        return _encode(records, timestamp_ms, 0, (-1, -1, -1))
    return _encode(records, timestamp_ms, TRANSACTIONAL_ATTRIBUTE, (*producer, sequence))


def encode_with_headers(
    key: bytes | None, value: bytes | None, headers: Sequence[tuple[bytes, bytes | None]], timestamp_ms: int
) -> bytes:
    """Build an uncompressed batch of one record."""
    encoded = varint(2 * len(headers)) + b"".join(_encode_bytes(part) for each in headers for part in each)
    return _encode([(key, value)], timestamp_ms, 0, (-1, -1, -1), encoded)


def encode_marker(marker: Marker, timestamp_ms: int, *, is_append_time: bool = False) -> bytes:
    """Build the control batch of a marker."""
    key = _MARKER_KEY.pack(0, ControlRecordType.COMMIT if marker.is_commit else ControlRecordType.ABORT)
    record = key, _MARKER_VALUE.pack(0, marker.coordinator_epoch)
    attributes = TRANSACTIONAL_ATTRIBUTE | CONTROL_ATTRIBUTE | (LOG_APPEND_TIME_ATTRIBUTE if is_append_time else 0)
    return _encode([record], timestamp_ms, attributes, (marker.producer_id, marker.producer_epoch, -1))


def read_marker(batch: bytes) -> Marker | None:
    """Return the marker in a control batch that a broker has written; None if compaction has removed it."""
    header = read_header(batch)
    for _, _, key, value in read_records(header, batch[HEADER_SIZE:]):
        is_commit = _MARKER_KEY.unpack_from(key or b"")[1] == ControlRecordType.COMMIT
        return Marker(header.producer_id, header.producer_epoch, is_commit, _MARKER_VALUE.unpack_from(value or b"")[1])
    return None


def _encode(
    records: Sequence[tuple[bytes | None, bytes | None]],
    time_ms: int,
    attributes: int,
    producer: tuple[int, int, int],
    headers: bytes = b"\0",
) -> bytes:
    bodies = [
        b"\0\0" + varint(2 * delta) + _encode_bytes(key) + _encode_bytes(value) + headers
        for delta, (key, value) in enumerate(records)
    ]
    header = BatchHeader(0, 0, -1, MAGIC, 0, attributes, len(records) - 1, time_ms, time_ms, *producer, len(records))
    return with_crc(header, b"".join(map(_encode_bytes, bodies)))


def _encode_bytes(data: bytes | None) -> bytes:
    return b"\x01" if data is None else varint(2 * len(data)) + data


def with_crc(header: BatchHeader, body: bytes) -> bytes:
    """Encode a batch from its header and encoded records, with a recomputed length and CRC."""
    header = header._replace(batch_length=HEADER_SIZE - LENGTH_OVERHEAD + len(body))
    crc = crc32c(HEADER.pack(*header)[CRC_START:] + body)
    return HEADER.pack(*header._replace(crc=crc)) + body


def stamped(batch: bytes, base_offset: int, leader_epoch: int) -> bytes:
    """Return the batch with its base offset and leader epoch set. The CRC covers neither field."""
    return _STAMP.pack(base_offset, len(batch) - LENGTH_OVERHEAD, leader_epoch) + memoryview(batch)[_STAMP.size :]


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
    """Return the records of a batch with a known codec. Raises ApiError as `records_of` and `read_records` do."""
    header = read_header(batch)
    return list(read_records(header, records_of(header, batch)))


def decode_with_headers(batch: bytes) -> Iterator[tuple[Record, list[tuple[str, bytes | None]]]]:
    """Yield the records of a stored batch, each with its headers."""
    header = read_header(batch)
    for each in _walk(header, records_of(header, batch)):
        yield Record(*each[:4]), list(zip(each.header_keys, each.header_values, strict=True))


def records_of(header: BatchHeader, batch: bytes) -> bytes:
    """Return the bytes of a batch's records, decompressed. Raises ApiError, also past RECORDS_READ_MAX."""
    if header.record_count > RECORDS_READ_MAX:
        raise ApiError(ErrorCode.MESSAGE_TOO_LARGE, f"A batch may have at most {RECORDS_READ_MAX} records.")
    return decompress(Compression(header.attributes & COMPRESSION_MASK), batch[HEADER_SIZE:])


def read_records(header: BatchHeader, records: bytes) -> Iterator[Record]:
    """Yield the records in a batch's decompressed bytes. Raises ApiError INVALID_RECORD."""
    return (Record(*each[:4]) for each in _walk(header, records))


def _walk(header: BatchHeader, records: bytes) -> Iterator[batch_walk.RawRecord]:
    plain = header._replace(attributes=header.attributes & ~COMPRESSION_MASK)
    try:
        for each, _ in batch_walk.records(records, plain, 0):
            yield each
    except batch_walk.UnreadableError as error:
        raise ApiError(ErrorCode.INVALID_RECORD, str(error)) from None


class Summary(NamedTuple):
    """A batch's range of timestamp deltas and whether any record lacks a key, which is all that validation needs."""

    earliest_delta_ms: int
    latest_delta_ms: int
    lacks_keys: bool


def summarize(records: bytes, count: int) -> Summary | None:  # noqa: C901 - calls would double its time
    """Check the structure of every record and summarize them, several times as fast as `read_records`.

    Returns None unless the records are well-formed and have consecutive offsets. The caller then uses `read_records`.
    """
    at, earliest, latest, lacks_keys, seen = 0, _TIMESTAMP_SPAN_MS, -_TIMESTAMP_SPAN_MS, False, -1
    try:
        for expected in range(0, 2 * count, 2):  # Varints stay in their zigzag form, where n >= 0 is 2n.
            size = records[at]
            if size < 128:
                at += 2
            elif (high := records[at + 1]) < 128:
                size += (high << 7) - 128
                at += 3
            else:
                size, at = long_varint(records, at + 1, size)
                at += 1
            if size & 1:
                return None
            end = at + (size >> 1) - 1
            delta = records[at]
            if delta > 127:
                delta, at = long_varint(records, at + 1, delta)
                at -= 1
            if delta != seen:
                seen, delta = delta, (delta >> 1) ^ -(delta & 1)
                earliest, latest = min(earliest, delta), max(latest, delta)
            offset = records[at + 1]
            if offset < 128:
                at += 2
            elif (high := records[at + 2]) < 128:
                offset += (high << 7) - 128
                at += 3
            else:
                offset, at = long_varint(records, at + 2, offset)
            size = records[at]
            if size == 1:
                lacks_keys = True
                at += 1
            else:
                size, at = (size, at + 1) if size < 128 else long_varint(records, at + 1, size)
                if size & 1:
                    return None
                at += size >> 1
            size = records[at]
            if size < 128:
                at += 1
            elif (high := records[at + 1]) < 128:
                size += (high << 7) - 128
                at += 2
            else:
                size, at = long_varint(records, at + 1, size)
            if not size & 1:
                at += size >> 1
            at = _after_headers(records, at) if records[at] else at + 1
            if at != end or offset != expected:
                return None
    except IndexError, ValueError:
        return None
    return Summary(earliest, latest, lacks_keys) if at == len(records) else None


def _after_headers(records: bytes, at: int) -> int:
    """Return the position after the headers of a record. Raises IndexError and ValueError."""
    count, at = read_varint(records, at)
    if count & 1:
        raise ValueError("a negative number of headers")
    for _ in range(count >> 1):
        key_size, at = read_varint(records, at)
        if key_size & 1:
            raise ValueError("a header without a key")
        size, at = read_varint(records, at + (key_size >> 1))
        at += 0 if size & 1 else size >> 1
    return at


def renumbered(records: bytes, *, keeps_times: bool) -> bytes:
    """Rewrite valid records with offset deltas 0, 1, 2 and so on. Without `keeps_times`, timestamp deltas become 0."""
    parts, at = list[bytes](), 0
    while at < len(records):
        size, start = batch_walk.varint(records, at)
        _, before = batch_walk.varint(records, start + 1, bytes_max=10)
        _, after = batch_walk.varint(records, before)
        at = start + size
        head = records[start:before] if keeps_times else b"\0\0"
        parts.append(_encode_bytes(head + varint(2 * len(parts)) + records[after:at]))
    return b"".join(parts)
