"""Errors and warnings about recorded logs."""

import logging
from functools import lru_cache
from pathlib import Path
from typing import Final

from pykraft.core.log.errors import CorruptBatchError, CorruptLogError, LogError, MisplacedBatchError
from pykraft.toolkit.log.origins import shown_text

EARLY_REMEDY: Final = (
    "`pykraft log history` lists the earlier changes, and `pykraft log diagnose` without --until reports their events"
)
"""The advice for a point that lies in a trimmed log's records, but before its oldest snapshot."""

log = logging.getLogger(__name__)


class NotALogError(LogError):
    """A path holds no metadata log, or not the requested part of the log. The message says what to do."""


class DamagedLogError(CorruptLogError):
    """A log is damaged before its end. `later` is a snapshot from after the damaged offset, if there is one.

    The damage `is_early` if it precedes the oldest snapshot of a trimmed log, where no image can be built.
    """

    def __init__(
        self,
        path: Path,
        offset: int,
        damage: CorruptBatchError,
        start_offset: int,
        later: Path | None,
        *,
        is_early: bool = False,
    ) -> None:
        super().__init__(path, offset, damage.position, damage.reason)
        last = offset - 1
        remedy = "there is nothing before it"
        if last >= start_offset:
            command = "history" if is_early else "image"
            remedy = f"up to offset {last} it can be read (`pykraft log {command} --until {last}`)"
        elif isinstance(damage, MisplacedBatchError):
            remedy += "; `pykraft log image --salvage` reads a log that begins later than its name says"
        if later is not None:
            remedy += f"; {later.name} has a later state of the cluster"
        self.args = (f"{self.path} is corrupt at byte {self.position}, offset {self.offset}: {self.reason}; {remedy}",)


class PointError(LogError, ValueError):
    """A user-supplied log position is neither a valid offset nor a valid time."""


class RecordError(LogError):
    """A record cannot be decoded, or contradicts earlier records. The message names the file, offset and batch."""

    def __init__(self, path: Path, offset: int, position: int, reason: str) -> None:
        self.path, self.offset, self.position, self.reason = path, offset, position, reason
        super().__init__(f"{path}: offset {offset}, batch at byte {position}: {reason}")


class ContradictionError(RecordError):
    """A record contradicts earlier records in a way that a single quorum leader cannot have caused."""

    def __str__(self) -> str:
        return (
            f"{super().__str__()}. Unless the log was edited or lacks records, two controllers may have led in one"
            " epoch (a split brain), as after voters were added to a static quorum: run `pykraft log compare` on the"
            " copies of all controllers"
        )


@lru_cache(1024)
def warn_once(text: str) -> None:
    """Log a warning, unless it was logged before: a command may read a log several times."""
    log.warning("%s", shown_text(text))
