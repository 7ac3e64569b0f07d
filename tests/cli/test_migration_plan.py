"""`pykraft migration plan`: the files that it writes, and the input that it refuses."""

import json
import re
import shlex
import shutil
import socket
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path

import pytest

from pykraft.cli.main import main
from pykraft.client import zk_connection
from pykraft.config.kafka_config import KafkaConfig
from pykraft.toolkit.migration.orchestrator.plans.first_plan import first_plan
from pykraft.toolkit.migration.orchestrator.plans.plan import parse_plan
from pykraft.transport import broker_of
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.small_cluster import small_zookeeper
from pykraft.zookeeper.port import ANY_VERSION, SetData
from pykraft.zookeeper.znodes import BrokerRegistration, encode_broker_registration
from tests.toolkit.migration.orchestrator.generated_clusters import ACL_AUTHORIZER, PLAIN, SCRAM, STANDARD_AUTHORIZER

BROKER = f"""\
zookeeper.connect=zk:2181
listeners=CLIENTS://127.0.0.9:1,PEERS://127.0.0.{{host}}:1
listener.security.protocol.map=PEERS:SASL_PLAINTEXT,CLIENTS:PLAINTEXT
inter.broker.listener.name=PEERS
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
listener.name.peers.plain.sasl.jaas.config={PLAIN}
authorizer.class.name={ACL_AUTHORIZER}
super.users=User:kafka
inter.broker.protocol.version=3.8
default.replication.factor=2
zookeeper.set.acl=true
"""
FILES = ("--properties", "b.properties", "a.properties")
_held = None


def put(server, path, data):
    server.tree.multi([SetData(path, data, ANY_VERSION)], 0, ())


def register(server, broker, host, public="127.0.0.9"):
    endpoints = [f"CLIENTS://{public}:1", f"PEERS://{host}:1"]
    protocols = {"CLIENTS": "PLAINTEXT", "PEERS": "SASL_PLAINTEXT"}
    registration = BrokerRegistration(version=5, endpoints=endpoints, listener_security_protocol_map=protocols)
    put(server, paths.broker_id(broker), encode_broker_registration(registration))


@pytest.fixture
def zookeeper(monkeypatch, tmp_path):
    """An in-memory ZooKeeper with two brokers. Their properties files in the working directory have no broker.id."""
    server = small_zookeeper()
    monkeypatch.chdir(tmp_path)
    for broker, name in enumerate("ab"):
        register(server, broker, f"127.0.0.{broker + 1}")
        (tmp_path / f"{name}.properties").write_text(BROKER.replace("{host}", str(broker + 1)))

    @asynccontextmanager
    async def connect(*_, **__):
        with closing(server.connect()) as port:
            yield port

    monkeypatch.setattr(zk_connection, "zookeeper", connect)
    with socket.socket() as held:  # The controller's port, which refuses connections.
        held.bind(("127.0.0.1", 0))
        monkeypatch.setitem(globals(), "_held", held)
        yield server


def plan(*arguments, voters=None):
    voters = voters or f"3000@127.0.0.1:{_held.getsockname()[1]}"
    return main(["migration", "plan", "PLAN.toml", "--zookeeper", "zk:2181", "--voters", voters, *arguments])


def replace_in_files(directory, old, new, names="ab"):
    for path in (directory / f"{name}.properties" for name in names):
        path.write_text(path.read_text().replace(old, new))


