"""Damage to the record batches in the response to a Fetch."""

import struct
from enum import Enum
from typing import Any, Final

from pykraft.journal.request import decode_response_to
from pykraft.protocol.frame import encode_response
from pykraft.protocol.messages.request_header import RequestHeaderData


class Corruption(Enum):
    """The header field that a fault rule corrupts in the first record batch of a Fetch response.

    A batch's CRC does not cover its offset or its leader epoch.
    """

    CRC = "crc"
    LENGTH = "length"
    OFFSET = "offset"
    EPOCH = "epoch"


_FIELDS: Final = {
    Corruption.OFFSET: (0, struct.Struct(">q")),
    Corruption.LENGTH: (8, struct.Struct(">i")),
    Corruption.EPOCH: (12, struct.Struct(">i")),
    Corruption.CRC: (17, struct.Struct(">I")),
}
"""The byte position and the format of each field in a record batch (DefaultRecordBatch.java)."""


def corrupt_records(header: RequestHeaderData, answer: bytes, corruption: Corruption) -> bytes | None:
    """Return a Fetch response frame with one bit flipped in its first batch's header; None if it has no records."""
    response: Any = decode_response_to(header, answer)
    for topic in response.responses:
        for partition in topic.partitions:
            if partition.records:
                records = bytearray(partition.records)
                position, form = _FIELDS[corruption]
                form.pack_into(records, position, form.unpack_from(records, position)[0] ^ 1)
                partition.records = bytes(records)
                return encode_response(
                    header.request_api_key, header.request_api_version, header.correlation_id, response
                )
    return None
