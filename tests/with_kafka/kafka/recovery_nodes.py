"""Three Apache Kafka nodes with both roles and two log.dirs each. If the tests run as root, Kafka runs as nobody."""

import os
import pwd
import re
import shlex
import shutil
import tempfile
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path
from string import Template

from pykraft.broker.storage.record_batch import split_batches
from pykraft.core.log.batch import read_header
from pykraft.lab import jars, tools
from pykraft.lab.cluster import new_cluster_id
from pykraft.lab.configs import properties_text
from pykraft.lab.jvm import jvm_command
from pykraft.lab.ports import HOST, free_port
from pykraft.lab.process import Process
from tests.client_libraries.raw_records import batch, fetch, list_offset, produce, values
from tests.toolkit.log.plain_client import PlainClient, until
from tests.toolkit.log.recovery_operator import output_of

NODES = 1, 2, 3
TOOLS = {
    "kafka-storage.sh": tools.STORAGE,
    "kafka-configs.sh": tools.CONFIGS,
    "kafka-metadata-quorum.sh": tools.METADATA_QUORUM,
}


def run_printed(text, tool, version, **variables):
    """Run each line of the recovery instructions `text` that calls the Kafka script `tool`."""
    lines = re.findall(rf"^{tool} (.*)", text, re.MULTILINE)
    assert lines, f"no step has {tool}"
    for line in lines:
        tools.run(TOOLS[tool], *(Template(word).substitute(variables) for word in shlex.split(line)), version=version)


@contextmanager
def recovery_nodes(tmp_path, version, *, is_dynamic=False, settings=None):
    """Start three Kafka nodes, and yield them.

    Their process logs go to `tmp_path`. Their data goes elsewhere, because other users cannot access `tmp_path`.
    """
    jars.ensure(version)
    with tempfile.TemporaryDirectory(prefix="pykraft-recovery-") as work, ExitStack() as stack:
        Path(work).chmod(0o755)
        nodes = Nodes(Path(work), tmp_path, version, is_dynamic, settings or {})
        stack.callback(nodes.kill, *NODES)
        nodes.format()
        nodes.start(*NODES)
        nodes.client.wait_brokers(1, len(NODES))
        yield nodes


