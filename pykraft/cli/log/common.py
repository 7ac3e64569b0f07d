"""Arguments that the subcommands of `pykraft log` share."""

from __future__ import annotations

import argparse
import shutil
import sys
from functools import cache
from pathlib import Path

from pykraft.cli.log.points import points_in
from pykraft.replay.archives import private_directory
from pykraft.replay.recorded import RecordedLog

LOG_HELP = (
    "a segment, a snapshot, a directory with one metadata log in or below it, or an archive of these; - for stdin"
)


@cache  # A pipe can be read only once.
def log_path(text: str) -> Path:
    """Return the path of a LOG argument. Stdin (`-`) or a pipe is copied to a temporary file. Raises OSError."""
    path = Path("stdin" if text == "-" else text)
    if text != "-" and not path.is_fifo():
        return path
    copy = private_directory() / path.name
    with sys.stdin.buffer if text == "-" else path.open("rb") as source, copy.open("xb") as target:
        shutil.copyfileobj(source, target)
    return copy


def log_argument(parser: argparse.ArgumentParser) -> None:
    """Add LOG."""
    parser.add_argument("log", type=log_path, metavar="LOG", help=LOG_HELP)


def skip_unknown_option(parser: argparse.ArgumentParser) -> None:
    """Add --skip-unknown."""
    parser.add_argument(
        "--skip-unknown", action="store_true",
        help="leave out and count record types that Apache Kafka does not define, such as a vendor's",
    )  # fmt: skip


def opened(options: argparse.Namespace, path: Path | None = None) -> RecordedLog:
    """Open `path` or LOG, with --skip-unknown if the command has that option. Raises NotALogError, OSError."""
    return RecordedLog.at(path or options.log, skip_unknown=getattr(options, "skip_unknown", False))


def until_option(parser: argparse.ArgumentParser) -> None:
    """Add --until."""
    points_in(parser)
    parser.add_argument(
        "--until", metavar="OFFSET|TIME",
        help="stop after this offset or time, such as 1200, 2024-05-01T12:00:00Z, 12:00:00, or -10m for ten minutes"
        " before the end of the log (default: the end)",
    )  # fmt: skip
