"""Keeps what producers have sent to a partition, and a copy of what the partition holds; no IO."""

from array import array
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple, Protocol, Self

from pykraft.broker.storage.record_batch import decode_records
from pykraft.chaos.markers import Markers, is_whole, transaction_of
from pykraft.chaos.ranges import Ranges
from pykraft.core.controller.errors import ApiError
from pykraft.core.log.batch import DELETE_HORIZON_ATTRIBUTE, LOG_APPEND_TIME_ATTRIBUTE, read_header

QUEUED_S_MAX: Final = 300.0
"""A record timestamp older than this is taken as event time, not as the time at which the producer got the record."""


class Log(Protocol):
    """The log of a partition's leader."""

    start_offset: int
    end_offset: int

    def batches(self, offset: int, end_offset: int) -> Iterable[bytes]: ...


class Fingerprints(NamedTuple):
    """For each record of a batch, the hash of its key and value, and its timestamp."""

    contents: array[int]
    timestamps: array[int]

    @classmethod
    def of(cls, batch: bytes) -> Self:
        """Hash the records of a batch. Raises ApiError if the batch cannot be decoded."""
        records = decode_records(batch)
        contents = array("q", [hash((each.key, each.value)) for each in records])
        return cls(contents, array("q", [each.timestamp_ms for each in records]))


class BatchSequence(NamedTuple):
    """The producer id, epoch and sequence number by which a broker recognizes a retry; -1 without idempotence."""

    producer_id: int
    epoch: int
    number: int


_NO_SEQUENCE: Final = BatchSequence(-1, -1, -1)


@dataclass(slots=True, eq=False)
class Attempt:
    """One batch in a Produce request, with its outcome.

    `error` is None if the batch was acknowledged, or received with acks=0. `base_offset` is -1 unless it was
    acknowledged. `was_abandoned` means that the client gave up on the request before the broker read it. `producer_id`
    and `transactional_id` are None outside a transaction. `incarnation` is the number of earlier application restarts.
    `tokens` has the numbers of the input records whose ids appear in the batch.
    """

    client: str
    peer: str
    broker: int
    arrived_s: float
    ended_s: float
    acks: int
    is_idempotent: bool
    records: Fingerprints
    error: str | None
    base_offset: int = -1
    was_abandoned: bool = False
    producer_id: int | None = None
    transactional_id: str | None = None
    sequence: BatchSequence = _NO_SEQUENCE
    incarnation: int = 0
    tokens: tuple[int, ...] = ()
    may_be_reprocessed: bool = False
    """Whether a record in this batch may stem from input that was delivered twice."""
    may_be_held_twice: bool = False
    """Like `may_be_reprocessed`, but without the deliveries to processes that had all ended before this batch."""

    def made_s(self, position: int) -> float:
        """Estimate when the application sent a record: its timestamp if plausible, else the batch's arrival time."""
        stamp_s = self.records.timestamps[position] / 1000
        return stamp_s if 0 <= self.arrived_s - stamp_s <= QUEUED_S_MAX else self.arrived_s


class _Stored(NamedTuple):
    """A batch in a partition's log.

    A transaction marker has no `records`, and `producer_id` is None for a non-transactional batch.
    """

    base_offset: int
    next_offset: int
    leader_epoch: int
    crc: int
    records: Fingerprints
    first: BatchSequence
    producer_id: int | None


_NO_RECORDS: Final = Fingerprints(array("q"), array("q"))


