"""Decides after the healing whether clients have caught up, are on their way, or have stalled; no IO."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import Final

from pykraft.chaos import consumers
from pykraft.chaos.consumers import Behind, Bounds, PartitionName
from pykraft.chaos.evidence import Doubt, Evidence
from pykraft.chaos.ledger import Ledger
from pykraft.chaos.tokens import Input
from pykraft.image.model import TopicPartition

RESUME_S: Final = 5.0
"""How long a healed cluster waits for a producer that has no failure; it may have nothing more to send."""
CATCH_UPS_MAX: Final = 5
"""Consumers that are behind and advance get this many times the patience."""


class Phase(Enum):
    """The clients for which a healed cluster waits. The phases follow each other in this order."""

    PRODUCERS = auto()
    """Producers have to succeed again and end their transactions."""
    CONSUMERS = auto()
    """Consumers have to fetch, and groups to commit, what the partitions held when this phase began."""
    DECIDED = auto()
    """Each client has caught up, has stalled, or has run out of time. New output leads back to CONSUMERS."""


class CatchUp:
    """Takes the clients through the phases. A client that does not advance for `patience_s` has stalled.

    A reader that was at the end before `first_fault_s` and has not fetched since is done. With an `input_topic`, a
    producer that is silent after the healing has run out of work. So may one whose write has failed at the end of
    the `inputs`.
    """

    def __init__(
        self,
        ledger: Ledger,
        healed_s: float,
        patience_s: float,
        first_fault_s: float,
        input_topic: str | None,
        inputs: Sequence[Input] = (),
    ) -> None:
        self._ledger, self._healed_s, self._patience_s = ledger, healed_s, patience_s
        self._first_fault_s, self._input_topic = first_fault_s, input_topic
        by_offset = sorted(inputs, key=lambda record: record.offset)
        self._last_tokens = set({record.key: record.number for record in by_offset}.values())
        self._input_ended_s = max((record.time_s for record in inputs), default=math.inf)
        self.phase = Phase.PRODUCERS
        self._wanted: dict[PartitionName, Bounds] = {}
        self._wanted_s = healed_s
        """These two are the offsets and the time at the end of the phase PRODUCERS."""
        self._failing: list[Evidence] = []
        self._idle_after_failure: list[str] = []
        self._given_up: list[Evidence] = []
        self._unfetched: list[Behind] = []
        self._uncommitted: dict[str, list[Evidence | Doubt]] = {}
        self._progress: dict[str | None, tuple[list[int], float]] = {}
        """By group, the offsets at which it is behind, and the time since which it is there."""
        self._slow: set[str | None] = set()
        self._retrying: list[Evidence] = []
        self._silent: list[str] = []
        self._outputs: int | None = None
        self._output_grown_s = -math.inf

    def on_output(self, now_s: float, inputs_found: int) -> bool:
        """Return whether the output has more inputs than before. Then consumers advance, even without a commit."""
        if has_grown := self._outputs is not None and inputs_found > self._outputs:
            self._output_grown_s = now_s
            if self.phase is Phase.DECIDED:
                self.phase = Phase.CONSUMERS
        self._outputs = max(inputs_found, self._outputs or 0)
        return has_grown

    def advance(
        self,
        now_s: float,
        topic_ids: dict[str, bytes],
        stored: Mapping[str, Mapping[tuple[str, int], int]],
        count_from: Callable[[TopicPartition, int], int],
    ) -> Phase:
        """Look at the clients, and return the phase that they have reached. `stored` has the offsets that the
        coordinators hold, by group. `count_from` counts a partition's committed records from an offset on."""
        self._follow_failures(now_s, topic_ids)
        if self.phase is Phase.PRODUCERS and not self._waits_for_producers(now_s):
            self.phase = Phase.CONSUMERS
            self._wanted = self._ledger.read_bounds(topic_ids)
            self._wanted_s = now_s
        if self.phase is Phase.CONSUMERS:
            self._follow_consumers(now_s, self._wanted, stored, count_from)
            if not self._waits_for_consumers(now_s):
                self.phase = Phase.DECIDED
        return self.phase

    def _waits_for_producers(self, now_s: float) -> bool:
        waited_s = now_s - self._healed_s
        may_resume = bool(self._silent) and waited_s < RESUME_S
        return (bool(self._retrying) or may_resume) and waited_s < self._patience_s

    def _waits_for_consumers(self, now_s: float) -> bool:
        waited_s = now_s - self._wanted_s
        may_resume = bool(self._progress) and waited_s < RESUME_S
        is_under_way = bool(self._retrying or self._slow) and waited_s < CATCH_UPS_MAX * self._patience_s
        return may_resume or is_under_way

    def _follow_failures(self, now_s: float, topic_ids: dict[str, bytes]) -> None:
        ledger, healed_s = self._ledger, self._healed_s
        has_input = self._input_topic is not None
        filled = ledger.filled_topics(topic_ids).union(filter(None, [self._input_topic]))
        self._failing = [
            *ledger.producers.stalled(healed_s, topic_ids, has_input=has_input),
            *ledger.consumers.never_fetched(filled),
            *ledger.left_open(healed_s),
        ]
        self._retrying = [
            failure for failure in self._failing if now_s - max(failure.from_s, healed_s) < self._patience_s
        ]
        self._silent = [] if has_input else ledger.producers.silent(healed_s)
        self._idle_after_failure = ledger.producers.idle_after_failure(healed_s, topic_ids) if has_input else []
        self._given_up = list(ledger.producers.given_up(healed_s, topic_ids, self._input_ended_s))

    def _was_sent_last_results(self, topic: str | None) -> bool:
        """Return whether the Produce requests for a topic had the token of the last record of each input partition."""
        partitions = (writes for writes in self._ledger.writes.values() if writes.topic == topic)
        sent = (token for writes in partitions for attempt in writes.attempts for token in attempt.tokens)
        return self._last_tokens.issubset(sent)

    @property
    def _found(self) -> list[Evidence | Doubt]:
        """The verdict on the last look, given the contents of the partitions in the ledger."""
        out_of_work = [failing for failing in self._given_up if self._was_sent_last_results(failing.topic)]
        ended = [failing for failing in self._failing if failing not in self._retrying]
        return [
            *(_done_or_stuck(failing) if failing in out_of_work else failing for failing in ended),
            *self._stalled_consumers(self._wanted),
            *(Doubt(("stalled",), f"client {failing.client!r} was still retrying") for failing in self._retrying),
        ]

    def _follow_consumers(
        self,
        now_s: float,
        wanted: Mapping[PartitionName, Bounds],
        stored: Mapping[str, Mapping[tuple[str, int], int]],
        count_from: Callable[[TopicPartition, int], int],
    ) -> None:
        known, offsets = self._ledger.consumers, defaultdict[str | None, list[int]](list)
        ends = {TopicPartition(each.topic_id, name[1]): each.stable for name, each in wanted.items()}
        self._uncommitted = {}
        for group in known.committing():
            group.adopt(stored.get(group.name, {}), now_s)
            if lags := group.lags(ends, count_from):
                self._uncommitted[group.name] = list(group.stalled(lags))
                offsets[group.name] += [each.offset for each in lags]
        behind = known.behind(wanted, self._first_fault_s)
        self._unfetched = [
            e for e in behind if not e.may_be_done or e.fetched_s > max(self._healed_s, now_s - RESUME_S)
        ]
        for each in self._unfetched:
            offsets[each.group].append(each.offset)
        before, self._progress = self._progress, {}
        for name, places in offsets.items():
            self._progress[name] = before[name] if name in before and before[name][0] == places else (places, now_s)
        idle_s = {name: now_s - max(since_s, self._output_grown_s) for name, (_, since_s) in self._progress.items()}
        self._slow = {name for name, each_s in idle_s.items() if each_s < self._patience_s}

    def _stalled_consumers(self, wanted: Mapping[PartitionName, Bounds]) -> Iterator[Evidence | Doubt]:
        stuck = [(wanted[each.name], each) for each in self._unfetched if each.group not in self._slow]
        unread = self._ledger.of_records((at.topic_id, consumers.stalled(each, at.start)) for at, each in stuck)
        yield from unread
        for name, stalls in self._uncommitted.items():
            if name not in self._slow and all(each.group != name for each in unread):
                yield from stalls

    @property
    def has_caught_up(self) -> bool:
        """Whether no client is stalled or on its way."""
        return not self._slow and not any(isinstance(each, Evidence) for each in self._found)

    def evidence(self, *, is_output_complete: bool) -> Iterator[Evidence | Doubt]:
        """Yield the stalls, the open transactions and the doubts. With one group and a complete output, missing
        commits count as a stall only if a commit has failed."""
        commits, uncommitting = self._ledger.consumers.commits, self._ledger.consumers.without_commits()
        if is_output_complete and len(commits) + len(uncommitting) == 1:
            has_failed = any(each.failed_s for each in commits.values())
            yield from (e for e in self._found if isinstance(e, Evidence) and (has_failed or e.api != "OffsetCommit"))
            return
        yield from self._found
        for each in sorted("a reader without a group" if name is None else f"group {name!r}" for name in self._slow):
            yield Doubt(("stalled",), f"{each} advanced, but had not caught up when the run ended")
        for client in self._silent:
            reason = (
                f"producer {client!r} sent nothing after the faults ended: see in its log whether it was done or stuck"
            )
            yield Doubt(("stalled", "abandoned"), reason)
        for client in () if is_output_complete else self._idle_after_failure:
            reason = f"producer {client!r} failed, and no successor has written since: it had no work left, or is stuck"
            yield Doubt(("stalled",), reason)
        for each in uncommitting:
            yield Doubt(("stalled",), f"{each} commits no offsets, and its fetches do not show that it works")


def _done_or_stuck(failure: Evidence) -> Doubt:
    reason = f"producer {failure.client!r} failed at the end of the input: it had no work left, or is stuck"
    return Doubt(("stalled",), reason)
