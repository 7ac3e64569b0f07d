"""`pykraft log fetch`: saves a copy of a running quorum's metadata log."""

import argparse
import json
from collections import deque
from pathlib import Path

from pykraft.cli.log.common import quorum_options
from pykraft.cli.log.live import fetched
from pykraft.cli.shared.common import CHECK_FAILED, DONE, json_option, say
from pykraft.common.progress import Bar
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.core.log.new_directory import new_log_directory
from pykraft.toolkit.log.errors import DamagedLogError
from pykraft.toolkit.log.files.reader import StoredLog


def add_fetch(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log fetch`."""
    parser.epilog = (
        "example: pykraft log fetch --bootstrap-controller localhost:9093 --to copy\n"
        "Saves the committed records and the leader's oldest and newest snapshot. The copy holds secrets, so only its"
        " owner may read it.\n"
        "Exit code: 0 success, 1 the leader's log is corrupt, 2 error."
    )
    quorum_options(parser, required=True)
    parser.add_argument("--to", type=Path, required=True, metavar="DIR", help="a new or empty directory for the copy")
    json_option(parser, 'print {"directory", "leader", "cluster_id", "first_offset", "last_offset", "last_epoch"}')
    parser.set_defaults(func=run_fetch)


def run_fetch(options: argparse.Namespace) -> int:
    """Download a running quorum's metadata log to a new directory, and check the CRCs of its batches."""
    with new_log_directory(options.to) as directory:
        live = fetched(options, directory)
    copy = live.copy
    if copy.cluster_id is not None:
        # Without a node id, no node starts on the copy.
        write_meta_properties(options.to, MetaProperties(copy.cluster_id, None))
    if options.json:
        facts = {"directory": str(options.to), "leader": live.leader, "cluster_id": copy.cluster_id}
        ends = {"first_offset": copy.start_offset, "last_offset": copy.end.offset - 1, "last_epoch": copy.end.epoch}
        print(json.dumps(facts | ends))
    else:
        print(f"Saved the log up to offset {copy.end.offset - 1} in {options.to}")
    try:
        with Bar("check") as bar:
            deque(StoredLog.at(options.to).batches(bar, no_ops="last"), 0)
    except DamagedLogError as damage:
        say(f"pykraft log: the leader sent corrupt records: {damage}")
        return CHECK_FAILED
    return DONE
