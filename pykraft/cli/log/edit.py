"""`pykraft log edit`."""

from __future__ import annotations

import argparse
import json
from dataclasses import asdict
from pathlib import Path
from typing import Final

from pykraft.cli.common import DONE, UsageError, say
from pykraft.cli.log.common import log_argument
from pykraft.cli.progress import Bar
from pykraft.replay.edit import Edits, edit
from pykraft.replay.recorded import RecordedLog

DIGITS_MAX: Final = 10
NODE_ID_MAX: Final = 2**31 - 1
PORT_MAX: Final = 65_535


def add_edit(parser: argparse.ArgumentParser) -> None:
    """Arguments of `edit`."""
    parser.epilog = (
        "examples:\n"
        "  pykraft log edit /var/kafka/metadata copy --anonymise\n"
        "  pykraft log edit /var/kafka/metadata copy --map-id 3000=1 --map-host 10.0.0.7:9092=127.0.0.1:19092\n"
        "  pykraft log edit /var/kafka/metadata copy --drop NO_OP_RECORD --renumber\n"
        "Checkpoints are changed in the same way."
    )
    log_argument(parser)
    parser.add_argument(
        "target",
        type=Path,
        metavar="TARGET",
        help="the copy, which must not exist: a file if LOG is a file, otherwise a directory",
    )
    parser.add_argument("--drop", action="append", default=[], metavar="TYPE|OFFSET|FIRST-LAST",
                        help="replace these records by NoOpRecords; can be repeated")  # fmt: skip
    parser.add_argument(
        "--map-id", action="append", default=[], metavar="OLD=NEW", help="change a node id; can be repeated"
    )
    parser.add_argument("--map-host", action="append", default=[], metavar="HOST[:PORT]=HOST[:PORT]",
                        help="change the address of listeners; can be repeated")  # fmt: skip
    parser.add_argument("--anonymise", action="store_true", help="replace names and hosts, remove secrets")
    parser.add_argument(
        "--renumber",
        action="store_true",
        help="remove dropped records entirely, and renumber offsets and broker epochs",
    )
    parser.add_argument("--json", action="store_true", help="print one JSON object with what was done")
    parser.set_defaults(func=run_edit)


def run_edit(options: argparse.Namespace) -> int:
    """0 when the copy is written."""
    ids, hosts = mappings(options)
    edits = Edits(tuple(options.drop), ids, hosts, options.anonymise, options.renumber)
    try:
        edits.drops()
    except ValueError as error:
        raise UsageError(f"--drop: {error}") from None
    with Bar("edit") as bar:
        report = edit(RecordedLog.at(options.log), options.target, edits, bar)
    if options.json:
        print(json.dumps(asdict(report)))
    else:
        for left_out in report.left_out:
            say(f"left out, as the edited log does not lead to one: {left_out}")
        say(f"{report.records} records, {report.dropped} dropped, {report.changed} changed: {options.target}")
    return DONE


def mappings(options: argparse.Namespace) -> tuple[dict[int, int], dict[str, str]]:
    """(node ids, hosts) of --map-id and --map-host; UsageError."""
    ids = {_number(old): _number(new) for old, new in map(_pair, options.map_id)}
    return ids, dict(map(_pair, options.map_host))


def _pair(text: str) -> tuple[str, str]:
    old, equals, new = text.partition("=")
    if not (equals and old and new):
        raise UsageError(f"{text!r} is not OLD=NEW")
    port = new.rpartition(":")[2]
    if ":" in new and not (_is_number(port) and int(port) <= PORT_MAX):
        raise UsageError(f"{text!r}: {port!r} is not a port")
    return old, new


def _number(text: str) -> int:
    if not (_is_number(text) and int(text) <= NODE_ID_MAX):
        raise UsageError(f"{text!r} is not a node id")
    return int(text)


def _is_number(text: str) -> bool:
    return text.isascii() and text.isdecimal() and len(text) <= DIGITS_MAX
