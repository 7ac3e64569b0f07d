"""Follows whether producers get their records through; no IO."""

from __future__ import annotations

from collections.abc import Container, Iterator
from dataclasses import dataclass
from typing import Final

from pykraft.chaos.evidence import Evidence
from pykraft.chaos.writes import Attempt

FAILURES_MIN: Final = 3
"""A producer that succeeds at other partitions keeps failing at one if it has failed there this often."""
_OWN_ERRORS: Final = frozenset({
    "MESSAGE_TOO_LARGE", "RECORD_LIST_TOO_LARGE", "INVALID_RECORD", "INVALID_TIMESTAMP", "INVALID_TOPIC_EXCEPTION",
    "TOPIC_AUTHORIZATION_FAILED", "POLICY_VIOLATION", "UNSUPPORTED_COMPRESSION_TYPE",
})  # fmt: skip
"""A broker rejects the records for what they are, so no retry is due."""


@dataclass(slots=True)
class _Progress:
    """A producer at one partition. `failures` are the first failure since the last success, and the latest ones."""

    failures: list[Attempt]
    success: Attempt | None = None


class Producers:
    """The producers by client id. `longest_pause_s` is the longest time between two successes at a partition."""

    def __init__(self) -> None:
        self.last_success_s: dict[str, float] = {}
        self.longest_pause_s = 0.0
        self._transaction_success_s: dict[str | None, float] = {}
        self._progress: dict[tuple[str, str, int], _Progress] = {}

    @property
    def clients(self) -> set[str]:
        """The client ids that have sent records."""
        return {client for client, _, _ in self._progress}

    def add(self, topic: str, partition: int, attempt: Attempt) -> None:
        """Note an attempt that has ended."""
        if attempt.was_abandoned or attempt.error in _OWN_ERRORS:
            return
        progress = self._progress.setdefault((attempt.client, topic, partition), _Progress([]))
        before = progress.success
        if attempt.error is None:
            self.last_success_s[attempt.client] = attempt.ended_s
            if attempt.transactional_id is not None:
                self._transaction_success_s[attempt.transactional_id] = attempt.ended_s
            if before is not None:
                self.longest_pause_s = max(self.longest_pause_s, attempt.ended_s - before.ended_s)
            progress.success, progress.failures = attempt, []
        elif before is None or before.arrived_s < attempt.arrived_s:
            progress.failures.append(attempt)
            del progress.failures[1:-FAILURES_MIN]

    def stalled(self, healed_s: float, topics: Container[str]) -> Iterator[Evidence]:
        """Yield the producers that keep failing at an existing topic, or have had no success since a failure."""
        for (client, topic, partition), progress in self._progress.items():
            if not progress.failures or topic not in topics:
                continue
            first, last = progress.failures[0], progress.failures[-1]
            successor_s = self._transaction_success_s.get(last.transactional_id, 0)  # It has fenced this producer.
            if sum(each.arrived_s > healed_s for each in progress.failures) >= FAILURES_MIN:
                what = f"its writes to {{partition}} still get {last.error} from broker {last.broker}"
                advice = "check that the client refreshes its metadata; a later version may do so"
            elif max(self.last_success_s.get(client, 0), successor_s) < last.arrived_s:
                what = f"its write to {{partition}} got {last.error}, and none has succeeded since"
                advice = "retry until delivery.timeout.ms, and replace a producer after a fatal error"
            else:
                continue
            yield Evidence(
                "stalled", what, advice, first.arrived_s, first.ended_s, client, None, topic, partition, api="Produce",
                broker=first.broker,
            )  # fmt: skip
