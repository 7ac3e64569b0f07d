"""Encodes metadata records in bulk. It is separate from `record_frame`, which must not import record classes."""

import struct
from collections.abc import Hashable, Iterable
from copy import copy
from typing import Final

from pykraft.protocol.layout import FIXED, layout
from pykraft.protocol.record_frame import FRAME_BYTES, ApiMessageAndVersion, encode_record
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.uuids import ZERO_UUID

MODELS_MAX: Final = 256
"""The maximum number of encoded partition records that one call of `encode_records` keeps as templates."""

_OF_PARTITIONS: Final = (PartitionChangeRecord, PartitionRecord)
_PARTITION: Final = struct.Struct(">" + "".join(FIXED[field.kind] for field in layout(PartitionRecord)[:2]))
"""The partition id and topic id at the start of a PartitionRecord or PartitionChangeRecord."""


def encode_records(records: Iterable[ApiMessageAndVersion]) -> list[bytes]:
    """Encode metadata records as the values of a batch. Raises the same errors as `encode_record`.

    Partition records often differ only in their leading partition id and topic id, so the rest is encoded once and
    reused.
    """
    values: list[bytes] = []
    templates: dict[Hashable, tuple[PartitionRecord | PartitionChangeRecord, bytes, bytes]] = {}
    for message, version in records:
        if not isinstance(message, _OF_PARTITIONS):
            values.append(encode_record(message, version))
            continue
        # The key omits some fields to stay cheap. The comparison below checks all of them.
        key = type(message), version, message.leader, *(message.replicas or ()), *(message.isr or ())
        cached = templates.get(key)
        if cached is not None and len(message.topic_id) == len(ZERO_UUID):
            template, head, rest = cached
            template.partition_id, template.topic_id = message.partition_id, message.topic_id
            if template == message:
                try:
                    values.append(head + _PARTITION.pack(message.partition_id, message.topic_id) + rest)
                    continue
                except struct.error:
                    pass  # Encoding it by itself says what is wrong.
        value = encode_record(message, version)
        values.append(value)
        if cached is None and len(templates) < MODELS_MAX:
            templates[key] = copy(message), value[:FRAME_BYTES], value[FRAME_BYTES + _PARTITION.size :]
    return values
