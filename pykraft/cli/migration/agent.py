"""`pykraft migration agent`: a migration without a central machine, conducted by the agents of its nodes."""

from __future__ import annotations

import argparse
import math
from typing import TYPE_CHECKING, Final

from pykraft.cli.common import CHECK_SAYS_NO, DONE, UsageError, in_trio, say
from pykraft.cli.migration.run import UNATTENDED, Run, cluster_of, legs_of, plan_argument, read_plan

if TYPE_CHECKING:
    import trio

    from pykraft.ops.orchestrator.agents import AgentsCluster
    from pykraft.ops.orchestrator.managed_node import ManagedNode
    from pykraft.zookeeper.port import ZooKeeperPort

PAUSE_S: Final = 1.0
RETRY_S: Final = 60.0
"""After a command has failed: somebody may have repaired it."""


def add_agent(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = actions.add_parser(
        "agent", help="run beside a node, to migrate without a central machine",
        description="Run beside each node of a plan with `agents = true`. Each agent changes and restarts its own"
        " node, one after the other, and one of them conducts. `pykraft migration run` and `back`, on any of the"
        " machines, say what they work for. One that is started again goes on where it was.",
        epilog="example: pykraft migration agent PLAN.toml --node 3\n"
        "Exit code: 2 error; otherwise it runs until it is ended.",
    )  # fmt: skip
    plan_argument(parser, "the same on all machines")
    parser.add_argument("--node", type=int, required=True, metavar="ID", help="the broker or controller here")
    parser.set_defaults(func=in_trio(run_agent))


async def run_agent(options: argparse.Namespace) -> int:
    """Runs until it is ended."""
    from pykraft.ops.orchestrator.agents import AgentsCluster
    from pykraft.ops.orchestrator.managed_node import ManagedNode
    from pykraft.ops.orchestrator.node_properties import Kind

    plan, folder = read_plan(options.plan), options.plan.parent
    kinds = [kind for kind in Kind if options.node in plan.of(kind).hosts]
    if not kinds:
        raise UsageError(f"{options.plan} has no node {options.node}: use one of its hosts")
    own = ManagedNode(plan, folder, kinds[0], options.node, None)
    own.settings()
    cluster = cluster_of(AgentsCluster, plan, folder)
    await work(cluster, own)
    return DONE


async def work(cluster: AgentsCluster, own: ManagedNode) -> None:
    """Serve as the agent of a node, and conduct when nobody else does, until cancelled."""
    import trio

    from pykraft.ops.orchestrator.agents import Agent

    cluster.own = own
    async with cluster.opened():
        port = await cluster.connected()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Agent(own, cluster.plan.zookeeper).serve, port)
            while True:
                await _follow_goal(cluster, port)
                await trio.sleep(PAUSE_S)


async def _follow_goal(cluster: AgentsCluster, port: ZooKeeperPort) -> None:
    """Conduct until the goal is reached or another one."""
    import trio

    from pykraft.ops.orchestrator.lock import read_shared, update_shared
    from pykraft.ops.orchestrator.managed_node import CommandError
    from pykraft.ops.orchestrator.node_properties import SettingsError
    from pykraft.zookeeper.errors import ZooKeeperError

    try:
        shared = await read_shared(port)
        if shared.goal in ("", shared.reached):
            return
        code: int | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_cancel_when_changed, port, shared.goal, nursery.cancel_scope)
            try:
                code = await Run(cluster, legs_of(shared.goal), UNATTENDED, math.inf).run()
            except (CommandError, SettingsError) as error:
                say(f"{error}; trying again in {RETRY_S:g} s")
                await trio.sleep(RETRY_S)
            nursery.cancel_scope.cancel()
        if code in (DONE, CHECK_SAYS_NO):  # It says no when there is no way back.
            await update_shared(port, reached=shared.goal)
    except ZooKeeperError as error:
        say(str(error))


async def _cancel_when_changed(port: ZooKeeperPort, goal: str, scope: trio.CancelScope) -> None:
    import trio

    from pykraft.ops.orchestrator.lock import read_shared
    from pykraft.zookeeper.errors import ZooKeeperError

    while True:
        await trio.sleep(PAUSE_S)
        try:
            shared = await read_shared(port)
        except ZooKeeperError:
            continue
        if shared.goal != goal or shared.reached == goal:
            scope.cancel()
            return
