"""Runs and rollbacks of simulated nodes whose properties files an operator has edited."""

import math
import signal
from argparse import Namespace
from contextlib import nullcontext
from functools import partial
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from pykraft.cli.migration import run as command
from pykraft.client.quorum import NodeRequestError
from pykraft.common.polling import async_poll
from pykraft.migration_tools.orchestrator import agents
from pykraft.migration_tools.orchestrator.cluster import PlannedCluster
from pykraft.migration_tools.orchestrator.lock import read_state, update_state
from pykraft.migration_tools.orchestrator.managed_node import ChangeError
from pykraft.migration_tools.orchestrator.migrate import load_files, migrate
from pykraft.migration_tools.orchestrator.node_properties import Mode
from pykraft.migration_tools.orchestrator.runner import approve_all, dry_run
from pykraft.migration_tools.orchestrator.steps import GOALS
from pykraft.migration_tools.orchestrator.znodes import report_path
from pykraft.testing.migration.nodes import edit_config
from pykraft.testing.zookeeper_access import connected
from pykraft.zookeeper.errors import ZooKeeperError
from tests.migration_tools.dual_write import DEADLINE_S
from tests.migration_tools.orchestrator.running_agents import poll_quickly, with_agents

pytestmark = pytest.mark.integration

FLAG = "zookeeper.metadata.migration.enable"
CONNECT = "zookeeper.connect"
TIMEOUT = "zookeeper.connection.timeout.ms"
IBP = "inter.broker.protocol.version"
CONTROL_PLANE = "control.plane.listener.name"
CONTROLLER = 3000
NO_ADDRESS = "zookeeper-connect:broker-2.properties"


class Operator:
    """Edits the files of brokers 1 and 2, and runs the commands with all checks that real clusters get."""

    def __init__(self, migration):
        self.migration, self.nodes, self.lines = migration, migration._stages.nodes, []
        self.plan, self.execute = self.nodes.plan, self.nodes.execute
        self.nodes.restarts.clear()

    def edit(self, node_id, settings, suffix=""):
        edit_config(Path(f"{self.nodes.path(node_id)}{suffix}"), settings)

    def _with_cluster(self, use, accept):
        async def run():
            connect = partial(connected, self.nodes.zookeeper)
            cluster = PlannedCluster(
                replace(self.plan, accept=accept), self.nodes.directory, connect, execute=self.execute
            )
            await load_files(cluster)
            async with cluster.opened():
                return await use(cluster)

        return trio.run(run)

    def dry_run(self, goal="back", accept=()):
        return "\n".join(self._with_cluster(lambda cluster: dry_run(cluster, GOALS[goal]), accept).waiting_for)

    def run(self, goal="back", accept=(), until=None):
        """Return the outcome of a run, or None if it is interrupted because it has printed the text `until`."""

        def report(line):
            self.lines.append(line)
            if until is not None and until in line:
                raise KeyboardInterrupt

        options = {"reporter": report, "approver": approve_all, "timeout_s": DEADLINE_S}
        outcome = None
        try:
            outcome = self._with_cluster(lambda cluster: migrate(cluster, goal, **options), accept).outcome
        except* KeyboardInterrupt:
            pass
        return outcome

    def modes(self):
        return [self.nodes.mode(broker) for broker in (1, 2)]

    async def have_agents_reported(self):
        return all(report_path(each) in self.nodes.zookeeper.tree.nodes for each in (1, 2, CONTROLLER))

    def is_zookeeper_released(self):
        """Return whether KRaft has given up /controller. A broker may not have created it again yet."""
        holder = self.nodes.zookeeper.tree.nodes.get("/controller")
        return holder is None or b'"brokerid":3000' not in holder.data


@pytest.fixture
def operator_at(migrated, monkeypatch):
    poll_quickly(monkeypatch)
    return lambda stage, **options: Operator(migrated(stage, **options))


