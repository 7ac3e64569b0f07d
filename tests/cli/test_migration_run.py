"""`pykraft migration plan`, `run` and `rollback`: what they do with files and commands, and when they wait or end."""

import io
import itertools
import json
import os
import re
import signal
import socket
import sys
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from ssl import SSLContext
from typing import Final

import msgspec
import pytest
import trio

import pykraft.testing
from pykraft.cli.main import main
from pykraft.cli.migration.run import prompt
from pykraft.client import zk_connection
from pykraft.testing import simulated_brokers
from pykraft.toolkit.migration.orchestrator.actions.zookeeper_handback import release
from pykraft.toolkit.migration.orchestrator.cluster import PlannedCluster
from pykraft.toolkit.migration.orchestrator.coordination.lock import MigrationLock
from pykraft.toolkit.migration.orchestrator.coordination.znodes import LOCK, REPORTS, ROOT, SharedState
from pykraft.toolkit.migration.orchestrator.plans import node_files
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode
from pykraft.toolkit.migration.orchestrator.plans.plan import PlanError, parse_plan
from pykraft.toolkit.migration.orchestrator.runner import ApprovalRequest
from pykraft.zookeeper import paths
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.fake.server import FakeZooKeeper, FakeZooKeeperPort
from pykraft.zookeeper.fake.small_cluster import small_zookeeper
from pykraft.zookeeper.ops import get_data
from pykraft.zookeeper.port import ANY_VERSION, Create, Delete, SetData
from pykraft.zookeeper.znodes import BrokerRegistration, encode_broker_registration
from tests.core.migration.migrating_controller import make
from tests.support import operating

PLAN: Final = """
zookeeper = "zk:2181"
settle_s = 0

[controllers]
properties = "controller-{id}.properties"
restart = "echo restart {id} >> log; touch up-{id}; test ! -e broken"
stop = "echo stop {id} >> log; rm -f up-{id}"
check = "test -e up-{id}"
hosts = { 3000 = "c" }

[brokers]
properties = "broker-{id}.properties"
restart = "echo restart {id} >> log"
check = "true"
hosts = { 0 = "b0", 1 = "b1" }
"""
CONTROLLER: Final = """\
process.roles=controller
node.id=3000
controller.quorum.voters=3000@127.0.0.1:1
controller.listener.names=CONTROLLER
listeners=CONTROLLER://127.0.0.1:1
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
"""
BROKER: Final = (
    "broker.id={}\nlisteners=PLAINTEXT://b{}:9092\nzookeeper.connect=zk:2181\ninter.broker.protocol.version=3.9\n"
)


@pytest.fixture
def zookeeper(monkeypatch: pytest.MonkeyPatch) -> FakeZooKeeper:
    """An in-memory ZooKeeper with two registered brokers that are unreachable."""
    server = small_zookeeper()
    for broker in (0, 1):
        registration = BrokerRegistration(
            version=5,
            endpoints=[f"PLAINTEXT://127.0.0.{broker + 1}:1"],
            listener_security_protocol_map={"PLAINTEXT": "PLAINTEXT"},
        )
        server.tree.multi(
            [SetData(paths.broker_id(broker), encode_broker_registration(registration), ANY_VERSION)], 0, ()
        )

    @asynccontextmanager
    async def fake(connect: str, tls: SSLContext | None, **options: object) -> AsyncIterator[FakeZooKeeperPort]:
        port = server.connect()
        try:
            yield port
        finally:
            port.close()

    monkeypatch.setattr(zk_connection, "zookeeper", fake)
    return server


def register_anew(zookeeper: FakeZooKeeper, broker: int) -> None:
    """Do in ZooKeeper what a broker does when it restarts."""
    path = paths.broker_id(broker)
    with zookeeper.lock:
        node = zookeeper.tree.nodes[path]
        zookeeper.tree.multi([Delete(path, ANY_VERSION), Create(path, node.data, acls=node.acls)], 0, ())


