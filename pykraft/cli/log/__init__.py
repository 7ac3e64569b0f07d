"""`pykraft log`: reads metadata logs, recorded or live."""

import argparse
from typing import Final

from pykraft.cli.shared.common import add_subcommands, group_commands

TASKS: Final = {
    "investigate an incident": {
        "diagnose": (
            "log.diagnose:add_diagnose",
            "say what is wrong with the cluster, since when, why, and what would repair it",
        ),
        "history": (
            "log.history:add_history",
            "print what changed, for the cluster or one topic, partition, broker or config",
        ),
        "follow": (
            "log.follow:add_follow",
            "print changes as they happen, from a running quorum or a node's directory",
        ),
        "stats": ("log.stats:add_stats", "count records and bytes by type, topic, broker and hour"),
        "compare": (
            "log.compare:add_compare",
            "find the most advanced of several nodes' copies of a log, and where they diverge",
        ),
        "view": ("log.view:add_view", "browse the cluster's history in a web browser"),
    },
    "replay, copy and recover": {
        "serve": ("log.serve:add_serve", "serve a recorded log to live brokers, as a read-only controller"),
        "schedule": ("log.schedule:add_schedule", "turn an incident into a schedule of faults for `pykraft chaos`"),
        "fetch": ("log.fetch:add_fetch", "save a copy of the log of a running quorum"),
        "survey": (
            "log.survey:add_survey",
            "write what a stopped node's disks hold to a small file, for `log recover`",
        ),
        "recover": (
            "log.recover:add_recover",
            "write a controller's directory from what is left of a quorum without a majority",
        ),
        "edit": ("log.edit:add_edit", "copy a log and drop records, change node ids or hosts, or anonymise it"),
    },
    "inspect records": {
        "dump": ("log.dump:add_dump", "print the records like kafka-dump-log, or as JSON"),
        "verify": ("log.verify:add_verify", "check every CRC, offset, epoch and record"),
        "explain": ("log.explain:add_explain", "print a record batch field by field, with its bytes"),
        "image": ("log.image:add_image", "print the cluster metadata at an offset or a time, as JSON"),
        "diff": ("log.image:add_diff", "compare the cluster metadata of two logs, or of one log at two points"),
        "bisect": ("log.bisect:add_bisect", "find the first offset at which a given command fails"),
        "export": ("log.export:add_export", "write a Parquet table for each record type"),
    },
}
SUBCOMMANDS: Final = {name: each for commands in TASKS.values() for name, each in commands.items()}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the subcommands of `log`."""
    parser.description = (
        "Read a __cluster_metadata log of Kafka 3.4 or later, from files or a running quorum. No command modifies it."
    )
    parser.epilog = "example: pykraft log diagnose /var/kafka/metadata"
    add_subcommands(parser, SUBCOMMANDS)
    group_commands(parser, TASKS)
