"""`pykraft migration agent`: runs on each node's host, for a migration without a central machine."""

import argparse
import json
import signal
from pathlib import Path

from pykraft.cli.migration.terminal import interruptible, say_with_time
from pykraft.cli.shared.common import CANNOT_RUN, DONE, UsageError, in_trio, json_option
from pykraft.common.imports import import_ahead
from pykraft.toolkit.migration.orchestrator.agents import AgentsCluster, run_agent
from pykraft.toolkit.migration.orchestrator.plans.plan import read_plan


def add_agent(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Run on the host of each node of a plan that has `agents = true`. Each agent reconfigures and restarts its own"
        " node, and one of the agents orchestrates the rolling restart. Set their goal with `pykraft migration run` or"
        " `rollback`, on any host. A restarted agent resumes its work."
    )
    parser.epilog = (
        "example: pykraft migration agent PLAN.toml --node-id 3\n"
        "The agent runs until it is stopped. Exit code: 0 after SIGTERM, 2 error or Ctrl-C."
    )
    parser.add_argument("plan", type=Path, metavar="PLAN.toml", help="the plan, which is the same on all hosts")
    parser.add_argument(
        "--node-id", type=int, required=True, metavar="ID", help="the broker or controller on this host"
    )
    json_option(parser, "print each progress message as a JSON object on stdout")
    parser.set_defaults(func=in_trio(_agent))


async def _agent(options: argparse.Namespace) -> int:
    cluster = AgentsCluster(read_plan(options.plan), options.plan.parent)
    if options.node_id not in cluster.nodes:
        raise UsageError(f"{options.plan} has no node {options.node_id}: use an id from its hosts tables")
    node, reporter = cluster.nodes[options.node_id], _print_json if options.json else say_with_time
    import_ahead()
    async with interruptible([node]) as received:
        await run_agent(cluster, node, reporter)
    if node.settings().is_due:
        reporter(f"{node} may be down: start this agent again to continue")
    return CANNOT_RUN if signal.SIGINT in received else DONE


def _print_json(message: str) -> None:
    print(json.dumps({"message": message}), flush=True)