class Operator:
    """Runs migration commands on a plan whose restart and stop commands only simulate nodes and log their calls."""

    def __init__(self, directory: Path, capfd: pytest.CaptureFixture[str]) -> None:
        self.directory, self._capfd = directory, capfd
        self.files = {"PLAN.toml": PLAN, "controller-3000.properties": CONTROLLER}
        self.files |= {f"broker-{broker}.properties": BROKER.format(broker, broker) for broker in (0, 1)}
        for name, text in self.files.items():
            (directory / name).write_text(text)

    def __call__(self, action: str, *arguments: str) -> tuple[int, str]:
        """Run `pykraft migration ACTION` with a timeout of 0, and return its exit code and output."""
        self._capfd.readouterr()
        code = main(["migration", action, str(self.directory / "PLAN.toml"), "--timeout", "0", *arguments])
        printed = self._capfd.readouterr()
        return code, printed.out + printed.err

    @property
    def log(self) -> list[str]:
        path = self.directory / "log"
        return path.read_text().splitlines() if path.exists() else []

    def now(self) -> dict[str, str]:
        """Return the current text of each `*.properties*` file by its name, plus the original text of PLAN.toml."""
        kept = {path.name: path.read_text() for path in self.directory.iterdir() if ".properties" in path.name}
        return kept | {"PLAN.toml": PLAN}


@pytest.fixture
def operator(tmp_path: Path, zookeeper: FakeZooKeeper, capfd: pytest.CaptureFixture[str]) -> Operator:
    return Operator(tmp_path, capfd)


def test_a_dry_run_shows_every_change_and_makes_none(operator: Operator) -> None:
    code, printed = operator("run", "--until", "finalized", "--dry-run")
    assert code == 0, printed
    *shown, warning, unreachable = [line for line in printed.splitlines() if not line.startswith(" ")]
    assert warning.startswith("WARNING: a quorum of 1 has no majority while a controller restarts")
    assert unreachable.startswith("WARNING not-compared: behaviour is not compared: the brokers cannot be queried")
    assert shown == [
        "quorum: restart controller 3000 in migration mode",
        "dual-write: restart broker 1 in migration mode",
        "dual-write: restart broker 0 in migration mode",
        "kraft-brokers: restart broker 1 in KRaft mode",
        "kraft-brokers: restart broker 0 in KRaft mode",
        "finalized: restart controller 3000 in KRaft mode",
    ]
    assert printed.count("+ zookeeper.metadata.migration.enable=true") == 3
    assert (operator.now(), operator.log) == (operator.files, [])


def test_migration_run_exits_1_without_a_quorum_leader_and_rollback_restores_the_properties_files(
    operator: Operator,
) -> None:
    code, printed = operator("run", "--approve", "never")
    assert code == 1
    assert "step 1 of 5, quorum: ERROR: no leader of the quorum was found" in printed
    assert operator.log == ["restart 3000"]
    assert operator.now()["controller-3000.properties.before-migration"] == CONTROLLER
    assert "zookeeper.metadata.migration.enable=true" in operator.now()["controller-3000.properties"]

    code, printed = operator("rollback", "--approve", "never")
    assert code == 0, printed
    assert "a ZooKeeper-mode broker is the controller again" in printed
    assert operator.log == ["restart 3000", "stop 3000"]
    assert operator.now() == operator.files


def test_a_failed_node_restart_is_retried_by_the_next_run(operator: Operator) -> None:
    (operator.directory / "broken").touch()
    code, printed = operator("run", "--approve", "never")
    assert code == 2
    assert "touch up-3000; test ! -e broken` exited with code 1: fix the cause, then run again" in printed
    assert "controller-3000.properties.restart-due" in operator.now()
    (operator.directory / "broken").unlink()
    (operator.directory / "controller-3000.properties").write_text("process.ro")  # as if it was killed while it wrote
    assert operator("run", "--approve", "never")[0] == 1
    assert operator.log == ["restart 3000"] * 2
    assert "controller-3000.properties.restart-due" not in operator.now()
    assert "zookeeper.metadata.migration.enable=true" in operator.now()["controller-3000.properties"]