def test_controller_properties_are_derived_from_the_brokers_properties(zookeeper, tmp_path, capsys):
    assert plan(*FILES, "--json", voters="3000@root@c1,3001@c2:9000") == 0
    written = [tmp_path / name for name in json.loads(capsys.readouterr().out)["files"]]
    assert [path.stem for path in written] == [
        "broker-0",
        "broker-1",
        "controller-3000",
        "controller-3001",
        "client",
        "prepare-directory",
    ]
    assert {path.stat().st_mode & 0o777 for path in written} == {0o600}
    assert written[1].read_bytes() == (tmp_path / "b.properties").read_bytes()
    found = parse_plan((tmp_path / "PLAN.toml").read_text())
    assert (found.brokers.hosts, found.controllers.hosts[3000]) == ({0: "127.0.0.1", 1: "127.0.0.2"}, "root@c1")
    assert ("--release-version 3.8 " in found.controllers.format, found.command_config) == (
        True,
        "nodes/client.properties",
    )
    controller = KafkaConfig.read(written[3])
    expected = {
        "controller.quorum.voters": "3000@c1:9093,3001@c2:9000",
        "listeners": "CONTROLLER://c2:9000",
        "authorizer.class.name": STANDARD_AUTHORIZER,
        "super.users": "User:kafka",
        "default.replication.factor": "2",
        "listener.name.controller.plain.sasl.jaas.config": PLAIN,
        "listener.name.peers.plain.sasl.jaas.config": PLAIN,
        "zookeeper.set.acl": "true",
        "broker.session.timeout.ms": "18000",
    }
    assert {key: controller.get(key) for key in expected} == expected
    assert "user_shop" not in written[4].read_text()


def with_local_commands(text):
    """Return a plan whose commands reach no other host. The file `on-node-ID` stands for the one on a broker."""
    text = re.sub(r"(?m)^(restart|stop|check) = .*", r'\1 = "test {id} -lt 3000"', text)
    text = re.sub(r"(?m)^fetch = .*", 'fetch = "cat on-node-{id} > {properties}"', text)
    for copy in Path("nodes").glob("broker-?.properties"):
        shutil.copy(copy, f"on-node-{copy.stem[-1]}")
    return re.sub(r"\b(ssh|scp) ", "false ", text)


def test_the_printed_command_names_a_plan_with_a_space_in_one_word(zookeeper, capsys):
    voters = f"3000@127.0.0.1:{_held.getsockname()[1]}"
    assert main(["migration", "plan", "my plan.toml", "--zookeeper", "zk:2181", "--voters", voters, *FILES]) == 0
    assert "`pykraft migration run 'my plan.toml' --until" in capsys.readouterr().out


def test_a_generated_plan_keeps_what_was_edited_on_a_node_since(zookeeper, tmp_path, capfd):
    assert plan(*FILES) == 0
    path = tmp_path / "PLAN.toml"
    path.write_text(with_local_commands(path.read_text()))
    with (tmp_path / "on-node-1").open("a") as file:
        file.write("ssl.key.password=rotated\n")
    assert main(["migration", "run", "PLAN.toml", "--until", "finalized", "--dry-run"]) == 0
    assert "ssl.key.password=rotated" in (tmp_path / "nodes/broker-1.properties").read_text()
    assert "rotated" not in "".join(capfd.readouterr())


def test_a_generated_plan_passes_the_dry_run_once_its_shell_commands_are_filled_in(zookeeper, tmp_path, capfd):
    assert plan(*FILES) == 0
    path = tmp_path / "PLAN.toml"
    path.write_text(with_local_commands(path.read_text()))
    code = main(["migration", "run", "PLAN.toml", "--until", "finalized", "--dry-run"])
    printed = capfd.readouterr().out
    assert (code, "BLOCKER" in printed) == (0, False), printed
    assert "+ broker.id=1\n" in printed
    assert "hush" not in printed


def test_a_custom_sasl_handlers_settings_are_copied_to_the_controllers(zookeeper, tmp_path):
    handler = "listener.name.peers.plain.sasl.server.callback.handler.class=corp.Ldap"
    replace_in_files(tmp_path, "zookeeper.set.acl", f"{handler}\nldap.url=ldaps://d\nzookeeper.set.acl")
    assert plan(*FILES) == 0
    assert KafkaConfig.read(tmp_path / "nodes/controller-3000.properties")["ldap.url"] == "ldaps://d"


