"""The lab's error, which names the process and quotes the end of its log."""

from pathlib import Path

from pykraft.errors import PykraftError

LAST_LINES_MAX = 15


class LabError(PykraftError):
    """A process did not behave as expected, or the lab lacks a prerequisite.

    `reason` says what happened and what to do. `process` names the process, if any, and `log` is its log file. The
    message ends with the last lines of that file.
    """

    def __init__(self, reason: str, *, process: str | None = None, log: Path | None = None) -> None:
        self.reason, self.process, self.log = reason, process, log
        message = f"{process}: {reason}" if process else reason
        if log is not None:
            message += f"\n  log: {log}" + "".join(f"\n  | {line}" for line in last_lines(log))
        super().__init__(message)


def last_lines(path: Path, count: int = LAST_LINES_MAX) -> list[str]:
    """Return the last `count` lines of a log file, or no lines if the file does not exist."""
    try:
        with path.open("rb") as file:
            size = file.seek(0, 2)
            file.seek(max(0, size - 400 * count))
            return file.read().decode(errors="replace").splitlines()[-count:]
    except FileNotFoundError:
        return []
