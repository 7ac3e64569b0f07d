"""Finds the periods in which a recorded cluster's partitions rejected reads or writes. Does no IO."""

from bisect import bisect_left, bisect_right
from enum import Enum, auto
from itertools import accumulate

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, PartitionRegistration
from pykraft.toolkit.log.diagnosis.min_isr import MinIsrSettings

type Partition = tuple[str, int]


class _Rejects(Enum):
    READS = auto()
    WRITES = auto()


class OutageTracker:
    """Follows the partitions from an image on, which is the state at `start_ms`."""

    def __init__(self, image: MetadataImage, start_ms: int) -> None:
        self._min_isr = MinIsrSettings(1)
        self._open: dict[tuple[Partition, _Rejects], int | None] = {}
        """The time at which each present outage began, or None if that was before the first image."""
        self._start_ms = start_ms
        self._periods: list[tuple[int, int]] = []
        self.on_configs(image, start_ms)
        self._open = dict.fromkeys(self._open)

    def is_out(self, name: Partition) -> bool:
        """Return whether a partition rejects writes with acks=all now."""
        return (name, _Rejects.WRITES) in self._open

    def on_configs(self, image: MetadataImage, time_ms: int, topic: str | None = None) -> None:
        """Judge the partitions of a topic, or of all, after min.insync.replicas may have changed."""
        self._min_isr.clear()
        for each in image.topics_by_id.values() if topic is None else [image.topics_by_name[topic]]:
            for number, state in each.partitions.items():
                self.on_partition((each.name, number), state, image, time_ms)

    def on_partition(
        self, name: Partition, state: PartitionRegistration | None, image: MetadataImage, time_ms: int
    ) -> None:
        """Take a partition's new state, which is None if it was deleted."""
        is_offline = state is not None and state.leader == NO_LEADER
        is_short = state is not None and len(state.isr) < self._min_isr.effective(name[0], state, image)
        for kind, is_out in (_Rejects.READS, is_offline), (_Rejects.WRITES, is_offline or is_short):
            if is_out:
                self._open.setdefault((name, kind), time_ms)
            elif (name, kind) in self._open:
                began_ms = self._open.pop((name, kind))
                self._periods.append((self._start_ms if began_ms is None else began_ms, time_ms))

    def finish(self, end_ms: int) -> Outages:
        """Return the outages until `end_ms`, except those that lasted from the first image until then."""
        return Outages([*self._periods, *((ms, end_ms) for ms in self._open.values() if ms is not None)])


class Outages:
    """Periods of time, as (start, end) in ms since 1970, that may overlap."""

    def __init__(self, periods: list[tuple[int, int]]) -> None:
        periods = sorted(each for each in periods if each[0] < each[1])
        self._starts = [start for start, _ in periods]
        self._ends = [*accumulate((end for _, end in periods), max)]
        """For each start, the latest end of the periods up to it."""
        earlier_ends = zip(self._starts, self._ends, [0, *self._ends], strict=False)
        self._totals = [*accumulate(end - max(start, earlier) for start, end, earlier in earlier_ends)]

    def seconds(self, start_ms: int, end_ms: int) -> float:
        """Return how much of the time between two moments is in an outage."""
        return max(0, self._total_ms(end_ms) - self._total_ms(start_ms)) / 1000

    def has_start(self, start_ms: int, end_ms: int) -> bool:
        """Return whether an outage begins at or after `start_ms`, and before `end_ms`."""
        return bisect_left(self._starts, start_ms) < bisect_left(self._starts, end_ms)

    def _total_ms(self, until_ms: int) -> int:
        last = bisect_right(self._starts, until_ms) - 1
        return 0 if last < 0 else self._totals[last] - max(0, self._ends[last] - until_ms)