@pytest.mark.parametrize("written", range(2))
def test_a_migration_interrupted_before_editing_a_file_can_be_resumed_and_rolled_back(
    operator: Operator, monkeypatch: pytest.MonkeyPatch, written: int
) -> None:
    """`migration run` saves the new text and a backup before it edits a file. The test interrupts either write."""
    done: list[Path] = []

    def write(path: Path, text: str, encoding: str) -> None:
        if len(done) == written:
            raise KeyboardInterrupt
        done.append(path)
        path.write_text(text, encoding)

    with monkeypatch.context() as patch:
        patch.setattr(node_files, "replace_file", write)
        assert operator("run", "--approve", "never")[0] == 2
    assert (len(done), operator.log) == (written, [])
    assert operator("run", "--approve", "never")[0] == 1
    assert operator.log == ["restart 3000"]
    assert operator("rollback", "--approve", "never")[0] == 0
    assert operator.now() == operator.files


@pytest.mark.parametrize(
    ("approve", "answer", "code", "done"),
    [
        ("each", "no\n", 1, []),
        ("each", "", 1, []),
        ("stage", "yes\n", 1, ["restart 3000"]),
    ],
)
def test_a_step_runs_only_after_the_operator_confirms_it(
    operator: Operator, monkeypatch: pytest.MonkeyPatch, approve: str, answer: str, code: int, done: Sequence[str]
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO(answer))
    found, printed = operator("run", "--approve", approve)
    assert (found, operator.log) == (code, done)
    assert "Type yes to continue:" in printed


def test_a_preflight_blocker_stops_the_run_before_the_first_change(operator: Operator) -> None:
    path = operator.directory / "broker-1.properties"
    path.write_text(path.read_text().replace("3.9", "3.3"))
    code, printed = operator("run", "--approve", "never")
    assert (code, operator.log) == (1, [])
    assert "inter.broker.protocol.version=3.3: a migration needs 3.4-IV0 or later" in printed


def test_a_rollback_that_cannot_be_completed_is_not_started(operator: Operator, zookeeper: FakeZooKeeper) -> None:
    """The cluster was migrated by hand, so there is no backup of the brokers' earlier properties."""
    (operator.directory / "up-3000").touch()
    for path in operator.directory.glob("*.properties"):
        path.write_text(path.read_text() + "zookeeper.metadata.migration.enable=true\n")
    code, printed = operator("rollback", "--approve", "never")
    assert (code, operator.log) == (1, [])
    assert "there are no ZooKeeper-mode settings of broker 0, 1 to return to" in printed
    for broker in (0, 1):
        (operator.directory / f"broker-{broker}.properties.before-migration").write_text(BROKER.format(broker, broker))
    for broker in (1, 0):
        code, printed = operator("rollback", "--approve", "never")
        assert code == 1, "the brokers do not respond, and their znodes are the old ones"
        assert f"broker {broker} still runs in migration mode: its `restart` command has not given it" in printed
        register_anew(zookeeper, broker)
    assert operator("rollback", "--approve", "never")[0] == 0
    assert operator.log == ["stop 3000", "restart 1", "restart 0"]


@pytest.mark.parametrize("comment", ["# Küche\n".encode(), "# Küche\n".encode("iso-8859-1")])
def test_a_properties_file_keeps_its_encoding_through_run_and_rollback(operator: Operator, comment: bytes) -> None:
    """Java reads properties files whose comments are in UTF-8 or in ISO-8859-1."""
    path = operator.directory / "controller-3000.properties"
    path.write_bytes(comment + CONTROLLER.encode())
    assert operator("run", "--approve", "never")[0] == 1
    for each in (path, path.with_name(f"{path.name}.before-migration")):
        assert each.read_bytes().startswith(comment)
    assert operator("rollback", "--approve", "never")[0] == 0
    assert path.read_bytes() == comment + CONTROLLER.encode()