@pytest.mark.parametrize(
    "left",
    [{FLAG: "false"}, {CONNECT: ""}, {FLAG: "true", CONNECT: "in-memory:2181"}],
    ids=["the flag is false", "the address is empty", "the flag is true"],
)
def test_a_rollback_restores_the_zookeeper_settings_whatever_was_left_in_a_kraft_brokers_file(operator_at, left):
    operator = operator_at("kraft-brokers")
    operator.edit(1, {TIMEOUT: "23000"}, ".before-migration")
    operator.edit(1, left)
    assert operator.run() == "reached"
    config = operator.nodes.config(1)
    assert (config.get(CONNECT), config.get(TIMEOUT), config.get(FLAG)) == ("in-memory:2181", "23000", None)
    assert operator.nodes.restarts[1] == 2


@pytest.mark.parametrize(
    ("backup", "id_"),
    [
        ({CONNECT: None}, NO_ADDRESS),
        ({"controller.listener.names": "CONTROLLER"}, "controller-listener-names:broker-2.properties"),
        ({IBP: "3.7"}, "metadata-version:broker-2.properties"),
    ],
)
def test_a_rollback_is_refused_before_its_first_change_if_a_broker_would_not_start(operator_at, backup, id_):
    operator = operator_at("kraft-brokers")
    operator.edit(2, backup, ".before-migration")
    assert all(each in operator.dry_run() for each in (f"id: {id_}", *backup, "broker-2.properties.before-migration"))
    assert (operator.run(), operator.nodes.restarts) == ("refused", {})
    assert operator.dry_run(accept=(id_,)) == ""


@pytest.mark.parametrize("listeners", [None, ""], ids=["missing", "empty"])
def test_a_rollback_is_refused_if_it_cannot_add_the_control_plane_listener_to_listeners(operator_at, listeners):
    operator = operator_at("kraft-brokers")
    operator.edit(2, {"listeners": listeners})
    assert operator.dry_run() == ""
    operator.edit(2, {CONTROL_PLANE: operator.nodes.config(2)["controller.listener.names"]}, ".before-migration")
    id_ = f"control-plane-listener:broker-2.properties:{CONTROL_PLANE}"
    assert f"id: {id_}" in operator.dry_run()
    assert (operator.run(), operator.nodes.restarts) == ("refused", {})
    assert operator.dry_run(accept=(id_,)) == ""


def test_a_rollback_does_not_refuse_a_value_from_a_config_provider(operator_at):
    operator = operator_at("dual-write")
    operator.edit(2, {"config.providers": "env", CONNECT: "${env:ZOOKEEPER}", TIMEOUT: "${env:TIMEOUT}"})
    operator.edit(CONTROLLER, {"config.providers": "env", "process.roles": "${env:ROLES}"})
    assert operator.dry_run() == ""


def test_a_rollback_is_refused_although_a_controller_that_was_started_by_hand_is_down(operator_at):
    operator = operator_at("dual-write", controllers=3)
    follower = next(each for each in (3000, 3001) if each != operator.migration.controller.node_id)
    Path(f"{operator.nodes.path(follower)}.before-migration").unlink()
    operator.nodes.operate("stop", follower)
    operator.edit(2, {"controller.listener.names": "CONTROLLER"}, ".before-migration")
    assert (operator.run(), operator.nodes.restarts) == ("refused", {})
    assert "correct broker-2.properties.before-migration, and run again" in operator.lines[-1]


@pytest.mark.parametrize("is_quorum_lost", [False, True], ids=["after the controller's stop", "without a controller"])
def test_zookeeper_takes_over_before_a_rollback_halts_at_the_broker_with_a_wrong_file(operator_at, is_quorum_lost):
    operator = operator_at("dual-write")
    if is_quorum_lost:
        operator.nodes.operate("stop", CONTROLLER)
    else:
        assert operator.run(until="delete /controller") is None
    operator.edit(2, {CONNECT: None})
    assert NO_ADDRESS in operator.dry_run(accept=("log-unreadable",))
    assert operator.run(accept=("log-unreadable",), until=NO_ADDRESS) is None
    assert operator.is_zookeeper_released()
    assert (operator.nodes.runs(2), operator.nodes.restarts[2], operator.nodes.mode(2)) == (True, 0, Mode.MIGRATION)
    operator.edit(2, {CONNECT: "in-memory:2181"})
    assert (operator.run(), operator.modes()) == ("reached", [Mode.ZOOKEEPER] * 2)


