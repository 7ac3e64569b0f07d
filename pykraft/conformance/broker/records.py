"""Rewrites the metadata records in the Fetch responses that the broker under test receives."""

from collections.abc import Callable, Sequence
from typing import Any

from pykraft.core.log.batch import BatchHeader, encode_batch, iter_batches
from pykraft.journal.request import Request
from pykraft.protocol.message import Message
from pykraft.protocol.record_frame import decode_record


def instead_of(record: str, changed: Callable[[Message, int], bytes]) -> Callable[[Request, Any], None]:
    """Return a `change` for a Fetch rule that replaces each record of one type with `changed(record, version)`."""

    def change(_: Request, response: Any) -> None:
        for partition in (each for topic in response.responses for each in topic.partitions):
            if not partition.records:
                continue
            batches = []
            position = 0
            for batch in iter_batches(partition.records):
                header = batch.header
                original = partition.records[position : position + header.size]
                position += header.size
                if header.is_control:
                    batches.append(original)
                    continue
                values = []
                for value in batch.values:
                    message, version = decode_record(value)
                    values.append(changed(message, version) if type(message).__name__ == record else value)
                batches.append(batch_like(header, values))
            partition.records = b"".join(batches)

    return change


def batch_like(header: BatchHeader, values: Sequence[bytes]) -> bytes:
    """Encode a batch with the offset, the epoch and the time of another one."""
    return encode_batch(
        values, base_offset=header.base_offset, leader_epoch=header.leader_epoch, timestamp_ms=header.base_timestamp_ms
    )