@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("broker-1.properties", b"broker.id=1\na=\\u12", "broker-1.properties cannot be read"),
        ("PLAN.toml", b"\xff", "PLAN.toml, line 1, is not UTF-8"),
    ],
)
def test_an_unparsable_plan_or_properties_file_exits_2_with_the_file_name(
    operator: Operator, name: str, text: bytes, message: str
) -> None:
    (operator.directory / name).write_bytes(text)
    code, printed = operator("run", "--approve", "never")
    assert (code, operator.log) == (2, [])
    assert message in printed


def test_a_properties_file_with_another_nodes_id_is_refused(operator: Operator) -> None:
    (operator.directory / "broker-1.properties").write_text(BROKER.format(0, 0))
    code, printed = operator("run", "--approve", "never")
    assert (code, operator.log) == (2, [])
    assert "broker-1.properties belongs to node 0: copy the server.properties of broker 1 there" in printed


def test_reversible_until_is_none_until_zookeeper_has_the_time_of_the_migrations_last_change(
    operator: Operator, zookeeper: FakeZooKeeper
) -> None:
    """The rollback deadline counts from the last change, whose time is stored in ZooKeeper."""
    plan = operator.directory / "PLAN.toml"
    plan.write_text(PLAN.replace("settle_s = 0", "settle_s = 0\nreversible_days = 3"))

    async def poll() -> str | None:
        async with PlannedCluster(parse_plan(plan.read_text()), operator.directory).opened() as cluster:
            return (await cluster.poll(forward=True, acquire_lock=False)).reversible_until

    assert trio.run(poll) is None
    make(zookeeper, {ROOT: msgspec.json.encode(SharedState(changed_s=time.time())).decode()})
    assert "UTC" in (trio.run(poll) or "")


async def test_two_processes_do_not_orchestrate_one_migration(operator: Operator, zookeeper: FakeZooKeeper) -> None:
    """Orchestrators share a lock in ZooKeeper. The second waits until the session of the first has ended."""
    port = zookeeper.connect()
    assert await MigrationLock().acquire(port) is None
    code, printed = await trio.to_thread.run_sync(operator, "run", "--approve", "never")
    assert (code, operator.log) == (1, [])
    assert f"another orchestrator is running: {socket.gethostname()}, process {os.getpid()}" in printed
    port.close()
    await trio.to_thread.run_sync(operator, "run", "--approve", "never")
    assert operator.log == ["restart 3000"]


async def test_an_orchestrator_that_lost_its_lock_starts_no_further_change(zookeeper: FakeZooKeeper) -> None:
    """The orchestrator's ZooKeeper session expires unnoticed, and a second orchestrator takes the lock."""
    first, second = MigrationLock(), MigrationLock()
    port = zookeeper.connect()
    assert await first.acquire(port) is None
    zookeeper.expire(port)
    assert await second.acquire(zookeeper.connect()) is None
    with pytest.raises(ZooKeeperError, match="another orchestrator has taken over"):
        await first.begin_change(port, 0, Mode.KRAFT, {}, is_new=False)


