"""The records of a partition in memory, as a replica has them."""

from __future__ import annotations

import struct
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from pykraft.log.batch import HEADER_SIZE, iter_headers

_BASE_OFFSET: Final = struct.Struct(">q")
_LEADER_EPOCH: Final = struct.Struct(">i")
_LEADER_EPOCH_AT: Final = 12
"""The leader epoch's position in a batch. The CRC covers neither it nor the base offset (DefaultRecordBatch.java)."""


class StoredBatch(NamedTuple):
    """A batch of records and the offset after it."""

    base_offset: int
    next_offset: int
    leader_epoch: int
    data: bytes


@dataclass
class SimulatedLog:
    """A replica's log. Records before `high_watermark` are committed; `leader_epoch` is the latest known epoch."""

    batches: list[StoredBatch] = field(default_factory=list)
    high_watermark: int = 0
    leader_epoch: int = -1

    @property
    def end_offset(self) -> int:
        """The offset of the next record."""
        return self.batches[-1].next_offset if self.batches else 0

    @property
    def last_epoch(self) -> int:
        """The epoch of the last record, -1 for none."""
        return self.batches[-1].leader_epoch if self.batches else -1

    def append(self, records: bytes) -> int:
        """Append a producer's batch on the leader, and return its base offset. Raises CorruptBatchError."""
        begin, data = self.end_offset, bytearray(records)
        if len(data) >= HEADER_SIZE:  # Producers send one batch, which has no epoch yet.
            _BASE_OFFSET.pack_into(data, 0, begin)
            _LEADER_EPOCH.pack_into(data, _LEADER_EPOCH_AT, self.leader_epoch)
        self.copy(bytes(data))
        return begin

    def copy(self, records: bytes) -> None:
        """Append batches unchanged, as a follower does. Raises CorruptBatchError."""
        for position, header in iter_headers(records):
            data = records[position : position + header.size]
            self.batches.append(StoredBatch(header.base_offset, header.next_offset, header.leader_epoch, data))

    def read(self, offset: int, end_offset: int) -> bytes:
        """Return the whole batches from `offset` up to `end_offset`."""
        return b"".join(
            each.data for each in self.batches if each.next_offset > offset and each.next_offset <= end_offset
        )

    def end_of_epoch(self, epoch: int) -> tuple[int, int]:
        """Return the latest epoch up to `epoch` that has records, and its end offset; (-1, -1) for none."""
        found = [each for each in self.batches if each.leader_epoch <= epoch]
        if epoch == self.leader_epoch:
            return epoch, self.end_offset
        return (found[-1].leader_epoch, found[-1].next_offset) if found else (-1, -1)

    def truncate(self, end_offset: int) -> None:
        """Forget the batches that end after an offset."""
        while self.end_offset > end_offset:
            self.batches.pop()
