"""Remembers which brokers this process has restarted to discard their metadata logs, so that it does so only once.

A controller that keeps trimming its log can make a broker unchecked again right after that restart. A run that has
polled the log meanwhile has missed little, and goes on. Nothing is stored, since a later run may have missed days.
"""

from typing import Final

from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import blockers
from pykraft.toolkit.migration.progress.status import StatusFacts

POLL_PAUSE_S_MAX: Final = 1200.0
"""After a longer pause between polls, as at a prompt, the restarts are forgotten. No restart command takes as long."""


class DiscardedLogs:
    """The epochs that brokers had before this process restarted them to discard their metadata logs."""

    def __init__(self) -> None:
        self.epochs_before: dict[int, int] = {}
        self._polled_s = 0.0

    def still_due(self, status: StatusFacts, now_s: float) -> list[int]:
        """Take the result of a poll, and return its unchecked brokers that still need the restart."""
        has_harmful_records = any(each.code is Code.REPLAYED_LOG for each in blockers(status.hazards))
        if has_harmful_records or now_s - self._polled_s > POLL_PAUSE_S_MAX:
            self.epochs_before.clear()
        self._polled_s = now_s
        epochs = {id_: broker.epoch for id_, broker in status.image.brokers.items()}
        restarted = {id_ for id_, before in self.epochs_before.items() if epochs.get(id_, before) > before}
        return [id_ for id_ in status.unchecked_brokers if id_ not in restarted]
