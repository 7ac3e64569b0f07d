"""Follows each input that is absent from the output, or repeated there, through a run's history; no IO.

An absent input was never fetched, was fetched and never written, or was written and lost. The rules of `Tracer` stand
in the order in which they are tried. Where none fits, the evidence names no cause.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Container, Iterator, Sequence
from typing import Final, NamedTuple

from pykraft.chaos import remedies
from pykraft.chaos.evidence import Evidence, Kind
from pykraft.chaos.harms import NEW_ASSIGNMENT, Harm
from pykraft.chaos.history import ReadOutput
from pykraft.chaos.ledger import Handover, Ledger, Occasion
from pykraft.chaos.tokens import Input
from pykraft.chaos.writes import Attempt, PartitionWrites
from pykraft.image.model import TopicPartition

_HARMS: Final = {
    Occasion.RESTART: Harm.ENDS_APPLICATION,
    Occasion.REBALANCE: Harm.MOVES_PARTITIONS,
    Occasion.END_OF_RUN: Harm.NONE,
}
_NEVER_WRITTEN: Final = "{records} {were} fetched, and no result was written"


class _Reason(NamedTuple):
    """Why a fetched record has no result. `when` ends the finding's sentence."""

    when: str
    remedy: str
    time_s: float
    harm: Harm


