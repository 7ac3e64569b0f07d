"""Arguments that the subcommands of `pykraft log` share."""

from __future__ import annotations

import argparse
import atexit
import shutil
import sys
import tempfile
from functools import cache
from pathlib import Path


@cache  # what a pipe holds can be read only once
def log_path(text: str) -> Path:
    """The path that an argument names. What comes from stdin (`-`) or a pipe is copied to a temporary file.

    Raises OSError.
    """
    path = Path("stdin" if text == "-" else text)
    if text != "-" and not path.is_fifo():
        return path
    folder = Path(tempfile.mkdtemp(prefix="pykraft-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    copy = folder / path.name
    with sys.stdin.buffer if text == "-" else path.open("rb") as source, copy.open("xb") as target:
        shutil.copyfileobj(source, target)
    return copy


def log_argument(parser: argparse.ArgumentParser, name: str = "log") -> None:
    """The argument for a whole log."""
    parser.add_argument(
        name, type=log_path, metavar=name.upper(),
        help="a data directory, its __cluster_metadata-0, or one segment or checkpoint of it; - reads a segment from"
        " stdin",
    )  # fmt: skip


def until_options(parser: argparse.ArgumentParser) -> None:
    """--until."""
    parser.add_argument(
        "--until", metavar="OFFSET|TIME",
        help="stop after this offset or time, such as 1200 or 2024-05-01T12:00:00Z (default: the end)",
    )  # fmt: skip
