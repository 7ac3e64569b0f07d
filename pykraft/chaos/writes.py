"""Compares what producers have sent to a partition with what the partition holds; no IO.

A record is known by a hash of its key and value, and by its timestamp. Records that are equal in these are counted, so
that an application which sends the same record twice has neither a duplicate nor a loss. The records of a transaction
count only once it has committed.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple, Protocol, Self, TypeAlias

from pykraft.broker.storage.record_batch import decode_records
from pykraft.chaos.evidence import Evidence, Kind
from pykraft.chaos.markers import Markers, is_whole, transaction_of
from pykraft.chaos.ranges import Ranges
from pykraft.controller.errors import ApiError
from pykraft.log.batch import DELETE_HORIZON_ATTRIBUTE, LOG_APPEND_TIME_ATTRIBUTE, read_header

ACKS_ALL: Final = -1
IDEMPOTENCE: Final = "use enable.idempotence=true"
_DROP_RECORDS: Final = ("power_off", "kill", "kill_in_commit", "shut_down", "restart", "start")
_END_LEADERS: Final = (
    "cut_off",
    "isolate",
    "freeze",
    "fail_log_dir",
    "separate_brokers",
    "move_leader",
    *_DROP_RECORDS,
)
_BREAK_REQUESTS: Final = ("on", *_END_LEADERS, "pause_replication", "rolling_restart")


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
        """Raises ApiError for a batch that cannot be read."""
        records = decode_records(batch)
        contents = array("q", [hash((each.key, each.value)) for each in records])
        return cls(contents, array("q", [each.timestamp_ms for each in records]))


@dataclass(slots=True, eq=False)
class Attempt:
    """A batch in a Produce request. `error` is None if it was acknowledged, or received with acks=0; `base_offset` is
    -1 unless it was acknowledged. `was_abandoned`: the client had given it up before the broker read it.
    `producer_id` and `transactional_id` are None outside a transaction."""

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


class _Sequence(NamedTuple):
    """What a broker recognizes a retry by; -1 without idempotence."""

    producer_id: int
    epoch: int
    number: int


class _Stored(NamedTuple):
    """A batch in the log. A marker has no `records`; `producer_id` is None outside a transaction."""

    base_offset: int
    next_offset: int
    leader_epoch: int
    crc: int
    records: Fingerprints
    first: _Sequence
    producer_id: int | None


_NO_RECORDS: Final = Fingerprints(array("q"), array("q"))


class _Send(NamedTuple):
    """A record of an attempt."""

    attempt: Attempt
    position: int

    @property
    def offset(self) -> int:
        return -1 if self.attempt.base_offset < 0 else self.attempt.base_offset + self.position


_Sends: TypeAlias = dict[Hashable, list[_Send]]


class PartitionWrites:
    """The attempts to write to one partition, and its log from `start_offset` on as `follow` has seen it.

    The copy outlasts deletion and compaction, and follows truncations. `replicas` is the size of the assignment.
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
        self._has_append_time = False
        self._decoded: dict[int, Fingerprints] = {}
        """By CRC, the batches that producers have sent since the last `follow`."""

    def fingerprints(self, batch: bytes) -> Fingerprints:
        """Return the fingerprints of a batch. Raises ApiError for one that cannot be read."""
        header = read_header(batch)
        known = self._decoded.get(header.crc)
        if known is None or len(known.contents) != header.record_count:
            known = self._decoded[header.crc] = Fingerprints.of(batch)
        return known

    def follow(self, log: Log, now_s: float) -> None:
        """Bring the copy up to date with the log of the current leader."""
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
                self._has_append_time |= bool(header.attributes & LOG_APPEND_TIME_ATTRIBUTE)
                try:
                    records = self.fingerprints(batch)
                except ApiError:
                    continue  # Its attempt was left out, too.
            place = header.base_offset, header.next_offset, header.leader_epoch, header.crc
            first = _Sequence(header.producer_id, header.producer_epoch, header.base_sequence)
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

    # -- the comparison ----------------------------------------------------------------------------------------------

    def _keys(self, records: Fingerprints) -> Iterable[Hashable]:
        return records.contents if self._has_append_time else zip(*records, strict=True)

    def evidence(self) -> Iterator[Evidence]:
        """Yield the records that are lost, duplicated or reordered."""
        by_offset = {each.base_offset: each.records for each in self._stored}

        def is_in_place(attempt: Attempt) -> bool:
            found = by_offset.get(attempt.base_offset)
            return found is not None and [*self._keys(found)] == [*self._keys(attempt.records)]

        in_place = {each for each in self.attempts if is_in_place(each)}
        attempts = [each for each in self.attempts if self._counts(each, is_in_place=each in in_place)]
        attempts.sort(key=lambda each: each.arrived_s)
        sends: _Sends = {key: [] for each in attempts if each not in in_place for key in self._keys(each.records)}
        if not sends:
            return
        copies = defaultdict[Hashable, list[int]](list)
        for attempt in attempts:
            for position, key in enumerate(self._keys(attempt.records)):
                if key in sends:
                    sends[key].append(_Send(attempt, position))
        for batch in self._stored:
            if batch.producer_id is not None and not self._markers.outcome(batch.producer_id, batch.base_offset):
                continue
            for offset, key in enumerate(self._keys(batch.records), batch.base_offset):
                if key in sends:
                    copies[key].append(offset)
        order = _Order([each for each in attempts if each in in_place], sends)
        for key, each in sends.items():
            yield from self._lost(each, copies[key], in_place)
            yield from self._retried(each, copies[key], order)

    def _counts(self, attempt: Attempt, *, is_in_place: bool) -> bool:
        """Return whether an attempt is outside a transaction, or in one that has committed."""
        if attempt.producer_id is None:
            return True
        if is_in_place:
            return bool(self._markers.outcome(attempt.producer_id, attempt.base_offset))
        return bool(self._markers.outcome_at(attempt.producer_id, attempt.arrived_s))

    def _lost(self, sends: list[_Send], copies: list[int], in_place: set[Attempt]) -> Iterator[Evidence]:
        kept = {each.offset for each in sends if each.attempt in in_place}
        promised = [each for each in sends if each.attempt.error is None and each.attempt not in in_place]
        # An idempotent producer that has missed an acknowledgement gets the same offset again.
        missing = [
            *{each.offset if each.offset >= 0 else each: each for each in promised if self._is_seen(each)}.values()
        ]
        for send in missing[max(0, len(copies) - len(kept)) :]:
            attempt = send.attempt
            acks = "all" if attempt.acks == ACKS_ALL else attempt.acks
            verb = "received" if attempt.acks == 0 else "acknowledged"
            what = f"{{records}} {{were}} {verb} by broker {attempt.broker} with acks={acks}, and then lost"
            suspects = _DROP_RECORDS if attempt.acks == ACKS_ALL else _END_LEADERS
            yield self._evidence("lost", what, self._against_loss(attempt), attempt, send.offset, suspects)

    def _is_seen(self, send: _Send) -> bool:
        """Return whether `follow` would have seen a record if the log had kept it."""
        attempt = send.attempt
        if attempt.ended_s > self._followed_s or send.offset in self._unseen:
            return False
        return send.offset >= 0 or not any(start <= attempt.ended_s <= end for start, end in self._unseen_times)

    def _against_loss(self, attempt: Attempt) -> str:
        if attempt.acks != ACKS_ALL:
            return "use acks=all"
        if self.replicas < 3 or self.min_isr < 2:
            return "give the topic three replicas and min.insync.replicas=2"
        return "only an unclean election, or the loss of the last in-sync replica's data, can lose them"

    def _retried(self, sends: list[_Send], copies: list[int], order: _Order) -> Iterator[Evidence]:
        first = next((each for each in sends if each.attempt.error is not None), None)
        if first is None or not copies:
            return
        failed = first.attempt
        own = [each.attempt for each in sends if each.attempt.client == failed.client]
        if len(set(own)) < 2:
            return
        advice = IDEMPOTENCE if not failed.is_idempotent else "leave retries to the idempotent producer itself"
        reason = f"a Produce request got {failed.error}"
        meant = _times_meant(sends)
        for offset in copies[meant:]:
            how, cause = _explain_duplicate(self._sequence(copies[0]), self._sequence(offset))
            what = f"{{records}} {{were}} stored again by a retry{how}, after {reason}"
            yield self._evidence("duplicated", what, cause or advice, failed, offset, _BREAK_REQUESTS)
        if meant == 1 and order.was_overtaken(first, {each.peer for each in own}, copies[0]):
            what = f"{{records}} {{were}} stored behind later ones by a retry, after {reason}"
            yield self._evidence("reordered", what, advice, failed, copies[0], _BREAK_REQUESTS)

    def _sequence(self, offset: int) -> _Sequence:
        batch = self._stored[bisect_right(self._stored, offset, key=lambda each: each.base_offset) - 1]
        return batch.first._replace(number=batch.first.number + offset - batch.base_offset)

    def _evidence(
        self, kind: Kind, what: str, advice: str, attempt: Attempt, offset: int, suspects: tuple[str, ...]
    ) -> Evidence:
        return Evidence(
            kind, what, advice, attempt.arrived_s, attempt.ended_s, attempt.client, None, self.topic, self.partition,
            offset, 1, "Produce", attempt.broker, suspects,
        )  # fmt: skip


