"""Compares what producers have sent to a topic with what its partitions hold; no IO.

A record is known by its content, which is a hash of its key and value, because a retry may have a new timestamp and go
to another partition. A content that the application sends again and again, such as a heartbeat, tells nothing: those
records are known by their partition and timestamp too, and equal ones are counted. The records of a transaction count
only once it has committed.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import cache
from itertools import pairwise
from typing import Final, NamedTuple

from pykraft.chaos.causes import BREAK_WRITES, DROP_RECORDS, END_LEADERS
from pykraft.chaos.evidence import Doubt, Evidence, Kind
from pykraft.chaos.writes import Attempt, BatchSequence, Fingerprints, PartitionWrites

ACKS_ALL: Final = -1
IDEMPOTENCE: Final = "use enable.idempotence=true"
COPIES_MAX: Final = 100
"""A content that is stored more often is one that the application repeats."""
SINGLES_MIN: Final = 3
TIMEOUT_S_MIN: Final = 0.2
USUAL_WAITS: Final = 3
"""An application's own timeout is at least this many of its usual waits for an acknowledgement."""
QUEUE_GAP_S_MAX: Final = 0.1
BACKOFF_S_MAX: Final = 1.0
"""An application that has stopped waiting may send a record again this long after its acknowledgement."""


class _Send(NamedTuple):
    """A record of an attempt."""

    writes: PartitionWrites
    attempt: Attempt
    position: int

    @property
    def offset(self) -> int:
        return -1 if self.attempt.base_offset < 0 else self.attempt.base_offset + self.position

    @property
    def made_s(self) -> float:
        return self.attempt.made_s(self.position)

    @property
    def is_seen(self) -> bool:
        return self.writes.is_seen(self.attempt, self.offset)


class _Place(NamedTuple):
    writes: PartitionWrites
    offset: int


