"""The throttle of a broker's replication as leader or as follower; no IO. Source: ReplicationQuotaManager.scala."""

import math
from collections.abc import Container, Mapping
from typing import Literal

from pykraft.broker.rate import Rate
from pykraft.common.java.text import trim

_ALL = range(2**31)


class ReplicationThrottle:
    """Measures the traffic of throttled replicas. While it exceeds the rate, out-of-sync replicas get no records."""

    def __init__(self, side: Literal["leader", "follower"], broker_id: int, rate: Rate) -> None:
        self._prefix, self._broker_id, self._rate = f"{side}.replication.throttled", broker_id, rate
        self._bytes_per_s = math.inf

    def configure(self, broker_configs: Mapping[str, str]) -> None:
        """Read the replication throttle rate from the broker's configs. A missing or invalid value means no limit."""
        value = trim(broker_configs.get(f"{self._prefix}.rate", ""))
        self._bytes_per_s = int(value) if value.removeprefix("+").isdecimal() else math.inf

    def partitions(self, topic_configs: Mapping[str, str]) -> Container[int]:
        """Return the partitions of a topic whose replica on this broker is throttled."""
        value = trim(topic_configs.get(f"{self._prefix}.replicas", ""))
        if value == "*":
            return _ALL
        pairs = (trim(each).partition(":") for each in value.split(","))
        return {
            int(index)
            for index, _, broker in pairs
            if index.isdecimal() and broker.isdecimal() and int(broker) == self._broker_id
        }

    def record(self, size: int, now_s: float) -> None:
        """Count a throttled replica's bytes towards the rate, even if the replica is in the ISR."""
        self._rate.record(size, now_s)

    def is_exceeded(self, now_s: float) -> bool:
        """Return whether the measured byte rate of throttled replication exceeds the configured limit."""
        total, elapsed_s = self._rate.measure(now_s)
        return total / max(elapsed_s, self._rate.window_s) > self._bytes_per_s
