"""The disk of a simulated node: its log, and what is left of it after a crash."""

import random
import struct
from bisect import bisect_right
from collections.abc import Iterable
from operator import attrgetter
from typing import Final, NamedTuple

from pykraft.core.log.epochs import EpochCache, OffsetAndEpoch
from pykraft.protocol.messages.quorum_state_data import QuorumStateData

_OFFSET: Final = struct.Struct(">q")
_RECORD: Final = struct.Struct(">iq")


class Record(NamedTuple):
    """A simulated log record: the epoch of the leader that wrote it, and a unique number as its value."""

    epoch: int
    value: int


class Disk:
    """A simulated log and quorum-state file. `records` are durable, and `unflushed` records may be lost in a crash.

    The records before `start_offset` are available only as a snapshot.
    """

    def __init__(self) -> None:
        self.records: list[Record] = []
        self.unflushed: list[Record] = []
        self.start_offset = 0
        self.quorum_state: QuorumStateData | None = None

    @property
    def end_offset(self) -> int:
        return len(self.records)

    @property
    def last_epoch(self) -> int:
        return self.records[-1].epoch if self.records else 0

    @property
    def snapshots(self) -> list[OffsetAndEpoch]:
        start = self.start_offset
        return [OffsetAndEpoch(start, self.records[start - 1].epoch)] if start else []

    @property
    def earliest_snapshot(self) -> OffsetAndEpoch | None:
        return next(iter(self.snapshots), None)

    latest_snapshot = earliest_snapshot

    def end_offset_for_epoch(self, epoch: int) -> OffsetAndEpoch:
        """Return the end offset and number of the latest leader epoch up to `epoch`, for detecting log divergence."""
        epochs, offset = EpochCache(), self.start_offset
        while offset < self.end_offset:
            epochs.assign(self.records[offset].epoch, offset)
            offset = bisect_right(self.records, self.records[offset].epoch, offset + 1, key=attrgetter("epoch"))
        return epochs.end_of_epoch(epoch, self.end_offset, self.snapshots)

    def crash(self, rng: random.Random) -> None:
        """Simulate a power failure, which keeps only a random prefix of the unflushed records."""
        self.records += self.unflushed[: rng.randint(0, len(self.unflushed))]
        self.unflushed = []


def encode(offset: int, records: Iterable[Record]) -> bytes:
    """Encode records and their base offset for a simulated Fetch or FetchSnapshot response."""
    return _OFFSET.pack(offset) + b"".join(_RECORD.pack(*record) for record in records)


def decode(data: bytes) -> tuple[int, list[Record]]:
    """Decode the base offset and the records that `encode` wrote."""
    return _OFFSET.unpack_from(data)[0], [*map(Record._make, _RECORD.iter_unpack(data[_OFFSET.size :]))]