class TopicWrites:
    """The comparison for the partitions of one topic.

    `restarts` counts the application's. With `may_reprocess`, a consumer was sent records of another topic again, so
    the application may rightly have repeated its output.
    """

    def __init__(self, partitions: Sequence[PartitionWrites], restarts: int = 0, *, may_reprocess: bool = False):
        self._partitions, self._restarts, self._may_reprocess = partitions, restarts, may_reprocess
        counted = ((writes, each) for writes in partitions for each in writes.attempts if writes.counts(each))
        self._attempts = sorted(counted, key=lambda each: each[1].arrived_s)
        self._in_place = {each for writes, each in self._attempts if writes.is_in_place(each)}
        self._unsettled = [each for each in self._attempts if each[1] not in self._in_place]
        self._stored = Counter(c for writes in partitions for _, each in writes.committed() for c in each.contents)
        self._success_s = {(writes, a.life): a.arrived_s for writes, a in self._attempts if a.error is None}
        self._once, self._is_ambiguous = self._meant_once()

    def _sends(
        self, wanted: Collection[Hashable], keys: Callable[[PartitionWrites, Fingerprints], Iterable[Hashable]]
    ) -> dict[Hashable, list[_Send]]:
        sends = defaultdict[Hashable, list[_Send]](list)
        for writes, attempt in self._attempts if wanted else ():
            for position, key in enumerate(keys(writes, attempt.records)):
                if key in wanted:
                    sends[key].append(_Send(writes, attempt, position))
        return sends

    def _meant_once(self) -> tuple[set[Hashable], bool]:
        """Of the contents that failed or are stored several times, return those that the application meant once, and
        whether another repetition may be a retry too."""
        contents = {c for _, each in self._unsettled for c in each.records.contents if self._stored[c] <= COPIES_MAX}
        contents.update(content for content, copies in self._stored.items() if 1 < copies <= COPIES_MAX)
        sends = self._sends(contents, lambda _, records: records.contents)
        waits_s = sorted(each.ended_s - each.made_s(0) for each in self._in_place) or [0.0]
        timeout_s = max(TIMEOUT_S_MIN, USUAL_WAITS * waits_s[len(waits_s) // 10])
        once = {content for content, each in sends.items() if self._may_be_one(each, timeout_s)}
        repeats = {content for content, each in sends.items() if len(_successes(each)) > 1 and _is_one_life(each)}
        # Without a failure, a repetition stands out only in a topic whose contents otherwise occur once.
        singles = sum(each == 1 for each in self._stored.values())
        if singles < SINGLES_MIN or len(repeats - once) > min(singles, len(repeats & once)):
            once -= repeats
        else:
            once.update(content for content, each in sends.items() if self._is_retry_beside_restart(each, timeout_s))
        return once, any(_was_delayed(sends[each][0], timeout_s) for each in repeats - once)

    def _is_retry_beside_restart(self, sends: list[_Send], timeout_s: float) -> bool:
        """Return whether several starts of the application each meant a content once, and it has more copies."""
        lives, content = _by_life(sends), sends[0].attempt.records.contents[sends[0].position]
        return 1 < len(lives) < self._stored[content] and all(
            len(_successes(each)) <= 1 and self._may_be_one(each, timeout_s) for each in lives
        )

    def _may_be_one(self, sends: list[_Send], timeout_s: float) -> bool:
        """Return whether no send of a content was made when the application had to know that one had succeeded."""
        if len({(each.attempt, each.made_s) for each in sends}) < len(sends):
            return False
        if not (successes := _successes(sends)):
            return True
        was_delayed, first = _was_delayed(sends[0], timeout_s), successes[0].attempt
        if len(successes) > 1 and not (was_delayed and all(each.attempt.client == first.client for each in successes)):
            return False
        may_lag = was_delayed and not self._may_reprocess
        known_s = first.ended_s + BACKOFF_S_MAX * (may_lag and first.ended_s - sends[0].made_s >= timeout_s)
        for each in sends:
            if each.made_s > known_s and not each.attempt.was_abandoned:
                return False
            if may_lag:  # A client that stamps records as it sends them empties its queue without a pause.
                known_s = max(known_s, each.attempt.ended_s + QUEUE_GAP_S_MAX)
        return True

    def _keys(self, writes: PartitionWrites, records: Fingerprints) -> Iterator[Hashable]:
        for content, timestamp in zip(*records, strict=True):
            yield content if content in self._once else (writes, content, 0 if writes.has_append_time else timestamp)

    def evidence(self) -> Iterator[Evidence | Doubt]:
        """Yield the records that are lost, duplicated, reordered or abandoned, and what the wire leaves open."""
        yield from self._aborted()
        if self._is_ambiguous:
            yield Doubt(("duplicated",), f"{self._partitions[0].topic} has equal records, of which some may be retries")
        wanted = self._once.union(*(self._keys(writes, each.records) for writes, each in self._unsettled))
        if not (sends := self._sends(wanted, self._keys)):
            return
        copies = defaultdict[Hashable, list[_Place]](list)
        for writes in self._partitions:
            for base_offset, records in writes.committed():
                for offset, key in enumerate(self._keys(writes, records), base_offset):
                    if key in sends:
                        copies[key].append(_Place(writes, offset))

        @cache
        def order(writes: PartitionWrites) -> _Order:
            return _Order(sorted(self._in_place.intersection(writes.attempts), key=lambda a: a.arrived_s), sends)

        keep_timestamps = {a.attempt.client for each in sends.values() for a, b in pairwise(each) if _is_resent(a, b)}
        for key, each in sends.items():
            is_once, last = key in self._once, each[-1].attempt
            if not (is_once and copies[key]):
                yield from self._lost(each, len(copies[key]))
            if copies[key] and _is_one_life(each):
                yield from _retried(each, copies[key], 1 if is_once else _times_meant(each), order)
            elif len(copies[key]) > max(len(_successes(each)), len(_by_life(each))):
                yield from _retried_beside_restart(each, copies[key], order, is_once=is_once)
            if _successes(each):
                continue
            if is_once or last.client in keep_timestamps or not self._stored[last.records.contents[each[-1].position]]:
                yield from self._abandoned(each, is_stored=bool(copies[key]))
            elif not (copies[key] and last.is_idempotent) and self._had_time_to_retry(each[-1]):
                reason = f"producer {last.client!r} sends equal records, so its retries look like new records"
                yield Doubt(("duplicated" if copies[key] else "abandoned",), reason)

    def _aborted(self) -> Iterator[Doubt]:
        for writes in self._partitions:
            for each in writes.attempts:
                if not writes.counts(each) and not all(map(self._stored.get, each.records.contents)):
                    reason = f"producer {each.client!r} did not commit some records, which it may have meant"
                    yield Doubt(("abandoned",), reason)
                    return

    def _lost(self, sends: list[_Send], copies: int) -> Iterator[Evidence]:
        kept = [each for each in sends if each.attempt in self._in_place]
        missing = _successes(each for each in sends if each.attempt not in self._in_place and each.is_seen)
        for send in missing[max(0, copies - len(_successes(kept))) :]:
            attempt = send.attempt
            acks = "all" if attempt.acks == ACKS_ALL else attempt.acks
            verb = "received" if attempt.acks == 0 else "acknowledged"
            what = f"{{records}} {{were}} {verb} by broker {attempt.broker} with acks={acks}, and then lost"
            yield _evidence("lost", what, *_explain_loss(send), attempt, _Place(send.writes, send.offset))

    def _went_on(self, send: _Send) -> bool:
        """Return whether the same start of the application has written to the partition after a send."""
        return self._success_s.get((send.writes, send.attempt.life), 0) > send.attempt.ended_s

    def _had_time_to_retry(self, send: _Send) -> bool:
        return send.attempt.life == self._restarts or self._went_on(send)

    def _abandoned(self, sends: list[_Send], *, is_stored: bool) -> Iterator[Evidence | Doubt]:
        first, last = sends[0].attempt, sends[-1].attempt
        if is_stored:
            if self._went_on(sends[-1]) and not last.is_idempotent:
                reason = f"producer {last.client!r} did not retry a failed request, and may have dropped records"
                yield Doubt(("abandoned",), reason)
        elif all(each.is_seen for each in sends) and self._had_time_to_retry(sends[-1]):
            what = f"{{records}} {{were}} sent and never stored, after a Produce request got {first.error}"
            advice = "raise retries and delivery.timeout.ms, and handle the error of every send"
            found = _evidence("abandoned", what, advice, BREAK_WRITES, first, _Place(sends[0].writes, -1))
            yield found._replace(records=max(Counter(each.attempt for each in sends).values()))


def _successes(sends: Iterable[_Send]) -> list[_Send]:
    """Return the successful sends. An idempotent producer that missed an acknowledgement gets the same offset again."""
    succeeded = (each for each in sends if each.attempt.error is None)
    return [*{(each.writes, each.offset) if each.offset >= 0 else each: each for each in succeeded}.values()]


def _by_life(sends: Iterable[_Send]) -> list[list[_Send]]:
    """Return the sends of each start of the application."""
    lives = defaultdict[int, list[_Send]](list)
    for each in sends:
        lives[each.attempt.life].append(each)
    return [*lives.values()]


def _is_one_life(sends: Iterable[_Send]) -> bool:
    """Return whether no restart of the application lies between the sends."""
    return len({each.attempt.life for each in sends}) == 1


def _was_delayed(send: _Send, timeout_s: float) -> bool:
    return send.attempt.error is not None or send.attempt.ended_s - send.made_s >= timeout_s


def _is_resent(first: _Send, second: _Send) -> bool:
    """Return whether a failed record is sent again with its timestamp."""
    a, b = first.attempt, second.attempt
    is_equal = a.records.timestamps[first.position] == b.records.timestamps[second.position]
    return is_equal and a.error is not None and a is not b


def _retried(
    sends: list[_Send], copies: list[_Place], meant: int, order: Callable[[PartitionWrites], _Order]
) -> Iterator[Evidence]:
    if len(_successes(sends)) > meant:
        what = "{records} {were} stored again, because the application sent again what its producer still had"
        advice = "wait for the result of a send, and limit the wait with delivery.timeout.ms"
        one, other = _successes(sends)[:2]
        how, cause = _explain_duplicate(one.attempt.sequence, other.attempt.sequence)
        if cause is not None and one.made_s == other.made_s:  # The client had stopped waiting for the first response.
            what, advice = f"{{records}} {{were}} stored again by a retry{how}", cause
        for place in copies[meant:]:
            found = _evidence("duplicated", what, advice, BREAK_WRITES, sends[0].attempt, place)
            yield found._replace(from_s=sends[0].made_s, error=None)
        return
    first = next((each for each in sends if each.attempt.error is not None), None)
    if first is None or len({each.attempt for each in sends}) < 2:
        return
    failed, kept = first.attempt, min(copies, key=lambda each: each.writes is not first.writes)
    advice = IDEMPOTENCE if not failed.is_idempotent else "leave retries to the idempotent producer itself"
    reason = f"a Produce request got {failed.error}"
    for place in [each for each in copies if each != kept][meant - 1 :]:
        if place.writes is kept.writes:
            how, cause = _explain_duplicate(kept.writes.sequence_at(kept.offset), kept.writes.sequence_at(place.offset))
        else:
            how, cause = " in another partition", "give the records a key or a partition, and " + IDEMPOTENCE
        what = f"{{records}} {{were}} stored again by a retry{how}, after {reason}"
        yield _evidence("duplicated", what, cause or advice, BREAK_WRITES, failed, place)
    peers = {each.attempt.peer for each in sends if each.attempt.client == failed.client}
    if meant == 1 and kept.writes is first.writes and order(kept.writes).was_overtaken(first, peers, kept.offset):
        what = f"{{records}} {{were}} stored behind later ones by a retry, after {reason}"
        yield _evidence("reordered", what, advice, BREAK_WRITES, failed, kept)


def _retried_beside_restart(
    sends: list[_Send], copies: list[_Place], order: Callable[[PartitionWrites], _Order], *, is_once: bool
) -> Iterator[Evidence | Doubt]:
    """Yield the verdict on a record with more copies than the one that each start of the application may store."""
    lives = _by_life(sends)
    retrying = [number for number, each in enumerate(lives) if len(each) > 1]
    if is_once and len(retrying) == 1 and len(_successes(own := lives[retrying[0]])) <= 1:
        yield from _retried(own, copies[retrying[0] :][: len(copies) - len(lives) + 1], 1, order)
    else:
        yield Doubt(("duplicated",), "a record was retried, and also processed again after a restart")


def _evidence(kind: Kind, what: str, advice: str, suspects: tuple[str, ...], attempt: Attempt, at: _Place) -> Evidence:
    return Evidence(
        kind, what, advice, attempt.arrived_s, attempt.ended_s, attempt.client, None, at.writes.topic,
        at.writes.partition, at.offset, 1, "Produce", attempt.broker, suspects, attempt.error,
    )  # fmt: skip


def _explain_loss(send: _Send) -> tuple[str, tuple[str, ...]]:
    """Return the advice against a loss, and the faults that can lead to it."""
    if send.writes.has_sequence_of(send.attempt):
        return (
            "the client gave them the sequence numbers of other records, so the broker took them for a retry; kafkajs"
            " does so when a retry goes to another partition: give the records a key"
        ), BREAK_WRITES
    if send.attempt.acks != ACKS_ALL:
        return "use acks=all", END_LEADERS if send.attempt.acks else BREAK_WRITES
    if send.writes.replicas < 3 or send.writes.min_isr < 2:
        return "give the topic three replicas and min.insync.replicas=2", DROP_RECORDS
    return "only an unclean election, or the loss of the last in-sync replica's data, can lose them", DROP_RECORDS


def _explain_duplicate(first: BatchSequence, again: BatchSequence) -> tuple[str, str | None]:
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
    succeeded = _successes(sends)
    sizes = Counter(each.attempt for each in sends)
    last = {each.client: each for each in sizes if not each.was_abandoned}
    return max(len(succeeded) + sum(sizes[each] for each in last.values() if each.error is not None), *sizes.values())


class _Order:
    """Finds records that overtook a retried one. Producers may share a client id, so only its connections count."""

    def __init__(self, stored: Iterable[Attempt], sends: Mapping[Hashable, list[_Send]]) -> None:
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