def test_with_scram_brokers_the_controllers_get_a_separate_plain_login(zookeeper, tmp_path):
    replace_in_files(tmp_path, f"plain.sasl.jaas.config={PLAIN}", f"scram-sha-512.sasl.jaas.config={SCRAM}")
    replace_in_files(tmp_path, "=PLAIN\n", "=SCRAM-SHA-512\n")
    assert plan(*FILES) == 0
    controller = KafkaConfig.read(tmp_path / "nodes/controller-3000.properties")
    assert controller["super.users"] == "User:kafka;User:kraft-quorum"
    assert controller["sasl.mechanism.controller.protocol"] == "PLAIN"
    found = parse_plan((tmp_path / "PLAN.toml").read_text())
    assert KafkaConfig.read(tmp_path / found.broker_command_config)["sasl.jaas.config"] == SCRAM


def test_a_setting_that_differs_between_brokers_is_reported_and_left_out(zookeeper, tmp_path, capsys):
    replace_in_files(tmp_path, "factor=2", "factor=3", "b")
    assert plan(*FILES) == 0
    assert "The brokers differ in default.replication.factor: choose a value" in capsys.readouterr().out
    assert "default.replication.factor" not in KafkaConfig.read(tmp_path / "nodes/controller-3000.properties")


def test_the_format_command_for_a_dynamic_quorum_lists_the_initial_controllers(zookeeper, tmp_path):
    replace_in_files(tmp_path, "version=3.8", "version=3.9")
    assert plan(*FILES, "--quorum", "dynamic", voters="3000@c1,3001@[::1]") == 0
    remote = shlex.split(parse_plan((tmp_path / "PLAN.toml").read_text()).controllers.format)[-1]
    *_, option, voters = shlex.split(remote)
    assert option == "--initial-controllers"
    assert [voter.rpartition(":")[0] for voter in voters.split(",")] == ["3000@c1:9093", "3001@[::1]:9093"]
    assert "controller.quorum.voters" not in KafkaConfig.read(tmp_path / "nodes/controller-3000.properties")


def test_migration_plan_does_not_overwrite_existing_properties_files(zookeeper, tmp_path, capsys):
    (tmp_path / "nodes").mkdir()
    (own := tmp_path / "nodes/controller-3000.properties").write_text("mine")
    (copy := tmp_path / "nodes/broker-0.properties").write_text("mine")
    assert plan(*FILES) == 2
    assert "nodes/broker-0.properties exists and differs from a.properties" in capsys.readouterr().err
    copy.unlink()
    assert plan(*FILES) == 0
    assert "no controller's file was written" in capsys.readouterr().out
    assert own.read_text() == "mine"


@pytest.mark.parametrize(
    ("prepare", "arguments", "message"),
    [
        (lambda zk: put(zk, paths.CLUSTER_ID, b"""{"version":"1","id":"a'; echo b; '"}"""), FILES, "is no cluster id"),
        (lambda zk: register(zk, 1, "b", "-h"), (), "-h"),
        (lambda zk: register(zk, 1, "b", "h\U0001f600$(x)"), (), "$(x)"),
        (None, FILES[:2], "the file of broker 0 is missing"),
        (None, (*FILES, "--log-dir", "/var"), "cannot use the directory '/var'"),
        (None, (*FILES, "--log-dir", "/var/.."), "cannot use the directory"),
        (None, (*FILES, "--quorum", "dynamic"), "a dynamic quorum needs version 3.9"),
        (None, (*FILES, "--release", "3.9"), "register only at that version"),
        (None, ("--release", "3.9;x"), "is no version of Kafka"),
    ],
)
def test_bad_input_is_refused_and_nothing_is_written(zookeeper, tmp_path, capsys, prepare, arguments, message):
    if prepare is not None:
        prepare(zookeeper)
    assert plan(*arguments) == 2
    assert message in capsys.readouterr().err
    assert sorted(path.name for path in tmp_path.iterdir()) == ["a.properties", "b.properties"]


def test_special_characters_survive_in_the_plans_toml():
    text = 'zk:2181/"\\\n\x7f\x00\U0001f600'
    assert parse_plan(first_plan(text, "id", {3000: "c"}, {1: "b"}, zk_tls_config_file=text)).zookeeper == text