def _is_truncated(log: Log, stored: _Stored) -> bool:
    """Return whether a log ends before a batch's end, or has another batch in its place. Compaction leaves a gap, or
    a batch with the same offsets and leader epoch and fewer records."""
    if stored.next_offset > log.end_offset:
        return True
    header = next(map(read_header, log.batches(stored.base_offset, log.end_offset)), None)
    if header is None or header.base_offset >= stored.next_offset:
        return False
    is_same = header.crc == stored.crc or not is_whole(header) or bool(header.attributes & DELETE_HORIZON_ATTRIBUTE)
    return not is_same or (header.base_offset, header.next_offset, header.leader_epoch) != stored[:3]


def _explain_duplicate(first: _Sequence, again: _Sequence) -> tuple[str, str | None]:
    """Return the words for the producer epochs of two copies, and the advice if the application is not the cause."""
    if first.producer_id < 0 or first.producer_id != again.producer_id:
        return "", None
    if first.epoch != again.epoch:
        cause = "the client raised its epoch, and no broker recognizes a retry across epochs: use transactions"
        return f" in producer epoch {again.epoch}, and first in epoch {first.epoch}", cause
    cause = "the broker should have recognized the sequence number: report this as a fault of pykraft"
    return f" in the same producer epoch {first.epoch}", cause if first.number == again.number else None