@pytest.mark.parametrize("suffix", ["", ".restart-due"], ids=["its restart has ended", "its restart has failed"])
def test_a_rollback_names_the_file_of_a_broker_that_is_down_without_an_address(operator_at, suffix):
    """Both the file and the backup lack the address, as after a rollback with pykraft 0.14.0."""
    operator = operator_at("kraft-brokers")

    async def restart_in_vain(command):
        if command != "restart 2":
            return await operator.nodes.execute(command)
        await operator.nodes.execute("stop 2")
        return 1 if suffix else 0

    operator.execute = restart_in_vain
    if suffix:
        with pytest.raises(Exception, match="`restart 2` exited with code 1"):
            operator.run()
    else:
        assert operator.run(until="broker 2 is not running") is None
    for each in {"", suffix, ".before-migration"}:
        operator.edit(2, {CONNECT: None}, each)
    operator.execute = operator.nodes.execute
    assert operator.run(until=NO_ADDRESS) is None
    assert f"correct broker-2.properties{suffix}, and run again" in operator.lines[-1]
    assert not operator.nodes.runs(2)
    operator.edit(2, {CONNECT: "in-memory:2181"}, suffix)
    assert (operator.run(), operator.modes()) == ("reached", [Mode.ZOOKEEPER] * 2)


@pytest.mark.parametrize(
    ("stage", "goal", "node_id", "settings", "code"),
    [
        ("dual-write", "kraft-brokers", 2, {"listener.security.protocol.map": "A:SSL"}, "listener-protocol-map"),
        ("kraft-brokers", "finalized", CONTROLLER, {"num.io.threads": "0"}, "rejected-by-kafka"),
    ],
)
def test_a_migration_stops_no_node_for_a_file_that_an_edit_has_broken(
    operator_at, stage, goal, node_id, settings, code
):
    operator = operator_at(stage)
    operator.edit(node_id, settings)
    id_ = f"id: {code}:{operator.nodes.path(node_id).name}"
    assert id_ in operator.dry_run(goal)
    assert operator.run(goal, until=id_) is None
    assert (operator.nodes.runs(node_id), operator.nodes.restarts[node_id]) == (True, 0)


def test_a_broker_is_not_stopped_for_a_wrong_file_of_another_mode_that_fetch_has_brought(operator_at):
    operator = operator_at("dual-write")
    operator.plan = replace(operator.plan, brokers=replace(operator.plan.brokers, fetch="fetch {id}"))

    async def execute(command):
        return fetch(int(command[-1])) if command.startswith("fetch") else await operator.nodes.execute(command)

    def fetch(broker):
        path = operator.nodes.path(broker)
        original = Path(f"{path}.before-migration").read_text()
        Path(f"{path}.fetched").write_text(f"{original}listener.security.protocol.map=A:SSL\n")
        return 0

    operator.execute = execute
    with pytest.raises(ChangeError, match="listener-protocol-map"):
        operator.run("kraft-brokers")
    assert operator.nodes.restarts == {}


