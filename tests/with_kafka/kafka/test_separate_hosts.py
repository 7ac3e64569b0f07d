"""Migrates a cluster whose hosts lose power and return at other addresses.

The test runs this module as a program, with network namespaces as hosts.
"""

import json
import sys
from contextlib import suppress
from pathlib import Path

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic
from kazoo.exceptions import KazooException

from pykraft.cli.main import main
from pykraft.lab import jars
from pykraft.lab.cluster import new_cluster_id
from pykraft.lab.configs import properties_text
from pykraft.lab.errors import LabError
from pykraft.lab.facts import read_tree, zookeeper_session
from pykraft.lab.jvm import jvm_command
from tests.support.command import PYKRAFT
from tests.support.waiting import until
from tests.with_kafka.kafka.host_network import HostNetwork, run_isolated

TIMEOUT_S = 240
ZOOKEEPER = "zookeeper:2181"
BROKERS = {1: "broker1", 2: "broker2"}
CONTROLLERS = {101: "controller101", 102: "controller102", 103: "controller103"}
OUTAGE_LINES_MAX = 20
"""The most lines that a controller may log about its ZooKeeper connection during one outage."""
COMMON = {
    "zookeeper.connect": ZOOKEEPER,
    "zookeeper.connection.timeout.ms": 1000 * TIMEOUT_S,
    "zookeeper.metadata.migration.enable": "true",
    "controller.listener.names": "CONTROLLER",
    "controller.quorum.voters": ",".join(f"{node_id}@{host}:9093" for node_id, host in CONTROLLERS.items()),
    "inter.broker.listener.name": "PLAINTEXT",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
}
BROKER = {
    "log.cleaner.enable": "false",
    "initial.broker.registration.timeout.ms": 1000 * TIMEOUT_S,
    "request.timeout.ms": 8000,  # How long a broker waits for a controller without power.
}


@pytest.mark.nightly
def test_a_migration_survives_hosts_losing_power(tmp_path, kafka_class_path):
    run_isolated(__name__, tmp_path)


def host_commands(directory, cluster_id):
    def java(host, main_class, *arguments):
        options = (
            "-Dsun.net.inetaddr.ttl=1",
            "-Dsun.net.inetaddr.negative.ttl=1",
            "-Dzookeeper.admin.enableServer=false",
        )
        return jvm_command(jars.DEFAULT_VERSION, directory / host, main_class, arguments, jvm_options=options)

    def file(host, listener, port, settings):
        own = {"listeners": f"{listener}://:{port}", "advertised.listeners": f"{listener}://{host}:{port}"}
        path = directory / f"{host}.properties"
        path.write_text(properties_text(COMMON | own | settings | {"log.dirs": directory / host / "data"}))
        return str(path)

    commands = {"zookeeper": java("zookeeper", "org.apache.zookeeper.server.ZooKeeperServerMain", "2181", "data")}
    for node_id, host in BROKERS.items():
        commands[host] = java(host, "kafka.Kafka", file(host, "PLAINTEXT", 9092, BROKER | {"broker.id": node_id}))
    for node_id, host in CONTROLLERS.items():
        path = file(host, "CONTROLLER", 9093, {"process.roles": "controller", "node.id": node_id})
        commands[host] = [*PYKRAFT, "controller", path, f"--cluster-id={cluster_id}"]
    return commands


def znode(path):
    return read_tree(ZOOKEEPER, path)[path].json()


def is_in_sync(topic, host="broker1"):
    """Create a topic unless it exists, and return whether a client sees both replicas in sync."""
    admin = AdminClient({"bootstrap.servers": f"{host}:9092", "log_level": 0})
    admin.create_topics([NewTopic(topic, 2, 2)], request_timeout=5)[topic].exception()
    partitions = admin.list_topics(timeout=5).topics[topic].partitions.values()
    return [len(partition.isrs) for partition in partitions] == [2, 2]


def migrate(directory):
    cluster_id = new_cluster_id()
    network = HostNetwork(directory, host_commands(directory, cluster_id))

    def wait(subject, condition):
        def holds():
            for process in network.processes.values():
                process.require_running()
            with suppress(KafkaException, KazooException, KeyError, LabError):
                return condition()

        until(holds, subject, deadline_s=TIMEOUT_S, poll_s=0.5)

    def wait_dual_write(topic):
        wait(f"{topic} is in sync and in ZooKeeper", lambda: is_in_sync(topic) and znode(f"/brokers/topics/{topic}"))

    def write_cluster_id():
        with zookeeper_session(ZOOKEEPER) as client:
            return client.create("/cluster/id", json.dumps({"version": "1", "id": cluster_id}).encode(), makepath=True)

    network.power_on("zookeeper")
    wait("ZooKeeper serves", write_cluster_id)
    first, *others = CONTROLLERS.values()
    network.power_on(first)
    network.processes[first].wait_log(others[0], TIMEOUT_S)  # That name does not resolve yet.
    for host in (*others, *BROKERS.values()):
        network.power_on(host)
    wait("the metadata is copied", lambda: znode("/migration")["kraft_metadata_offset"] > 0)
    wait_dual_write("first")

    for turn in (1, 2):  # The second election needs the voter that has moved.
        active = CONTROLLERS[znode("/controller")["brokerid"]]
        network.power_off(active)
        wait_dual_write(f"failover-{turn}")
        network.power_on(active)
        network.processes[active].wait_log("Kafka Server started", TIMEOUT_S)
        wait_dual_write("first")

    network.power_off("broker2")
    wait("broker 2 leaves the ISR", lambda: znode("/brokers/topics/first/partitions/0/state")["isr"] == [1])
    wait("its session ends", lambda: not read_tree(ZOOKEEPER, "/brokers/ids/2"))
    network.power_on("broker2")
    wait("broker 2 is in sync at its new address", lambda: is_in_sync("first", "broker2"))

    active = network.processes[CONTROLLERS[znode("/controller")["brokerid"]]]
    logged_before = len(active.log.read_text())

    def lines_of_outage():
        lines = active.log.read_text()[logged_before:].splitlines()
        return [line for line in lines if "kazoo" in line or "(pykraft.zookeeper" in line]

    network.power_off("zookeeper")
    wait("the controller misses ZooKeeper", lines_of_outage)
    network.power_on("zookeeper")
    wait_dual_write("zookeeper-moved")
    assert len(lines_of_outage()) <= OUTAGE_LINES_MAX, lines_of_outage()
    controllers = ",".join(f"{host}:9093" for host in CONTROLLERS.values())
    diff = ["zk", "diff", "--zookeeper", ZOOKEEPER, "--bootstrap-controller", controllers]
    wait("ZooKeeper equals the log", lambda: main(diff) == 0)


if __name__ == "__main__":
    migrate(Path(sys.argv[1]))
