"""Runs docs/lost-quorum.md on Apache Kafka's nodes, after two of three controllers have lost their disks."""

import random
import re
import shlex
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from string import Template

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from pykraft.cli.main import main
from pykraft.lab import jars, tools
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.ports import HOST, free_port
from pykraft.protocol.uuids import random_uuid, uuid_to_text
from tests.toolkit.log.recovery_operator import paste
from tests.with_kafka.kafka.quorum_cluster import DEADLINE_S, create_topic, facts_when, until

pytestmark = pytest.mark.nightly
PAGE = (Path(__file__).parents[3] / "docs/lost-quorum.md").read_text()
SURVEY, RECOVER, _, STATIC, DYNAMIC = (
    block.splitlines()[1:] for block in re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL)
)
CONTROLLERS, BROKERS = (1, 2, 3), (4, 5)
SETTINGS = {"broker.session.timeout.ms": 6000, "broker.heartbeat.interval.ms": 500}
SNAPSHOTS = {"metadata.log.max.record.bytes.between.snapshots": 2000}


def each_of(function, items):
    with ThreadPoolExecutor() as threads:
        return [*threads.map(function, items)]


def has_caught_up(node_id, facts):
    return node_id in facts.observers and facts.observers[node_id].last_caught_up_timestamp > 0


