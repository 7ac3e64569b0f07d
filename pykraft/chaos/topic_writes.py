"""Compares the records that producers have sent to a topic with the records in its partitions. Does no IO.

A record is identified by a hash of its key and value, because a retry may have a new timestamp and go to another
partition. The hash is not enough for records that the application repeats on purpose, such as heartbeats. Those are
also identified by partition and timestamp, and are compared by their counts. Transactional records count only once
their transaction has committed.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import cache
from itertools import pairwise
from typing import Final, NamedTuple

from pykraft.chaos import remedies
from pykraft.chaos.evidence import Doubt, Evidence, Kind
from pykraft.chaos.harms import Harm
from pykraft.chaos.repetitions import (
    BACKOFF_S_MAX,
    Habits,
    Send,
    by_turn,
    logical_records,
    repeated_only_by_redelivery,
    successes,
)
from pykraft.chaos.writes import Attempt, BatchSequence, Fingerprints, PartitionWrites

ACKS_ALL: Final = -1
COPIES_MAX: Final = 100
"""A key and value that are stored more often than this count as repeated on purpose."""
_FAILED_BEFORE_RESTART: Final = (
    "had a failed send before a restart; only its log can show whether it had given the record up"
)
_RETRY_OR_REPROCESSING: Final = Doubt(
    ("duplicated",), "a record was retried or processed again, around a restart or a rebalance"
)


class _Place(NamedTuple):
    writes: PartitionWrites
    offset: int


class TopicWrites:
    """Compares the records that were sent to one topic with the records that its partitions hold.

    `restarts_s` has the times of application restarts, and `rebalances_s` those of rebalances. `may_reprocess`
    means that records of another topic were redelivered to a consumer. In that case the application may legitimately
    repeat its output after a rebalance, as well as after a restart.
    """

    def __init__(
        self,
        partitions: Sequence[PartitionWrites],
        restarts_s: Sequence[float] = (),
        rebalances_s: Sequence[float] = (),
        *,
        may_reprocess: bool = False,
    ):
        self._partitions = partitions
        self._restarts_s = restarts_s
        self._rebalances_s = rebalances_s if may_reprocess else ()
        counted = ((writes, each) for writes in partitions for each in writes.attempts if writes.counts(each))
        self._attempts = sorted(counted, key=lambda each: each[1].arrived_s)
        self._in_place = {each for writes, each in self._attempts if writes.is_in_place(each)}
        self._unsettled = [each for each in self._attempts if each[1] not in self._in_place]
        self._stored = Counter(c for writes in partitions for _, each in writes.committed() for c in each.contents)
        self._success_s = {(writes, a.incarnation): a.arrived_s for writes, a in self._attempts if a.error is None}
        self._last_write_s = {each.sequence.producer_id: each.arrived_s for _, each in self._attempts}
        habits = Habits.of(self._in_place, may_reprocess=may_reprocess)
        questionable = self._questionable_sends()
        self._once, self._is_ambiguous = logical_records(questionable, self._stored, habits)
        self._reprocessed = {content for content, sends in questionable.items() if repeated_only_by_redelivery(sends)}
        self._ends_of_earlier_retries = _ends_of_earlier_retries(questionable.values())

    def _sends(
        self, wanted: Collection[Hashable], keys: Callable[[PartitionWrites, Fingerprints], Iterable[Hashable]]
    ) -> dict[Hashable, list[Send]]:
        sends = defaultdict[Hashable, list[Send]](list)
        if wanted:
            for writes, attempt in self._attempts:
                for position, key in enumerate(keys(writes, attempt.records)):
                    if key in wanted:
                        sends[key].append(Send(writes, attempt, position, self._turn(attempt, position)))
        return sends

    def _turn(self, attempt: Attempt, position: int) -> tuple[int, ...]:
        """Identify the period in which a record was sent.

        Returns (restarts before the record, rebalances before its creation, rebalances before its arrival).
        """
        times_s = attempt.made_s(position), attempt.arrived_s
        return attempt.incarnation, *(bisect_right(self._rebalances_s, time_s) for time_s in times_s)

    def _questionable_sends(self) -> dict[Hashable, list[Send]]:
        """Return all sends of the records that failed or were stored several times, by the hash of key and value."""
        failed = {content for _, attempt in self._unsettled for content in attempt.records.contents}
        copied = {content for content, copies in self._stored.items() if copies > 1}
        contents = {content for content in failed | copied if self._stored[content] <= COPIES_MAX}
        return self._sends(contents, lambda _, records: records.contents)

    def _keys(self, writes: PartitionWrites, records: Fingerprints) -> Iterator[Hashable]:
        for content, timestamp in zip(*records, strict=True):
            yield content if content in self._once else (writes, content, 0 if writes.has_append_time else timestamp)

    def evidence(self) -> Iterator[Evidence | Doubt]:
        """Yield `Evidence` for lost, duplicated, reordered or abandoned records, and a `Doubt` for unclear cases."""
        yield from self._aborted()
        if self._is_ambiguous:
            yield Doubt(("duplicated",), f"{self._partitions[0].topic} has equal records, of which some may be retries")
        wanted = self._once.union(*(self._keys(writes, each.records) for writes, each in self._unsettled))
        if not (sends := self._sends(wanted, self._keys)):
            return
        copies = self._copies(sends)

        @cache
        def order(writes: PartitionWrites) -> _Order:
            return _Order(sorted(self._in_place.intersection(writes.attempts), key=lambda a: a.arrived_s), sends)

        keep_timestamps = {a.attempt.client for each in sends.values() for a, b in pairwise(each) if _is_resent(a, b)}
        for key, each in sends.items():
            is_once, last = key in self._once, each[-1].attempt
            if not (is_once and copies[key]):
                yield from self._lost(each, len(copies[key]))
            turns = len(by_turn(each))
            if copies[key] and turns == 1:
                yield from _retried(each, copies[key], 1 if is_once else _times_meant(each), order)
            elif len(copies[key]) > max(len(successes(each)), turns):
                yield from _retried_beside_reprocessing(each, copies[key], order, is_once=is_once)
            elif len(copies[key]) > 1 and each[0].attempt.incarnation == last.incarnation:
                yield _RETRY_OR_REPROCESSING
            if successes(each):
                continue
            if not (copies[key] or self._had_time_to_retry(each[-1])):
                yield from _interrupted(last)
            elif is_once or last.client in keep_timestamps or not self._stored[each[-1].content]:
                yield from self._abandoned(each, is_stored=bool(copies[key]))
            elif not (copies[key] and last.is_idempotent) and self._had_time_to_retry(each[-1]):
                reason = f"producer {last.client!r} sends equal records, so its retries look like new records"
                yield Doubt(("duplicated" if copies[key] else "abandoned",), reason)

    def _copies(self, wanted: Collection[Hashable]) -> defaultdict[Hashable, list[_Place]]:
        """Return the partition and offset of every committed copy of the `wanted` records."""
        copies = defaultdict[Hashable, list[_Place]](list)
        for writes in self._partitions:
            for base_offset, records in writes.committed():
                for offset, key in enumerate(self._keys(writes, records), base_offset):
                    if key in wanted:
                        copies[key].append(_Place(writes, offset))
        return copies

    def _aborted(self) -> Iterator[Doubt]:
        for writes in self._partitions:
            for attempt in writes.attempts:
                if not writes.counts(attempt) and not all(map(self._stored.get, attempt.records.contents)):
                    reason = f"producer {attempt.client!r} did not commit some records, which it may have meant"
                    yield Doubt(("abandoned",), reason)
                    return

    def _lost(self, sends: list[Send], copies: int) -> Iterator[Evidence]:
        kept = [each for each in sends if each.attempt in self._in_place]
        missing = successes(each for each in sends if each.attempt not in self._in_place and each.is_seen)
        for send in missing[max(0, copies - len(successes(kept))) :]:
            attempt = send.attempt
            acks = "all" if attempt.acks == ACKS_ALL else attempt.acks
            verb = "received" if attempt.acks == 0 else "acknowledged"
            what = f"{{records}} {{were}} {verb} by broker {attempt.broker} with acks={acks}, and then lost"
            yield _evidence("lost", what, *_explain_loss(send), attempt, _Place(send.writes, send.offset))

    def _retry_due_s(self, send: Send) -> float:
        """Return from when a failed send could be retried. A producer retries its earlier batches first."""
        return max(send.attempt.ended_s, self._ends_of_earlier_retries.get(send.attempt, 0))

    def _has_later_success(self, send: Send) -> bool:
        """Return whether the application wrote to the partition after a retry was due, with no restart between."""
        return self._success_s.get((send.writes, send.attempt.incarnation), 0) > self._retry_due_s(send)

    def _had_time_to_retry(self, send: Send) -> bool:
        return send.attempt.incarnation == len(self._restarts_s) or self._has_later_success(send)

    def _may_have_ended_in_backoff(self, send: Send) -> bool:
        """Return whether a restart may have ended a producer before its retry, while another instance went on writing.

        Producers without idempotence share one id, and can send later records before a retry. So a write
        during the backoff shows that such a producer has given up only if the restart came a whole backoff later.
        """
        failed = send.attempt
        if failed.incarnation == len(self._restarts_s):
            return False
        success_s, due_s = self._success_s.get((send.writes, failed.incarnation), 0), self._retry_due_s(send)
        is_restart_late = self._restarts_s[failed.incarnation] - success_s >= BACKOFF_S_MAX
        has_written_again = self._last_write_s[failed.sequence.producer_id] > due_s
        has_given_up = has_written_again and (failed.is_idempotent or is_restart_late)
        return not has_given_up and success_s - due_s < BACKOFF_S_MAX

    def _abandoned(self, sends: list[Send], *, is_stored: bool) -> Iterator[Evidence | Doubt]:
        first, last = sends[0].attempt, sends[-1].attempt
        content = sends[0].content
        if is_stored:
            if self._has_later_success(sends[-1]) and not last.is_idempotent:
                reason = f"producer {last.client!r} did not retry a failed request, and may have dropped records"
                yield Doubt(("abandoned",), reason)
        elif self._stored[content] and content in self._reprocessed:
            reason = f"producer {last.client!r} gave up a record, but an equal one is stored, and input came twice"
            yield Doubt(("abandoned",), reason)
        elif self._may_have_ended_in_backoff(sends[-1]):
            yield Doubt(("abandoned",), f"producer {last.client!r} {_FAILED_BEFORE_RESTART}")
        elif all(each.is_seen for each in sends):
            what = f"{{records}} {{were}} sent and never stored, after a Produce request got {first.error}"
            advice = remedies.RETRY
            found = _evidence("abandoned", what, advice, Harm.FAILS_WRITES, first, _Place(sends[0].writes, -1))
            yield found._replace(records=max(Counter(each.attempt for each in sends).values()))


def _ends_of_earlier_retries(records: Iterable[list[Send]]) -> dict[Attempt, float]:
    """Return for each batch when its producer last retried a record that it had sent to the partition before.

    `records` has the sends of each record, in the order of their first sends.
    """

    def queue(send: Send) -> Hashable:
        return send.writes, send.attempt.incarnation, send.attempt.sequence.producer_id

    busy_s, found = defaultdict[Hashable, float](float), dict[Attempt, float]()
    for sends in records:
        found |= {each.attempt: busy_s[queue(each)] for each in sends}
        for failed, retry in pairwise(sends):
            if failed.attempt.error is not None:
                busy_s[queue(retry)] = max(busy_s[queue(retry)], retry.attempt.ended_s)
    return found


def _interrupted(failed: Attempt) -> Iterator[Doubt]:
    """Yield a `Doubt` (an inconclusive result) for a failed send that a restart may have kept from being retried.

    Yields nothing if the batch contains an input record's id, since the output then shows whether the result is
    missing.
    """
    if not failed.tokens:
        yield Doubt(("abandoned",), f"producer {failed.client!r} {_FAILED_BEFORE_RESTART}")


def _is_resent(first: Send, second: Send) -> bool:
    """Return whether `second` is a retry of the failed send `first`, judging by equal record timestamps."""
    a, b = first.attempt, second.attempt
    is_equal = a.records.timestamps[first.position] == b.records.timestamps[second.position]
    return is_equal and a.error is not None and a is not b


def _may_stem_from_two_deliveries(sends: list[Send]) -> bool:
    """Return whether redelivered input may explain why a record was sent several times.

    A new process may send its predecessor's stored result, and then its own. So a delivery to the predecessor counts
    too, unless the sends look like the retries of a producer without idempotence: failures, and then one success.
    """
    attempts = [send.attempt for send in sends]
    if successes(sends) == sends[-1:] and not any(attempt.is_idempotent for attempt in attempts):
        return any(attempt.may_be_held_twice for attempt in attempts)
    return any(attempt.may_be_reprocessed for attempt in attempts)


def _retried(
    sends: list[Send], copies: list[_Place], meant: int, order: Callable[[PartitionWrites], _Order]
) -> Iterator[Evidence | Doubt]:
    # Most clients keep the timestamp in a retry. With a new one, the application may have processed its input again.
    has_new_timestamps = len({send.made_s for send in sends}) > 1
    if has_new_timestamps and _may_stem_from_two_deliveries(sends):
        if len(copies) > meant:
            yield _RETRY_OR_REPROCESSING
        return
    if len(successes(sends)) > meant:
        what = "{records} {were} stored again, because the application sent again what its producer still had"
        advice = remedies.AWAIT_SEND
        one, other = successes(sends)[:2]
        how, cause = _explain_duplicate(one.attempt.sequence, other.attempt.sequence)
        if cause is not None and one.made_s == other.made_s:  # The client had stopped waiting for the first response.
            what, advice = f"{{records}} {{were}} stored again by a retry{how}", cause
        for place in copies[meant:]:
            found = _evidence("duplicated", what, advice, Harm.FAILS_WRITES, sends[0].attempt, place)
            yield found._replace(from_s=sends[0].made_s, error=None)
        return
    first = next((each for each in sends if each.attempt.error is not None), None)
    if first is None or len({each.attempt for each in sends}) < 2:
        return
    failed, kept = first.attempt, min(copies, key=lambda each: each.writes is not first.writes)
    advice = remedies.IDEMPOTENCE if not failed.is_idempotent else remedies.LEAVE_RETRIES
    reason = f"a Produce request got {failed.error}"
    for place in [each for each in copies if each != kept][meant - 1 :]:
        if place.writes is kept.writes:
            how, cause = _explain_duplicate(kept.writes.sequence_at(kept.offset), kept.writes.sequence_at(place.offset))
        else:
            how, cause = " in another partition", "give the records a key or a partition, and " + remedies.IDEMPOTENCE
        what = f"{{records}} {{were}} stored again by a retry{how}, after {reason}"
        yield _evidence("duplicated", what, cause or advice, Harm.FAILS_WRITES, failed, place)
    peers = {each.attempt.peer for each in sends if each.attempt.client == failed.client}
    if meant == 1 and kept.writes is first.writes and order(kept.writes).was_overtaken(first, peers, kept.offset):
        what = f"{{records}} {{were}} stored behind later ones by a retry, after {reason}"
        yield _evidence("reordered", what, advice, Harm.FAILS_WRITES, failed, kept)


def _retried_beside_reprocessing(
    sends: list[Send], copies: list[_Place], order: Callable[[PartitionWrites], _Order], *, is_once: bool
) -> Iterator[Evidence | Doubt]:
    """Check whether a retry has duplicated a record that was also reprocessed after a restart or rebalance.

    Yields `Evidence` for the copies that reprocessing does not explain, or a `Doubt` if the two causes cannot be
    separated.
    """
    retrying = [turn for turn in by_turn(sends) if len(turn) > 1]
    if not is_once or len(retrying) != 1 or len(successes(retrying[0])) > 1:
        yield _RETRY_OR_REPROCESSING
        return
    own_copies = list(copies)
    for other in (send for send in sends if send not in retrying[0]):
        # A send without a response may have stored the nearest copy in its partition.
        possible = [
            place for place in own_copies if place.writes is other.writes and other.offset in (-1, place.offset)
        ]
        if possible:
            is_earlier = other.attempt.arrived_s < retrying[0][0].attempt.arrived_s
            own_copies.remove(possible[0 if is_earlier else -1])
    yield from _retried(retrying[0], own_copies, 1, order)


def _evidence(kind: Kind, what: str, advice: str, harm: Harm, attempt: Attempt, at: _Place) -> Evidence:
    return Evidence(
        kind=kind,
        what=what,
        advice=advice,
        from_s=attempt.arrived_s,
        until_s=attempt.ended_s,
        client=attempt.client,
        topic=at.writes.topic,
        partition=at.writes.partition,
        start=at.offset,
        records=1,
        api="Produce",
        broker=attempt.broker,
        harm=harm,
        error=attempt.error,
    )


def _explain_loss(send: Send) -> tuple[str, Harm]:
    """Return advice on how to prevent the loss of this record, and the kind of `Harm` that could have caused it."""
    if send.writes.has_sequence_of(send.attempt):
        return (
            "the client gave them the sequence numbers of other records, so the broker took them for a retry; kafkajs"
            " does so when a retry goes to another partition: give the records a key"
        ), Harm.FAILS_WRITES
    if send.attempt.acks != ACKS_ALL:
        return remedies.ACKS_ALL, Harm.ENDS_LEADERS if send.attempt.acks else Harm.FAILS_WRITES
    if send.writes.replicas < 3 or send.writes.min_isr < 2:
        return "give the topic three replicas and min.insync.replicas=2", Harm.DROPS_RECORDS
    return "only an unclean election, or the loss of the last in-sync replica's data, can lose them", Harm.DROPS_RECORDS


def _explain_duplicate(first: BatchSequence, again: BatchSequence) -> tuple[str, str | None]:
    """Describe the producer epochs of a record's two copies for the report, and return (description, advice).

    The advice is None unless an epoch bump or a broker bug explains the duplicate.
    """
    if first.producer_id < 0 or first.producer_id != again.producer_id:
        return "", None
    if first.epoch != again.epoch:
        return f" in producer epoch {again.epoch}, and first in epoch {first.epoch}", remedies.ACROSS_EPOCHS
    cause = remedies.REPORT_BROKER if first.number == again.number else None
    return f" in the same producer epoch {first.epoch}", cause


def _times_meant(sends: list[Send]) -> int:
    """Return how often a record was sent on purpose: once for each success, and once for each
    client's final failure.
    """
    succeeded = successes(sends)
    sizes = Counter(each.attempt for each in sends)
    last = {each.client: each for each in sizes if not each.was_abandoned}
    return max(len(succeeded) + sum(sizes[each] for each in last.values() if each.error is not None), *sizes.values())


class _Order:
    """Detects reordering: a retried record that is stored after a record that was produced later.

    Producers are identified by their connections, since they may share a client id.
    """

    def __init__(self, stored: Iterable[Attempt], sends: Mapping[Hashable, list[Send]]) -> None:
        self._by_peer = defaultdict[str, list[Attempt]](list)
        for each in stored:
            self._by_peer[each.peer].append(each)
        self._first_sent_s = {
            send.attempt: each[0].attempt.arrived_s
            for each in sends.values()
            for send in each
            if send.position == len(send.attempt.records.contents) - 1
        }
        """For each batch that may be a retry, the time at which its last record first arrived."""

    def was_overtaken(self, first: Send, peers: set[str], offset: int) -> bool:
        """Return whether the retried record at `offset` is stored after a record that its producer created later.

        A record counts as later only if both its timestamp and its arrival time say so. Arrival alone is not enough,
        because a broker that died may have left an earlier request unread.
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
