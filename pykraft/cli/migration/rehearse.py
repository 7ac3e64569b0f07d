"""`pykraft migration rehearse`: the migration of a cluster, played through with its metadata in a lab."""

from __future__ import annotations

import argparse
import json
from collections.abc import Mapping
from contextlib import AbstractContextManager
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Final

from pykraft.cli.common import DONE, UsageError, json_option, say
from pykraft.cli.migration.run import (
    FINAL,
    UNATTENDED,
    Run,
    Spent,
    connector,
    legs_of,
    plan_argument,
    read_plan,
    timeout_option,
    until_option,
)

if TYPE_CHECKING:
    from pykraft.ops.orchestrator.plan import Plan
    from pykraft.rehearsal.metadata import Stage
    from pykraft.zookeeper.dump import TreeDump

TIMEOUT_S: Final = 120.0


def add_rehearse(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = actions.add_parser(
        "rehearse", help="play a migration through, with the metadata of the cluster in a lab",
        description="Play a migration through. Copies the metadata of the plan's cluster into a lab on this machine,"
        " with as many brokers and controllers as the plan has, and migrates that. The cluster itself is only read."
        " Prints how long each stage takes, and what stops it.",
        epilog="examples:\n"
        "  pykraft migration rehearse PLAN.toml\n"
        "  pykraft migration rehearse PLAN.toml --dump cluster.json --kafka 3.9.1\n"
        "Exit code: 0 the stage is reached, 1 something stopped it, 2 error.",
    )  # fmt: skip
    plan_argument(parser)
    parser.add_argument(
        "--dump", type=Path, metavar="FILE", help="what `pykraft zk dump --raw` printed, instead of reading ZooKeeper"
    )
    parser.add_argument(
        "--kafka", metavar="VERSION",
        help="real brokers and controllers of this version, 0.5 GB of memory each; otherwise all are simulated",
    )  # fmt: skip
    parser.add_argument("--pykraft", action="store_true", help="with --kafka: pykraft's controllers")
    parser.add_argument(
        "--faults", type=Path, metavar="FILE", help="without --kafka: rules for the controllers, see docs/faults.md"
    )
    until_option(parser, FINAL)
    timeout_option(parser, TIMEOUT_S)
    json_option(parser)
    parser.set_defaults(func=run_rehearse)


def run_rehearse(options: argparse.Namespace) -> int:
    """0 the stage is reached, 1 it is not."""
    import trio

    if options.faults is not None and options.kafka is not None:
        raise UsageError("--faults is for simulated nodes: leave out --kafka, or --faults")
    plan = read_plan(options.plan)
    tree = trio.run(_tree, options, plan)
    say(f"{len(tree)} znodes; starting {len(plan.brokers.hosts)} brokers and {len(plan.controllers.hosts)} controllers")
    with _lab(options, plan, tree) as stage:
        code, spent = trio.run(_rehearse, options, stage)
    if options.json:
        print(
            json.dumps(
                {"reached": code == DONE, "stages": [asdict(each) | {"stage": leg} for leg, each in spent.items()]}
            )
        )
        return code
    print(f"{'stage':<16} restarts   seconds   with pauses of {plan.settle_s:g} s")
    for leg, each in spent.items():
        print(f"{leg:<16} {each.restarts:8} {each.seconds:9.0f} {each.seconds + each.restarts * plan.settle_s:9.0f}")
    print(
        f"{options.until} is reached"
        if code == DONE
        else f"{options.until} is not reached: see above what it waits for"
    )
    return code


async def _tree(options: argparse.Namespace, plan: Plan) -> TreeDump:
    from pykraft.zookeeper.dump import dump_tree, tree_from_json

    if options.dump is not None:
        return tree_from_json(options.dump.read_bytes(), str(options.dump))
    async with connector(plan, options.plan.parent)() as port:
        return await dump_tree(port)


def _lab(options: argparse.Namespace, plan: Plan, tree: TreeDump) -> AbstractContextManager[Stage]:
    from pykraft.rehearsal import metadata as rehearsal

    if options.kafka is None:
        return rehearsal.simulated(tree, plan, options.faults)
    return rehearsal.real(tree, plan, options.kafka, pykraft=options.pykraft)


async def _rehearse(options: argparse.Namespace, stage: Stage) -> tuple[int, Mapping[str, Spent]]:
    from pykraft.ops.orchestrator.cluster import PlannedCluster

    nodes = stage.nodes
    async with PlannedCluster(nodes.plan, stage.folder, stage.connect, execute=nodes.execute).opened() as cluster:
        run = Run(cluster, legs_of(options.until), UNATTENDED, options.timeout)
        return await run.run(), run.spent
