"""Tests the options and the output of `pykraft cluster --mode zookeeper`. Its routes are in tests/testing/http."""

import json
from contextlib import closing, contextmanager

import pytest
import trio
from kazoo.client import KazooClient

from pykraft.cli.cluster import prepare
from pykraft.cli.cluster.process import run_cluster
from pykraft.cli.main import main, parse
from pykraft.common.ports import HeldPort
from pykraft.core.log.files import is_synced
from pykraft.testing.controllers.controller_handle import thread_of
from pykraft.testing.migration.handle import stages_of
from tests.cli.test_cluster import WAIT_S, deliver
from tests.client_libraries.factories import Clients
from tests.support.command import started
from tests.testing.migration.test_own_cluster import DUMP

pytestmark = pytest.mark.integration

CLUSTER = "cluster", "--mode", "zookeeper", "--port", "0"


@contextmanager
def zookeeper_of(ready):
    client = KazooClient(ready["zookeeper"])
    client.start(WAIT_S)
    try:
        yield client
    finally:
        client.stop()
        client.close()


def test_the_text_has_both_addresses():
    with started(*CLUSTER) as running:
        lines = [" ".join(running.line().split()) for _ in range(4)]
    assert lines[1].startswith("bootstrap.servers 127.0.0.1:")
    assert lines[2].startswith("zookeeper.connect 127.0.0.1:")
    assert (lines[3], running.stderr) == ("broker ids 1, 2, 3", "")


def test_clients_see_the_cluster_that_the_options_describe():
    arguments = "--json --broker-ids 5,7 --controllers 3 --racks a,b --topic orders:4:2 --topic plain --release 3.8"
    arguments += " --advertised-host localhost --override num.partitions=2 --max-stored-bytes 100 --cluster-id old"
    with started(*CLUSTER, *arguments.split(), "--bootstrap-port", "0", "--log-dirs", "2") as running:
        ready = running.ready
        assert [(each["id"], each["rack"]) for each in ready["brokers"]] == [(5, "a"), (7, "b")]
        assert ready["bootstrap_servers"].startswith("localhost:")
        assert ready["bootstrap_servers"] not in [each["address"] for each in ready["brokers"]]
        assert len(ready["voters"].split(",")) == 3
        with closing(Clients(ready["bootstrap_servers"], "group")) as clients:
            listed = clients.confluent_admin({"broker.address.family": "v4"}).list_topics(timeout=WAIT_S)
            replicas = {
                name: [len(p.replicas) for p in each.partitions.values()] for name, each in listed.topics.items()
            }
            assert (listed.cluster_id, replicas) == ("old", {"orders": [2] * 4, "plain": [1] * 2})
            assert {each.leader for each in listed.topics["orders"].partitions.values()} == {5, 7}
            assert {each.host for each in listed.brokers.values()} == {"localhost"}
            producer = clients.confluent_producer({"broker.address.family": "v4"})
            assert [deliver(producer, "orders") for _ in range(2)] == [0, "POLICY_VIOLATION"]
        with zookeeper_of(ready) as zookeeper:
            registered = json.loads(zookeeper.get("/brokers/ids/5")[0])
        assert f"{registered['host']}:{registered['port']}" == ready["brokers"][0]["address"]


def test_zookeeper_and_the_brokers_listen_on_the_host_and_the_given_ports():
    with closing(HeldPort("127.0.0.2", 0)) as broker, closing(HeldPort("127.0.0.2", 0)) as zookeeper:
        ports = "--port", str(broker.port), "--zookeeper-port", str(zookeeper.port)
    with started("cluster", "--mode", "zk", "--json", "--brokers", "1", "--host", "127.0.0.2", *ports) as running:
        ready = running.ready
        assert (ready["bootstrap_servers"], ready["zookeeper"]) == (f"127.0.0.2:{ports[1]}", f"127.0.0.2:{ports[3]}")
        with zookeeper_of(ready) as client, closing(Clients(ready["bootstrap_servers"], "group")) as clients:
            assert client.get_children("/brokers/ids") == ["1"]
            assert deliver(clients.confluent_producer(), "new") == 0


def test_a_dump_gives_its_metadata_without_logins_and_secrets():
    assert all(each in DUMP.read_text() for each in ("SCRAM-SHA", "/delegation_token/tokens/"))
    with started(*CLUSTER, "--json", "--from-log", str(DUMP), "--topic", "added:2:3") as running:
        ready = running.ready
        with zookeeper_of(ready) as zookeeper:
            assert len(zookeeper.get_children("/brokers/topics")) == 5
            assert zookeeper.get_children("/delegation_token/tokens") == []
            users = [zookeeper.get(f"/config/users/{each}")[0] for each in zookeeper.get_children("/config/users")]
    assert users
    assert not any(b"SCRAM" in (each or b"") for each in users)
    assert [each["rack"] for each in ready["brokers"]] == ["rack-0", "rack-1", "rack-0"]
    assert "1 delegation token(s) are left out." in ready["left_out"]


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("--mode zookeeper --security ssl", "--security does not work with --mode zookeeper"),
        ("--mode zookeeper --authorizer", "--authorizer does not work with --mode zookeeper"),
        ("--mode zookeeper --from-log x --until 5", "--until does not work with --mode zookeeper"),
        ("--mode zookeeper --from-log /", "give a file of `pykraft zk dump --raw`"),
        ("--mode zookeeper --release 4.0", "Kafka 4.0.2 cannot be migrated"),
        ("--mode zookeeper --topic t:1:4", "topic t: "),
        ("--mode zookeeper --topic t --topic t", "topic t exists already"),
        ("--mode zookeeper --override listeners=A://:0", "listeners: the migration sets this"),
        ("--mode zookeeper --override min.insync.replica=2", "min.insync.replicas"),
        ("--mode zookeeper --zookeeper-port 70000", "the port of ZooKeeper cannot be 70000"),
        ("--no-like-kafka", "--like-kafka is for a migration: add --mode zookeeper"),
        ("--zookeeper-port 0", "--zookeeper-port is for a migration"),
    ],
)
def test_an_option_that_cannot_be_obeyed_is_refused_by_name(words, message, capsys):
    assert main(["cluster", "--port", "0", *words.split()]) == 2
    assert message in capsys.readouterr().err


def test_the_timing_and_the_controllers_are_kafkas_on_request_and_nothing_waits_for_the_disk():
    async def use(m):
        await trio.to_thread.run_sync(m.advance, "quorum")
        config = thread_of(m.controller.controllers[3000]).config
        assert (config.like_kafka, config.broker_session_timeout_ms) == (True, 9000)
        assert config.controller_quorum_election_timeout_ms == 1000
        assert stages_of(m).nodes.config(1)["zookeeper.session.timeout.ms"] == "18000"
        assert not is_synced(m.controllers.log_dirs[0])

    prepare(options := parse([*CLUSTER, "--brokers", "1", "--kafka-defaults", "--like-kafka"]))
    trio.run(run_cluster, options, lambda event, **fields: None, use)
