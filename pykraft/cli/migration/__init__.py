"""`pykraft migration`: checks or orchestrates a migration from ZooKeeper to KRaft.

Each module has one subcommand or a small group, and is imported only when one of them runs.
"""

import argparse
from typing import Final

from pykraft.cli.shared.common import add_subcommands

SUBCOMMANDS: Final = {
    "preflight": ("migration.preflight:add_preflight", "check whether a migration can begin"),
    "status": ("migration.status:add_status", "show the state of every stage of a migration"),
    "wait": ("migration.status:add_wait", "wait until a stage is done"),
    "finalize": ("migration.finalize:add_finalize", "finalize a migration, or check whether that is possible"),
    "plan": ("migration.plan:add_plan", "write a migration plan for `run`"),
    "rehearse": ("migration.rehearse:add_rehearse", "rehearse the migration on a local copy of the cluster's metadata"),
    "run": ("migration.run:add_run", "migrate the cluster of a plan, with rolling restarts"),
    "rollback": ("migration.run:add_rollback", "roll a migration back to ZooKeeper, unless it is finalized"),
    "agent": (
        "migration.agent:add_agent",
        "run on each node's host, so that the migration needs no ssh from a central machine",
    ),
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the subcommands of `migration`."""
    parser.description = (
        "Migrate a cluster from ZooKeeper to KRaft, roll the migration back, or check each of its stages. Works with"
        " pykraft's and Apache Kafka's controllers."
    )
    parser.epilog = "example: pykraft migration status --bootstrap-controller localhost:9093 --zookeeper localhost:2181"
    add_subcommands(parser, SUBCOMMANDS)
