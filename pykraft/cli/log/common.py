"""Arguments that the subcommands of `pykraft log` share."""

import argparse
import json
import re
import shutil
import sys
from collections.abc import Sequence
from functools import cache
from pathlib import Path

import msgspec

from pykraft.cli.log.points import points_in
from pykraft.cli.shared.common import UsageError, command_config_option
from pykraft.common.path_checks import exists
from pykraft.common.written_files import naming
from pykraft.toolkit.log.files.archives import private_directory
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.origins import set_origin
lazy from pykraft.cli.log.live import fetched
lazy from pykraft.cli.shared.cluster_common import addresses

LOG_HELP = (
    "a segment, a snapshot, a directory with one metadata log in or below it, an archive of these, or the text of"
    " kafka-dump-log; - for stdin"
)


@cache  # A pipe can be read only once.
def log_path(text: str) -> Path:
    """Return the path of a LOG argument. Stdin (`-`) or a pipe is copied to a temporary file. Raises OSError."""
    path = Path("stdin" if text == "-" else text)
    if text != "-" and not path.is_fifo():
        return path
    copy = private_directory() / path.name
    source = sys.stdin.buffer if text == "-" else path.open("rb")
    with source, naming(copy, also_reads=True), copy.open("xb") as target:
        shutil.copyfileobj(source, target)
    set_origin(copy, path)
    return copy


def log_argument(parser: argparse.ArgumentParser, *, live: bool = False, help_: str = LOG_HELP) -> None:
    """Add the LOG argument. With `live`, also add the options for reading the log from a running quorum."""
    parser.add_argument("log", type=log_path, nargs="?" if live else None, metavar="LOG", help=help_)
    if live:
        quorum_options(parser)


def quorum_options(parser: argparse.ArgumentParser, *, required: bool = False) -> None:
    """Add --bootstrap-controller and --command-config."""
    parser.add_argument(
        "--bootstrap-controller",
        type=_addresses,
        required=required,
        metavar="HOST:PORT,…",
        help="read the committed log from these running controllers; needs the permission ClusterAction",
    )
    command_config_option(parser)


def _addresses(text: str) -> list[str]:
    return addresses(text)


def is_live(options: argparse.Namespace, given: Sequence[Path] | None = None) -> bool:
    """Return whether --bootstrap-controller is given instead of a path. Raises UsageError for both or neither."""
    has_path = bool(options.log if given is None else given)
    has_quorum = getattr(options, "bootstrap_controller", None) is not None
    if has_path == has_quorum:
        hint = ", not both" if has_path else ""
        raise UsageError(f"name the path of a log or give --bootstrap-controller{hint}")
    if has_path and hasattr(options, "bootstrap_controller"):
        for path in [options.log] if given is None else given:
            if re.fullmatch(r"[^/]+:\d+", str(path)) and not exists(path):
                raise UsageError(f"{path} does not exist: for running controllers, give --bootstrap-controller {path}")
    if has_path and getattr(options, "command_config", None) is not None:
        raise UsageError("--command-config is for --bootstrap-controller: leave it out to read a path")
    return has_quorum


def paths(options: argparse.Namespace, given: Sequence[Path] | None, *, has_history: bool = True) -> Sequence[Path]:
    """Return the `given` log paths or, with --bootstrap-controller, download the log and return the copy's path.

    Without `has_history` the copy begins at the newest snapshot. Raises PykraftError, OSError.
    """
    if not is_live(options, given or ()):
        return given or ()
    return [fetched(options, has_history=has_history).copy.directory]


def skip_unknown_option(parser: argparse.ArgumentParser) -> None:
    """Add --skip-unknown."""
    parser.add_argument(
        "--skip-unknown",
        action="store_true",
        help="leave out and count record types that Apache Kafka does not define, such as a vendor's",
    )


def opened(options: argparse.Namespace, path: Path | None = None, *, has_history: bool = True) -> StoredLog:
    """Open the metadata log at `path`; by default the LOG argument, or a download from --bootstrap-controller.

    Raises PykraftError, OSError.
    """
    if path is None:
        [path] = paths(options, options.log and [options.log], has_history=has_history)
    return StoredLog.at(path, skip_unknown=getattr(options, "skip_unknown", False))


def print_json(value: object) -> None:
    """Print a value as one line of JSON. Unlike msgspec, json can write a path that is not UTF-8."""
    print(json.dumps(msgspec.to_builtins(value), separators=(",", ":")))


def until_option(parser: argparse.ArgumentParser) -> None:
    """Add --until."""
    points_in(parser)
    parser.add_argument(
        "--until",
        metavar="OFFSET|TIME",
        help="stop after this offset or time, such as 1200, 2024-05-01T12:00:00Z, 12:00:00, or -10m for ten minutes"
        " before the end of the log (default: the end)",
    )
