"""Follows the offsets that consumer groups commit; no IO.

A client may fetch in the background long after its application has died, and consumers may share a client id. Only its
commits show that a group gets its work done.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from statistics import median_low
from typing import Final, NamedTuple

from pykraft.chaos.evidence import Doubt, Evidence
from pykraft.image.model import TopicPartition

STEPS_KEPT_MAX: Final = 64
STEPS_BEHIND_MAX: Final = 2
"""A group that commits after a number of records may be this many of its usual steps behind: one commit may fail."""
_ADVICE: Final = "keep polling and committing after errors, and end the process when its consumer thread dies"
_OWN_PARTITIONS: Final = "commit only the offsets of partitions that the consumer still owns"


@dataclass(slots=True)
class _Committed:
    """A group's offset in one partition, and the sizes of its latest advances."""

    topic: str
    offset: int
    steps: deque[int] = field(default_factory=lambda: deque(maxlen=STEPS_KEPT_MAX))
    moved_back_from: int | None = None
    """The offset before a commit of a lower one, unless the group has advanced since."""


class Lag(NamedTuple):
    """A partition in which a group has not committed `records` records from `offset` on."""

    topic: str
    key: TopicPartition
    offset: int
    records: int


class GroupCommits:
    """The commits of one group. `failed_s` is the time of the first failed commit since the last advance."""

    def __init__(self, name: str, client: str, now_s: float) -> None:
        self.name, self.client = name, client
        self.failed_s: float | None = None
        self._moved_s, self._interval_s = now_s, 0.0
        self._partitions: dict[TopicPartition, _Committed] = {}

    @property
    def advances(self) -> int:
        """How often the group has advanced in its busiest partition, up to STEPS_KEPT_MAX."""
        return max((len(each.steps) for each in self._partitions.values()), default=0)

    @property
    def offsets(self) -> dict[TopicPartition, int]:
        """The offsets from which the group would go on."""
        return {key: each.offset for key, each in self._partitions.items()}

    @property
    def topics(self) -> set[str]:
        """The topics for which the group has tried to commit."""
        return {each.topic for each in self._partitions.values()}

    def expect(self, topic: str, key: TopicPartition, start: int) -> None:
        """Note a partition that the group reads from `start` on, unless the partition is known."""
        self._partitions.setdefault(key, _Committed(topic, start))

    def begin_again(self, key: TopicPartition, offset: int) -> None:
        """Note that the group begins a partition without a commit at a later offset."""
        if key in self._partitions:
            self._partitions[key].offset = offset

    def add(self, key: TopicPartition, offset: int, now_s: float) -> bool:
        """Note an accepted commit for an expected partition, and return whether it is an advance."""
        known = self._partitions[key]
        step, known.offset = offset - known.offset, offset
        if step < 0:
            known.moved_back_from = offset - step
        elif step > 0:
            known.moved_back_from = None
            known.steps.append(step)
            self._interval_s = max(self._interval_s, now_s - self._moved_s)
            self._moved_s, self.failed_s = now_s, None
        return step > 0

    def adopt(self, stored: Mapping[tuple[str, int], int], now_s: float) -> None:
        """Take over the coordinator's offsets, since a commit whose response was lost may have taken effect."""
        for key, each in self._partitions.items():
            if (offset := stored.get((each.topic, key.partition), -1)) > each.offset:
                self.add(key, offset, now_s)

    def lags(self, wanted: Mapping[TopicPartition, int], count: Callable[[TopicPartition, int], int]) -> list[Lag]:
        """Return the partitions with uncommitted records before the `wanted` offsets. `count` returns the number of
        records that a consumer has to read from an offset on."""
        return [
            Lag(each.topic, key, each.offset, records)
            for key, each in self._partitions.items()
            if each.offset < wanted.get(key, 0) and (records := count(key, each.offset)) > count(key, wanted[key])
        ]

    def stalled(self, lags: list[Lag]) -> Iterator[Evidence | Doubt]:
        """Yield the verdict on lags that have stopped shrinking."""
        usual = sum(median_low(each.steps or [1]) for each in self._partitions.values())
        if (records := sum(each.records for each in lags)) <= STEPS_BEHIND_MAX * usual:
            reason = f"group {self.name!r} left its last {records:,} record(s) uncommitted, which may be its habit"
            yield Doubt(("stalled",), reason)
            return
        times = self.failed_s or self._moved_s, self.failed_s or self._moved_s + max(1, self._interval_s)
        for each in lags:
            if (before := self._partitions[each.key].moved_back_from) is None:
                event, advice = f"its commits stopped at offset {each.offset}", _ADVICE
            else:
                event, advice = f"a commit moved its offset back from {before} to {each.offset}", _OWN_PARTITIONS
            what = f"{event}, with {{records}} still to do after the healing"
            yield Evidence(
                "stalled", what, advice, *times, self.client, self.name, each.topic, each.key.partition,
                records=each.records, api="OffsetCommit",
            )  # fmt: skip