def test_a_generated_plan_lists_the_brokers_registered_in_zookeeper(
    tmp_path: Path, zookeeper: FakeZooKeeper, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "PLAN.toml"
    arguments = ["migration", "plan", str(path), "--zookeeper", "zk:2181/kafka", "--voters", "3000@c1,3001@c2"]
    assert main(arguments) == 0
    plan = parse_plan(path.read_text())
    assert (plan.zookeeper, plan.brokers.hosts) == ("zk:2181/kafka", {0: "127.0.0.1", 1: "127.0.0.2"})
    assert plan.controllers.hosts == {3000: "c1", 3001: "c2"}
    command = plan.brokers.command(plan.brokers.restart, 1)
    assert command.startswith("scp nodes/broker-1.properties 127.0.0.2:/etc/kafka/server.properties && ssh 127.0.0.2 ")
    assert "nodes/broker-{id}.properties" in capsys.readouterr().out
    assert main(arguments) == 2, "it does not replace a plan"


def test_a_generated_plan_keeps_the_zookeeper_tls_config_file(
    tmp_path: Path, zookeeper: FakeZooKeeper, capsys: pytest.CaptureFixture[str]
) -> None:
    path, security = tmp_path / "PLAN.toml", tmp_path / "zookeeper.properties"
    security.touch()
    arguments = ["migration", "plan", str(path), "--zookeeper", "zk:2181", "--zk-tls-config-file", str(security)]
    assert main([*arguments, "--voters", "3000@c1"]) == 0
    assert parse_plan(path.read_text()).zk_tls_config_file == str(security)
    with pytest.raises(SystemExit):
        main([*arguments, "--voters", "3000@c1,3000@c2"])
    assert "has 3000 twice" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (("settle_s", "settle_ms"), "unknown field `settle_ms`"),
        (("broker-{id}", "broker"), "brokers share the file broker.properties: put {id} or {host} in the path"),
        (('3000 = "c"', '0 = "c"'), "0 is the id of a controller and of a broker"),
        (('0 = "b0", 1 = "b1"', ""), "the plan has no broker"),
        (("zookeeper =", "zookeeper"), "the plan cannot be read"),
    ],
)
def test_an_invalid_plan_raises_plan_error_with_the_reason(change: tuple[str, str], message: str) -> None:
    with pytest.raises(PlanError) as error:
        parse_plan(PLAN.replace(*change))
    assert message in str(error.value)


def test_a_plan_parses_the_same_with_and_without_an_explicit_format_version_1() -> None:
    assert parse_plan(f"format = 1\n{PLAN}") == parse_plan(PLAN)


@pytest.mark.parametrize("action", ["run", "rollback", "rehearse"])
def test_a_plan_with_a_newer_format_version_is_refused_with_advice_to_upgrade(operator: Operator, action: str) -> None:
    (operator.directory / "PLAN.toml").write_text(f"format = 2\nnew_key = true\n{PLAN}")
    code, printed = operator(action)
    assert (code, operator.log) == (2, [])
    assert "the plan has format version 2, and this pykraft reads up to version 1: upgrade pykraft" in printed


@pytest.mark.parametrize(
    ("path", "has_agents", "arguments"),
    [
        (ROOT, False, ["run", "--approve", "never"]),
        (ROOT, False, ["rollback", "--dry-run"]),
        (ROOT, True, ["run", "--approve", "never"]),
        (ROOT, True, ["agent", "--node-id", "0"]),
        (LOCK, False, ["rollback", "--approve", "never"]),
        (f"{REPORTS}/0", True, ["run"]),
        (f"{REPORTS}/0", True, ["agent", "--node-id", "0"]),
    ],
)
def test_migration_commands_exit_2_and_change_nothing_if_a_znode_has_a_newer_format_version(
    operator: Operator,
    zookeeper: FakeZooKeeper,
    capfd: pytest.CaptureFixture[str],
    path: str,
    has_agents: bool,
    arguments: list[str],
) -> None:
    plan = operator.directory / "PLAN.toml"
    plan.write_text(f"agents = {str(has_agents).lower()}\n{PLAN}")
    make(zookeeper, {path: '{"format":2,"mode":"a new mode"}'})
    before = {name: node.data for name, node in zookeeper.tree.nodes.items()}
    assert main(["migration", arguments[0], str(plan), *arguments[1:]]) == 2
    assert f"the znode {path} has format version 2" in capfd.readouterr().err
    assert {name: node.data for name, node in zookeeper.tree.nodes.items()} == before
    assert (operator.now(), operator.log) == (operator.files, [])


