"""The records of a partition in memory, as a replica has them."""

from __future__ import annotations

import struct
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from pykraft.log.batch import HEADER_SIZE, iter_headers

_BASE_OFFSET: Final = struct.Struct(">q")
_LEADER_EPOCH: Final = struct.Struct(">i")
_LEADER_EPOCH_AT: Final = 12
"""Its position in a batch. Neither it nor the base offset is covered by the CRC (DefaultRecordBatch.java)."""


class StoredBatch(NamedTuple):
    """A batch of records and the offset after it."""

    base_offset: int
    next_offset: int
    leader_epoch: int
    data: bytes


@dataclass
class SimulatedLog:
    """What stands before `high_watermark` is committed; `leader_epoch` is the latest that this replica has heard of."""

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
        """Add the batch that a producer sends to the leader; the offset that it gets. Raises CorruptBatchError."""
        begin, data = self.end_offset, bytearray(records)
        if len(data) >= HEADER_SIZE:  # Producers send one batch, which has no epoch yet.
            _BASE_OFFSET.pack_into(data, 0, begin)
            _LEADER_EPOCH.pack_into(data, _LEADER_EPOCH_AT, self.leader_epoch)
        self.copy(bytes(data))
        return begin

    def copy(self, records: bytes) -> None:
        """Add batches as they are, such as a leader sends to a follower. Raises CorruptBatchError."""
        for position, header in iter_headers(records):
            data = records[position : position + header.size]
            self.batches.append(StoredBatch(header.base_offset, header.next_offset, header.leader_epoch, data))

    def read(self, offset: int, end_offset: int) -> bytes:
        """Whole batches from an offset on, as far as they end before the other."""
        return b"".join(
            each.data for each in self.batches if each.next_offset > offset and each.next_offset <= end_offset
        )

    def end_of_epoch(self, epoch: int) -> tuple[int, int]:
        """The latest epoch up to this one that has records, and the offset after them; (-1, -1) for none."""
        found = [each for each in self.batches if each.leader_epoch <= epoch]
        if epoch == self.leader_epoch:
            return epoch, self.end_offset
        return (found[-1].leader_epoch, found[-1].next_offset) if found else (-1, -1)

    def truncate(self, end_offset: int) -> None:
        """Forget the batches that end after an offset."""
        while self.end_offset > end_offset:
            self.batches.pop()