class PartitionWrites:
    """The batches sent to one partition, and a copy of its log from `start_offset` on, which `follow` updates.

    The copy keeps records that the leader deletes or compacts, but is truncated when the leader's log is. `replicas` is
    the replication factor.
    """

    def __init__(self, topic: str, partition: int, start_offset: int = 0) -> None:
        self.topic, self.partition = topic, partition
        self.attempts: list[Attempt] = []
        self.replicas = self.min_isr = 0
        self._stored: list[_Stored] = []
        self._markers = Markers()
        self._end_offset = start_offset
        self._followed_s = 0.0
        self._unseen, self._unseen_times = Ranges(), list[tuple[float, float]]()
        """The offsets that were deleted or compacted before `follow` saw them, and the times when they were written."""
        self.has_append_time = False
        self._decoded: dict[int, Fingerprints] = {}
        """A cache, by batch CRC, of the record hashes of produced batches. `follow` clears it."""

    def fingerprints(self, batch: bytes) -> Fingerprints:
        """Return the fingerprints of a batch. Raises ApiError for one that cannot be read."""
        header = read_header(batch)
        known = self._decoded.get(header.crc)
        if known is None or len(known.contents) != header.record_count:
            known = self._decoded[header.crc] = Fingerprints.of(batch)
        return known

    def follow(self, log: Log, now_s: float) -> None:
        """Update the local copy of the partition from the current leader's log, including truncations."""
        stored = self._stored
        while stored and stored[-1].next_offset > log.start_offset and _is_truncated(log, stored[-1]):
            self._end_offset = stored.pop().base_offset
            self._markers.truncate(self._end_offset)
        self._end_offset = min(self._end_offset, log.end_offset)
        self._pass_unseen(log.start_offset, now_s)
        for batch in log.batches(self._end_offset, log.end_offset):
            header = read_header(batch)
            if not is_whole(header):
                continue
            self._pass_unseen(header.base_offset, now_s)
            self._end_offset = header.next_offset
            if header.is_control:
                self._markers.add(header, batch)
                records = _NO_RECORDS
            else:
                self.has_append_time |= bool(header.attributes & LOG_APPEND_TIME_ATTRIBUTE)
                try:
                    records = self.fingerprints(batch)
                except ApiError:
                    continue  # The recorder skips an undecodable batch too.
            place = header.base_offset, header.next_offset, header.leader_epoch, header.crc
            first = BatchSequence(header.producer_id, header.producer_epoch, header.base_sequence)
            stored.append(_Stored(*place, records, first, transaction_of(header)))
        self._pass_unseen(log.end_offset, now_s)
        self._followed_s = now_s
        self._decoded.clear()

    def _pass_unseen(self, offset: int, now_s: float) -> None:
        if self._end_offset < offset:
            self._unseen.add(self._end_offset, offset)
            self._end_offset = offset
            if self._unseen_times[-1:] != [(self._followed_s, now_s)]:
                self._unseen_times.append((self._followed_s, now_s))

    def _batch_with(self, offset: int) -> _Stored | None:
        index = bisect_right(self._stored, offset, key=lambda each: each.base_offset) - 1
        return self._stored[index] if index >= 0 and offset < self._stored[index].next_offset else None

    def sequence_at(self, offset: int) -> BatchSequence:
        """Return the producer id, epoch and sequence number of a stored record."""
        if (batch := self._batch_with(offset)) is None:
            return _NO_SEQUENCE
        return batch.first._replace(number=batch.first.number + offset - batch.base_offset)

    def has_sequence_of(self, attempt: Attempt) -> bool:
        """Return whether the batch at an attempt's acknowledged offset has the attempt's sequence number."""
        return attempt.sequence.producer_id >= 0 and self.sequence_at(attempt.base_offset) == attempt.sequence

    def is_in_place(self, attempt: Attempt) -> bool:
        """Return whether the log has a produced batch's records at the offset that the broker acknowledged.

        The timestamps may differ for an idempotent retry, or if the topic uses LogAppendTime.
        """
        found, sent = self._batch_with(attempt.base_offset), attempt.records
        if found is None or (found.base_offset, found.records.contents) != (attempt.base_offset, sent.contents):
            return False
        return self.has_append_time or found.records.timestamps == sent.timestamps or self.has_sequence_of(attempt)

    def counts(self, attempt: Attempt) -> bool:
        """Return whether a produced batch is non-transactional, or belongs to a committed transaction."""
        if attempt.producer_id is None:
            return True
        if self.is_in_place(attempt):
            return bool(self._markers.outcome(attempt.producer_id, attempt.base_offset))
        return bool(self._markers.outcome_at(attempt.producer_id, attempt.arrived_s))

    def may_be_delivered(self, attempt: Attempt) -> bool:
        """Return whether a produced batch is in the log, and is not part of an aborted transaction."""
        if not self.is_in_place(attempt):
            return False
        return (
            attempt.producer_id is None or self._markers.outcome(attempt.producer_id, attempt.base_offset) is not False
        )

    def committed(self) -> Iterator[tuple[int, Fingerprints]]:
        """Yield the base offset and the records of each batch outside open and aborted transactions."""
        for each in self._stored:
            if each.producer_id is None or self._markers.outcome(each.producer_id, each.base_offset):
                yield each.base_offset, each.records

    def count_before(self, offset: int) -> int:
        """Count the committed records before an offset, plus those that were deleted before
        `follow` could read them.
        """
        unseen = sum(end - start for start, end in self._unseen)
        return unseen + sum(len(each.contents) for base_offset, each in self.committed() if base_offset < offset)

    def is_seen(self, attempt: Attempt, offset: int) -> bool:
        """Return whether the part of the log that would hold a produced record has been read.

        Only then does the record's absence mean anything. `offset` is -1 if unknown.
        """
        if attempt.ended_s > self._followed_s or offset in self._unseen:
            return False
        return offset >= 0 or not any(start <= attempt.ended_s <= end for start, end in self._unseen_times)


def _is_truncated(log: Log, stored: _Stored) -> bool:
    """Return whether the batch `stored` was truncated: the log ends too early, or has a different batch in its place.

    Compaction does not count. It leaves either a gap, or a batch with the same offsets and leader epoch but fewer
    records.
    """
    if stored.next_offset > log.end_offset:
        return True
    header = next(map(read_header, log.batches(stored.base_offset, log.end_offset)), None)
    if header is None or header.base_offset >= stored.next_offset:
        return False
    is_same = header.crc == stored.crc or not is_whole(header) or bool(header.attributes & DELETE_HORIZON_ATTRIBUTE)
    return not is_same or (header.base_offset, header.next_offset, header.leader_epoch) != stored[:3]
