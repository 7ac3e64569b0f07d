"""Decides, after a chaos run's faults have ended, whether clients have caught up, are progressing, or have stalled.

Once the input stops, an application that is waiting for a full batch looks the same as one that hangs. So the clients
first get time to catch up by themselves. An application that is still behind then gets extra input and the same time
again. It only has to process the input that was written before the cluster recovered.

The application has caught up once it has committed that input, or the results are in its output. Output does not make
up for a failed commit. While new results arrive in the output, no consumer group counts as stalled. In a run without
input, a group has stalled if it stops with a lag of more than twice the records that it usually commits at once.

Two cases are inconclusive. First, an application may store its results only when it gets SIGTERM. This is assumed for
output outside Kafka if all results belong to input from before a SIGTERM restart. Second, a producer that is silent
after an error may have nothing to send, for example behind a filter. This is assumed if its topic has never had a
successful write, or if the same amount of input has caused no write at an earlier time.

This module does no IO.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

from pykraft.chaos import consumers
from pykraft.chaos.commits import GroupCommits, Lag
from pykraft.chaos.consumers import Behind, Bounds, PartitionName
from pykraft.chaos.evidence import Doubt, Evidence
from pykraft.chaos.ledger import Ledger
from pykraft.chaos.service import Service
from pykraft.core.image.model import TopicPartition

RESUME_S: Final = 5.0
"""How long to wait for a silent producer to resume after the faults. If it had no failure, it may simply be done."""
CATCH_UPS_MAX: Final = 5
"""Lagging consumers that still make progress get up to this multiple of `patience_s` to catch up."""


class Phase(Enum):
    """The phases of waiting for clients after all faults have ended, in the order in which they occur."""

    PRODUCERS = auto()
    """The run waits for producers to write successfully again and to end their transactions."""
    CONSUMERS = auto()
    """Consumers have to fetch and commit all records that the partitions held when this phase began."""
    DECIDED = auto()
    """The wait is over: each client has caught up, stalled or run out of time.

    New output or extra input resets the phase to CONSUMERS.
    """


class Conclusion(NamedTuple):
    """Whether the clients caught up after the faults, and the evidence about those that did not."""

    has_caught_up: bool
    evidence: list[Evidence | Doubt]


class CatchUp:
    """Tracks whether clients recover after the faults end. A client without progress for `patience_s` has stalled.

    A consumer counts as finished if it reached the log end before `first_fault_s` and has not fetched since. If the run
    writes to an `input_topic`, a producer that is silent after the faults is assumed to have no more work.
    """

    def __init__(
        self,
        ledger: Ledger,
        healed_s: float,
        patience_s: float,
        first_fault_s: float,
        input_topic: str | None,
        service: Service | None = None,
    ) -> None:
        self._ledger, self._healed_s, self._patience_s = ledger, healed_s, patience_s
        self._first_fault_s, self._input_topic = first_fault_s, input_topic
        self._service = service
        self._further_input_s = -math.inf
        self.phase = Phase.PRODUCERS
        self._wanted: dict[PartitionName, Bounds] = {}
        self._wanted_s = healed_s
        """When the wait for producers ended. `_wanted` has the offsets at that time, which consumers must reach."""
        self._failed_producers: list[Evidence] = []
        self._never_fetched: list[Evidence] = []
        self._left_open: list[Evidence] = []
        self._tested_groups: set[str] = set()
        """The lagging consumer groups that may still commit if the run writes more input records."""
        self._awaits_output = False
        self._unfetched: list[Behind] = []
        self._uncommitted: dict[str, list[Evidence | Doubt]] = {}
        self._progress: dict[str | None, tuple[list[int], float]] = {}
        """For each lagging group, its current offsets and the time at which it reached them."""
        self._slow: set[str | None] = set()
        self._retrying: list[Evidence] = []
        self._silent: list[str] = []
        self._outputs: int | None = None
        self._output_grown_s = -math.inf
        self._conclusion: Conclusion | None = None

    def on_output(self, now_s: float, inputs_found: int) -> bool:
        """Record how many input records have reached the output, and return whether the count has grown.

        Growth counts as consumer progress, even without a commit.
        """
        if has_grown := self._outputs is not None and inputs_found > self._outputs:
            self._output_grown_s = now_s
            if self.phase is Phase.DECIDED:
                self.phase = Phase.CONSUMERS
        self._outputs = max(inputs_found, self._outputs or 0)
        return has_grown

    def offer_further_input(self, now_s: float) -> None:
        """Start a second wait with extra input, for clients that may be idle only because the input has stopped.

        Does nothing while a consumer is still making progress. The caller then writes input records until `advance`
        returns DECIDED.
        """
        if not self._slow:
            self._further_input_s = now_s
            self.phase = Phase.CONSUMERS

    @property
    def _tested_service(self) -> Service | None:
        """The application's progress tracker once `offer_further_input` has extended the wait, else None."""
        return self._service if self._further_input_s > -math.inf else None

    def advance(
        self,
        now_s: float,
        topic_ids: dict[str, bytes],
        stored: Mapping[str, Mapping[tuple[str, int], int]],
        count_from: Callable[[TopicPartition, int], int],
    ) -> Phase:
        """Check how far the clients have caught up after the faults, and return the current phase.

        `stored` has each group's committed offsets. `count_from` counts a partition's committed records from an offset
        on.
        """
        self._follow_failures(now_s, topic_ids)
        if self.phase is Phase.PRODUCERS and not self._waits_for_producers(now_s):
            self.phase = Phase.CONSUMERS
            self._wanted = self._ledger.read_bounds(topic_ids)
            self._wanted_s = now_s
        if self.phase is Phase.CONSUMERS:
            self._follow_consumers(now_s, self._wanted, stored, count_from)
            self._follow_output(now_s)
            if not self._waits_for_consumers(now_s):
                self.phase = Phase.DECIDED
        return self.phase

    def _waits_for_producers(self, now_s: float) -> bool:
        waited_s = now_s - self._healed_s
        may_resume = (bool(self._silent) or self._ledger.producers.may_retry(now_s)) and waited_s < RESUME_S
        return (bool(self._retrying) or may_resume) and waited_s < self._patience_s

    def _waits_for_consumers(self, now_s: float) -> bool:
        may_resume = bool(self._progress) and now_s - self._wanted_s < RESUME_S
        is_under_way = bool(self._retrying or self._slow or self._awaits_output)
        has_time = now_s - max(self._wanted_s, self._further_input_s) < CATCH_UPS_MAX * self._patience_s
        return may_resume or (is_under_way and has_time)

    def _follow_failures(self, now_s: float, topic_ids: dict[str, bytes]) -> None:
        def recent(failures: list[Evidence], since_s: float) -> list[Evidence]:
            return [failure for failure in failures if now_s - max(failure.from_s, since_s) < self._patience_s]

        ledger, healed_s, tested = self._ledger, self._healed_s, self._tested_service
        has_input = self._input_topic is not None
        may_lack_work = has_input if tested is None else tested.is_output_complete
        filled = ledger.filled_topics(topic_ids).union(filter(None, [self._input_topic]))
        self._failed_producers = list(ledger.producers.stalled(healed_s, topic_ids, may_lack_work=may_lack_work))
        self._never_fetched = list(ledger.consumers.never_fetched(filled))
        if self._service:
            self._never_fetched += self._service.left_out_by_groups()
        if tested is None:  # Keep reporting a transaction that ends only after extra input: it blocked consumers.
            self._left_open = ledger.left_open(healed_s)
        self._retrying = [
            *recent(self._failed_producers, max(healed_s, self._further_input_s)),
            *recent(self._never_fetched + self._left_open, healed_s),
        ]
        self._silent = [] if has_input else ledger.producers.silent(healed_s)

    def _follow_output(self, now_s: float) -> None:
        if (tested := self._tested_service) is not None:
            idle_s = now_s - max(self._further_input_s, self._output_grown_s)
            self._awaits_output = idle_s < self._patience_s and bool(tested.awaited_in_output())

    @property
    def _found(self) -> list[Evidence | Doubt]:
        """The stalls, open transactions and inconclusive cases (`Doubt`) as of the last call of `advance`."""
        return [
            *(self._stalled_producer(failure) for failure in self._failed_producers if failure not in self._retrying),
            *(failure for failure in self._never_fetched + self._left_open if failure not in self._retrying),
            *self._stalled_consumers(self._wanted),
            *(Doubt(("stalled",), f"client {failing.client!r} was still retrying") for failing in self._retrying),
        ]

    def _stalled_producer(self, failure: Evidence) -> Evidence | Doubt:
        tested = self._tested_service
        if tested is None or tested.had_further_work(failure, self._further_input_s):
            return failure
        reason = "has not written since a failure, but further input may have given it no work, as behind a filter"
        return Doubt(("stalled",), f"producer {failure.client!r} {reason}")

    @property
    def _has_one_consumer(self) -> bool:
        """Whether the application has exactly one consumer group, or exactly one consumer without a group."""
        return len(self._ledger.consumers.commits) + len(self._ledger.consumers.without_commits()) == 1

    def _owed(self, group: GroupCommits, lags: list[Lag]) -> list[Lag]:
        """Drop from a group's `lags` the partitions whose uncommitted records are known to have reached the output.

        Nothing is dropped after a failed commit, before extra input is offered, or if there are several consumer groups
        or standalone consumers.
        """
        tested = self._tested_service
        if tested is None or group.failed_s or not self._has_one_consumer:
            return lags
        return [lag for lag in lags if not tested.is_in_output(lag)]

    def _follow_consumers(
        self,
        now_s: float,
        wanted: Mapping[PartitionName, Bounds],
        stored: Mapping[str, Mapping[tuple[str, int], int]],
        count_from: Callable[[TopicPartition, int], int],
    ) -> None:
        known, offsets = self._ledger.consumers, defaultdict[str | None, list[int]](list)
        ends = {TopicPartition(each.topic_id, name[1]): each.stable for name, each in wanted.items()}
        behind = known.behind(wanted, self._first_fault_s)
        self._unfetched = [
            e for e in behind if not e.may_be_done or e.fetched_s > max(self._healed_s, now_s - RESUME_S)
        ]
        for each in self._unfetched:
            offsets[each.group].append(each.offset)
        self._uncommitted, self._tested_groups = {}, set()
        tested = self._tested_service
        for group in known.committing():
            group.adopt(stored.get(group.name, {}), now_s)
            if lags := self._owed(group, group.lags(ends, count_from)):
                has_fetched_all = group.name not in offsets
                is_tested = has_fetched_all and any(tested and tested.is_fed_by_input(lag.topic) for lag in lags)
                if is_tested:
                    self._tested_groups.add(group.name)
                self._uncommitted[group.name] = list(group.stalled(lags, had_further_input=is_tested))
                offsets[group.name] += [lag.offset for lag in lags]
        before, self._progress = self._progress, {}
        for name, places in offsets.items():
            self._progress[name] = before[name] if name in before and before[name][0] == places else (places, now_s)
        idle_s = {name: now_s - max(since_s, self._output_grown_s) for name, (_, since_s) in self._progress.items()}
        self._slow = {name for name, each_s in idle_s.items() if each_s < self._patience_s}
        if now_s - self._further_input_s < self._patience_s:
            self._slow.update(self._tested_groups)

    def _stalled_consumers(self, wanted: Mapping[PartitionName, Bounds]) -> Iterator[Evidence | Doubt]:
        stuck = [(wanted[each.name], each) for each in self._unfetched if each.group not in self._slow]
        unread = self._ledger.of_records((at.topic_id, consumers.stalled(each, at.start)) for at, each in stuck)
        yield from unread
        for name, stalls in self._uncommitted.items():
            if name not in self._slow and all(each.group != name for each in unread):
                yield from self._unless_habit(stalls, self._ledger.consumers.commits[name])
        if (tested := self._tested_service) is not None and not self._awaits_output:
            yield from self._unless_habit(list(tested.stalls_in_output()))

    def _unless_habit(
        self, stalls: Sequence[Evidence | Doubt], group: GroupCommits | None = None
    ) -> Sequence[Evidence | Doubt]:
        """Return `stalls`, or a `Doubt` if the application pauses this long even without faults."""
        return (self._habits(group) or stalls) if stalls else stalls

    def _habits(self, group: GroupCommits | None) -> list[Doubt]:
        """Return a `Doubt` (an inconclusive stall check) in a list if long silences are normal for the application.

        They are if it stores results only at shutdown, or if `group` has paused beyond the stall timeout without a
        fault. Otherwise the list is empty.
        """
        service = self._service
        if service is None:
            return []
        if service.works_only_at_its_end:
            return [Doubt(("stalled",), "the application stores its results only when it ends")]
        if group and (pause_s := service.longest_own_pause_s(group)) > self._patience_s:
            reason = f"has paused for {pause_s:.0f} s without a fault, so its commits are rarer than --catch-up"
            return [Doubt(("stalled",), f"group {group.name!r} {reason}: raise that")]
        return []

    @property
    def has_caught_up(self) -> bool:
        """Whether no client is stalled or still catching up."""
        is_behind = self._slow or self._tested_groups or self._awaits_output
        return not is_behind and not any(isinstance(each, Evidence) for each in self._found)

    def conclude(self) -> Conclusion:
        """Return whether the clients have caught up, with the evidence. Later calls return the first result.

        Call this before the application is stopped, so that a flush or a commit at SIGTERM cannot hide a stall.
        """
        if self._conclusion is None:
            is_output_complete = self._service is not None and self._service.is_output_complete
            evidence = list(self.evidence(is_output_complete=is_output_complete))
            self._conclusion = Conclusion(self.has_caught_up, evidence)
        return self._conclusion

    def evidence(self, *, is_output_complete: bool) -> Iterator[Evidence | Doubt]:
        """Yield `Evidence` for stalled clients and open transactions, and a `Doubt` for inconclusive cases.

        If all input has reached the output and there is a single group or standalone consumer, missing commits and
        inconclusive cases are reported only if a commit has failed.
        """
        commits, uncommitting = self._ledger.consumers.commits, self._ledger.consumers.without_commits()
        if is_output_complete and self._has_one_consumer:
            has_failed = any(each.failed_s for each in commits.values())
            yield from (e for e in self._found if isinstance(e, Evidence) and (has_failed or e.api != "OffsetCommit"))
            if has_failed:
                for name in self._uncommitted:
                    yield from self._habits(commits[name])
            return
        yield from self._found
        for each in sorted("a reader without a group" if name is None else f"group {name!r}" for name in self._slow):
            yield Doubt(("stalled",), f"{each} advanced, but had not caught up when the run ended")
        for client in self._silent:
            reason = (
                f"producer {client!r} sent nothing after the faults ended: see in its log whether it was done or stuck"
            )
            yield Doubt(("stalled", "abandoned"), reason)
        for each in uncommitting:
            yield Doubt(("stalled",), f"{each} commits no offsets, and its fetches do not show that it works")
