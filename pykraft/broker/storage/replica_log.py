"""The records of a partition in memory, as a replica has them; no IO.

Sources: UnifiedLog.scala, LeaderEpochFileCache.java.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from pykraft.broker.storage.producer_state import ProducerStates
from pykraft.broker.storage.record_batch import Record, decode_records
from pykraft.log.batch import read_header


class StoredBatch(NamedTuple):
    """A batch of records and the offset after it."""

    next_offset: int
    data: bytes


class EpochStart(NamedTuple):
    """A leader epoch and its first offset."""

    epoch: int
    offset: int


@dataclass(slots=True)
class Storage:
    """Counts the bytes in all logs of a broker."""

    used_bytes: int = 0


class SimulatedLog:
    """A replica's log, from `start_offset` to `end_offset`. Records before `high_watermark` are committed."""

    def __init__(self, storage: Storage) -> None:
        self.start_offset = self.end_offset = self.high_watermark = self.size_bytes = 0
        self.producers = ProducerStates()
        self._storage = storage
        self._batches: list[StoredBatch] = []
        self._epochs: list[EpochStart] = []

    # -- reading -------------------------------------------------------------------------------------------------

    @property
    def last_epoch(self) -> int:
        """The leader epoch of the last record, -1 for none."""
        return read_header(self._batches[-1].data).leader_epoch if self._batches else -1

    def batches(self, offset: int, end_offset: int) -> Iterator[bytes]:
        """Yield the batches from the one that contains `offset` to the last one that ends by `end_offset`."""
        for index in range(self._index(offset), self._index(end_offset)):
            yield self._batches[index].data

    def records(self) -> Iterator[Record]:
        """Yield all records. Raises ApiError for a batch that cannot be read."""
        for batch in self.batches(self.start_offset, self.end_offset):
            yield from (each for each in decode_records(batch) if each.offset >= self.start_offset)

    def find_timestamp(self, timestamp_ms: int) -> Record | None:
        """Return the first record whose timestamp is at least `timestamp_ms`. Raises ApiError as `records` does."""
        for _, batch in self._batches:
            if not 0 <= read_header(batch).max_timestamp_ms < timestamp_ms:  # See `_max_timestamp_ms`.
                for record in decode_records(batch):
                    if record.timestamp_ms >= timestamp_ms and record.offset >= self.start_offset:
                        return record
        return None

    def find_max_timestamp(self) -> Record | None:
        """Return the first record with the largest timestamp. Raises ApiError as `records` does."""
        largest = max((_max_timestamp_ms(each.data) for each in self._batches), default=-1)
        return self.find_timestamp(largest) if largest >= 0 else None

    def epoch_at(self, offset: int) -> int:
        """Return the leader epoch of an offset, -1 if it is unknown."""
        return next((each.epoch for each in reversed(self._epochs) if each.offset <= offset), -1)

    def end_of_epoch(self, epoch: int) -> tuple[int, int]:
        """Return the latest known epoch up to `epoch`, and its end offset; (-1, -1) for an epoch after all known."""
        later = bisect_right(self._epochs, epoch, key=lambda each: each.epoch)
        if epoch >= 0 and later < len(self._epochs):
            return self._epochs[later - 1].epoch if later else epoch, self._epochs[later].offset
        return (epoch, self.end_offset) if self._epochs and self._epochs[-1].epoch == epoch else (-1, -1)

    def _index(self, offset: int) -> int:
        """Return the number of batches that end by `offset`."""
        return bisect_right(self._batches, offset, key=lambda each: each.next_offset)

    # -- writing -------------------------------------------------------------------------------------------------

    def begin_epoch(self, epoch: int, offset: int) -> None:
        """Note the first offset of a leader epoch, unless that epoch is the latest already."""
        if not self._epochs or self._epochs[-1].epoch != epoch:
            self._epochs = [each for each in self._epochs if each.epoch < epoch and each.offset < offset]
            self._epochs.append(EpochStart(epoch, offset))

    def append(self, batch: bytes) -> None:
        """Append a batch that has its offsets and leader epoch."""
        header = read_header(batch)
        self.begin_epoch(header.leader_epoch, header.base_offset)
        self.producers.add(header)
        self._batches.append(StoredBatch(header.next_offset, batch))
        self.end_offset = header.next_offset
        self._grow(len(batch))

    def truncate(self, end_offset: int) -> None:
        """Remove the batches that end after an offset."""
        self._remove(slice(self._index(end_offset), None))
        self.start_offset = min(self.start_offset, end_offset)
        self.end_offset = self._batches[-1].next_offset if self._batches else self.start_offset
        self.high_watermark = min(self.high_watermark, self.end_offset)
        self._epochs = [each for each in self._epochs if each.offset < self.end_offset]
        self.producers.truncate(self.end_offset, (read_header(each.data) for each in self._batches))

    def restart_at(self, offset: int) -> None:
        """Remove everything, and continue at an offset."""
        self.truncate(0)
        self.start_offset = self.end_offset = self.high_watermark = offset

    def delete_before(self, offset: int) -> None:
        """Advance the start offset, at most to the high watermark."""
        offset = min(offset, self.high_watermark)
        if offset > self.start_offset:
            self.start_offset, epoch = offset, self.epoch_at(offset)
            self._remove(slice(self._index(offset)))
            if epoch >= 0:
                self._epochs = [EpochStart(epoch, offset), *(each for each in self._epochs if each.epoch > epoch)]

    def _remove(self, batches: slice) -> None:
        self._grow(-sum(len(each.data) for each in self._batches[batches]))
        del self._batches[batches]

    def _grow(self, size: int) -> None:
        self.size_bytes += size
        self._storage.used_bytes += size


def _max_timestamp_ms(batch: bytes) -> int:
    """Return a batch's largest timestamp. Some producers, such as sarama 1.38, leave it at -1 for the broker to set."""
    stated_ms = read_header(batch).max_timestamp_ms
    return stated_ms if stated_ms >= 0 else max((each.timestamp_ms for each in decode_records(batch)), default=-1)
