"""Records tests/data/shapes with Apache Kafka: `python -m tests.toolkit.log.shape_recorder [SHAPE ...]`.

A shape is a common layout of nodes, listeners or disks. Each cluster goes through the same operations, which are in
`Cluster.tell_story`.
"""

import random
import shutil
import sys
import tempfile
from pathlib import Path

import pykraft
from pykraft.core.log.quorum_state import read_quorum_state
from pykraft.lab import jars, tools
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.ports import HOST, free_port
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.uuids import random_uuid, uuid_to_text
from tests.toolkit.log.plain_client import PlainClient, until
from tests.toolkit.log.samples import DATA

SETTINGS = {
    "broker.heartbeat.interval.ms": 500,
    "broker.session.timeout.ms": 20_000,
    "controller.quorum.fetch.timeout.ms": 6000,
    "metadata.max.idle.interval.ms": 10_000,
    "log.cleaner.dedupe.buffer.size": 8 << 20,
    "authorizer.class.name": None,
    "controller.quorum.voters": None,
}
PLAIN_LOGIN = (
    'org.apache.kafka.common.security.plain.PlainLoginModule required username="node" password="secret"'
    ' user_node="secret";'
)


class Cluster:
    """An Apache Kafka cluster whose metadata log is being recorded.

    `listeners` maps the brokers' listener names to security protocols. The test client uses the last listener.
    """

    def __init__(self, lab, voters, *, listeners=None, quorum_listener=("CONTROLLER", "PLAINTEXT"), settings=None):
        self.lab, self.cluster_id, self.nodes = lab, new_cluster_id(), {}
        self.listeners, self.quorum_listener = listeners or {"PLAINTEXT": "PLAINTEXT"}, quorum_listener
        self.voters = {each: free_port() for each in voters}
        self.settings, self.client = settings or {}, PlainClient({})

    def static(self):
        return {"controller.quorum.voters": ",".join(f"{key}@localhost:{port}" for key, port in self.voters.items())}

    def dynamic(self):
        return {"controller.quorum.bootstrap.servers": ",".join(f"localhost:{port}" for port in self.voters.values())}

    def start(self, node_id, roles, settings, *format_options):
        quorum_name, quorum_protocol = self.quorum_listener
        ports = {name: free_port() for name in self.listeners if "broker" in roles}
        if ports:
            self.client.ports[node_id] = [*ports.values()][-1]
        if "controller" in roles:
            ports[quorum_name] = self.voters[node_id]
        advertised = {name: port for name, port in ports.items() if name != quorum_name or self.lab.version >= "4"}
        protocols = self.listeners | {quorum_name: quorum_protocol}
        own = {
            "process.roles": roles,
            "listeners": ",".join(f"{name}://{HOST}:{port}" for name, port in ports.items()),
            "advertised.listeners": ",".join(f"{name}://localhost:{port}" for name, port in advertised.items()) or None,
            "listener.security.protocol.map": ",".join(map(":".join, protocols.items())),
            "inter.broker.listener.name": next(iter(self.listeners)),
            "controller.listener.names": quorum_name,
        }
        extra = SETTINGS | own | self.settings | settings
        node = self.nodes[node_id] = self.lab.kraft_controller(node_id, self.cluster_id, extra=extra, start=False)
        config = str(node.folder / "server.properties")
        self.tool(tools.STORAGE, "format", f"--cluster-id={self.cluster_id}", "--config", config, *format_options)
        node.process.start()

    def tool(self, main, *arguments):
        tools.run(main, *arguments, version=self.lab.version)

    def log_of(self, node_id):
        return self.nodes[node_id].folder / "data" / METADATA_DIRECTORY

    def restart(self, node_id):
        self.nodes[node_id].stop()
        self.nodes[node_id].process.start()

    def settle(self, topics):
        for via in self.client.ports:
            self.client.wait_brokers(via, len(self.client.ports))
        for topic in topics:
            self.client.wait_state(via, topic, _is_healthy, "all are in sync")

    def tell_story(self):
        """Create topics, restart a broker (the quorum leader, if it is also a broker), and delete a topic."""
        brokers = [*self.client.ports]
        topics = {"orders": brokers, "payments": brokers[::-1], "views": brokers[:1], "old": brokers[-1:]}
        self.settle([])
        for topic, replicas in topics.items():
            self.client.create(brokers[0], topic, replicas)
        self.settle(topics)
        leader = read_quorum_state(self.log_of(brokers[0])).leader_id
        self.restart(leader if leader in brokers else brokers[0])
        self.settle(topics)
        self.client.send(brokers[0], DeleteTopicsRequestData(topic_names=["old"], timeout_ms=30_000), 5)

    def save(self, node_id, target):
        log = self.log_of(node_id)
        until(lambda: "old" not in pykraft.open_log(log).image().topics_by_name, "the node has the last records")
        self.lab.close()
        shutil.rmtree(target, ignore_errors=True)
        (target / METADATA_DIRECTORY).mkdir(parents=True)
        for path in (log.parent / "meta.properties", *log.glob("*.log"), *log.glob("*.checkpoint")):
            shutil.copy(path, target / path.relative_to(log.parent))


