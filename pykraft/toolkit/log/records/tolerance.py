"""Decodes irregular batches that Kafka would never write but can read, so that the log commands accept them too."""

import struct
from pathlib import Path

from pykraft.core.log.batch import HEADER_SIZE, Batch, BatchHeader, check_crc
from pykraft.core.log.errors import CorruptBatchError
from pykraft.core.log.irregular import Irregularity, decode_irregular
from pykraft.core.log.joined import batch_of
from pykraft.toolkit.log.errors import warn_once


def tolerant_batch_of(path: Path, data: bytes, at: int, header: BatchHeader, position: int) -> Batch:
    """Decode a batch of the file `path` as `batch_of` does, with one warning for each kind of irregularity in the file.

    Raises CorruptBatchError for a batch that Kafka rejects too.
    """
    try:
        return batch_of(data, at, header, position)
    except CorruptBatchError as strict:
        check_crc(data, header, at, file_position=position)
        kinds: dict[Irregularity, str] = {}
        try:
            batch = decode_irregular(header, data[at + HEADER_SIZE : at + header.size], kinds.setdefault)
        except ValueError, struct.error:
            raise strict from None
        if not kinds or any(kind.is_rejected for kind in kinds):
            raise
    for kind in kinds:
        warn_once(f"{path} is irregular, but Kafka reads it too: {kind.field}, for which Kafka writes: {kind.regular}")
    return batch
