"""`pykraft migration rehearse` uses a cluster's real properties files and znodes, but contacts none of its nodes."""

import json
import socket
from pathlib import Path

import pytest

from pykraft.broker.network.listener import BrokerListener
from pykraft.cli.main import main
from pykraft.config.properties import Properties
from pykraft.core.migration import zk_records
from pykraft.testing.migration.local_copy import LocalCopy
from pykraft.testing.migration.ports import Ports
from pykraft.toolkit.migration.orchestrator import behaviour_check, runner
from pykraft.toolkit.migration.orchestrator.observation import partitions
from pykraft.zookeeper.fake.server import FakeZooKeeper

from .secured_cluster import BROKER, CONTROLLER, config, write_cluster


@pytest.fixture
def real_nodes():
    """Yield a listening port that stands in for the production nodes, and assert that nothing connected to it."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()


@pytest.fixture
def rehearse(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(runner, "POLL_INTERVAL_S", 0.01)

    def run(arguments, *more):
        before = {path: path.read_bytes() for path in tmp_path.iterdir()}
        code = main([*arguments, *more])
        printed = capsys.readouterr()
        assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before
        assert printed.out, printed.err
        return code, json.loads(printed.out), printed.err

    return run


@pytest.mark.integration
def test_a_rehearsal_migrates_a_secured_cluster_using_the_clusters_own_settings(tmp_path, real_nodes, rehearse, caplog):
    code, result, log = rehearse(write_cluster(tmp_path, real_nodes), "--timeout", "60")
    assert (code, [stage["restarts"] for stage in result["stages"]]) == (0, [1, 2, 2, 1]), log
    assert "+ num.partitions=5" in log
    assert "+ node.id=1001" in log
    assert result["replaced"]["jars"] == ["create.topic.policy.class.name", "metric.reporters"]
    assert "advertised.listeners in /config/brokers" in result["replaced"]["addresses"]
    assert "anonymous-super-user" not in log, "a finding about the lab's own files"
    assert "restart each with" not in caplog.text
    assert "fenced-broker-listed" in caplog.text
    assert "not-compared" not in log
    assert "site-secret" not in log + json.dumps(result)


@pytest.mark.integration
def test_a_rehearsal_serves_its_credentials_to_no_client(tmp_path, real_nodes, rehearse, monkeypatch):
    listeners, bind = [], BrokerListener.bind
    monkeypatch.setattr(BrokerListener, "bind", lambda self, stack: listeners.append(self) or bind(self, stack))
    monkeypatch.setattr(FakeZooKeeper, "address", property(lambda _: pytest.fail("ZooKeeper listens")))
    code, _, log = rehearse(write_cluster(tmp_path, real_nodes), "--timeout", "60")
    assert (code, {each.dispatcher for each in listeners}) == (0, {None}), log


@pytest.mark.integration
def test_a_rehearsal_with_like_kafka_reports_no_avoided_kafka_problem(tmp_path, real_nodes, rehearse, caplog):
    code, _, log = rehearse(write_cluster(tmp_path, real_nodes), "--timeout", "60", "--like-kafka")
    assert code == 0, log
    assert "fenced-broker-listed" not in caplog.text


@pytest.mark.integration
def test_a_rehearsal_fails_if_the_metadata_copy_loses_an_acl(tmp_path, real_nodes, rehearse, monkeypatch):
    monkeypatch.setattr(zk_records, "_acl_records", lambda *_: [])
    monkeypatch.setattr(behaviour_check, "CONFIRM_S", 0)
    code, result, log = rehearse(write_cluster(tmp_path, real_nodes), "--timeout", "60")
    assert (code, result["stages"][2]["restarts"]) == (1, 0), log
    assert "changed:acl:TOPIC:LITERAL:clicks" in log


def test_a_rehearsal_is_refused_if_the_real_controllers_super_users_exclude_the_brokers(tmp_path, real_nodes, rehearse):
    arguments = write_cluster(tmp_path, real_nodes)
    with (tmp_path / "controller-9000.properties").open("a") as file:
        file.write("super.users=User:somebody-else\n")
    code, result, log = rehearse(arguments)
    assert (code, result["outcome"]) == (1, "refused")
    assert "cluster-action" in {each["code"] for each in result["findings"] if each["severity"] == "blocker"}
    assert "pykraft-rehearsal-" not in log


def test_an_undecryptable_secret_of_a_removed_broker_blocks_the_rehearsal(tmp_path, real_nodes, rehearse):
    former = {"/config/brokers/7": config({"listener.name.a.ssl.key.password": "not-encrypted"})}
    code, result, _ = rehearse(write_cluster(tmp_path, real_nodes, former))
    blockers = [each["id"] for each in result["findings"] if each["severity"] == "blocker"]
    assert (code, blockers) == (1, ["copy-fails:/config/brokers/7"])


@pytest.mark.integration
def test_a_rehearsal_without_a_brokers_file_uses_default_settings(tmp_path, real_nodes, rehearse):
    arguments = write_cluster(tmp_path, real_nodes)
    (tmp_path / "broker-1002.properties").unlink()
    code, result, log = rehearse(arguments, "--until", "dual-write", "--timeout", "60")
    assert (code, result["findings"][0]["id"]) == (0, "default-settings:broker-1002.properties"), log
    assert "Kafka's default settings" in log


def test_rehearsal_properties_replace_the_real_addresses_and_keep_unrelated_settings():
    more = "authorizer.zookeeper.url=real.example:2181\nsasl.oauthbearer.jwks.endpoint.url=https://real.example/keys\n"
    broker, controller = (text.replace("{address}", "real.example:9092") for text in (BROKER + more, CONTROLLER))
    copy = LocalCopy({1001: broker.replace("{other_port}", "9093"), 9000: controller}, [9000], are_real=True)
    texts = [copy.file(id_, "lab:1/streams/eu", Path("/lab/data"), lambda _, name: len(name)) for id_ in (1001, 9000)]
    for word in ("real.example", "/srv", "com.example", "vault", "SASL", "jaas"):
        assert word not in "".join(texts)
    assert texts[0].startswith("# The id is generated.\n")
    local = Properties(texts[0])
    assert local["listeners"] == "CLIENTS://127.0.0.1:7,REPLICATION://127.0.0.1:11"
    assert local["log.dirs"] == "/lab/data,/lab/data-2"
    assert local["super.users"] == "User:node;User:ANONYMOUS"
    replaced = {key for keys in copy.replaced.values() for key in keys}
    assert {key for key, value in Properties(broker).items() if local.get(key) != value} <= replaced
    assert replaced.isdisjoint({"num.partitions", "password.encoder.secret", "authorizer.class.name"})


def test_a_nodes_reserved_port_cannot_be_bound_until_it_is_released():
    ports = Ports()
    address = ("127.0.0.1", ports.of(1, "A"))
    with socket.socket() as other, pytest.raises(OSError, match="in use"):
        other.bind(address)
    ports.release(1)
    socket.create_server(address).close()


@pytest.mark.integration
@pytest.mark.parametrize("has_faults", [False, True])
def test_a_rehearsal_reads_partition_znodes_only_once_before_the_copy_unless_faults_are_injected(
    tmp_path, real_nodes, rehearse, monkeypatch, has_faults
):
    readings, read = [], partitions.partitions_in_zookeeper
    monkeypatch.setattr(partitions, "partitions_in_zookeeper", lambda *args: readings.append(None) or read(*args))
    arguments = write_cluster(tmp_path, real_nodes)
    if has_faults:
        (tmp_path / "faults.toml").write_text('[[on]]\napi = "DeleteTopics"\ndelay_s = 1\noptional = true\n')
        arguments = [*arguments, "--faults", str(tmp_path / "faults.toml")]
    code, result, log = rehearse(arguments, "--until", "quorum", "--timeout", "60")
    assert (code, len(readings) > 1) == (0, has_faults), log
    assert any("ACLs of the znodes" in text for text in result["not_compared"])


@pytest.mark.integration
@pytest.mark.parametrize(("path", "expected"), [("/controller_epoch", (0, "reached")), ("/epoch", (1, "unfired-rule"))])
def test_a_rehearsal_fails_if_a_rule_has_fired_on_no_controller(tmp_path, real_nodes, rehearse, path, expected):
    arguments = write_cluster(tmp_path, real_nodes)
    (tmp_path / "faults.toml").write_text(f'[[on_zookeeper]]\nop = "set"\npath = "{path}"\ndelay_s = 0.01\n')
    code, result, log = rehearse(arguments, "--faults", str(tmp_path / "faults.toml"), "--until", "dual-write")
    assert (code, result["outcome"]) == expected, log
    assert ("never fired" in log) == bool(code)
