"""Runs the commands of docs/examples/compose.yaml as local processes, and stops them in Compose's order.

No container is started. Free ports of 127.0.0.1 stand for the services' addresses, a directory for each container's
file system, and the main classes for Kafka's two scripts.
"""

import re
import shutil
import signal
import sys
from collections import defaultdict
from contextlib import ExitStack, closing

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from kazoo.client import KazooClient

from pykraft.cli.container.environment import ROOT
from pykraft.common.polling import poll
from pykraft.lab import jars
from pykraft.lab.cluster import BROKER_HEAP_MB
from pykraft.lab.jvm import jvm_command
from pykraft.lab.ports import HOST, free_port
from pykraft.lab.process import EventProcess, Process
from pykraft.zookeeper import paths
from tests.docs.compose_file import BROKERS, SERVICES, mounted_files, start_order, volumes
from tests.support.admin_calls import call_controller
from tests.support.waiting import until

pytestmark = pytest.mark.nightly

TIMEOUT_S = 180
DEFAULT_GRACE_PERIOD = "10s"
MAIN_CLASSES = {
    "/opt/kafka/bin/zookeeper-server-start.sh": "org.apache.zookeeper.server.quorum.QuorumPeerMain",
    "/opt/kafka/bin/kafka-server-start.sh": "kafka.Kafka",
}


class Project:
    """The compose file's services, with `up`, `stop` and `down` as Compose has them."""

    def __init__(self, folder):
        self._folder, self._ports = folder, defaultdict(free_port)
        self.processes = {}

    def address(self, service, port):
        return f"{HOST}:{self._ports[service, port]}"

    def up(self):
        for group in start_order():
            for name in group:
                self.processes[name] = self._container(name).start()

    def stop(self):
        """Stop the services, and return the names of those that had to be killed after their grace period."""
        killed = []
        for group in reversed(start_order()):
            for name in group:
                self.processes[name].send_signal(signal.SIGTERM)
            for name in group:
                grace_s = int(SERVICES[name].get("stop_grace_period", DEFAULT_GRACE_PERIOD).removesuffix("s"))
                poll(lambda name=name: not self.processes[name].running, grace_s)
                if self.processes[name].kill() == -signal.SIGKILL:
                    killed.append(name)
        return killed

    def down(self):
        """Remove the stopped containers. A later `up` finds only the data of named volumes."""
        for name in SERVICES:
            if not any(volumes(name).values()):
                shutil.rmtree(self._folder / name)

    def _container(self, name):
        service, root = SERVICES[name], self._folder / name
        for path, text in mounted_files(name).items():
            (file := root / path.lstrip("/")).parent.mkdir(parents=True, exist_ok=True)
            file.write_text(self._localized(name, text))
        if "build" in service:
            variables = {key: self._localized(name, value) for key, value in service["environment"].items()}
            command = [sys.executable, "-m", "pykraft", "controller", "--env", "--metrics", f"{HOST}:0"]
            root.mkdir(parents=True, exist_ok=True)
            return EventProcess(name, command, self._folder, env=variables | {ROOT: str(root)})
        script, *arguments = service["command"]
        release = service["image"].rpartition(":")[2]
        jars.ensure(release)
        arguments = [self._localized(name, each) for each in arguments]
        command = jvm_command(release, root, MAIN_CLASSES[script], arguments, heap_mb=BROKER_HEAP_MB)
        return Process(name, command, self._folder)

    def _localized(self, name, text):
        """Replace the addresses and paths in a text of a service with those that stand for them on this machine."""

        def address(found):
            return self.address(found[1] if found[1] in SERVICES else name, int(found[2]))

        text = re.sub(r"(?<=[=@/])([\w-]*):(\d+)", address, f"={text}")[1:]
        text = re.sub(r"clientPort=(\d+)", lambda found: f"clientPort={self._ports[name, int(found[1])]}", text)
        return re.sub(r"/(etc|var/lib)/kafka", lambda found: f"{self._folder / name}{found[0]}", text)


def write_through_the_controller(project, topic):
    """Create a topic with a replica on every broker and produce to it. Return the topics that ZooKeeper then has."""
    controller = project.processes["pykraft"]
    controller.wait_event(lambda event: event.get("state") == "DUAL_WRITE", "reached dual write", TIMEOUT_S)
    for name in BROKERS:
        project.processes[name].wait_log("] started (kafka.server.KafkaServer)", TIMEOUT_S)
    client = {"bootstrap.servers": project.address("broker-0", 9092)}
    admin = AdminClient(client)
    new = NewTopic(topic, 1, replica_assignment=[[0, 1, 2]], config={"min.insync.replicas": "3"})
    call_controller(admin.create_topics, [new], request_timeout=TIMEOUT_S)
    errors, producer = [], Producer(client)
    producer.produce(topic, b"x", on_delivery=lambda error, _: errors.append(error))
    producer.flush(TIMEOUT_S)
    assert errors == [None]
    with closing(KazooClient(project.address("zookeeper", 2181))) as zookeeper:
        zookeeper.start(TIMEOUT_S)
        try:
            until(lambda: zookeeper.exists(f"{paths.BROKER_TOPICS}/{topic}"), "the dual write", deadline_s=TIMEOUT_S)
            return set(zookeeper.get_children(paths.BROKER_TOPICS))
        finally:
            zookeeper.stop()


def test_the_compose_example_reaches_dual_write_again_after_a_stop_and_after_a_removal(tmp_path):
    project = Project(tmp_path)
    with ExitStack() as stack:
        stack.callback(lambda: [each.kill() for each in project.processes.values()])
        project.up()
        assert write_through_the_controller(project, "first") == {"first"}
        assert project.stop() == []

        project.up()
        assert write_through_the_controller(project, "second") == {"first", "second"}
        assert project.stop() == []

        project.down()
        project.up()
        assert write_through_the_controller(project, "third") == {"third"}
        assert project.stop() == []