def test_json_output_lists_a_dry_runs_planned_changes_and_a_real_runs_outcome(operator: Operator) -> None:
    code, printed = operator("run", "--until", "quorum", "--dry-run", "--json")
    settings = ["+ zookeeper.connect=zk:2181", "+ zookeeper.metadata.migration.enable=true"]
    change = {"stage": "quorum", "node_id": 3000, "kind": "controller", "mode": "migration", "settings": settings}
    found = json.loads(printed)
    assert [warning.split()[-1] for warning in found.pop("warnings")] == ["not-compared:behaviour"]
    assert [each["name"] for each in found["changes"][0].pop("commands")][-2:] == ["restart", "check"]
    assert (code, found) == (0, {"changes": [change], "waiting_for": []})
    (operator.directory / "PLAN.toml").write_text(PLAN.replace("touch up", "echo output of a command; touch up"))
    code, printed = operator("run", "--approve", "never", "--json")
    assert "output of a command" in printed
    result = json.loads(printed.splitlines()[0])
    assert (code, result["reached"], result["outcome"]) == (1, False, "timed-out")
    assert [stage["restarts"] for stage in result["stages"]] == [1, 0, 0]


@pytest.mark.integration
def test_a_rehearsal_leaves_the_real_zookeeper_and_properties_files_unchanged(
    operator: Operator, zookeeper: FakeZooKeeper, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pykraft.toolkit.migration.orchestrator.runner.POLL_INTERVAL_S", 0.01)
    before = {name: node.data for name, node in zookeeper.tree.nodes.items()}
    code, printed = operator("rehearse", "--until", "dual-write", "--timeout", "60")
    assert code == 0, printed
    assert [line.split()[:2] for line in printed.splitlines()[1:4]] == [
        ["quorum", "1"],
        ["dual-write", "2"],
        ["dual-write", "is"],
    ]
    assert {name: node.data for name, node in zookeeper.tree.nodes.items()} == before
    assert (operator.now(), operator.log) == (operator.files, [])


@pytest.mark.parametrize(
    ("answer", "is_irreversible", "approved"),
    [
        ("finalize\n", True, True),
        ("yes\n", True, False),
        ("finalize\n", False, False),
    ],
)
async def test_finalizing_must_be_confirmed_by_typing_finalize(
    monkeypatch: pytest.MonkeyPatch, answer: str, is_irreversible: bool, approved: bool
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO(answer))
    assert await prompt(ApprovalRequest("a change", is_irreversible)) is approved


@pytest.mark.parametrize(("counted", "kraft", "expected"), [(5, 40, 40), (50, 40, 50)])
async def test_rollback_sets_controller_epoch_to_the_higher_of_the_zk_and_kraft_epochs(
    counted: int, kraft: int, expected: int
) -> None:
    server = small_zookeeper()
    holder = json.dumps({"version": 2, "brokerid": 3000, "timestamp": "1", "kraftControllerEpoch": kraft})
    for path, text in {paths.CONTROLLER: holder, paths.CONTROLLER_EPOCH: str(counted)}.items():
        server.tree.multi([SetData(path, text.encode(), ANY_VERSION)], 0, ())
    make(
        server,
        {
            paths.MIGRATION: json.dumps(
                {
                    "version": 0,
                    "kraft_controller_id": 3000,
                    "kraft_controller_epoch": kraft,
                    "kraft_metadata_offset": 9,
                    "kraft_metadata_epoch": kraft,
                }
            )
        },
    )
    port = server.connect()
    await release(port)
    found = await get_data(port, paths.CONTROLLER_EPOCH)
    assert found is not None
    assert found.data == str(expected).encode()
    assert await get_data(port, paths.CONTROLLER) is None
    assert await get_data(port, paths.MIGRATION) is None


# -- with a controller that runs ---------------------------------------------------------------------------------


@pytest.mark.integration
def test_simulated_brokers_migrate_to_dual_write_and_roll_back(operator: Operator, zookeeper: FakeZooKeeper) -> None:
    """During the rollback, the test writes /controller itself to make broker 0 the controller again."""
    with pykraft.testing.controller(node_id=3000, zookeeper=zookeeper) as c, ExitStack() as stack:
        done: list[str] = []

        def act(action: str, node_id: int) -> bool:
            if action == "check":
                return node_id != 3000 or c.is_running
            done.append(f"{action} {node_id}")
            if action == "stop":
                c.stop()
            elif done.count(f"restart {node_id}") == 1:
                stack.enter_context(simulated_brokers(c, [node_id], mode="zookeeper", wait=False))
            else:
                register_anew(zookeeper, node_id)
            return True

        address = stack.enter_context(operating.operated(act))
        (operator.directory / "PLAN.toml").write_text(
            "\n".join(
                [
                    'zookeeper = "zk:2181"',
                    "settle_s = 0",
                    "[brokers]",
                    operating.nodes(address, "broker-{id}.properties", operating.BROKER, 0, 1),
                    "[controllers]",
                    operating.nodes(address, "controller-{id}.properties", operating.CONTROLLER, 3000),
                ]
            )
        )
        migrating = "zookeeper.metadata.migration.enable=true\nzookeeper.connect=zk:2181\n"
        (operator.directory / "controller-3000.properties").write_text(
            CONTROLLER.replace("127.0.0.1:1", c.address) + migrating
        )
        code, printed = operator("run", "--until", "dual-write", "--approve", "never", "--timeout", "60")
        assert code == 0, printed
        assert done == ["restart 1", "restart 0"]
        assert c.migration.state == "DUAL_WRITE"

        code, printed = operator("rollback", "--approve", "never")
        assert code == 1
        assert "/controller does not exist: no broker has been elected controller yet" in printed
        assert done[2:] == ["stop 3000"]
        make(zookeeper, {paths.CONTROLLER: '{"version":2,"brokerid":0,"timestamp":"1","kraftControllerEpoch":-1}'})
        code, printed = operator("rollback", "--approve", "never")
        assert code == 0, printed
        assert done[3:] == ["restart 1", "restart 0"]


def test_a_metadata_version_mismatch_stops_the_migration_before_any_broker_restarts(
    operator: Operator, zookeeper: FakeZooKeeper
) -> None:
    with pykraft.testing.controller(node_id=3000, zookeeper=zookeeper) as c:
        migrating = "zookeeper.metadata.migration.enable=true\nzookeeper.connect=zk:2181\n"
        text = CONTROLLER.replace("127.0.0.1:1", c.address) + migrating
        (operator.directory / "controller-3000.properties").write_text(text)
        (operator.directory / "up-3000").touch()
        for broker in (0, 1):
            (operator.directory / f"broker-{broker}.properties").write_text(
                BROKER.format(broker, broker).replace("3.9", "3.7")
            )
        code, printed = operator("run", "--approve", "never")
    assert (code, operator.log) == (1, [])
    assert "metadata.version 3.9-IV0, and brokers with inter.broker.protocol.version=3.7 cannot register" in printed


def test_notifications_run_the_plans_notify_command_and_report_its_failure(operator: Operator) -> None:
    path = operator.directory / "PLAN.toml"
    path.write_text(PLAN.replace("settle_s = 0", """settle_s = 0\nnotify = "echo {message} > notice; false\""""))
    code, printed = operator("run", "--approve", "never")
    assert code == 1
    assert (operator.directory / "notice").read_text().startswith("quorum: waiting\n    controller 3000 is starting")
    assert "the notification failed: `echo" in printed


# -- safe steps --------------------------------------------------------------------------------------------------


def edit_plan(operator: Operator, old: str, new: str) -> None:
    path = operator.directory / "PLAN.toml"
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new, 1))


