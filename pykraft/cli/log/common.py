"""Arguments that the subcommands of `pykraft log` share."""

from __future__ import annotations

import argparse
import atexit
import shutil
import sys
import tempfile
from functools import cache
from pathlib import Path


@cache  # A pipe can be read only once.
def log_path(text: str) -> Path:
    """Return the path of a LOG argument. Stdin (`-`) or a pipe is copied to a temporary file. Raises OSError."""
    path = Path("stdin" if text == "-" else text)
    if text != "-" and not path.is_fifo():
        return path
    directory = Path(tempfile.mkdtemp(prefix="pykraft-"))
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    copy = directory / path.name
    with sys.stdin.buffer if text == "-" else path.open("rb") as source, copy.open("xb") as target:
        shutil.copyfileobj(source, target)
    return copy


def log_argument(parser: argparse.ArgumentParser) -> None:
    """Add LOG."""
    parser.add_argument(
        "log", type=log_path, metavar="LOG",
        help="a metadata log directory, its __cluster_metadata-0, a segment or a snapshot; - for a segment on stdin",
    )  # fmt: skip


def until_option(parser: argparse.ArgumentParser) -> None:
    """Add --until."""
    parser.add_argument(
        "--until", metavar="OFFSET|TIME",
        help="stop after this offset or time, such as 1200 or 2024-05-01T12:00:00Z (default: the end of the log)",
    )  # fmt: skip