class Tracer:
    """The traces of one run. `on_the_wire` is the evidence that requests and logs have given."""

    def __init__(self, ledger: Ledger, output: ReadOutput, on_the_wire: Sequence[Evidence]) -> None:
        self._ledger = ledger
        self._output = output
        self._of_attempts = {(e.kind, e.topic, e.until_s): e for e in on_the_wire if e.api == "Produce"}
        self._skipped = [e for e in on_the_wire if e.kind == "skipped" and e.topic == output.input.topic]
        self._arrived = defaultdict[TopicPartition, list[int]](list)
        for record in sorted(output.inputs_with(1), key=lambda record: record.offset):
            self._arrived[record.key].append(record.offset)
        self._attempts = defaultdict[int, list[tuple[PartitionWrites, Attempt]]](list)
        for writes in ledger.writes.values():
            for attempt in writes.attempts:
                for number in attempt.tokens:
                    self._attempts[number].append((writes, attempt))

    def missing(self, records: Sequence[Input]) -> Iterator[Evidence]:
        """Yield the evidence for each absent input."""
        rules = self._written_and_lost, self._behind_a_start, self._write_failed, self._aborted, self._never_fetched
        never_written = []
        for record in records:
            if (evidence := next(filter(None, (rule(record) for rule in rules)), None)) is None:
                never_written.append(record)
            else:
                yield evidence
        yield from self._fetched_and_never_written(never_written)

    def _written_and_lost(self, record: Input) -> Evidence | None:
        """Example: a result is acknowledged with acks=1, the service commits, and the leader's log is truncated."""
        lost = self._fate_of_result(record, "lost")
        return lost and self._following(lost, "missing", record, "the result of {records} was written, and then lost")

    def _behind_a_start(self, record: Input) -> Evidence | None:
        """Example: a consumer is killed before its first commit, and the next begins at the end, as most clients do."""
        for start in self._ledger.consumers.late_starts:
            if start.key == record.key and record.offset < start.offset <= self._gap_end(record):
                what = "{records} {were} never processed: the partition had no commit, and a consumer began at its end"
                return self._evidence("missing", record, what, remedies.EARLIEST, start.time_s, NEW_ASSIGNMENT)
        return None

    def _write_failed(self, record: Input) -> Evidence | None:
        """Example: a producer with retries=0 gets NOT_LEADER_OR_FOLLOWER, and the service commits all the same."""
        failed = self._fate_of_result(record, "abandoned")
        return failed and self._following(failed, "missing", record, "the write of the result of {records} failed")

    def _aborted(self, record: Input) -> Evidence | None:
        """Example: a service aborts a transaction, and goes on without seeking back to its committed offsets."""
        results = self._results(record)
        if not results or any(writes.counts(attempt) for writes, attempt in results):
            return None
        what = "the result of {records} was written in a transaction that did not commit, and never again"
        return self._evidence("missing", record, what, remedies.REWIND, results[-1][1].arrived_s, Harm.NONE)

    def _never_fetched(self, record: Input) -> Evidence | None:
        """Example: a commit or a reset passes the record, or no consumer is assigned its partition."""
        if self._ledger.consumers.was_sent(record.key, record.offset):
            return None
        what = "{records} {were} never fetched"
        for skipped in self._skipped:
            if skipped.partition == record.key.partition and 0 <= record.offset - skipped.start < skipped.records:
                return self._following(skipped, "missing", record, what)
        return self._evidence("missing", record, what, None, record.time_s, Harm.NONE)

    def _fetched_and_never_written(self, records: Sequence[Input]) -> Iterator[Evidence]:
        """Example: a client commits by a timer, and the service is killed while it works on a committed record.

        A service that drops records at any time also drops one at a handover now and then. So a reason explains only
        a gap that is longer than all gaps without one.
        """
        reasons = {record: self._stopped(record) or self._handed_over(record) for record in records}
        gaps = Counter((record.key, self._gap_end(record)) for record in records)
        unexplained = Counter((record.key, self._gap_end(record)) for record in records if not reasons[record])
        usual_gap = max(unexplained.values(), default=0)
        explained = {
            record: possible
            for record, possible in reasons.items()
            if possible and gaps[record.key, self._gap_end(record)] > usual_gap
        }
        proven = {possible[0].remedy for possible in explained.values() if len(possible) == 1}
        for record in records:
            if record in explained:
                reason = _chosen(explained[record], proven)
                what = f"{_NEVER_WRITTEN} {reason.when}"
                yield self._evidence("missing", record, what, reason.remedy, reason.time_s, reason.harm)
            else:
                yield self._evidence("missing", record, _NEVER_WRITTEN, remedies.SEARCH_LOG, record.time_s, Harm.NONE)

    def _stopped(self, record: Input) -> list[_Reason]:
        """Example: a service's thread dies before its first commit, and its client goes on fetching."""
        if self._gap_end(record) < math.inf or record.offset < self._ledger.offered.get(record.key, 0):
            return []
        return [_Reason("and no offset committed from there on", remedies.GO_ON, record.time_s, Harm.NONE)]

    def _handed_over(self, record: Input) -> list[_Reason]:
        """Example: a service empties its queue at a revocation. If it is killed next, either may have dropped a record.

        A rebalance that follows the end of a process is no reason of its own.
        """
        fitting = [handover for handover in self._ledger.handovers if self._was_in_hand(record, handover)]
        endings = [handover for handover in fitting if handover.occasion is not Occasion.REBALANCE]
        earlier_rebalance = [handover for handover in fitting[:1] if handover.occasion is Occasion.REBALANCE]
        return [_reason_at(handover) for handover in (*earlier_rebalance, *endings[:1])]

    def _was_in_hand(self, record: Input, handover: Handover) -> bool:
        """Return whether a record had been fetched at a handover, and nothing up to the commit has arrived.

        A process that has ended takes only committed records with it. A living one may commit dropped records later.
        A service that keeps its offsets elsewhere may have committed all that it has fetched.
        """
        fetched = handover.fetched.get(record.key, 0)
        if handover.occasion is Occasion.REBALANCE:
            return record.offset < fetched and handover.offered.get(record.key, 0) <= self._gap_end(record)
        commits_to_kafka = bool(self._ledger.offered)
        resumed_at = handover.offered.get(record.key, 0) if commits_to_kafka else fetched
        return record.offset < resumed_at <= self._gap_end(record)

    def repeated(self, records: Sequence[Input]) -> Iterator[Evidence]:
        """Yield the evidence for repeated inputs. A handover explains one that was fetched and not committed."""
        what = "the input of {records} reached the output more than once"
        handovers = [
            h for o in (Occasion.RESTART, Occasion.REBALANCE) for h in self._ledger.handovers if h.occasion is o
        ]
        for record in records:
            key = record.key
            fitting = (h for h in handovers if h.committed.get(key, 0) <= record.offset < h.fetched.get(key, 0))
            if retried := self._fate_of_result(record, "duplicated"):
                yield self._following(retried, "repeated", record, what)
            elif handover := next(fitting, None):
                harm = _HARMS[handover.occasion]
                yield self._evidence("repeated", record, what, remedies.ATOMIC_RESULT, handover.time_s, harm)
            else:
                yield self._evidence("repeated", record, what, remedies.ATOMIC_RESULT, record.time_s, Harm.NONE)

    def _results(self, record: Input) -> list[tuple[PartitionWrites, Attempt]]:
        """Return the attempts that have a record's token, to the output topic or to one that the application reads."""
        on_the_way = {self._output.topic, *(topic for topic, _ in self._ledger.consumers.partitions)}
        return [(writes, attempt) for writes, attempt in self._attempts[record.number] if writes.topic in on_the_way]

    def _fate_of_result(self, record: Input, kind: Kind) -> Evidence | None:
        keys = ((kind, writes.topic, attempt.ended_s) for writes, attempt in self._results(record))
        return next(filter(None, map(self._of_attempts.get, keys)), None)

    def _gap_end(self, record: Input) -> float:
        """Return the offset of the partition's next input that has arrived."""
        arrived = self._arrived[record.key]
        index = bisect_left(arrived, record.offset)
        return arrived[index] if index < len(arrived) else math.inf

    def _evidence(
        self, kind: Kind, record: Input, what: str, remedy: str | None, time_s: float, harm: Harm
    ) -> Evidence:
        return self._following(Evidence(kind, what, remedy, time_s, time_s, harm=harm), kind, record, what)

    def _following(self, earlier: Evidence, kind: Kind, record: Input, what: str) -> Evidence:
        """Return evidence about an input, with the cause and the remedy of `earlier`."""
        return earlier._replace(
            kind=kind,
            what=what,
            client=None,
            group=None,
            topic=self._output.input.topic,
            partition=record.key.partition,
            start=record.offset,
            records=1,
            token=self._output.input.tokens.text(record.number),
        )


def _reason_at(handover: Handover) -> _Reason:
    """Return the words for the moment of a handover, and the remedy against dropping work there."""
    when = "before the application ended"
    remedy = remedies.COMMIT_LAST
    if handover.occasion is Occasion.REBALANCE:
        when = "when the group rebalanced"
        remedy = remedies.FINISH_ON_REVOKE
    elif handover.killed_after_s is not None:
        when = f"before the application was killed, {handover.killed_after_s:g} s after SIGTERM"
        remedy = remedies.END_IN_TIME
    return _Reason(when, remedy, handover.time_s, _HARMS[handover.occasion])


def _chosen(possible: Sequence[_Reason], proven: Container[str]) -> _Reason:
    """Return the reason whose remedy other records need anyway, or else all reasons as one, without a cause."""
    for reason in possible:
        if reason.remedy in proven:
            return reason
    when = ", or ".join(reason.when for reason in possible)
    remedy = "; and ".join(reason.remedy for reason in possible)
    return _Reason(when, remedy, possible[0].time_s, Harm.NONE)
