"""A rate over the latest time windows, as Kafka's quotas measure it; no IO. Sources: SampledStat.java, Rate.java."""

from collections import deque
from dataclasses import dataclass


@dataclass(slots=True)
class _Sample:
    start_s: float
    last_s: float
    total: float


class Rate:
    """Measures a rate over a sliding period of `windows` samples, each `window_s` seconds long."""

    def __init__(self, windows: int, window_s: float) -> None:
        self.windows, self.window_s = windows, window_s
        self._samples: deque[_Sample] = deque(maxlen=windows + 1)

    def record(self, value: float, now_s: float) -> None:
        """Add a value to the current time window. A negative value undoes an earlier call."""
        if not self._samples or now_s - self._samples[-1].start_s >= self.window_s:
            self._samples.append(_Sample(now_s, now_s, 0))
        self._samples[-1].last_s = now_s
        self._samples[-1].total += value

    def measure(self, now_s: float) -> tuple[float, float]:
        """Return the sum of the unexpired values, and the seconds since the oldest sample began."""
        samples = self._samples
        while samples and now_s - samples[0].last_s >= self.windows * self.window_s:
            samples.popleft()
        return sum(each.total for each in samples), now_s - samples[0].start_s if samples else 0.0

    def excess_s(self, bound: float, now_s: float) -> float:
        """Return the throttle time that brings the rate down to `bound` per second. Missing windows count as empty."""
        total, elapsed_s = self.measure(now_s)
        elapsed_s += max(0, self.windows - 1 - elapsed_s // self.window_s) * self.window_s
        return max(0.0, total / bound - max(elapsed_s, 0.001))
