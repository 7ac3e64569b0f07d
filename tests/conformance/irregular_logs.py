"""Builds record batches with unusual field values that Kafka never writes but another implementation might."""

import gzip
import struct

from crc32c import crc32c

from pykraft.core.log.batch import iter_batches
from pykraft.protocol.varint import varint


def _signed(value):
    return varint(value << 1 if value >= 0 else (-value << 1) - 1)


def _sized(data):
    return _signed(-1) if data is None else _signed(len(data)) + data


def batch(
    values,
    *,
    offset=0,
    epoch=1,
    flags=0,
    attributes=0,
    timestamp_delta=0,
    offset_delta=None,
    key=None,
    headers=b"\0",
    rest=b"",
):
    """Encode a batch with the attributes `flags` and trailing bytes `rest`. Record fields apply to every record."""
    records = (
        b"".join(
            _sized(
                bytes([attributes])
                + _signed(timestamp_delta)
                + _signed(index if offset_delta is None else offset_delta)
                + _sized(key)
                + _sized(value)
                + headers
            )
            for index, value in enumerate(values)
        )
        + rest
    )
    covered = struct.pack(">hiqqqhii", flags, len(values) - 1, 0, 0, -1, -1, -1, len(values))
    covered += gzip.compress(records) if flags & 7 == 1 else records
    return struct.pack(">qiibI", offset, len(covered) + 9, epoch, 2, crc32c(covered)) + covered


def without_offset_deltas(_, response):
    """Change a Fetch response so that every metadata record has an offset delta of 0."""
    for partition in (each for topic in response.responses for each in topic.partitions):
        data, position, parts = partition.records or b"", 0, []
        for header, values, _ in iter_batches(data):
            same = data[position : position + header.size]
            position += header.size
            changed = batch(values, offset=header.base_offset, epoch=header.leader_epoch, offset_delta=0)
            parts.append(same if header.is_control else changed)
        partition.records = b"".join(parts)
