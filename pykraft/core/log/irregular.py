"""Decodes batches that another implementation has written, and notes where they differ from Kafka's.

`pykraft.core.log.batch` accepts only what Kafka writes, which keeps it fast. This decoder tolerates deviations as long
as it can still extract the record values. Source of what Kafka accepts: RecordsIterator.readBatch and readRecord.
"""

import struct
from collections.abc import Callable
from enum import Enum
from typing import Final

from pykraft.core.log.batch import CONTROL_ATTRIBUTE, Batch, BatchHeader
from pykraft.core.log.batch_walk import nullable_bytes, varint

_CONTROL_KEY: Final = struct.Struct(">hh")


class Irregularity(Enum):
    """A way in which another implementation's log can differ from what Kafka writes.

    Each member has the affected field, the value that Kafka writes, and whether Kafka's reader rejects other values.
    """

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


type Note = Callable[[Irregularity, str], object]
"""A callback that receives each deviation from Kafka's batch format, and a text with its value and offset."""


def decode_irregular(header: BatchHeader, body: bytes, note: Note) -> Batch:
    """Decode the uncompressed records of a batch, and note each irregularity. Raises ValueError, struct.error."""
    if header.attributes & ~CONTROL_ATTRIBUTE:
        note(Irregularity.BATCH_ATTRIBUTES, f"{header.attributes:#x} at offset {header.base_offset}")
    end, batch = 0, Batch(header, [], [])
    for index in range(header.record_count):
        record, end = nullable_bytes(body, end)
        if not record:
            raise ValueError(f"record {index} is empty")
        attributes = record[0]
        timestamp_delta, at = varint(record, 1, bytes_max=10)
        offset_delta, at = varint(record, at)
        key, at = nullable_bytes(record, at)
        value, at = nullable_bytes(record, at)
        headers, at = varint(record, at)
        if not value:
            raise ValueError(f"record {index} has no value")
        batch.values.append(value)
        deviations = {
            Irregularity.RECORD_ATTRIBUTES: attributes and f"{attributes}",
            Irregularity.TIMESTAMP_DELTA: timestamp_delta and f"{timestamp_delta}",
            Irregularity.OFFSET_DELTA: offset_delta != index and f"{offset_delta} in record {index}",
            Irregularity.HEADERS: headers and f"{headers}",
            Irregularity.PADDING: not headers and at < len(record) and f"{len(record) - at} in a record",
        }
        if header.is_control:
            version, control_type = _CONTROL_KEY.unpack_from(key or b"")
            batch.control_types.append(control_type)
            size = len(key or b"")
            deviations[Irregularity.CONTROL_KEY] = (
                version or size != _CONTROL_KEY.size
            ) and f"{size} bytes of v{version}"
        elif key is not None:
            deviations[Irregularity.KEY] = f"{len(key)} bytes"
        for kind, actual in deviations.items():
            if actual:
                note(kind, f"{actual} at offset {header.base_offset + index}")
    if end < len(body):
        note(Irregularity.PADDING, f"{len(body) - end} after the records at offset {header.base_offset}")
    return batch
