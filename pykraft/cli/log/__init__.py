"""`pykraft log`: reads recorded metadata logs.

One module for each group of subcommands, imported when one of its own is run.
"""

from __future__ import annotations

import argparse
from typing import Final

from pykraft.cli.common import add_subcommands

SUBCOMMANDS: Final = {
    "dump": ("log.dump", "print the records as kafka-dump-log does, or as JSON"),
    "verify": ("log.check", "check every CRC, offset, epoch and record"),
    "explain": ("log.check", "show the bytes of a batch and what they mean"),
    "image": ("log.image", "print the cluster at an offset or a time, as JSON"),
    "diff": ("log.image", "compare two logs, or two points of one"),
    "bisect": ("log.bisect", "find the offset from which on a check fails"),
    "edit": ("log.edit", "write a copy without some records, with other ids and hosts, or anonymised"),
    "export": ("log.export", "write a Parquet table for each record type"),
    "view": ("log.view", "show the cluster in a browser, at any moment of the log"),
    "serve": ("log.serve", "serve the log to live brokers"),
}
"""Each with its module, which has `add_NAME(parser)`."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Arguments of `log`; the subcommands set `func`."""
    parser.description = "Read a recorded __cluster_metadata log of any Kafka release since 3.4. Never changes it."
    parser.epilog = "example: pykraft log dump /var/kafka/__cluster_metadata-0/00000000000000000000.log"
    add_subcommands(parser, SUBCOMMANDS)
