"""Tracks the offsets that consumer groups commit during a chaos run. Does no IO.

Commits show that a group makes progress, but fetches do not. A client may fetch in the background long after its
application has died, and consumers may share a client id.
"""

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from statistics import median_high, median_low
from typing import Final, NamedTuple

from pykraft.chaos.evidence import Doubt, Evidence
from pykraft.core.image.model import TopicPartition

STEPS_KEPT_MAX: Final = 64
TIMES_KEPT_MAX: Final = 100_000
STEPS_BEHIND_MAX: Final = 2
"""A group's tolerated lag, as a multiple of its usual records per commit. It allows for one failed commit."""
_ADVICE: Final = "keep polling and committing after errors, and end the process when its consumer thread dies"
_OWN_PARTITIONS: Final = "commit only the offsets of partitions that the consumer still owns"


@dataclass(slots=True)
class _Committed:
    """A group's committed offset in one partition. `steps` has the amounts by which recent commits raised it."""

    topic: str
    offset: int
    steps: deque[int] = field(default_factory=lambda: deque(maxlen=STEPS_KEPT_MAX))
    moved_back_from: int | None = None
    """The previous offset if a commit moved the offset backwards; None once the group has advanced again."""


class Lag(NamedTuple):
    """The `records` that a group has not committed in a partition, starting at `offset`.

    The last `further` of these records were written after the faults had ended.
    """

    topic: str
    key: TopicPartition
    offset: int
    records: int
    further: int


class GroupCommits:
    """Tracks the offset commits of one consumer group.

    `failed_s` is the time of the first failed commit since a committed offset last increased.
    """

    def __init__(self, name: str, client: str, now_s: float) -> None:
        self.name, self.client = name, client
        self.failed_s: float | None = None
        self.advanced_s: deque[float] = deque(maxlen=TIMES_KEPT_MAX)
        """The times at which the group committed a higher offset."""
        self._moved_s, self._interval_s = now_s, 0.0
        self._partitions: dict[TopicPartition, _Committed] = {}

    @property
    def advances(self) -> int:
        """The largest number of times that one partition's committed offset has advanced, up to STEPS_KEPT_MAX."""
        return max((len(each.steps) for each in self._partitions.values()), default=0)

    @property
    def offsets(self) -> dict[TopicPartition, int]:
        """The offset at which the group would resume each partition."""
        return {key: each.offset for key, each in self._partitions.items()}

    @property
    def topics(self) -> set[str]:
        """The topics for which the group has tried to commit."""
        return {each.topic for each in self._partitions.values()}

    def expect(self, topic: str, key: TopicPartition, start: int) -> None:
        """Start tracking a partition that the group reads from offset `start`, unless it is already tracked."""
        self._partitions.setdefault(key, _Committed(topic, start))

    def begin_again(self, key: TopicPartition, offset: int) -> None:
        """Record that the group, having no committed offset for a partition, has reset its position to `offset`."""
        if key in self._partitions:
            self._partitions[key].offset = offset

    def add(self, key: TopicPartition, offset: int, now_s: float) -> bool:
        """Record an accepted commit for a partition known from `expect`, and return whether the
        offset has increased.
        """
        known = self._partitions[key]
        step, known.offset = offset - known.offset, offset
        if step < 0:
            known.moved_back_from = offset - step
        elif step > 0:
            known.moved_back_from = None
            known.steps.append(step)
            self.advanced_s.append(now_s)
            self._interval_s = max(self._interval_s, now_s - self._moved_s)
            self._moved_s, self.failed_s = now_s, None
        return step > 0

    def adopt(self, stored: Mapping[tuple[str, int], int], now_s: float) -> None:
        """Advance the offsets to those `stored` at the coordinator. A commit may succeed but lose its response."""
        for key, each in self._partitions.items():
            if (offset := stored.get((each.topic, key.partition), -1)) > each.offset:
                self.add(key, offset, now_s)

    def lags(self, wanted: Mapping[TopicPartition, int], count: Callable[[TopicPartition, int], int]) -> list[Lag]:
        """Return a `Lag` for each partition in which the group has not committed all records before `wanted`.

        `count(partition, offset)` returns the number of consumable records from that offset on.
        """
        behind = (
            Lag(known.topic, key, known.offset, count(key, known.offset), count(key, wanted[key]))
            for key, known in self._partitions.items()
            if known.offset < wanted.get(key, 0)
        )
        return [lag for lag in behind if lag.records > lag.further]

    def _got_a_batch(self, lags: list[Lag]) -> bool:
        """Return whether enough extra input has arrived since the faults that the group should have committed again.

        The threshold is the group's median number of records per commit in the lagging partitions. Input arrives at a
        constant rate, so this also covers the usual interval of a group that commits on a timer.
        """
        all_steps = [step for known in self._partitions.values() for step in known.steps]
        batch = sum(median_high(self._partitions[lag.key].steps or all_steps or [1]) for lag in lags)
        return sum(lag.further for lag in lags) >= batch

    def stalled(self, lags: list[Lag], *, had_further_input: bool) -> Iterator[Evidence | Doubt]:
        """Yield `Evidence` of a stall for `lags` that have stopped shrinking.

        If the lag is small enough to be normal for this group, yield a `Doubt` (an inconclusive result) instead.
        """
        has_ignored_a_batch = had_further_input and self._got_a_batch(lags)
        if had_further_input:
            lags = [lag._replace(records=lag.records - lag.further) for lag in lags]
        records = sum(lag.records for lag in lags)
        usual = sum(median_low(known.steps or [1]) for known in self._partitions.values())
        if records <= STEPS_BEHIND_MAX * usual and not has_ignored_a_batch:
            why = (
                "and its commits are rarer than --catch-up: raise that"
                if had_further_input
                else "which may be its habit"
            )
            yield Doubt(("stalled",), f"group {self.name!r} left its last {records:,} record(s) uncommitted, {why}")
            return
        times = self.failed_s or self._moved_s, self.failed_s or self._moved_s + max(1, self._interval_s)
        for lag in lags:
            if (before := self._partitions[lag.key].moved_back_from) is None:
                event, advice = f"its commits stopped at offset {lag.offset}", _ADVICE
            else:
                event, advice = f"a commit moved its offset back from {before} to {lag.offset}", _OWN_PARTITIONS
            what = f"{event}, with {{records}} still to do after the healing"
            yield Evidence(
                "stalled",
                what,
                advice,
                *times,
                self.client,
                self.name,
                lag.topic,
                lag.key.partition,
                records=lag.records,
                api="OffsetCommit",
            )
