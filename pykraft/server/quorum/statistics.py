"""Measures the quorum's appends, fetches and requests for the metrics. Source: KafkaRaftMetrics.java."""

from collections import deque
from dataclasses import dataclass, field
from typing import Final

from pykraft.transport import Traffic

WINDOW_S: Final = 30
"""Rates and averages cover this period, Kafka's default of metrics.sample.window.ms."""


@dataclass(slots=True)
class _Second:
    number: int
    total: float = 0
    count: int = 0


class Window:
    """A sliding window over the values recorded in the last WINDOW_S seconds."""

    def __init__(self) -> None:
        self._seconds: deque[_Second] = deque(maxlen=WINDOW_S)

    def record(self, value: float, now_ms: int) -> None:
        """Add a value."""
        if not self._seconds or self._seconds[-1].number != now_ms // 1000:
            self._seconds.append(_Second(now_ms // 1000))
        self._seconds[-1].total += value
        self._seconds[-1].count += 1

    def rate(self, now_ms: int) -> float:
        """Return the sum of the values per second."""
        return sum(each.total for each in self._recent(now_ms)) / WINDOW_S

    def average(self, now_ms: int) -> float:
        """Return the mean of the values; without any it is NaN, as in Kafka."""
        recent = self._recent(now_ms)
        return sum(each.total for each in recent) / sum(each.count for each in recent) if recent else float("nan")

    def _recent(self, now_ms: int) -> list[_Second]:
        return [each for each in self._seconds if each.number > now_ms // 1000 - WINDOW_S]


@dataclass(frozen=True, slots=True)
class QuorumStatistics:
    """The data behind the Raft metrics: appended and fetched records, commit latency, and outgoing requests."""

    appended_records: Window = field(default_factory=Window)
    fetched_records: Window = field(default_factory=Window)
    commit_latency_ms: Window = field(default_factory=Window)
    traffic: Traffic = field(default_factory=Traffic)
