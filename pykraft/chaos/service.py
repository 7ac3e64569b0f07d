"""Measures the progress of the application under test by comparing its input and its output; no IO."""

import math
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import pairwise

from pykraft.chaos import remedies
from pykraft.chaos.causes import Cause
from pykraft.chaos.commits import GroupCommits, Lag
from pykraft.chaos.evidence import Doubt, Evidence
from pykraft.chaos.harms import Harm
from pykraft.chaos.input_and_output import ReadOutput, WrittenInput
from pykraft.chaos.ledger import Ledger
from pykraft.chaos.tokens import Input


class Service:
    """Reports the progress of an application that consumes the run's input, from its requests and its latest output."""

    def __init__(
        self, ledger: Ledger, written: WrittenInput, output: ReadOutput | None, faults: Sequence[Cause] = ()
    ) -> None:
        self._faults = [fault for fault in faults if fault.took_effect]
        self._ledger = ledger
        self._input = written
        self._output = output

    @property
    def is_output_complete(self) -> bool:
        """Whether the output is known and covers every input record written before the faults ended."""
        return self._output is not None and self._output.is_complete

    def is_fed_by_input(self, topic: str) -> bool:
        """Return whether a topic is the input topic or one that the application writes to."""
        return topic == self._input.topic or topic in self._ledger.consumers.written

    def is_in_output(self, lag: Lag) -> bool:
        """Return whether the application has output results for all records after a partition's committed offset."""
        if self._output is None or lag.topic != self._input.topic:
            return self.is_output_complete
        return not any(record.key == lag.key and record.offset >= lag.offset for record in self._output.absent)

    def awaited_in_output(self) -> list[Input]:
        """Return the input records that were fetched but are not in the output yet.

        Only partitions without a committed offset are considered.
        """
        if self._output is None or self._output.failure:
            return []
        consumers = self._ledger.consumers
        committed = consumers.committed_offsets()
        uncommitted = (record for record in self._output.absent if record.key not in committed)
        return [record for record in uncommitted if consumers.was_sent(record.key, record.offset)]

    def stalls_in_output(self) -> Iterator[Evidence]:
        """Yield stall evidence for input records that were fetched but have no result in the output.

        A partition counts as stalled only if the extra input written to it after the faults has no result either.
        """
        output = self._output
        if output is None or not output.inputs_with(1) or self._ledger.shrunk_topics.intersection(output.topics):
            return
        tested = {record.key for record in self._input.further}
        working = {record.key for record in self._input.further if output.tally.copies[record.number]}
        stuck = [record for record in self.awaited_in_output() if record.key in tested - working]
        for record in stuck:
            yield Evidence(
                kind="stalled",
                what="{records} {were} fetched, and no result reached the output, not even for further input",
                advice=remedies.GO_ON,
                from_s=stuck[0].time_s,
                until_s=stuck[0].time_s,
                topic=self._input.topic,
                partition=record.key.partition,
                start=record.offset,
                records=1,
                token=self._input.tokens.text(record.number),
            )

    def longest_own_pause_s(self, group: GroupCommits) -> float:
        """Return the longest time between two commits of a group during which no fault was in effect."""
        pauses = (pause for pause in pairwise(group.advanced_s) if not _overlaps(self._faults, *pause))
        return max((until_s - from_s for from_s, until_s in pauses), default=0)

    @property
    def works_only_at_its_end(self) -> bool:
        """Whether the application has committed offsets or written results only while shutting down on SIGTERM.

        For a result outside Kafka the time of the write is unknown. It is assumed to have been written during a
        shutdown if any SIGTERM restart followed its input record.
        """
        restarts = [
            fault
            for fault in self._faults
            if fault.harms & Harm.ENDS_APPLICATION and fault.options.get("signal") == "SIGTERM"
        ]
        times_s = [time_s for group in self._ledger.consumers.commits.values() for time_s in group.advanced_s]
        times_s += [attempt.arrived_s for writes in self._ledger.writes.values() for attempt in writes.attempts]
        periods = [(time_s, time_s) for time_s in times_s]
        if self._output is not None and not self._output.topics:
            inputs = (*self._input.acknowledged, *self._input.further)
            periods += [(record.time_s, math.inf) for record in inputs if self._output.tally.copies[record.number]]
        return bool(periods) and all(_overlaps(restarts, *period) for period in periods)

    def left_out_by_groups(self) -> Iterator[Evidence]:
        """Yield evidence of a stall for each input partition that a subscribed group has never fetched."""
        return self._ledger.consumers.left_out(self._input.topic, self._input.initial_partitions)

    def unread_partitions(self, *, may_stall: bool) -> Iterator[Doubt]:
        """Yield a `Doubt` (an inconclusive stall check) for each input partition that no consumer has tried to fetch.

        With manual assignment, a consumer that hangs looks the same as one that omits a partition on purpose.
        """
        topic = self._input.topic
        initial = range(self._input.initial_partitions)
        filled = {record.key.partition for record in self._input.acknowledged}
        fetched = {partition for name, partition in self._ledger.consumers.partitions if name == topic}
        for partition in sorted(filled.union(initial) - fetched):
            reason = f"no consumer has ever fetched from {topic}-{partition}"
            if partition in filled and partition in initial and not may_stall:
                yield Doubt(("stalled",), f"{reason}; if that is intended, use --allow stalled", voids_run=True)
            else:
                yield Doubt(("stalled",), reason)

    def had_further_work(self, failure: Evidence, since_s: float) -> bool:
        """Return whether a failed producer should have had more to write after extra input began at `since_s`.

        True if a write to its topic has failed since then. Otherwise, if no write has ever succeeded, true unless
        `failure` is about a Produce request. In all other cases, true if there are more extra input records than ever
        arrived between two writes to the topic.
        """
        partitions = (writes for writes in self._ledger.writes.values() if failure.topic in (None, writes.topic))
        attempts = [attempt for writes in partitions for attempt in writes.attempts]
        if any(attempt.error and attempt.arrived_s > since_s for attempt in attempts):
            return True
        if all(attempt.error for attempt in attempts):
            return failure.api != "Produce"  # A write may be given up, but no producer works without its other steps.
        input_times_s = sorted(record.time_s for record in self._input.acknowledged)
        inputs_before = sorted(bisect_right(input_times_s, attempt.arrived_s) for attempt in attempts)
        longest_gap = max(later - earlier for earlier, later in pairwise([0, *inputs_before]))
        return len(self._input.further) > longest_gap


def _overlaps(faults: Sequence[Cause], from_s: float, until_s: float) -> bool:
    """Return whether any of the faults was active at some point between `from_s` and `until_s`."""
    return any(
        fault.began_ms <= until_s * 1000 and from_s * 1000 <= (math.inf if fault.ended_ms is None else fault.ended_ms)
        for fault in faults
    )