def _is_healthy(state):
    return state.leader_id >= 0 and {*state.isr_nodes} == {*state.replica_nodes}


def one_combined(lab):
    cluster = Cluster(lab, [1])
    cluster.start(1, "broker,controller", cluster.static())
    return cluster


def three_combined(lab):
    cluster = Cluster(lab, [1, 2, 3])
    for each in cluster.voters:
        cluster.start(each, "broker,controller", cluster.static())
    return cluster


def three_combined_dynamic(lab):
    listeners = {"REPLICATION-9091": "PLAINTEXT", "PLAIN-9092": "PLAINTEXT"}
    cluster = Cluster(lab, [0, 1, 2], listeners=listeners, quorum_listener=("CONTROLPLANE-9090", "PLAINTEXT"))
    directory_ids = {each: uuid_to_text(random_uuid(random.Random())) for each in cluster.voters}
    voters = ",".join(f"{each}@localhost:{port}:{directory_ids[each]}" for each, port in cluster.voters.items())
    for each in cluster.voters:
        cluster.start(each, "broker,controller", cluster.dynamic(), "--initial-controllers", voters)
    return cluster


def grown_quorum(lab):
    """Start a dynamic quorum with controller 3000, then add 3001 and remove 3000. Return the cluster.

    A topic and a snapshot are created before the voters change.
    """
    cluster = Cluster(lab, [3000, 3001], settings={"metadata.log.max.record.bytes.between.snapshots": 1000})
    cluster.start(3000, "controller", cluster.dynamic(), "--standalone")
    for each in (1, 2):
        cluster.start(each, "broker", cluster.dynamic())
    cluster.settle([])
    cluster.client.create(1, "early", [1, 2])
    until(lambda: len([*cluster.log_of(3000).glob("*.checkpoint")]) > 1, "a snapshot")
    cluster.start(3001, "controller", cluster.dynamic(), "--no-initial-controllers")
    until(lambda: 3001 in pykraft.open_log(cluster.log_of(3000)).image().controllers, "3001 has registered")
    first = "--bootstrap-controller", f"localhost:{cluster.voters[3000]}"
    added = "--command-config", str(cluster.nodes[3001].folder / "server.properties")
    cluster.tool(tools.METADATA_QUORUM, *first, *added, "add-controller")
    directory_id = (cluster.log_of(3000).parent / "meta.properties").read_text().split("directory.id=")[1].split()[0]
    removed = "--controller-id", "3000", f"--controller-directory-id={directory_id}"
    cluster.tool(tools.METADATA_QUORUM, *first, "remove-controller", *removed)
    until(lambda: read_quorum_state(cluster.log_of(3001)).leader_id == 3001, "3001 leads")
    return cluster


def sasl_listeners(lab):
    listeners = {"INTERNAL": "SASL_PLAINTEXT", "EXTERNAL": "SASL_PLAINTEXT", "LOCAL": "PLAINTEXT"}
    settings = {
        f"listener.name.{each}.plain.sasl.jaas.config": PLAIN_LOGIN for each in ("internal", "external", "quorum")
    }
    for key in (
        "sasl.enabled.mechanisms",
        "sasl.mechanism.inter.broker.protocol",
        "sasl.mechanism.controller.protocol",
    ):
        settings[key] = "PLAIN"
    cluster = Cluster(lab, [100], listeners=listeners, quorum_listener=("QUORUM", "SASL_PLAINTEXT"), settings=settings)
    cluster.start(100, "controller", cluster.static())
    for each in (1, 2):
        cluster.start(each, "broker", cluster.static() | {"broker.rack": f"rack-{each}"})
    return cluster


def two_disks(lab):
    cluster = Cluster(lab, [100])
    cluster.start(100, "controller", cluster.static())
    for each in (1, 2):
        directory = lab.folder / f"controller-{each}"
        cluster.start(each, "broker", cluster.static() | {"log.dirs": f"{directory}/data,{directory}/second"})
    return cluster


SHAPES = {
    "one-combined": (one_combined, "4.4.0"),
    "three-combined": (three_combined, "3.9.1"),
    "three-combined-dynamic": (three_combined_dynamic, "4.4.0"),
    "grown-quorum": (grown_quorum, "3.9.1"),
    "sasl-listeners": (sasl_listeners, "3.9.1"),
    "two-disks": (two_disks, "3.9.1"),
}


def record(shape):
    build, version = SHAPES[shape]
    jars.ensure(version)
    directory = Path(tempfile.mkdtemp(prefix=f"{shape}-"))  # It stays after a failure, for the nodes' logs.
    with Lab(directory, version) as lab:
        cluster = build(lab)
        cluster.tell_story()
        cluster.save(min(cluster.voters), DATA / "shapes" / shape)
    shutil.rmtree(directory)


if __name__ == "__main__":
    for named in sys.argv[1:] or SHAPES:
        record(named)