@pytest.mark.parametrize(
    ("left", "backup", "reason"),
    [
        ({}, {}, None),
        ({FLAG: "false"}, {}, "the agent of broker 2 is older"),
        ({}, {CONNECT: None}, NO_ADDRESS),
    ],
    ids=["our files", "a file that it misreads", "a file that Kafka rejects"],
)
def test_old_agents_get_the_goal_of_a_rollback_only_if_they_would_write_the_right_files(
    operator_at, monkeypatch, left, backup, reason
):
    operator, goals = operator_at("kraft-brokers"), []
    monkeypatch.setattr(agents, "REVISION", 2)
    operator.edit(2, left)
    operator.edit(2, backup, ".before-migration")

    def runner(_cluster, _executor, phases, new_runner=agents.Runner, **options):
        goals.append(phases)
        return new_runner(_cluster, _executor, phases, **options)

    async def use(set_goal):
        assert await async_poll(operator.have_agents_reported, DEADLINE_S)
        result = await set_goal(timeout_s=DEADLINE_S, reporter=operator.lines.append)
        assert result.outcome == ("refused" if reason else "reached")

    monkeypatch.setattr(agents, "Runner", runner)
    with_agents(operator.nodes, use, "back")
    if reason:
        assert reason in operator.lines[-1]
        assert (goals, operator.nodes.restarts) == ([], {})


@pytest.fixture
def old_agents(monkeypatch):
    """Make the agents ignore the files' problems, as those of 0.14.0 do."""

    def file_problems(cluster, node, mode, check=agents.AgentsCluster.file_problems):
        return check(cluster, node, mode) if cluster.own is None else []

    monkeypatch.setattr(agents, "REVISION", 2)
    monkeypatch.setattr(agents.AgentsCluster, "file_problems", file_problems)


@pytest.mark.parametrize("does_a_poll_fail", [False, True])
def test_old_agents_keep_the_goal_of_a_rollback_only_until_zookeeper_has_taken_over(
    operator_at, old_agents, monkeypatch, does_a_poll_fail
):
    """The command's regular poll comes too late here, so the command must poll faster, also after an error."""
    operator = operator_at("dual-write")
    operator.nodes.plan = replace(operator.plan, settle_s=DEADLINE_S, accept=("log-unreadable",))
    Path(f"{operator.nodes.path(CONTROLLER)}.before-migration").unlink()
    operator.nodes.operate("stop", CONTROLLER)
    operator.edit(2, {CONNECT: None})
    errors = [NodeRequestError("no response")] * does_a_poll_fail

    async def poll(cluster, *, real_poll=agents.AgentsCluster.poll, **options):
        if cluster.own is None and errors and operator.is_zookeeper_released():
            raise errors.pop()
        return await real_poll(cluster, **options)

    async def use(set_goal):
        assert await async_poll(operator.have_agents_reported, DEADLINE_S)
        assert (await set_goal(timeout_s=DEADLINE_S, reporter=operator.lines.append)).outcome == "refused"

    monkeypatch.setattr(agents.AgentsCluster, "poll", poll)
    monkeypatch.setattr("pykraft.migration_tools.orchestrator.migrate.LOOK_INTERVAL_S", math.inf)
    with_agents(operator.nodes, use, "back")
    assert operator.is_zookeeper_released()
    assert operator.nodes.restarts == {}
    assert NO_ADDRESS in operator.lines[-1]
    assert "Keep this command running" in str(operator.lines)


@pytest.mark.parametrize("is_interrupted", [False, True], ids=["it times out", "it is interrupted"])
def test_old_agents_lose_a_goal_with_a_wrong_file_when_the_command_ends(
    operator_at, old_agents, monkeypatch, capsys, is_interrupted
):
    operator = operator_at("kraft-brokers")
    nodes = operator.nodes
    nodes.operate("stop", CONTROLLER)
    operator.edit(2, {CONNECT: None}, ".before-migration")
    plan, connect = replace(nodes.plan, agents=True), partial(connected, nodes.zookeeper)
    monkeypatch.setattr(command, "load_cluster", lambda _: agents.AgentsCluster(plan, nodes.directory, connect))
    options = Namespace(plan="plan.toml", dry_run=False, until="back", approve="never", json=False)
    options.timeout = DEADLINE_S if is_interrupted else 1

    async def shared_state():
        async with connected(operator.nodes.zookeeper) as port:
            return await read_state(port)

    async def has_goal():
        return (await shared_state()).goal == "back"

    async def use(_):
        assert await async_poll(operator.have_agents_reported, DEADLINE_S)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(command._run, options)
            if is_interrupted:
                assert await async_poll(has_goal, DEADLINE_S)
                signal.raise_signal(signal.SIGINT)
        state = await shared_state()
        assert (state.goal, state.reached) == ("back", "back")

    with_agents(operator.nodes, use, "back")
    printed = capsys.readouterr().err
    assert all(each in printed for each in ("has no zookeeper.connect", "has withdrawn", "stopped: "))
    assert not any(each in printed for each in ("They keep trying", "keep their goal"))
    assert ("the agents made no progress" in printed) != is_interrupted


