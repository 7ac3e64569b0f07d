"""Distinguishes retries of one record from equal records that an application sends on purpose. Does no IO.

A broker cannot distinguish them without idempotence, and idempotence does not cover an application's own retries. A
retry may also have a new timestamp and go to another partition (kafkajs, kafka-go). So all sends with the same key and
value are compared, and the test is whether the application already knew of a success when it sent again.

The predicates in `RULES` apply this test, in order, to one key and value. `logical_records` then applies two rules
about the whole topic.

If a topic's records are otherwise unique, a record that the application sends again after its own timeout counts as a
retry. Records that are repeated on purpose, such as heartbeats, are distinguished by their timestamps.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from pykraft.chaos.writes import Attempt, PartitionWrites

SINGLES_MIN: Final = 3
TIMEOUT_S_MIN: Final = 0.2
USUAL_WAITS: Final = 3
"""An application's own send timeout is assumed to be at least this multiple of its usual acknowledgement latency."""
QUEUE_GAP_S_MAX: Final = 0.1
BACKOFF_S_MAX: Final = 1.0
"""The longest time after a record's acknowledgement in which an application that timed out may still resend it."""


class Send(NamedTuple):
    """One record in a produced batch. `turn` is the period between restarts or rebalances in which it was sent."""

    writes: PartitionWrites
    attempt: Attempt
    position: int
    turn: tuple[int, ...]

    @property
    def offset(self) -> int:
        return -1 if self.attempt.base_offset < 0 else self.attempt.base_offset + self.position

    @property
    def content(self) -> int:
        return self.attempt.records.contents[self.position]

    @property
    def made_s(self) -> float:
        return self.attempt.made_s(self.position)

    @property
    def is_seen(self) -> bool:
        return self.writes.is_seen(self.attempt, self.offset)


