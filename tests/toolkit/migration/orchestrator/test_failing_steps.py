"""Tests that the commands end if a step keeps failing, and what they say then."""

import errno
import math
from functools import partial
from unittest import mock

import pytest
import trio

from pykraft.cli.main import parse
from pykraft.cli.migration import run as command
from pykraft.common.polling import async_poll
from pykraft.testing.migration.stages import Stages
from pykraft.toolkit.migration.orchestrator import agents, following_check
from pykraft.toolkit.migration.orchestrator.actions.managed_node import ChangeError, CommandError, ManagedNode
from pykraft.zookeeper.fake.server import Fault, FaultKind, On
from tests.toolkit.migration.dual_write import DEADLINE_S
from tests.toolkit.migration.orchestrator.running_agents import poll_quickly, with_agents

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
    poll_quickly(monkeypatch)
    return migrated("dual-write")._stages.nodes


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


async def time_out_until_an_error_names(words, lines, set_goal):
    """Repeat the command with ever longer timeouts, because the agents begin their step again at each command."""
    timeout_s = 2
    while not any("ERROR" in line and all(word in line for word in words) for line in lines):
        assert (await set_goal(timeout_s=timeout_s, reporter=lines.append)).outcome == "timed-out"
        timeout_s *= 2


def test_a_command_shows_the_error_of_a_step_that_the_leading_agent_keeps_trying(migrated, monkeypatch):
    poll_quickly(monkeypatch)
    m, lines = migrated("dual-write"), []
    denial = m.zookeeper.inject(Fault(FaultKind.NO_AUTH, On.WRITE, "/controller", times=0))
    m._stages.nodes.on_restart = lambda _: setattr(denial, "times", math.inf)
    with_agents(m._stages.nodes, partial(time_out_until_an_error_names, ["NO_AUTH"], lines), "back")
    assert "resolve each ERROR above" in lines[-1]


@pytest.mark.parametrize(
    ("api", "error", "words"),
    [
        ("CreateTopics", "POLICY_VIOLATION", ("POLICY_VIOLATION", "not-compared:following")),
        ("UpdateMetadata", "CLUSTER_AUTHORIZATION_FAILED", ("has not learned of a new topic", "not-following:3000")),
    ],
)
def test_a_command_shows_why_the_proof_of_the_leading_agent_fails(migrated, monkeypatch, api, error, words):
    poll_quickly(monkeypatch)
    limits = following_check.LagLimits(in_flight_s=0, cut_off_s=0.5)
    monkeypatch.setattr(following_check, "LagLimits", lambda: limits)
    m, lines = migrated("dual-write"), []
    m.controller.on(api, error=error, times=None)
    m.controller.restart()
    with_agents(m._stages.nodes, partial(time_out_until_an_error_names, words, lines))


@pytest.fixture
def check_errors(monkeypatch):
    """A list of errors, of which each `check` command raises one instead of starting."""
    errors = []

    async def runs(node, runs=ManagedNode.runs):
        if errors:
            raise errors.pop()
        return await runs(node)

    monkeypatch.setattr(ManagedNode, "runs", runs)
    return errors


def test_a_run_polls_again_if_check_commands_cannot_be_started(nodes, check_errors):
    check_errors += [OSError(errno.EAGAIN, "too many processes")] * 2
    lines = []
    assert Stages(nodes, poll_interval_s=0.1).run("dual-write", lines.append, DEADLINE_S).reached
    assert any("too many processes" in line for line in lines)


def test_agents_keep_running_if_check_commands_cannot_be_started(nodes, check_errors):
    check_errors += [OSError(errno.EAGAIN, "too many processes")] * 2

    async def use(set_goal):
        assert await async_poll(has_failed, DEADLINE_S)
        assert (await set_goal(timeout_s=DEADLINE_S)).reached

    async def has_failed():
        return not check_errors

    with_agents(nodes, use, "dual-write")