def test_a_withdrawal_of_the_old_agents_goal_is_repeated_if_zookeeper_fails(operator_at, old_agents, monkeypatch):
    operator = operator_at("dual-write")
    operator.nodes.plan = replace(operator.plan, settle_s=DEADLINE_S, accept=("log-unreadable",))
    Path(f"{operator.nodes.path(CONTROLLER)}.before-migration").unlink()
    operator.nodes.operate("stop", CONTROLLER)
    operator.edit(2, {CONNECT: None})
    errors = [ZooKeeperError("no response")]

    async def update_or_fail(port, **fields):
        if fields["reached"] and errors:
            raise errors.pop()
        await update_state(port, **fields)

    async def use(set_goal):
        assert await async_poll(operator.have_agents_reported, DEADLINE_S)
        with pytest.raises(ZooKeeperError, match="no response"):
            await set_goal(timeout_s=DEADLINE_S, reporter=operator.lines.append)
        async with connected(operator.nodes.zookeeper) as port:
            assert (await read_state(port)).reached == "back"

    monkeypatch.setattr("pykraft.migration_tools.orchestrator.migrate.update_state", update_or_fail)
    with_agents(operator.nodes, use, "back")
    assert "has withdrawn" in operator.lines[-1]


@pytest.mark.parametrize("is_refused_at_once", [False, True])
@pytest.mark.parametrize("recovers", [False, True])
def test_the_command_insists_on_a_withdrawal_and_says_to_stop_the_agents_if_zookeeper_keeps_failing(
    operator_at, old_agents, monkeypatch, is_refused_at_once, recovers
):
    operator = operator_at("kraft-brokers")
    if not is_refused_at_once:
        operator.nodes.operate("stop", CONTROLLER)
    operator.edit(2, {CONNECT: None}, ".before-migration")
    failures_left = 2 if recovers else math.inf

    async def update_or_fail(port, **fields):
        nonlocal failures_left
        if fields["reached"] and failures_left:
            failures_left -= 1
            raise ZooKeeperError("no response")
        await update_state(port, **fields)

    async def use(set_goal):
        assert await async_poll(operator.have_agents_reported, DEADLINE_S)
        with pytest.raises(ZooKeeperError) if is_refused_at_once else nullcontext():
            await set_goal(timeout_s=1, reporter=operator.lines.append)

    monkeypatch.setattr("pykraft.migration_tools.orchestrator.migrate.update_state", update_or_fail)
    if not recovers:
        monkeypatch.setattr("pykraft.migration_tools.orchestrator.migrate._WITHDRAWAL_TIMEOUT_S", 0.5)
    with_agents(operator.nodes, use, "back")
    assert "has no zookeeper.connect" in operator.lines[-1]
    assert ("has withdrawn" if recovers else "Stop the agents") in operator.lines[-1]


def test_the_command_warns_that_an_old_agent_misjudges_the_mode_of_another_node(operator_at, monkeypatch):
    operator = operator_at("kraft-brokers")
    operator.edit(2, {FLAG: "true", CONNECT: "in-memory:2181"})

    async def use(set_goal):
        assert await async_poll(operator.have_agents_reported, DEADLINE_S)
        await set_goal(timeout_s=DEADLINE_S, reporter=operator.lines.append)

    monkeypatch.setattr(agents, "REVISION", 2)
    with_agents(operator.nodes, use, "back")
    assert "misjudges the mode of broker 2" in str(operator.lines)
