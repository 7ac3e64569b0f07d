"""The records of a partition in memory, as a replica has them; no IO.

Sources: UnifiedLog.scala, LeaderEpochFileCache.java.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Final

import msgspec

from pykraft.broker.storage.producer_state import ProducerStates
from pykraft.broker.storage.record_batch import Record, decode_records
from pykraft.broker.storage.segments import Segment, Segments
from pykraft.broker.storage.transaction_index import EndedTransaction
from pykraft.common import real_time
from pykraft.core.log.batch import BatchHeader, read_header

_INDEX_INTERVAL_BYTES: Final = 4096
"""Kafka's default of index.interval.bytes."""


class EpochStart(msgspec.Struct, frozen=True, gc=False):
    """A leader epoch and its first offset."""

    epoch: int
    offset: int


@dataclass(slots=True)
class Storage:
    """State shared by all logs of a broker: their total size, and the wall clock for their writes."""

    used_bytes: int = 0
    wall_time_ms: Callable[[], int] = real_time.time_ms


class SimulatedLog:
    """A replica's log, from `start_offset` to `end_offset`. Records before `high_watermark` are committed.

    Compaction leaves gaps in the offsets, inside batches and between them, but never at the end.
    """

    def __init__(self, storage: Storage) -> None:
        self.start_offset = self.end_offset = self.high_watermark = self.size_bytes = 0
        self.producers = ProducerStates()
        self.segments = Segments(storage.wall_time_ms)
        self._storage = storage
        self._batches: list[bytes] = []
        self._next_offsets = array("q")
        """The offset after each batch."""
        self._positions = array("q", [0])
        """The byte position of each batch and of the log's end. Only differences matter: the first need not be 0."""
        self._max_timestamps = array("q")
        """For the first batches, the largest timestamp up to each. A search by time adds those that are missing."""
        self._record_counts = array("q", [0])
        """Like `_positions` for the first batches, but in records without markers. A count adds the missing ones."""
        self._epochs: list[EpochStart] = []

    # -- reading -------------------------------------------------------------------------------------------------

    @property
    def last_epoch(self) -> int:
        """The latest leader epoch, or -1. The epoch has no records if this replica was leader and wrote nothing.

        A follower must report even such an epoch in its Fetch, so that the leader's response makes it truncate the
        epoch. Otherwise the follower could record a wrong start offset for the preceding epoch.
        """
        return self._epochs[-1].epoch if self._epochs else -1

    @property
    def last_stable_offset(self) -> int:
        """The offset before which every transaction has its commit or abort marker below the high watermark."""
        return max(self.start_offset, self.producers.transactions.stable_offset(self.high_watermark))

    def aborted_transactions(self, offset: int, size: int) -> Iterator[EndedTransaction]:
        """Yield the aborted transactions that overlap the `size` bytes of the log starting at `offset`.

        Like Kafka with its sparse index, this also yields transactions that begin a little later.
        """
        limit = self._positions[self._index(offset)] + size + _INDEX_INTERVAL_BYTES
        last = bisect_left(self._positions, limit) - 1
        end_offset = self._next_offsets[last] if last < len(self._batches) else self.end_offset
        return self.producers.transactions.aborted(offset, end_offset)

    def batches(self, offset: int, end_offset: int) -> Iterator[bytes]:
        """Yield the batches from the one that contains `offset` to the last one that ends by `end_offset`."""
        for index in range(self._index(offset), self._index(end_offset)):
            yield self._batches[index]

    def headers(self, offset: int, end_offset: int) -> Iterator[BatchHeader]:
        """Yield the headers of the batches from the one containing `offset` up to `end_offset`."""
        return map(read_header, self.batches(offset, end_offset))

    def read(self, offset: int, end_offset: int, bytes_max: int, *, has_one_batch: bool) -> bytes:
        """Return the batches between two offsets, cut off at `bytes_max` even inside a batch, as Kafka does.

        A first batch that exceeds `bytes_max` is returned whole if `has_one_batch` is set. Otherwise the result is
        empty.
        """
        first, end, positions = self._index(offset), self._index(end_offset), self._positions
        if first >= end:
            return b""
        if len(self._batches[first]) >= bytes_max:
            return self._batches[first] if has_one_batch or len(self._batches[first]) == bytes_max else b""
        limit = positions[first] + bytes_max
        end = bisect_left(positions, limit, first, end)
        found = self._batches[first:end]
        if positions[end] > limit:
            found[-1] = found[-1][: limit - positions[end]]
        return b"".join(found)

    def readable_bytes(self, offset: int, end_offset: int, bytes_max: int) -> int:
        """Return how many bytes a read would return: at most `bytes_max`, but always the whole first batch."""
        first, end = self._index(offset), self._index(end_offset)
        if first >= end:
            return 0
        return min(self._positions[end] - self._positions[first], max(bytes_max, len(self._batches[first])))

    def find_copy(self, batch: bytes, next_offset: int) -> bytes | None:
        """Return this log's own copy of a batch, if it has one, so that another replica can share its memory."""
        index = self._index(next_offset) - 1
        return self._batches[index] if index >= 0 and self._batches[index] == batch else None

    def records(self) -> Iterator[Record]:
        """Yield all records. Raises ApiError for a batch that cannot be read."""
        for batch in self.batches(self.start_offset, self.end_offset):
            yield from (each for each in decode_records(batch) if each.offset >= self.start_offset)

    def find_timestamp(self, timestamp_ms: int) -> Record | None:
        """Return the first record whose timestamp is at least `timestamp_ms`. Raises ApiError as `records` does."""
        for index in range(bisect_left(self._time_index(), timestamp_ms), len(self._batches)):
            batch = self._batches[index]
            if read_header(batch).max_timestamp_ms >= timestamp_ms:
                for record in decode_records(batch):
                    if record.timestamp_ms >= timestamp_ms and record.offset >= self.start_offset:
                        return record
        return None

    def find_max_timestamp(self) -> Record | None:
        """Return the first record with the largest timestamp. Raises ApiError as `records` does."""
        return self.find_timestamp(self._time_index()[-1]) if self._batches else None

    def _time_index(self) -> Sequence[int]:
        """Return the largest timestamp up to each batch, in ms."""
        known = self._max_timestamps
        for batch in self._batches[len(known) :]:
            timestamp_ms = read_header(batch).max_timestamp_ms
            known.append(max(known[-1], timestamp_ms) if known else timestamp_ms)
        return known

    def count_records(self, offset: int, end_offset: int) -> int:
        """Return the number of records in `batches(offset, end_offset)`, without transaction markers."""
        known = self._record_counts
        for header in map(read_header, self._batches[len(known) - 1 :]):
            known.append(known[-1] + (0 if header.is_control else header.record_count))
        return known[self._index(end_offset)] - known[self._index(offset)]

    def epoch_at(self, offset: int) -> int:
        """Return the leader epoch of an offset, -1 if it is unknown."""
        return next((each.epoch for each in reversed(self._epochs) if each.offset <= offset), -1)

    def end_of_epoch(self, epoch: int) -> tuple[int, int]:
        """Return the largest known leader epoch <= `epoch` and its end offset.

        An `epoch` before all known ones is returned with the start offset of the first. The result is (-1, -1) if
        `epoch` is negative or too new."""
        if self._epochs and self._epochs[-1].epoch == epoch:
            return epoch, self.end_offset
        later = bisect_right(self._epochs, epoch, key=lambda each: each.epoch)
        if epoch >= 0 and later < len(self._epochs):
            return self._epochs[later - 1].epoch if later else epoch, self._epochs[later].offset
        return -1, -1

    def _index(self, offset: int) -> int:
        """Return the index of the first batch whose last offset is at least `offset`."""
        return bisect_right(self._next_offsets, offset)

    # -- writing -------------------------------------------------------------------------------------------------

    def begin_epoch(self, epoch: int, offset: int) -> None:
        """Note the first offset of a leader epoch, unless that epoch is the latest already."""
        if not self._epochs or self._epochs[-1].epoch != epoch:
            self._epochs = [each for each in self._epochs if each.epoch < epoch and each.offset < offset]
            self._epochs.append(EpochStart(epoch, offset))

    def append(self, batch: bytes, header: BatchHeader | None = None) -> None:
        """Append a batch whose offsets and leader epoch are already set. Pass `header` to avoid parsing it again."""
        header = header or read_header(batch)
        self.begin_epoch(header.leader_epoch, header.base_offset)
        self.segments.add(header, len(batch))
        self.producers.add(header, batch)
        self.end_offset = header.next_offset
        self._batches.append(batch)
        self._next_offsets.append(self.end_offset)
        self._positions.append(self._positions[-1] + len(batch))
        self._grow(len(batch))

    def truncate(self, end_offset: int) -> None:
        """Remove the batches that end after an offset."""
        kept = self._index(end_offset)
        self._grow(self._positions[kept] - self._positions[-1])
        del self._batches[kept:], self._next_offsets[kept:], self._positions[kept + 1 :], self._max_timestamps[kept:]
        del self._record_counts[kept + 1 :]
        self.start_offset = min(self.start_offset, end_offset)
        self.end_offset = self._next_offsets[-1] if self._batches else self.start_offset
        self.high_watermark = min(self.high_watermark, self.end_offset)
        self._epochs = [each for each in self._epochs if each.offset < self.end_offset]
        self.producers.truncate(self.end_offset, self._batches)
        self._truncate_segments()

    def _truncate_segments(self) -> None:
        segments, active = self.segments, []
        index = segments.index(self.end_offset)
        if self._batches:
            last = segments.all[index]
            active = [Segment.of(last.base_offset, self.headers(last.base_offset, self.end_offset), last)]
        segments.replace(index if active else 0, len(segments.all), active)
        segments.cleaned_offset = min(segments.cleaned_offset, active[0].base_offset if active else 0)

    def restart_at(self, offset: int) -> None:
        """Empty the log, and set its start offset, end offset and high watermark to `offset`."""
        self.truncate(0)
        self.start_offset = self.end_offset = self.high_watermark = offset

    def delete_before(self, offset: int) -> None:
        """Advance the start offset, at most to the high watermark."""
        offset = min(offset, self.high_watermark)
        if offset > self.start_offset:
            self.start_offset, epoch = offset, self.epoch_at(offset)
            removed = self._index(offset)
            self._grow(self._positions[0] - self._positions[removed])
            del (
                self._batches[:removed],
                self._next_offsets[:removed],
                self._positions[:removed],
                self._max_timestamps[:],
                self._record_counts[: min(removed, len(self._record_counts) - 1)],
            )
            self.segments.replace(0, self.segments.index(offset) if self._batches else len(self.segments.all))
            self.producers.transactions.delete_before(offset)
            if epoch >= 0:
                self._epochs = [EpochStart(epoch, offset), *(each for each in self._epochs if each.epoch > epoch)]

    def split_segment(self, offset: int) -> None:
        """Split a segment at an offset between two batches. At the log's end, this starts an empty segment."""
        segments = self.segments
        index = segments.index(offset)
        if segments.all and (whole := segments.all[index]).base_offset < offset:
            end_offset = segments.all[index + 1].base_offset if index + 1 < len(segments.all) else self.end_offset
            parts = (whole.base_offset, offset), (offset, end_offset)
            segments.replace(index, index + 1, [Segment.of(each[0], self.headers(*each), whole) for each in parts])

    def replace_before(self, offset: int, batches: Sequence[bytes], next_offsets: Sequence[int]) -> None:
        """Replace the batches before `offset` with compacted ones; `next_offsets` has the offset after each."""
        replaced = self._index(offset)
        # The positions of the later batches stay, so the first position may be negative.
        first_position = self._positions[replaced] - sum(map(len, batches))
        self._grow(self._positions[0] - first_position)
        self._batches[:replaced], self._next_offsets[:replaced] = batches, array("q", next_offsets)
        self._positions[: replaced + 1] = array("q", accumulate(map(len, batches), initial=first_position))
        del self._max_timestamps[:], self._record_counts[1:]

    def _grow(self, size: int) -> None:
        self.size_bytes += size
        self._storage.used_bytes += size
