"""Decodes the target's record batches leniently, so that one irregularity fails only one case."""

import struct
from collections.abc import Iterator

from pykraft.broker.storage.compression import Compression, decompress
from pykraft.core.controller.errors import ApiError
from pykraft.core.log.batch import (
    COMPRESSION_MASK,
    HEADER_SIZE,
    MAGIC,
    Batch,
    check_crc,
    decode_batch,
    read_header,
    whole_batches,
)
from pykraft.core.log.errors import CorruptBatchError
from pykraft.core.log.irregular import Note, decode_irregular


def read_batches(data: bytes, note: Note = lambda *_: None) -> Iterator[Batch]:
    """Yield the record batches of a Fetch response or snapshot, ignoring a truncated batch at the end.

    Raises CorruptBatchError.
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
                body = data[position + HEADER_SIZE : position + header.size]
                batch = decode_irregular(header, _decompressed(header.attributes & COMPRESSION_MASK, body), note)
            except (ValueError, struct.error) as error:
                raise CorruptBatchError(header.base_offset, position, str(error)) from None
        yield batch
        position += batch.header.size


def _decompressed(codec: int, body: bytes) -> bytes:
    try:
        return decompress(Compression(codec), body)
    except ApiError as error:
        raise ValueError(str(error)) from None