class Habits(NamedTuple):
    """The shortest send timeout that a topic's producers might use, and whether their input was redelivered."""

    timeout_s: float
    may_reprocess: bool

    @classmethod
    def of(cls, stored: Iterable[Attempt], *, may_reprocess: bool) -> Habits:
        """Estimate the producers' send timeout from the acknowledgement latency of the `stored` batches.

        It uses the 10th percentile, because injected faults delay many batches.
        """
        waits_s = sorted(attempt.ended_s - attempt.made_s(0) for attempt in stored) or [0.0]
        return cls(max(TIMEOUT_S_MIN, USUAL_WAITS * waits_s[len(waits_s) // 10]), may_reprocess)

    def was_delayed(self, send: Send) -> bool:
        """Return whether a send failed or outlasted the timeout, so that the application had a reason to retry."""
        return send.attempt.error is not None or send.attempt.ended_s - send.made_s >= self.timeout_s


def twice_in_one_batch(sends: Sequence[Send], habits: Habits) -> bool:
    """Return whether one batch has the same record twice with one timestamp, which is too quick for a retry."""
    return len({(send.attempt, send.made_s) for send in sends}) < len(sends)


def acknowledged_at_once_and_again(sends: Sequence[Send], habits: Habits) -> bool:
    """Return whether a record was acknowledged quickly and then produced again, as a heartbeat is.

    No client retries a quick success.
    """
    return len(successes(sends)) > 1 and not habits.was_delayed(sends[0])


def acknowledged_to_two_producers(sends: Sequence[Send], habits: Habits) -> bool:
    """Return whether two producers each got an acknowledgement for the same record.

    For example, a partition's old owner finishes its batch while the new owner processes the same input. Instances
    share a client id, so after a redelivery, producer ids and connections distinguish producers too.
    """
    attempts = [send.attempt for send in successes(sends)]
    if len({attempt.client for attempt in attempts}) > 1:
        return True
    producers = {attempt.sequence.producer_id if attempt.is_idempotent else attempt.peer for attempt in attempts}
    return habits.may_reprocess and len(producers) > 1


def made_after_the_acknowledgement(sends: Sequence[Send], habits: Habits) -> bool:
    """Return whether an equal record was created after the first was acknowledged, and so is not a retry.

    Extra time is allowed in two cases. An application with its own timeout misses a late acknowledgement, and resends
    after a backoff. Also, kafkajs and kafka-go set timestamps when they send, so their queued retries appear to be
    created right after the acknowledgement.
    """
    if not (succeeded := successes(sends)):
        return False
    may_lag = habits.was_delayed(sends[0]) and not habits.may_reprocess
    known_s = succeeded[0].attempt.ended_s
    if may_lag and known_s - sends[0].made_s >= habits.timeout_s:
        known_s += BACKOFF_S_MAX
    for send in sends:
        if send.made_s > known_s and not send.attempt.was_abandoned:
            return True
        if may_lag:
            known_s = max(known_s, send.attempt.ended_s + QUEUE_GAP_S_MAX)
    return False


RULES: Final[Sequence[Callable[[Sequence[Send], Habits], bool]]] = (
    twice_in_one_batch,
    acknowledged_at_once_and_again,
    acknowledged_to_two_producers,
    made_after_the_acknowledgement,
)
"""Predicates that show that an application sent equal records on purpose. If none holds, the sends may be retries."""


def _may_be_one(sends: Sequence[Send], habits: Habits) -> bool:
    return not any(rule(sends, habits) for rule in RULES)


def logical_records(
    sends: Mapping[Hashable, list[Send]], stored: Counter[int], habits: Habits
) -> tuple[set[Hashable], bool]:
    """Return the set of records that the application meant to send only once, and a flag for ambiguity.

    The flag is true if other repeated records might be retries too. A record is identified by the hash of its key and
    value. `sends` covers the records that failed or were stored several times, and `stored` counts the copies of every
    record.
    """
    single = {content for content, own in sends.items() if _may_be_one(own, habits)}
    repeated = {content for content, own in sends.items() if len(successes(own)) > 1 and len(by_turn(own)) == 1}
    if repeats_as_a_habit(stored, on_purpose=len(repeated - single), like_retries=len(repeated & single)):
        single -= repeated
    else:
        single.update(content for content, own in sends.items() if retried_and_reprocessed(own, stored, habits))
    turns = (turn for content in sends.keys() - (single & repeated) for turn in by_turn(sends[content]))
    return single, any(_may_include_retries(turn, habits) for turn in turns)


def _may_include_retries(sends: Sequence[Send], habits: Habits) -> bool:
    """Return whether a record that is repeated on purpose may also have been stored again by a retry.

    That is so if its first send was delayed. It is also so if a later send was, and the next two successes are as close
    together as those of a retry.
    """
    if len(successes(sends)) > 1 and habits.was_delayed(sends[0]):
        return True
    ends = [0, *(number for number, send in enumerate(sends, 1) if send.attempt.error is None)]
    stretches = (sends[start:end] for start, end in zip(ends, ends[2:], strict=False))
    return any(len(successes(stretch)) > 1 and _may_be_one(stretch, habits) for stretch in stretches)


def repeats_as_a_habit(stored: Counter[int], *, on_purpose: int, like_retries: int) -> bool:
    """Return whether equal records are normal in a topic, as when a sensor reports the same few values.

    If no send has failed, a repeated record suggests a retry only in a topic whose other records are unique.
    """
    unique = sum(copies == 1 for copies in stored.values())
    return unique < SINGLES_MIN or on_purpose > unique or on_purpose > like_retries


def retried_and_reprocessed(sends: Sequence[Send], stored: Counter[int], habits: Habits) -> bool:
    """Return whether a record was duplicated both by a retry and by reprocessing after a restart or rebalance."""
    turns = by_turn(sends)
    has_extra_copy = 1 < len(turns) < stored[sends[0].content]
    return has_extra_copy and all(len(successes(turn)) <= 1 and _may_be_one(turn, habits) for turn in turns)


def repeated_only_by_redelivery(sends: Sequence[Send]) -> bool:
    """Return whether redelivered input explains all sends of a record, except the original and its retries."""
    originals = [send for send in sends if not send.attempt.may_be_reprocessed]
    timestamps = {send.attempt.records.timestamps[send.position] for send in originals}
    return len(originals) < len(sends) and len(timestamps) <= 1


def successes(sends: Iterable[Send]) -> list[Send]:
    """Return the successful sends. Those acknowledged at the same offset, as idempotent retries are, count once."""
    succeeded = (send for send in sends if send.attempt.error is None)
    return [*{(send.writes, send.offset) if send.offset >= 0 else send: send for send in succeeded}.values()]


def by_turn(sends: Iterable[Send]) -> list[list[Send]]:
    """Group the sends by the period between restarts or rebalances in which they occurred."""
    turns = defaultdict[tuple[int, ...], list[Send]](list)
    for send in sends:
        turns[send.turn].append(send)
    return [*turns.values()]
