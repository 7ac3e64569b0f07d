"""Tells the user from which point a result is complete, if a log has records before the snapshot that it starts at."""

import logging
from contextlib import suppress

from pykraft.core.log.checkpoint import last_contained_timestamp_ms
from pykraft.core.log.errors import CorruptLogError
from pykraft.toolkit.log.files.reader import StoredLog, time_text
from pykraft.toolkit.log.files.seek import first_batch, last_batch

logger = logging.getLogger(__name__)


def snapshot_point(log: StoredLog, offset: int) -> str:
    """Return `offset N (TIME)` for the snapshot that ends with `offset`. A damaged or deleted one has no time."""
    for checkpoint in log.checkpoints:
        if checkpoint.end.offset == offset + 1:
            with suppress(CorruptLogError, FileNotFoundError):
                return f"offset {offset} ({time_text(last_contained_timestamp_ms(checkpoint.path))})"
    return f"offset {offset}"


def early_records_note(log: StoredLog, result: str, offset: int | None = None, *, use: str = "") -> str | None:
    """Say that `result` is complete only after a snapshot, or return None if no records precede that snapshot.

    `offset` is the snapshot's last one, and by default that of the oldest snapshot of a trimmed log. `use` says what
    was taken from the earlier records, if anything.
    """
    if offset is None:
        points = log.starting_points() if log.start_offset else []
        offset = points[-1].end.offset - 1 if points else -1
    if not log.segments or log.start_offset > offset:
        return None
    if not log.has_records_up_to(offset):
        use = "are left out"
    rest = (
        f"{use}. `pykraft log dump` prints them" if use else "are left out. `pykraft log history` lists their changes"
    )
    return (
        f"{result} is complete only after the snapshot at {snapshot_point(log, offset)}. The earlier records, from"
        f" {_first_point(log)} on, {rest}"
    )


def beginning(log: StoredLog) -> str | None:
    """Return `offset N (TIME)` for the point at which a trimmed log begins, or None if it lacks no metadata."""
    points = log.starting_points() if log.start_offset else []
    if not points:
        return None
    offset = points[-1].end.offset - 1
    if log.segments and log.start_offset <= offset:
        return _first_point(log)
    with suppress(CorruptLogError, FileNotFoundError):
        if all(batch.header.is_control for batch in log.snapshot_batches(points[-1].path)):
            return None
    return f"the snapshot of {snapshot_point(log, offset)}"


def incomplete_append_note(log: StoredLog) -> str | None:
    """Say that a log which was read to its end has bytes after its last batch, if it has. Raises OSError."""
    if not log.segments:
        return None
    size, last = log.segments[-1].stat().st_size, last_batch(log.segments[-1])
    left = size - (0 if last is None else last[0] + last[1].size)
    return f"The log ends with an incomplete append of {left:,} bytes, which is skipped" if left > 0 else None


def _first_point(log: StoredLog) -> str:
    """Return `offset N (TIME)` for the log's first record. A damaged or deleted batch has no time."""
    with suppress(FileNotFoundError):
        if (first := first_batch(log.segments[0])) is not None:
            return f"offset {log.start_offset} ({time_text(first.max_timestamp_ms)})"
    return f"offset {log.start_offset}"


def note_early_records(log: StoredLog, result: str, offset: int | None = None, *, use: str = "") -> None:
    """Log the text of `early_records_note` as a warning, if there is one."""
    if (note := early_records_note(log, result, offset, use=use)) is not None:
        logger.warning("%s", note)


def note_fetched_start(copy: StoredLog) -> None:
    """Warn if the copy of a running quorum's log begins at a snapshot that has any metadata. Raises LogError."""
    points = copy.starting_points() if copy.start_offset else []
    if points and not all(batch.header.is_control for batch in copy.snapshot_batches(points[-1].path)):
        logger.warning(
            "the fetched log is complete only after the snapshot at %s. The data directory of a controller or broker"
            " may have earlier records: give its path to read them",
            snapshot_point(copy, points[-1].end.offset - 1),
        )
