"""Tests that the commands end if a step keeps failing, and what they say then."""

import math
from functools import partial
from unittest import mock

import pytest
import trio

from pykraft.cli.main import parse
from pykraft.cli.migration import run as command
from pykraft.common.polling import async_poll
from pykraft.migration_tools.orchestrator import agents, migrate, runner
from pykraft.migration_tools.orchestrator.managed_node import ChangeError, CommandError
from pykraft.migration_tools.tasks import background_tasks
from pykraft.testing.migration.stages import Stages
from pykraft.testing.zookeeper_access import connected
from pykraft.zookeeper.fake.server import Fault, FaultKind, On
from tests.migration_tools.dual_write import DEADLINE_S

pytestmark = pytest.mark.integration


def test_a_rollback_that_may_not_release_zookeeper_times_out_and_says_that_no_controller_runs(migrated):
    m, lines, clusters = migrated("dual-write"), [], []
    denial = m.zookeeper.inject(Fault(FaultKind.NO_AUTH, On.WRITE, "/controller", times=0))
    stages = Stages(m._stages.nodes, poll_interval_s=0.1, adapt=clusters.append)

    def last_line():
        return command._last_line(parse(["migration", "rollback", "plan.toml"]), clusters[-1])

    def interrupt_before_the_release(line):
        if "delete /controller" in line:
            raise InterruptedError

    def report(line):
        assert line not in lines, "each attempt is printed"
        lines.append(line)

    stages.run("dual-write", print, DEADLINE_S)
    assert "KRaft controller 3000 was active" in last_line()
    with pytest.raises(InterruptedError):
        stages.run("back", interrupt_before_the_release, DEADLINE_S)
    denial.times = math.inf
    assert stages.run("back", report, 0.5).outcome == "timed-out"
    assert "ERROR: releasing" in lines[-2]
    assert all(each in last_line() for each in ("has no controller", "pykraft migration rollback plan.toml"))
    denial.times = 0
    assert stages.run("back", print, DEADLINE_S).reached
    assert "was the controller" in last_line()


@pytest.fixture
def nodes(migrated, monkeypatch):
    """Simulated nodes in dual write, whose agents poll and retry quickly."""
    for module in agents, runner, migrate:
        monkeypatch.setattr(module, "POLL_INTERVAL_S", 0.1)
    monkeypatch.setattr(agents, "RETRY_S", 0)
    return migrated("dual-write")._stages.nodes


def with_agents(nodes, use):
    """Run an agent for each node, and meanwhile call `use` with a function that asks them for KRaft-mode brokers."""

    def new_cluster():
        connect = partial(connected, nodes.zookeeper)
        return agents.AgentsCluster(nodes.plan, nodes.directory, connect, execute=nodes.execute)

    async def run():
        async with background_tasks() as nursery, new_cluster().opened() as cluster:
            for node_id in cluster.nodes:
                nursery.start_soon(agents.run_agent, own := new_cluster(), own.nodes[node_id], print)
            options = {"reporter": print, "approver": runner.approve_all, "scope": runner.ApprovalScope.NEVER}
            with trio.fail_after(DEADLINE_S):
                await use(partial(migrate.migrate, cluster, "kraft-brokers", **options))

    trio.run(run)


def test_the_run_times_out_while_the_agents_keep_retrying_a_failed_restart(nodes):
    nodes.on_restart = restart = mock.Mock(side_effect=CommandError("restart", "restart 1", "failed"))

    async def has_tried():
        return restart.called

    async def use(set_goal):
        for timeout_s in 0, 2:  # The first call only sets the goal.
            assert (await set_goal(timeout_s=timeout_s)).outcome == "timed-out"
            restart.reset_mock()
            assert await async_poll(has_tried, DEADLINE_S)

    with_agents(nodes, use)


def test_an_agent_keeps_running_if_a_restart_fails_just_when_the_goal_is_set_again(nodes, monkeypatch):
    """Only the leading agent sees a failure. The first broker does restart, so the next step is the second broker's."""
    attempted, continued = trio.Event(), trio.Event()

    async def fail_at_the_next_goal(*_):
        (continued if attempted.is_set() else attempted).set()
        try:
            await trio.sleep_forever()
        finally:
            if not continued.is_set():
                raise ChangeError("the `restart` command failed")

    async def use(set_goal):
        await set_goal(timeout_s=0)
        await attempted.wait()
        await set_goal(timeout_s=0)
        assert await async_poll(has_continued, DEADLINE_S)

    async def has_continued():
        return continued.is_set()

    monkeypatch.setattr(agents.AgentsExecutor, "_change", fail_at_the_next_goal)
    with_agents(nodes, use)
