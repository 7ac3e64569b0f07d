"""`pykraft log edit`: copies a metadata log with records dropped, remapped or anonymised."""

import argparse
import json
import re
import shutil
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Final

from pykraft.cli.log.common import log_argument, opened, skip_unknown_option
from pykraft.cli.shared.common import DONE, UsageError, json_option, say
from pykraft.common.address import HostPort
from pykraft.common.path_checks import exists, is_dir
from pykraft.common.progress import Bar
from pykraft.common.terminal import one_line
from pykraft.common.wording import some
from pykraft.common.written_files import naming, write_whole
from pykraft.core.log.files import open_private
from pykraft.toolkit.log.editing.anonymise import Names
from pykraft.toolkit.log.editing.edit import Edits, edit
from pykraft.transport import NODE_ID_MAX

KEYS_SHOWN_MAX: Final = 100


def add_edit(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log edit`."""
    parser.epilog = (
        "examples:\n"
        "  pykraft log edit /var/kafka/metadata copy --anonymise\n"
        "  pykraft log edit /var/kafka/metadata copy --map-id 3000=1 --map-host 10.0.0.7:9092=127.0.0.1:19092\n"
        "  pykraft log edit /var/kafka/metadata copy --drop NO_OP_RECORD --renumber\n"
        "Snapshots are edited in the same way."
    )
    log_argument(parser)
    option = parser.add_argument
    option(
        "target",
        type=Path,
        metavar="TARGET",
        help="path of the copy, which must not exist: a file if LOG is a segment, a snapshot or an excerpt, otherwise a"
        " directory",
    )
    option(
        "--drop",
        action="append",
        default=[],
        metavar="TYPE|OFFSET|FIRST-LAST",
        help="replace these records with NoOpRecords, and warn if the copy then contradicts itself; can be repeated",
    )
    mapping_options(parser)
    option("--anonymise", action="store_true", help="replace names and hosts with pseudonyms, and remove secrets")
    option(
        "--pseudonyms",
        type=Path,
        metavar="FILE",
        help="with --anonymise, write the name behind each pseudonym to this new file, as JSON lines. Do not share it",
    )
    option("--renumber", action="store_true", help="remove the dropped records, and renumber offsets and broker epochs")
    skip_unknown_option(parser)
    json_option(parser, "print the counts of records, and any contradiction, as one JSON object")
    parser.set_defaults(func=run_edit)


def run_edit(options: argparse.Namespace) -> int:
    """Write a copy of the metadata log with the requested edits, and print how many records changed."""
    ids, hosts = mappings(options)
    edits = Edits(tuple(options.drop), ids, hosts, options.anonymise, options.renumber)
    try:
        edits.drops()
    except ValueError as error:
        raise UsageError(f"--drop: {error}") from None
    if options.pseudonyms is not None:
        _check_table(options.pseudonyms, options)
    log, names = opened(options), Names()
    with Bar("edit") as bar, naming(options.target, also_reads=True):
        report = edit(log, options.target, edits, bar, names)
    if options.pseudonyms is not None:
        _write_pseudonyms(options.pseudonyms, names, options.target)
    if options.json:
        fields = asdict(report)
        del fields["contradiction"]
        print(json.dumps(fields | ({"contradiction": report.contradiction.to_json()} if report.contradiction else {})))
    else:
        for left_out in report.left_out:
            say(f"snapshot omitted, because it cannot be rebuilt from the edited log: {left_out}")
        say(f"{report.records} records, {report.dropped} dropped, {report.changed} changed: {options.target}")
    if names.replaced_broker_configs:
        keys = one_line(some(sorted(names.replaced_broker_configs), KEYS_SHOWN_MAX))
        say(
            "warning: a real broker may reject the copy's dynamic configs or fail to start on it, because the values of"
            f" these broker configs were replaced: {keys}"
        )
    if report.contradiction is not None:
        say(f"warning: without the dropped records, the copy fails `pykraft log verify`: {report.contradiction.line}")
    return DONE


def _write_pseudonyms(path: Path, names: Names, copy: Path) -> None:
    """Write the table of pseudonyms.

    If that fails, delete the anonymised copy and raise the OSError. Without the table, nobody could tell what the
    copy's names stand for.
    """
    rows = ({"kind": kind, "pseudonym": pseudonym, "name": name} for (kind, pseudonym), name in names.table.items())
    try:
        write_whole(path, "".join(f"{json.dumps(row)}\n" for row in rows).encode(), "xb", open_private)
    except BaseException:
        if is_dir(copy):
            shutil.rmtree(copy)
        else:
            copy.unlink()
        raise


def _check_table(path: Path, options: argparse.Namespace) -> None:
    if not options.anonymise:
        raise UsageError("--pseudonyms is for --anonymise: give that, too")
    if path.resolve().is_relative_to(options.target.resolve()):
        raise UsageError(f"--pseudonyms {path} would be part of the copy: give a file outside {options.target}")
    if exists(path) or not is_dir(path.parent):
        raise UsageError(f"--pseudonyms {path}: give a new file in a directory that exists")


def mapping_options(parser: argparse.ArgumentParser) -> None:
    """Add --map-id and --map-host."""
    option = partial(parser.add_argument, action="append", default=[])
    option("--map-id", metavar="OLD=NEW", help="change a node id; can be repeated")
    option("--map-host", metavar="HOST[:PORT]=HOST[:PORT]", help="change a listener address; can be repeated")


def mappings(options: argparse.Namespace) -> tuple[dict[int, int], dict[str, str]]:
    """Return the node ids of --map-id and the hosts of --map-host. Raises UsageError, AddressError."""
    ids = {_number(old): _number(new) for old, new in map(_pair, options.map_id)}
    return ids, dict(map(_pair, options.map_host))


def _pair(text: str) -> tuple[str, str]:
    old, equals, new = text.partition("=")
    if not (equals and old and new):
        raise UsageError(f"{text!r} is not OLD=NEW")
    if ":" in new:
        HostPort.parse(new)
    return old, new


def _number(text: str) -> int:
    if not (re.fullmatch("[0-9]{1,10}", text) and int(text) <= NODE_ID_MAX):
        raise UsageError(f"{text!r} is not a node id: give a number from 0 to {NODE_ID_MAX}")
    return int(text)
