"""The errors of a survey or a recovery."""

from pathlib import Path

from pykraft.errors import PykraftError


class RecoveryError(PykraftError):
    """The inputs or options do not allow a recovery. The message says what to do."""


class SeveralInputsError(RecoveryError):
    """An `argument` is a folder or an archive that is not one input. `entries` are the paths to name in its place."""

    def __init__(self, argument: Path, entries: list[Path]) -> None:
        self.argument, self.entries = argument, entries
        super().__init__(
            f"{argument} is not a survey, a data directory, a metadata log or an archive of one node's disks"
        )


def incomplete_survey(path: Path) -> RecoveryError:
    """Return the error for a survey that was not copied whole."""
    return RecoveryError(f"the survey {path} is cut short or damaged: copy it again, or repeat `pykraft log survey`")
