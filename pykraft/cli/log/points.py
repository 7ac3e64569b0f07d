"""The options --from and --until of the commands that answer questions about a log."""

import argparse
import re

from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.timeline.points import BEFORE_END, Window


def points_in(parser: argparse.ArgumentParser) -> None:
    """Make a parser accept a relative time such as `-10m` as a value, instead of treating it as an option."""
    parser._negative_number_matcher = re.compile(rf"(-[0-9]+|{BEFORE_END.pattern})$")  # noqa: SLF001 - argparse has no public way


def window_options(parser: argparse.ArgumentParser, start: str = "begin at") -> None:
    """Add --from and --until. `start` supplies the first words of the help text for --from."""
    points_in(parser)
    parser.add_argument(
        "--from",
        dest="start",
        metavar="OFFSET|TIME",
        help=f"{start} this offset or UTC time: 1200, 2024-05-01T12:00:00Z, 12:00:00, or -10m for ten minutes before"
        " the end of the log (units: s, m, h, d)",
    )
    parser.add_argument(
        "--until", metavar="OFFSET|TIME", help="stop after this offset or time (default: the end of the log)"
    )


def window_of(log: StoredLog, options: argparse.Namespace) -> Window:
    """Return the range of the log that --from and --until select. Raises PointError, LogError, OSError."""
    return Window.of(log, options.start, options.until)
