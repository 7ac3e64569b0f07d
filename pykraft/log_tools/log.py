"""The log that `pykraft.open_log` returns: a recorded log that also answers the questions of the log commands."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

from pykraft.log_tools import recorded
from pykraft.log_tools.changes import Change
from pykraft.log_tools.copies import Copy, compare
from pykraft.log_tools.diagnosis import Finding, diagnose
from pykraft.log_tools.history import Selection, history
from pykraft.log_tools.points import Window
from pykraft.log_tools.recorded import Point
from pykraft.log_tools.stats import Share, stats


class RecordedLog(recorded.RecordedLog):
    """A metadata log: its records, the cluster at any point, its history and its problems.

    Iteration yields the metadata records as LogRecord. `start` and `until` take an offset, a time, or a duration before
    the end of the log such as `"-10m"`. All methods raise LogError and OSError.
    """

    __slots__ = ()

    def history(
        self,
        *,
        topic: str | None = None,
        partition: int | None = None,
        broker: int | None = None,
        config: str | None = None,
        start: Point | None = None,
        until: Point | None = None,
    ) -> Iterator[Change]:
        """Yield the changes that concern all given subjects, oldest first, as `pykraft log history` does."""
        return history(self, Selection(topic, partition, broker, config), Window.of(self, start, until))

    def diagnose(
        self,
        *,
        topic: str | None = None,
        start: Point | None = None,
        until: Point | None = None,
        min_insync_replicas: int = 1,
    ) -> list[Finding]:
        """Return the problems of the cluster, the worst first, as `pykraft log diagnose` does.

        `min_insync_replicas` is the brokers' static setting, which is not in the log.
        """
        return diagnose(self, Window.of(self, start, until), topic, min_insync_replicas).findings()

    def stats(self, *, start: Point | None = None, until: Point | None = None) -> list[Share]:
        """Count records and bytes by type, topic, broker and hour, as `pykraft log stats` does."""
        return stats(self, Window.of(self, start, until))

    def compare(self, *others: recorded.RecordedLog) -> list[Copy]:
        """Return the state of this copy of a log and of each other copy, as `pykraft log compare` does."""
        logs = self, *others
        return compare(logs, [str(log.root) for log in logs])


def open_log(path: str | os.PathLike[str], *, skip_unknown: bool = False) -> RecordedLog:
    """Open the metadata log at a path: a segment, a checkpoint, a directory with one log in or below it, or an archive.

    With `skip_unknown`, records of types that Apache Kafka does not define are left out and counted in a warning.
    Takes no lock and changes nothing. Raises LogError, OSError.
    """
    return RecordedLog.at(Path(path), skip_unknown=skip_unknown)