def _times_meant(sends: list[_Send]) -> int:
    """Return how often applications have sent a record: once for each success, and for each client's final failure."""
    succeeded = {each.offset if each.offset >= 0 else each for each in sends if each.attempt.error is None}
    sizes = Counter(each.attempt for each in sends)
    last = {each.client: each for each in sizes if not each.was_abandoned}
    return max(len(succeeded) + sum(sizes[each] for each in last.values() if each.error is not None), *sizes.values())


class _Order:
    """Finds records that overtook a retried one. Producers may share a client id, so only its connections count."""

    def __init__(self, stored: list[Attempt], sends: _Sends) -> None:
        self._by_peer = defaultdict[str, list[Attempt]](list)
        for each in stored:
            self._by_peer[each.peer].append(each)
        self._first_sent_s = {
            send.attempt: each[0].attempt.arrived_s
            for each in sends.values()
            for send in each
            if send.position == len(send.attempt.records.contents) - 1
        }
        """For attempts whose last record was sent before, the time when it first was."""

    def was_overtaken(self, first: _Send, peers: set[str], offset: int) -> bool:
        """Return whether a record that its producer made later is stored before `offset`.

        A broker that died may have left an earlier record unread, so the timestamp has to agree with the arrival.
        """
        failed = first.attempt
        timestamp = failed.records.timestamps[first.position]
        for peer in peers:
            attempts = self._by_peer[peer]
            for index in range(
                bisect_right(attempts, failed.arrived_s, key=lambda each: each.arrived_s), len(attempts)
            ):
                later = attempts[index]
                if later.base_offset + len(later.records.contents) > offset:
                    break
                is_pipelined = peer == failed.peer and not failed.is_idempotent
                is_newer = later.records.timestamps[-1] >= timestamp + (not is_pipelined)
                if is_newer and self._first_sent_s.get(later, later.arrived_s) > failed.arrived_s:
                    return True
        return False
