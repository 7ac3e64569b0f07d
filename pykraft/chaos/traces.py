"""Explains why an input record is missing from the application's output, or appears there repeatedly. Does no IO.

A record's *result* is the output that the application produces for it. Either a missing record was never fetched, or
its result was never written, or its result was written and then lost. The methods of `Tracer` that test the
explanations are defined in the order in which they are tried. Requests do not show why an application wrote no result,
so in that case the evidence lists nearby restarts and rebalances instead of a cause.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from pykraft.chaos import remedies
from pykraft.chaos.causes import Cause
from pykraft.chaos.evidence import Evidence, Kind
from pykraft.chaos.harms import NEW_ASSIGNMENT, Harm
from pykraft.chaos.input_and_output import ReadOutput
from pykraft.chaos.ledger import Handover, Ledger, Occasion
from pykraft.chaos.tokens import Input
from pykraft.chaos.writes import Attempt, PartitionWrites

NEARBY_S: Final = 10.0
"""How long after a missing record's offset commit a restart or rebalance is still reported as possibly related."""
_HARMS: Final = {Occasion.RESTART: Harm.ENDS_APPLICATION, Occasion.REBALANCE: Harm.MOVES_PARTITIONS}


class Tracer:
    """Explains why input records are missing or repeated in the application's output.

    `on_the_wire` has the problems already found in the clients' requests and the partitions' logs.
    """

    def __init__(
        self, ledger: Ledger, output: ReadOutput, on_the_wire: Sequence[Evidence], faults: Sequence[Cause]
    ) -> None:
        self._ledger = ledger
        self._output = output
        self._of_attempts = {(e.kind, e.topic, e.until_s): e for e in on_the_wire if e.api == "Produce"}
        self._skipped = [e for e in on_the_wire if e.kind == "skipped" and e.topic == output.input.topic]
        self._restarts = [fault for fault in faults if fault.took_effect and Harm.ENDS_APPLICATION in fault.harms]
        self._committed = ledger.consumers.committed_offsets()
        changelogs = ledger.consumers.changelogs - set(output.topics)
        self._attempts = defaultdict[int, list[tuple[PartitionWrites, Attempt]]](list)
        for writes in ledger.writes.values():
            if writes.topic not in changelogs:
                for attempt in writes.attempts:
                    for number in attempt.tokens:
                        self._attempts[number].append((writes, attempt))

    def is_finished(self, record: Input) -> bool:
        """Return whether the application has committed an input record's offset, and no result for it is still pending.

        A stored result is pending while it waits for a transaction marker, or for the application's next processing
        stage.
        """
        is_on_its_way = any(writes.may_be_delivered(attempt) for writes, attempt in self._attempts[record.number])
        return self._is_committed(record) and not is_on_its_way

    def missing(self, records: Sequence[Input]) -> Iterator[Evidence]:
        """Yield evidence that explains why each of these input records is missing from the output."""
        rules = (
            self._written_and_lost,
            self._behind_a_start,
            self._write_failed,
            self._aborted,
            self._never_fetched,
            self._in_another_topic,
            self._committed_without_result,
        )
        for record in records:
            yield next(filter(None, (rule(record) for rule in rules)), None) or self._passed_over(record)

    def other_topics(self, record: Input) -> set[str]:
        """Return the topics, other than the output topics, to which the application wrote data from an input record."""
        stored = {writes.topic for writes, attempt in self._attempts[record.number] if writes.may_be_delivered(attempt)}
        return stored.difference(self._output.topics)

    def _written_and_lost(self, record: Input) -> Evidence | None:
        """Return evidence if the application's output for an input record was written to Kafka and then lost.

        For example, a log truncation can remove output that was written with acks=1.
        """
        lost = self._fate_of_result(record, "lost")
        return lost and self._following(lost, "missing", record, "the result of {records} was written, and then lost")

    def _behind_a_start(self, record: Input) -> Evidence | None:
        """Return evidence if a consumer without a committed offset started at the log end, beyond the record."""
        for start in self._ledger.consumers.late_starts:
            if start.key == record.key and record.offset < start.offset:
                what = "{records} {were} never processed: the partition had no commit, and a consumer began at its end"
                return self._evidence("missing", record, what, remedies.EARLIEST, start.time_s, NEW_ASSIGNMENT)
        return None

    def _write_failed(self, record: Input) -> Evidence | None:
        """Return evidence if the application gave up on writing its output for an input record, as with retries=0."""
        failed = self._fate_of_result(record, "abandoned")
        return failed and self._following(failed, "missing", record, "the write of the result of {records} failed")

    def _aborted(self, record: Input) -> Evidence | None:
        """Return evidence if the output for an input record was written only in transactions that did not commit."""
        results = self._results(record)
        if not results or any(writes.counts(attempt) for writes, attempt in results):
            return None
        what = "the result of {records} was written in a transaction that did not commit, and never again"
        return self._evidence("missing", record, what, remedies.REWIND, results[-1][1].arrived_s, Harm.NONE)

    def _never_fetched(self, record: Input) -> Evidence | None:
        """Return evidence if nobody fetched the record, as when a commit skipped it or its partition was unassigned."""
        if self._ledger.consumers.was_sent(record.key, record.offset):
            return None
        what = "{records} {were} never fetched"
        for skipped in self._skipped:
            if skipped.partition == record.key.partition and 0 <= record.offset - skipped.start < skipped.records:
                return self._following(skipped, "missing", record, what)
        return self._evidence("missing", record, what, None, record.time_s, Harm.NONE)

    def _in_another_topic(self, record: Input) -> Evidence | None:
        """Return evidence if the record went to a topic outside the output, such as a dead-letter topic."""
        if not (topics := self.other_topics(record)):
            return None
        what = f"{{records}} {{were}} passed on to topic {' and '.join(sorted(topics))}, and not to the output"
        evidence = self._evidence("missing", record, what, remedies.ADD_OUTPUT, record.time_s, Harm.NONE)
        return evidence._replace(context=self._context(record))

    def _committed_without_result(self, record: Input) -> Evidence | None:
        """Return evidence if the record's offset was committed without a result, as by auto-commit before a kill."""
        if not self._is_committed(record):
            return None
        what = f"{{records}} {{were}} fetched and committed, and {self._absence(record)}"
        evidence = self._evidence("missing", record, what, remedies.COMMIT_LAST, record.time_s, Harm.NONE)
        return evidence._replace(context=self._context(record))

    def _passed_over(self, record: Input) -> Evidence:
        """Return the fallback evidence for a record that was fetched, but has neither a commit nor a result.

        For example, a service that keeps its offsets in a database has dropped the record.
        """
        what = f"{{records}} {{were}} fetched, and {self._absence(record)}"
        evidence = self._evidence("missing", record, what, remedies.SEARCH_LOG, record.time_s, Harm.NONE)
        return evidence._replace(context=self._context(record))

    def _is_committed(self, record: Input) -> bool:
        return record.offset < self._committed.get(record.key, 0)

    def _absence(self, record: Input) -> str:
        if not self._output.topics or self._attempts[record.number]:
            return "no result reached the output"
        return "no Produce request with a result was seen"

    def _context(self, record: Input) -> tuple[tuple[float, str], ...]:
        """Return the first rebalance and the first process exit after an input record was fetched.

        Events more than NEARBY_S after the record's offset was committed are ignored.
        """
        until_s = self._ledger.committed_s(record.key, record.offset) + NEARBY_S
        nearby = [
            handover
            for handover in self._ledger.handovers
            if record.offset < handover.fetched.get(record.key, 0)
            and handover.time_s - (handover.killed_after_s or 0) <= until_s
        ]
        rebalances = [handover for handover in nearby if handover.occasion is Occasion.REBALANCE]
        endings = [handover for handover in nearby if handover.occasion is not Occasion.REBALANCE]
        return tuple(map(self._event, rebalances[:1] + endings[:1]))

    def _event(self, handover: Handover) -> tuple[float, str]:
        if handover.occasion is Occasion.REBALANCE:
            return handover.time_s, "the group rebalances"
        if handover.killed_after_s is not None:
            return handover.time_s, f"the application is killed, {handover.killed_after_s:g} s after SIGTERM"
        begun = [restart for restart in self._restarts if restart.began_ms / 1000 <= handover.time_s]
        if handover.occasion is Occasion.RESTART and begun:
            return begun[-1].began_ms / 1000, begun[-1].description
        return handover.time_s, "the application ends"

    def repeated(self, records: Sequence[Input]) -> Iterator[Evidence]:
        """Yield the evidence for input records that reached the output more than once.

        A restart or rebalance explains a record that was fetched but not committed at that time.
        """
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
        """Return the produced batches with a record's id, in output topics and topics that the application reads."""
        on_the_way = {*self._output.topics, *(topic for topic, _ in self._ledger.consumers.partitions)}
        return [(writes, attempt) for writes, attempt in self._attempts[record.number] if writes.topic in on_the_way]

    def _fate_of_result(self, record: Input, kind: Kind) -> Evidence | None:
        keys = ((kind, writes.topic, attempt.ended_s) for writes, attempt in self._results(record))
        return next(filter(None, map(self._of_attempts.get, keys)), None)

    def _evidence(
        self, kind: Kind, record: Input, what: str, remedy: str | None, time_s: float, harm: Harm
    ) -> Evidence:
        return self._following(Evidence(kind, what, remedy, time_s, time_s, harm=harm), kind, record, what)

    def _following(self, earlier: Evidence, kind: Kind, record: Input, what: str) -> Evidence:
        """Return a copy of the `earlier` evidence that refers to the input `record`, with the same cause and advice."""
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
