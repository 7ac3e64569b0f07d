"""Records tests/data/incident: the metadata log of Apache Kafka's controllers while real brokers are killed.

    python -m tests.toolkit.log.incident_recorder tests/data/incident

It takes about three minutes. story.json has the time span of each action, and the partitions as Kafka's admin client
and kafka-topics describe them at the end. Each directory is one controller's copy of the log:

    behind     a follower that was killed before the last config change
    follower   the other follower, killed after that change
    leader     the leader, which then appended records that no majority has
    successor  the leader that the two followers elected after their restart
"""

import json
import shutil
import sys
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

import pykraft
from pykraft.common.polling import poll
from pykraft.lab import tools
from pykraft.lab.admin import AdminShell
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.quorum import Quorum
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY

RELEASE = "3.9.1"
SETTINGS = {"broker.session.timeout.ms": 6000, "broker.heartbeat.interval.ms": 500}
ORDERS = [
    [11, 14, 15],
    [14, 11, 16],
    [11, 16, 15],
    [11, 15, 16],
    [16, 11, 14],
    [15, 11, 16],
    [11, 15, 14],
    [15, 16, 14],
]
TOPICS = [
    {"name": "orders", "assignment": ORDERS, "configs": {"min.insync.replicas": "2"}},
    {"name": "payments", "assignment": [[11, 14], [11, 16]], "configs": {"min.insync.replicas": "2"}},
    {"name": "audit.log", "assignment": [[16, 15], [11, 16]]},
    {"name": "legacy-exports", "assignment": [[11], [14]]},
]


class Incident:
    def __init__(self, lab, target):
        self.target, self.actions, self.kafka = target, {}, {}
        cluster_id = new_cluster_id()
        self.quorum = Quorum(lab, [RELEASE] * 3, extra=SETTINGS).start(cluster_id)
        self.brokers = {
            key: lab.kraft_broker(key, cluster_id, self.quorum.voters, rack=rack, extra=SETTINGS, wait=False)
            for key, rack in ((11, "a"), (14, "a"), (15, "b"), (16, "c"))
        }
        self.admin = AdminShell(lab.folder, self.brokers[11].address, version=RELEASE).start()
        lab.own(self.admin.process)
        self.wait(lambda image: sum(not each.fenced for each in image.brokers.values()) == 4)

    def wait(self, condition):
        """Poll the quorum leader's log files until their metadata image meets `condition`.

        The files are read directly because an admin client could block on a dead node.
        """
        data = self.quorum.nodes[self.quorum.wait_leader()].folder / "data"
        assert poll(lambda: condition(pykraft.open_log(data).image()), 180, interval_s=0.5)

    def wait_in_sync(self):
        def is_in_sync(image):
            states = [state for topic in image.topics_by_id.values() for state in topic.partitions.values()]
            return all(len(state.isr) == len(state.replicas) for state in states)

        self.wait(is_in_sync)

    @contextmanager
    def action(self, name):
        sys.stderr.write(f"{name}\n")
        begin_ms = int(time.time() * 1000)
        yield
        self.actions[name] = [begin_ms, int(time.time() * 1000) + 1]

    def configure(self, name, settings):
        self.admin.call("alter_configs", resources=[{"type": "topic", "name": name, "set": settings}])

    def kill(self, key):
        with self.action(f"kill {key}"):
            self.brokers[key].kill()
            self.wait(lambda image: image.brokers[key].fenced)

    def keep(self, node_id, name):
        node = self.quorum.nodes[node_id]
        node.kill()
        (self.target / name / METADATA_DIRECTORY).mkdir(parents=True)
        for segment in (node.folder / "data" / METADATA_DIRECTORY).glob("*.log"):
            shutil.copy(segment, self.target / name / METADATA_DIRECTORY)

    def break_brokers(self):
        with self.action("create topics"):
            self.admin.call("create_topics", topics=TOPICS)
        for number in range(3):
            with self.action(f"pause 14, {number + 1}"):
                self.brokers[14].process.pause()
                self.wait(lambda image: image.brokers[14].fenced)
                self.brokers[14].process.resume()
                self.wait_in_sync()
        with self.action("lower min.insync.replicas"):
            self.configure("orders", {"min.insync.replicas": "1"})
        with self.action("delete legacy-exports"):
            self.admin.call("delete_topics", names=["legacy-exports"])
        self.kill(14)
        with self.action("reassign orders-3"):
            self.admin.call("reassign", partitions=[{"topic": "orders", "partition": 3, "replicas": [11, 14, 16]}])
        self.kill(16)
        self.kill(15)
        with self.action("start 16"):
            self.brokers[16].start()
            self.wait(lambda image: 16 in image.topics_by_name["payments"].partitions[1].isr)
        with self.action("elect audit.log-0"):
            self.admin.call("elect_leaders", type="unclean", partitions=[["audit.log", 0]])
            # The leader reports that it has recovered only with its next ISR change.
            self.admin.call("reassign", partitions=[{"topic": "audit.log", "partition": 0, "replicas": [16, 11]}])
            self.wait(lambda image: not image.topics_by_name["audit.log"].partitions[0].leader_recovery_state)

    def ask_kafka(self):
        time.sleep(3)
        self.kafka = {"topics": self.admin.call("describe_topics")}
        for flag in ("unavailable", "under-min-isr", "under-replicated"):
            arguments = "--bootstrap-server", self.brokers[11].address, "--describe", f"--{flag}-partitions"
            self.kafka[flag] = self.admin.tool(tools.TOPICS, *arguments).splitlines()

    def break_quorum(self):
        leader = self.quorum.wait_leader()
        first, second = (key for key in self.quorum.nodes if key != leader)
        self.keep(first, "behind")
        with self.action("set retention.ms"):
            self.configure("orders", {"retention.ms": "3600000"})
        self.keep(second, "follower")
        time.sleep(1.5)
        self.keep(leader, "leader")
        for key in (11, 16):
            self.brokers[key].kill()
        for key in (first, second):
            self.quorum.nodes[key].process.start()
        successor = self.quorum.wait_leader()
        time.sleep(1)
        self.keep(successor, "successor")


def record(target):
    with tempfile.TemporaryDirectory() as directory, Lab(directory, RELEASE) as lab:
        incident = Incident(lab, target)
        incident.break_brokers()
        incident.ask_kafka()
        incident.break_quorum()
    story = {"release": RELEASE, "actions": incident.actions, "kafka": incident.kafka}
    (target / "story.json").write_text(json.dumps(story, indent=1) + "\n")


if __name__ == "__main__":
    record(Path(sys.argv[1]))