class Nodes:
    def __init__(self, work, logs, version, is_dynamic, settings):
        self.work = work
        self.version = version
        self.is_dynamic = is_dynamic
        self.client = PlainClient({node: free_port() for node in NODES})
        self.controllers = {node: f"{HOST}:{free_port()}" for node in NODES}
        self.disks = {node: [work / f"node-{node}/disk {number}" for number in (1, 2)] for node in NODES}
        self.metadata_dirs = {node: self.disks[node][0] for node in NODES}
        self.voters = NODES
        self._logs = logs
        self._settings = settings
        self._processes = {}
        self._user = pwd.getpwnam("nobody") if os.geteuid() == 0 else None
        (work / "libs").mkdir()
        for entry in map(Path, jars.class_path(version).split(os.pathsep)):
            for jar in entry.parent.glob(entry.name):
                shutil.copyfile(jar, work / "libs" / jar.name)

    def properties(self, node):
        listeners = {"broker": f"PLAINTEXT://{HOST}:{self.client.ports[node]}"}
        if node in self.voters:
            listeners["controller"] = f"CONTROLLER://{self.controllers[node]}"
        config = {
            "node.id": node,
            "process.roles": ",".join(listeners),
            "listeners": ",".join(listeners.values()),
            "controller.listener.names": "CONTROLLER",
            "log.dirs": ",".join(map(str, self.disks[node])),
            "metadata.log.dir": self.metadata_dirs[node],
            "log.cleaner.dedupe.buffer.size": 8 << 20,
            "broker.session.timeout.ms": 6000,
            "broker.heartbeat.interval.ms": 500,
            "controller.quorum.fetch.timeout.ms": 4000,
            "initial.broker.registration.timeout.ms": 180_000,
            **self._settings,
        }
        if self.is_dynamic:
            config["controller.quorum.bootstrap.servers"] = ",".join(self.controllers.values())
        else:
            config["controller.quorum.voters"] = ",".join(f"{voter}@{self.controllers[voter]}" for voter in self.voters)
        path = self.work / f"node-{node}/server.properties"
        path.parent.mkdir(exist_ok=True)
        path.write_text(properties_text(config))
        return path

    def format(self):
        arguments = ["format", f"--cluster-id={new_cluster_id()}"]
        if self.is_dynamic:
            voters = ",".join(f"{node}@{address}:{new_cluster_id()}" for node, address in self.controllers.items())
            arguments += ["--initial-controllers", voters]
        for node in NODES:
            tools.run(tools.STORAGE, *arguments, "--config", str(self.properties(node)), version=self.version)
            self.give_to_kafka(node)

    def give_to_kafka(self, node):
        for path in (self.work / f"node-{node}").rglob("*") if self._user else ():
            os.chown(path, self._user.pw_uid, self._user.pw_gid)

    def start(self, *nodes):
        for node in nodes:
            path = self.properties(node)
            libs = f"{self.work}/libs/*"
            command = jvm_command(self.version, path.parent, "kafka.Kafka", [str(path)], class_path=libs, heap_mb=384)
            if user := self._user:
                command = ["setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups", *command]
            self._processes[node] = Process(f"node-{node}", command, self._logs, directory=path.parent).start()

    def wait_started(self, *nodes):
        for node in nodes:
            self._processes[node].wait_log("Kafka Server started", 120)

    def stop(self, *nodes):
        for node in nodes:
            self._processes[node].stop(120)

    def kill(self, *nodes):
        for node in nodes:
            if node in self._processes and self._processes[node].running:
                self._processes[node].kill()

    def replica(self, node, topic):
        [found] = self.work.glob(f"node-{node}/*/{topic}-0")
        return found

    def survey(self, node):
        file = self.work / f"node-{node}.survey"
        output_of("survey", *self.disks[node], "--config", self.properties(node), "--to", file)
        return file

    def leader(self, topic):
        via = next(node for node, process in self._processes.items() if process.running)
        return self.client.wait_state(via, topic, lambda state: state.leader_id > 0, "it has a leader").leader_id

    def write(self, topic, value, key=b"key"):
        records = batch(value, key=key, timestamps_ms=[int(time.time() * 1000)])
        until(lambda: not produce(self.client, topic, records, via=self.leader(topic)).error_code, "a write")

    def read(self, topic, leader):
        """Fetch the values of all committed records in partition 0 of `topic` from the node `leader`."""

        def offset_of(timestamp):
            return list_offset(self.client, topic, timestamp, via=leader).offset

        until(lambda: offset_of(-1) >= 0, f"node {leader} leads {topic}")
        offset = offset_of(-2)
        found = []
        while (fetched := fetch(self.client, topic, offset, via=leader)).records:
            found += values(fetched)
            offset = read_header([*split_batches(fetched.records)][-1]).next_offset
        return found

    def wait_in_sync(self, topic):
        def is_full(state):
            return state.leader_id > 0 and {*state.isr_nodes} == {*state.replica_nodes}

        return self.client.wait_state(self.leader(topic), topic, is_full, "the ISR is full").replica_nodes

    def read_from_each_replica(self, topic):
        """Make each replica of `topic` the leader in turn, and return the list of values read from each."""
        replicas = self.wait_in_sync(topic)
        served = []
        for node in replicas:
            self.client.reassign(node, topic, [node, *(other for other in replicas if other != node)])

            def leads(node=node):
                self.client.elect(node, topic)
                return self.client.state(node, topic).leader_id == node

            until(leads, f"node {node} is elected for {topic}")
            served.append(self.read(topic, node))
        return served