@pytest.mark.parametrize(
    ("signals", "log"),
    [
        (["INT"], ["restart 3000", "started"]),
        (["TERM", "TERM"], ["restart 3000", "started"]),
        (["HUP"], ["restart 3000", "started"]),
        (["INT", "INT"], ["restart 3000"]),
    ],
)
def test_only_a_second_ctrl_c_aborts_a_node_restart_and_the_output_says_which_node_may_be_down(
    operator: Operator, monkeypatch: pytest.MonkeyPatch, signals: list[str], log: list[str]
) -> None:
    """The plan's restart command sends `signals` to the orchestrator, and waits for it to react to each."""
    noticed = itertools.count()

    def say(text: str) -> None:
        sys.stderr.write(f"{text}\n")
        if "stopping when the command for controller 3000 has ended" in text:
            (operator.directory / f"noticed-{next(noticed)}").touch()

    monkeypatch.setattr("pykraft.cli.migration.terminal.say", say)
    sends = [f"kill -{name} $PPID; until test -e noticed-{n}; do sleep 0.01; done" for n, name in enumerate(signals)]
    own_group = "kill -0 -$$"  # A terminal sends Ctrl-C to a whole process group.
    edit_plan(operator, "touch up-{id}", f"{'; '.join(sends)}; {own_group} && echo started >> log")
    previous = signal.signal(signal.SIGHUP, signal.SIG_DFL)
    try:
        code, printed = operator("run", "--approve", "never")
    finally:
        signal.signal(signal.SIGHUP, previous)
    assert (code, operator.log) == (2, log)
    assert printed.endswith(
        "stopped: controller 3000 may be down. Continue with: pykraft migration run"
        f" {operator.directory}/PLAN.toml --until kraft-brokers --approve never\n"
    )