class Cluster:
    def __init__(self, lab, is_dynamic):
        self.lab, self.is_dynamic, self.id = lab, is_dynamic, new_cluster_id()
        self.ports = {node_id: free_port() for node_id in CONTROLLERS}
        self.controllers, self.brokers, self.sent = {}, {}, {}

    def addresses(self, voters):
        return [f"{HOST}:{self.ports[each]}" for each in voters]

    def quorum(self, voters):
        if self.is_dynamic:
            return ",".join(self.addresses(CONTROLLERS))
        return ",".join(f"{each}@{HOST}:{self.ports[each]}" for each in voters)

    def configure(self, node_id, voters, directory):
        data = self.lab.folder / directory
        extra = {"log.dirs": data, "metadata.log.dir": data, **SETTINGS, **SNAPSHOTS}
        if self.is_dynamic:
            extra |= {"controller.quorum.voters": None, "controller.quorum.bootstrap.servers": self.quorum(voters)}
        self.controllers[node_id] = self.lab.kraft_controller(
            node_id, self.id, voters=self.quorum(voters), port=self.ports[node_id], extra=extra, start=False
        )
        return self.controllers[node_id]

    def begin(self):
        directories = {each: uuid_to_text(random_uuid(random.SystemRandom())) for each in CONTROLLERS}
        initial = ",".join(f"{each}@{HOST}:{self.ports[each]}:{directories[each]}" for each in CONTROLLERS)

        def start(node_id):
            node = self.configure(node_id, CONTROLLERS, f"c{node_id}")
            arguments = ["format", "--cluster-id", self.id, "--config", str(node.folder / "server.properties")]
            arguments += ["--initial-controllers", initial] if self.is_dynamic else []
            tools.run(tools.STORAGE, *arguments, version=self.lab.version)
            node.process.start()

        each_of(start, CONTROLLERS)
        self.start_brokers(CONTROLLERS)
        for node_id, node in self.brokers.items():
            (self.lab.folder / f"b{node_id}").symlink_to(node.folder / "data")
            (self.lab.folder / f"b{node_id}.properties").symlink_to(node.folder / "server.properties")

    def start_brokers(self, voters):
        def start(node_id):
            self.brokers[node_id] = self.lab.kraft_broker(
                node_id, self.id, self.quorum(voters), extra=SETTINGS, dynamic_quorum=self.is_dynamic
            )

        each_of(start, BROKERS)
        self.wait(voters, "the brokers are unfenced", lambda facts: self._are_unfenced(facts.image))

    def _are_unfenced(self, image):
        return all(each in image.brokers and not image.brokers[each].fenced for each in BROKERS)

    def wait(self, voters, what, holds):
        return facts_when(self.addresses(voters), what, holds)

    def produce(self, topic):
        """Create a topic, produce 200 messages to it, and assert that all are acknowledged."""
        create_topic(self.brokers[4], topic)
        producer, errors = Producer({"bootstrap.servers": self.brokers[4].address, "enable.idempotence": True}), []
        self.sent[topic] = [f"{topic}-{number}".encode() for number in range(200)]
        for number, value in enumerate(self.sent[topic]):
            producer.produce(topic, value, partition=number % 2, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(DEADLINE_S) == 0
        assert errors == [None] * 200

    def require_all_messages(self):
        consumer, received = Consumer({"bootstrap.servers": self.brokers[4].address, "group.id": "test"}), []
        expected = sorted(value for values in self.sent.values() for value in values)

        def has_all():
            received.extend(each.value() for each in consumer.consume(1000, 0.5) if not each.error())
            return len(received) >= len(expected)

        try:
            consumer.assign([TopicPartition(topic, number, 0) for topic in self.sent for number in (0, 1)])
            until(has_all, "all messages are read", lambda: f"{len(received)} of {len(expected)}")
        finally:
            consumer.close()
        assert sorted(received) == expected

    def grow_static(self):
        for node in (*self.brokers.values(), self.controllers[1]):
            node.stop()
        directories = {1: "recovered", 2: "new-2", 3: "new-3"}
        for node_id, directory in directories.items():
            properties = self.configure(node_id, CONTROLLERS, directory).folder / "server.properties"
            if node_id != 1:
                arguments = "format", f"--cluster-id={self.id}", f"--config={properties}"
                tools.run(tools.STORAGE, *arguments, version=self.lab.version)
                shutil.copytree("recovered/__cluster_metadata-0", f"{directory}/__cluster_metadata-0")
        for directory in (*directories.values(), "b4", "b5"):
            subprocess.run(shlex.split(*STATIC), cwd=directory, check=True)
        for node_id in (1, 2):
            self.controllers[node_id].process.start()
        self.wait([1, 2], "a controller leads", bool)
        self.controllers[3].process.start()
        self.start_brokers(CONTROLLERS)

    def grow_dynamic(self):
        [first] = self.addresses([1])
        for node_id in (2, 3):
            node = self.configure(node_id, [1], f"new-{node_id}")
            values = {"CLUSTER_ID": self.id, "PROPERTIES": node.folder / "server.properties", "CONTROLLER_1": first}
            formatting, _, adding = (
                [Template(word).substitute(values) for word in line.split()[1:]] for line in DYNAMIC
            )
            tools.run(tools.STORAGE, *formatting, version=self.lab.version)
            node.process.start()
            self.wait([1], "it has caught up", partial(has_caught_up, node_id))
            tools.run(tools.METADATA_QUORUM, *adding, version=self.lab.version)


@pytest.mark.parametrize(
    ("version", "quorum", "source"),
    [("3.9.1", "static", "broker"), ("3.9.1", "dynamic", "controller"), ("4.4.0", "dynamic", "broker")],
)
def test_the_documented_recovery_restores_a_quorum_of_three_controllers(
    version, quorum, source, tmp_path, kafka_class_path, monkeypatch, capsys
):
    jars.ensure(version)
    monkeypatch.chdir(tmp_path)
    with Lab(tmp_path, version) as lab:
        cluster = Cluster(lab, quorum == "dynamic")
        cluster.begin()
        cluster.produce("early")
        if source == "broker":
            cluster.controllers[1].kill()  # Its copy lacks the next topic.
        cluster.produce("late")
        if source == "controller":
            each_of(lambda node: node.kill(), cluster.brokers.values())
            end = cluster.wait(CONTROLLERS, "a controller leads", bool).quorum.high_watermark + 4
            cluster.wait(CONTROLLERS, "1 is ahead of the brokers", lambda facts: facts.voters[1].log_end_offset > end)
        for node in (*cluster.controllers.values(), *cluster.brokers.values()):
            if node.is_running:
                node.kill()
        for name in ("c2", "c3"):
            shutil.rmtree(name)

        for line in (*SURVEY, *RECOVER):
            assert main(shlex.split(line)[1:]) == 0
        printed = capsys.readouterr().out
        assert ("Wrote recovered from 1.survey" in printed) == (source == "controller")
        paste(printed)
        cluster.configure(1, [1], "recovered").process.start()
        cluster.start_brokers([1])
        cluster.require_all_messages()
        cluster.produce("alone")

        cluster.grow_dynamic() if cluster.is_dynamic else cluster.grow_static()
        leader = cluster.wait(CONTROLLERS, "all three vote", lambda facts: len(facts.voters) == 3).quorum.leader_id
        cluster.controllers[leader].kill()
        cluster.produce("after-a-failover")
        cluster.require_all_messages()
