"""Tells the segment of an ordinary topic from a damaged segment of the metadata log."""

import struct
from pathlib import Path
from typing import Final

from pykraft.core.log.batch import BATCH_BYTES_MAX, CONTROL_ATTRIBUTE, HEADER_SIZE, MAGIC, batch_crc, read_header
from pykraft.core.log.irregular import Irregularity, decode_irregular

_FRAME_VERSION: Final = b"\x01"
"""The first byte of every metadata record."""


def has_messages(segment: Path, *, is_named_as_topic: bool) -> bool:
    """Return whether a segment begins with an intact batch written by a producer. Raises OSError.

    A batch that has unrecognised values but no other sign of a producer could come from another controller release. It
    counts only with `is_named_as_topic`, which says that the directory is named like a topic partition.
    """
    with segment.open("rb") as file:
        data = file.read(HEADER_SIZE)
        if len(data) < HEADER_SIZE:
            return False
        header = read_header(data)
        if header.magic != MAGIC or not HEADER_SIZE <= header.size <= BATCH_BYTES_MAX:
            return False
        data += file.read(header.size - HEADER_SIZE)
    if len(data) < header.size or batch_crc(data, 0, header.size) != header.crc:
        return False
    if header.producer_id >= 0:
        return True
    kinds: dict[Irregularity, str] = {}
    try:
        values = decode_irregular(header, data[HEADER_SIZE:], kinds.setdefault).values
    except ValueError, struct.error:  # The records are compressed, or one is a tombstone.
        return is_named_as_topic or bool(header.attributes & ~CONTROL_ATTRIBUTE)
    if header.is_control or (values and values[0].startswith(_FRAME_VERSION)):
        return False
    return is_named_as_topic or any(kind.is_rejected for kind in kinds)