def test_after_a_failed_restart_the_last_output_line_says_which_node_may_be_down(operator: Operator) -> None:
    (operator.directory / "broken").touch()
    last = operator("run", "--approve", "never")[1].splitlines()[-1]
    assert re.match(r"\d\d:\d\d:\d\d stopped: controller 3000 may be down. Continue with: pykraft migration run", last)


def test_warnings_and_min_isr_risks_are_reported_before_the_first_change(
    operator: Operator, zookeeper: FakeZooKeeper
) -> None:
    make(zookeeper, {paths.delete_topic("payments"): ""})
    for path in operator.directory.glob("broker-*"):
        path.write_text(path.read_text() + "min.insync.replicas=2\n")
    for arguments in (["--dry-run"], ["--approve", "never"]):
        code, printed = operator("run", *arguments)
        assert (code, operator.log) == (1, [])
        assert "WARNING pending-deletion: payments" in printed
        assert "would take orders-0, orders-1, orders-2 below min.insync.replicas" in printed
    edit_plan(operator, "settle_s = 0", 'settle_s = 0\naccept = ["no-spare-replica:orders", "misspelt"]')
    code, printed = operator("run", "--dry-run")
    assert (code, printed.count("WARNING unmatched-accept"), "misspelt is accepted" in printed) == (0, 1, True)


def test_the_fetch_command_copies_a_nodes_properties_file_and_picks_up_later_edits(operator: Operator) -> None:
    (node := operator.directory / "node").mkdir()
    for broker in (0, 1):
        (operator.directory / f"broker-{broker}.properties").rename(node / str(broker))
    edit_plan(operator, 'check = "true"', 'check = "true"\nfetch = "cp node/{id} {properties}"')
    assert operator("run", "--dry-run")[0] == 0
    assert operator.now() == operator.files
    (node / "1").write_text(edited := BROKER.format(1, 1) + "ssl.keystore.password=new\n")
    code, printed = operator("run", "--dry-run")
    assert (code, operator.now()["broker-1.properties"]) == (0, edited)
    assert "the node's file is used\n    + ssl.keystore.password=[hidden]" in printed
    (node / "1").write_text("")
    code, printed = operator("run", "--dry-run")
    assert (code, operator.now()["broker-1.properties"]) == (2, edited)
    assert "`fetch` has copied no settings from broker 1" in printed


def test_an_authorization_failure_at_the_controllers_is_not_reported_as_a_missing_leader(
    operator: Operator, zookeeper: FakeZooKeeper
) -> None:
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    with pykraft.testing.controller(node_id=3000, authorizer_class_name=authorizer) as c:
        (operator.directory / "controller-3000.properties").write_text(CONTROLLER.replace("127.0.0.1:1", c.address))
        code, printed = operator("run", "--approve", "never")
    assert (code, operator.log) == (1, ["restart 3000"])
    assert "the controllers reject pykraft" in printed
    assert "CLUSTER_AUTHORIZATION_FAILED" in printed
    assert "no leader" not in printed
