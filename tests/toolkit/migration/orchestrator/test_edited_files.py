"""Runs and rollbacks of simulated nodes whose properties files an operator has edited."""

from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from pykraft.testing.controllers.zookeeper_access import connected
from pykraft.testing.migration.nodes import edit_config
from pykraft.toolkit.migration.orchestrator.actions.managed_node import ChangeError
from pykraft.toolkit.migration.orchestrator.cluster import PlannedCluster
from pykraft.toolkit.migration.orchestrator.decisions.steps import GOALS
from pykraft.toolkit.migration.orchestrator.migrate import load_files, migrate
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode
from pykraft.toolkit.migration.orchestrator.runner import approve_all, dry_run
from tests.toolkit.migration.dual_write import DEADLINE_S
from tests.toolkit.migration.orchestrator.running_agents import poll_quickly

pytestmark = pytest.mark.integration

FLAG = "zookeeper.metadata.migration.enable"
CONNECT = "zookeeper.connect"
TIMEOUT = "zookeeper.connection.timeout.ms"
IBP = "inter.broker.protocol.version"
CONTROL_PLANE = "control.plane.listener.name"
CONTROLLER = 3000
ENV_PROVIDER = "org.apache.kafka.common.config.provider.EnvVarConfigProvider"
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
        with suppress(KeyboardInterrupt):
            outcome = self._with_cluster(lambda cluster: migrate(cluster, goal, **options), accept).outcome
        return outcome

    def modes(self):
        return [self.nodes.mode(broker) for broker in (1, 2)]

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


@pytest.mark.parametrize(("goal", "controllers"), [("back", 1), ("finalized", 3)])
def test_a_run_ends_although_the_controllers_take_their_roles_from_a_config_provider(
    operator_at, monkeypatch, goal, controllers
):
    monkeypatch.setenv("ROLES", "controller")
    provider = {"config.providers": "env", "config.providers.env.class": ENV_PROVIDER}
    operator = operator_at("kraft-brokers", controllers=controllers)
    for node_id in range(CONTROLLER, CONTROLLER + controllers):
        for suffix in "", ".before-migration":
            operator.edit(node_id, {**provider, "process.roles": "${env:ROLES}"}, suffix)
        operator.edit(node_id, {FLAG: None}, ".before-migration")
    assert operator.run(goal) == "reached"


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
    """Both the file and the backup lack the address."""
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
