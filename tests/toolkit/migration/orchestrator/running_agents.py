"""Runs an agent for each simulated node of a migration, in the test's process."""

from functools import partial

import trio

from pykraft.testing.controllers.zookeeper_access import connected
from pykraft.toolkit.migration.orchestrator import agents, migrate, runner
from pykraft.toolkit.migration.tasks import background_tasks
from tests.toolkit.migration.dual_write import DEADLINE_S


def poll_quickly(monkeypatch):
    """Make agents and commands poll ten times a second, and retry without a pause."""
    for module in agents, runner, migrate:
        monkeypatch.setattr(module, "POLL_INTERVAL_S", 0.1)
    monkeypatch.setattr(migrate, "LOOK_INTERVAL_S", 0.5)
    monkeypatch.setattr(agents, "RETRY_S", 0)


def with_agents(nodes, use, goal="kraft-brokers"):
    """Run an agent for each node, and meanwhile call `use` with a function that gives them the `goal`."""

    def new_cluster():
        connect = partial(connected, nodes.zookeeper)
        return agents.AgentsCluster(nodes.plan, nodes.directory, connect, execute=nodes.execute)

    async def run():
        async with background_tasks() as nursery, new_cluster().opened() as cluster:
            for node_id in cluster.nodes:
                nursery.start_soon(agents.run_agent, own := new_cluster(), own.nodes[node_id], print)
            options = {"reporter": print, "approver": runner.approve_all, "scope": runner.ApprovalScope.NEVER}
            with trio.fail_after(DEADLINE_S):
                await use(partial(migrate.migrate, cluster, goal, **options))

    trio.run(run)
