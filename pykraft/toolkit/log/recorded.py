"""The public API for reading a metadata log: `pykraft.open_log` and `RecordedLog`."""

import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.toolkit.log.checks.copies import Copy, compare, require_compared
from pykraft.toolkit.log.diagnosis.problems import Finding
from pykraft.toolkit.log.diagnosis.report import diagnose
from pykraft.toolkit.log.files.reader import LogRecord, Point, Progress, StoredLog
from pykraft.toolkit.log.timeline.changes import Change
from pykraft.toolkit.log.timeline.history import Selection, history
from pykraft.toolkit.log.timeline.points import Window
from pykraft.toolkit.log.timeline.stats import Share, stats


@dataclass(frozen=True, slots=True)
class RecordedLog:
    """A metadata log: its records, the cluster at any point, its history and its problems.

    Iteration yields the metadata records of the segments as LogRecord, without control records. A log without segments
    yields the records of its newest checkpoint. Raises LogError or OSError at the first unreadable record.
    `start` and `until` take an offset, a time, or a duration before the end of the log such as `"-10m"`.

    The log of a running or killed controller may end with an incomplete append. Reading stops there with a warning.
    """

    reader: StoredLog
    """The underlying reader, for internal use by the log tools."""

    @classmethod
    def at(cls, path: Path, *, skip_unknown: bool = False) -> Self:
        """Open the log at a path, as `pykraft.open_log` does."""
        return cls(StoredLog.at(path, skip_unknown=skip_unknown))

    def __repr__(self) -> str:
        log = self.reader
        return (
            f"<RecordedLog {log.root} start_offset={log.start_offset} segments={len(log.segments)}"
            f" checkpoints={len(log.checkpoints)}>"
        )

    def __iter__(self) -> Iterator[LogRecord]:
        return self.reader.records()

    def image(
        self, at: Point | None = None, *, salvage: bool = False, progress: Progress | None = None
    ) -> MetadataImage:
        """Return the metadata image after the record at an offset, or after the last batch not newer than a time.

        Without `at`, the image is that at the end of the log. The replay starts from the nearest snapshot. With
        `salvage`, damage logs a warning and the image is that of the last record before the damage; a log whose
        beginning is missing is replayed as far as its records make sense without it. Raises PointError, NotALogError
        for a point outside the log, CorruptLogError, RecordError, OSError.
        """
        return self.reader.image(at, salvage=salvage, progress=progress)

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
        return history(self.reader, Selection(topic, partition, broker, config), Window.of(self.reader, start, until))

    def diagnose(
        self,
        *,
        topic: str | None = None,
        start: Point | None = None,
        until: Point | None = None,
        min_insync_replicas: int = 1,
        risks: bool = False,
    ) -> list[Finding]:
        """Return the problems of the cluster, the worst first, as `pykraft log diagnose` does.

        `min_insync_replicas` is the brokers' static setting, which is not in the log. With `risks`, risks and past
        faults follow the problems. Raises NotALogError if no problem is found but the log is too incomplete to rule
        one out.
        """
        found = diagnose(self.reader, Window.of(self.reader, start, until), topic, min_insync_replicas)
        found.require_verdict()
        return found.findings(with_risks=risks)

    def stats(self, *, start: Point | None = None, until: Point | None = None) -> list[Share]:
        """Count records and bytes by type, topic, broker and hour, as `pykraft log stats` does."""
        return stats(self.reader, Window.of(self.reader, start, until))

    def compare(self, *others: RecordedLog) -> list[Copy]:
        """Compare this log with other nodes' copies of it, as `pykraft log compare` does.

        Returns one result per copy, which says for example whether it is behind or has diverged. Raises
        NotALogError if none has diverged and a copy cannot be compared.
        """
        if not others:
            raise TypeError("compare() needs at least one other log")
        logs = [each.reader for each in (self, *others)]
        copies = compare(logs, [str(log.root) for log in logs])
        require_compared(copies)
        return copies


def open_log(path: str | os.PathLike[str], *, skip_unknown: bool = False) -> RecordedLog:
    """Open the metadata log at a path: a segment, a checkpoint, a directory with one log in or below it, an archive,
    or the text of kafka-dump-log.

    With `skip_unknown`, records of types that Apache Kafka does not define are left out and counted in a warning.
    Takes no lock and changes nothing. Raises LogError, OSError.
    """
    return RecordedLog.at(Path(path), skip_unknown=skip_unknown)