def test_a_controller_port_is_rejected_if_a_broker_on_the_same_host_uses_it(zookeeper, capsys):
    assert plan(*FILES, voters="3000@127.0.0.2:1") == 2
    assert "port 1, which is a port of broker 1 on the same host" in capsys.readouterr().err


def dry_run_after(tmp_path, capfd, *, format_command=None, controller_line="", top=""):
    """Return the exit code and the result of a dry run with an edited plan. Broker 0 has its data in /data/kafka."""
    replace_in_files(tmp_path, "zookeeper.set.acl", "log.dirs=/data/kafka\nzookeeper.set.acl", "a")
    assert plan(*FILES) == 0
    path = tmp_path / "PLAN.toml"
    text = path.read_text()
    if format_command is not None:
        text = re.sub(r"(?m)^format = .*", f'format = "{format_command}"', text)
    path.write_text(top + with_local_commands(text))
    with (tmp_path / "nodes/controller-3000.properties").open("a") as file:
        file.write(controller_line)
    capfd.readouterr()
    code = main(["migration", "run", "PLAN.toml", "--until", "finalized", "--dry-run", "--json"])
    return code, json.loads(capfd.readouterr().out)


def ids(findings):
    return {found for text in findings for found in re.findall(r"id: ((?:shared|format)-\S+)", text)}


DELETING = "ssh {host} 'sudo find DIRECTORY -mindepth 1 -delete'"
SHARED = "shared-directory:controller-3000:0"


@pytest.mark.parametrize(
    ("edits", "blockers", "warnings"),
    [
        (
            {"format_command": DELETING.replace("DIRECTORY", "/var/lib/kafka-controller")},
            set(),
            {"format-deletes:format"},
        ),
        ({"format_command": DELETING.replace("DIRECTORY", "/data/kafka")}, {SHARED}, {"format-deletes:format"}),
        ({"format_command": "rm -rf /data/*"}, {SHARED}, {"format-deletes:format"}),
        ({"controller_line": "metadata.log.dir=/data//kafka/./quorum\n"}, {SHARED}, set()),
        ({"controller_line": "log.dirs=/data/kafka-controller\n"}, {"format-directory:format:3000"}, set()),
        ({"controller_line": "metadata.log.dir=/data\n", "top": f'accept = ["{SHARED}"]\n'}, set(), {SHARED}),
    ],
)
def test_a_dry_run_reports_resources_that_a_controller_would_share_with_a_broker(
    zookeeper, tmp_path, capfd, edits, blockers, warnings
):
    code, result = dry_run_after(tmp_path, capfd, **edits)
    assert (code, ids(result["waiting_for"]), ids(result["warnings"])) == (bool(blockers), blockers, warnings)


@pytest.mark.parametrize("format_command", [None, DELETING.replace("DIRECTORY", "/srv/controller"), "./format {id}"])
def test_a_dry_run_shows_each_command_and_marks_the_irreversible_ones(zookeeper, tmp_path, capfd, format_command):
    _, result = dry_run_after(tmp_path, capfd, format_command=format_command)
    commands = [(change["stage"], each) for change in result["changes"] for each in change["commands"]]
    assert [each["name"] for _, each in commands] == ["format", "restart", "check", *["fetch", "restart", "check"] * 5]
    assert commands[1][1]["text"] == "test 3000 -lt 3000"
    marked = [(stage, each["name"]) for stage, each in commands if each["irreversible"]]
    assert marked == [*[("quorum", "format")] * bool(format_command), ("finalized", "restart")]


def test_controller_ids_are_accepted_up_to_the_int32_maximum(zookeeper, tmp_path):
    with suppress(SystemExit):
        plan(*FILES, voters="2147483648@c1")
    assert not (tmp_path / "PLAN.toml").exists()
    assert plan(*FILES, voters="2147483647@c1") == 0
    assert list(parse_plan((tmp_path / "PLAN.toml").read_text()).controllers.hosts) == [2147483647]
    assert list(map(broker_of, ["raft-client-2147483647", "2147483648"])) == [2147483647, None]
