"""A migrating cluster survives controller crashes, a ZooKeeper outage and an expired ZooKeeper session.

The tests share one cluster: two real brokers, a real ZooKeeper, and clients that check for lost messages.
"""

import signal
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pykraft.lab import tools
from pykraft.lab.admin import AdminError, AdminShell
from pykraft.lab.clients import Workload
from pykraft.lab.cluster import Lab, Node, PykraftNode
from pykraft.lab.errors import LabError
from pykraft.lab.facts import LogImage, differences, facts_of_tree, read_tree
from tests.lab.helpers import require_whole
from tests.support import waiting

pytestmark = pytest.mark.nightly

DEADLINE_S = 120.0
ZOOKEEPER_AWAY_S = 30.0
CONTROLLER_ID = 3000
DYING_CONTROLLER = Path(__file__).with_name("dying_controller.py")
TOPICS = ("java", "librdkafka")
"""One topic for the Java clients and one for librdkafka's."""
MOMENTS = (
    "BECOME_CONTROLLER",
    "ZK_MIGRATION",
    "COPYING",
    "SYNC_KRAFT_TO_ZK",
    "KRAFT_CONTROLLER_TO_BROKER_COMM",
    "DUAL_WRITE",
)
"""The points of the migration at which the controller kills itself, in order. See dying_controller.py."""
CLAIMS = 6
"""The minimum number of times that the controller takes over /controller in ZooKeeper across all its restarts."""

until = partial(waiting.until, deadline_s=DEADLINE_S, poll_s=0.2)


@dataclass
class Cluster:
    """A cluster in dual-write mode, and the topics whose creation it has acknowledged."""

    lab: Lab
    zookeeper: Node
    controller: PykraftNode
    brokers: list[Node]
    shell: AdminShell
    workloads: list[Workload]
    acknowledged: dict[str, str] = field(default_factory=dict)

    def restart_to_die(self, moment: str | None) -> None:
        """Kill and restart the controller so that it kills itself at `moment`, or runs normally if that is None."""
        process = self.controller.process
        if process.running:
            process.kill()
        python, arguments = process.command[0], process.command[process.command.index("controller") :]
        program = ["-m", "pykraft"] if moment is None else [str(DYING_CONTROLLER), moment]
        process.command = [python, *program, *arguments]
        process.start()

    def state_event(self, state: str, since: int) -> dict[str, Any]:
        """Wait for the event that the migration driver has entered `state`. Ignore the first `since` events."""
        return self.controller.process.wait_event(
            lambda event: event["event"] == "migration_state" and event["state"] == state,
            f"entered {state}",
            DEADLINE_S,
            since=since,
        )

    def create(self, name: str) -> None:
        """Create a topic through the brokers, retrying while the controller is down, and record it as acknowledged."""
        deadline = time.monotonic() + DEADLINE_S
        while True:
            try:
                ids = self.shell.call(
                    "create_topics", topics=[{"name": name, "partitions": 2, "replication_factor": 2}]
                )
            except AdminError as error:
                if error.error == "TOPIC_ALREADY_EXISTS":
                    self.acknowledged[name] = ""
                    return
                if time.monotonic() > deadline:
                    raise
            else:
                self.acknowledged[name] = ids[name]
                return

    def image(self) -> LogImage:
        segments = sorted((self.controller.folder / "data/__cluster_metadata-0").glob("*.log"))
        files = ",".join(map(str, segments))
        return LogImage.from_dump(
            self.shell.tool(tools.DUMP_LOG, "--cluster-metadata-decoder", "--files", files).splitlines()
        )

    def zookeeper_tree(self) -> dict[str, Any]:
        return read_tree(self.zookeeper.address)

    def require_agreement(self) -> None:
        """Assert that ZooKeeper and the metadata log agree, and that both have every acknowledged topic."""
        left: list[str] = []

        def agree() -> bool:
            left[:] = differences(facts_of_tree(self.zookeeper_tree()), self.image().facts, "ZooKeeper", "image")
            return not left

        until(agree, "ZooKeeper and the image agree", lambda: str(left[:10]))
        facts = self.image().facts
        for name, topic_id in self.acknowledged.items():
            found = facts.get(f"topic/{name}/id")
            assert found is not None, f"topic {name} was acknowledged and is gone"
            assert topic_id in ("", found), f"topic {name} has another id than was acknowledged"

    def wait_flowing(self, timeout_s: float = DEADLINE_S) -> None:
        for workload in self.workloads:
            workload.wait_flowing(timeout_s)

    def require_whole(self) -> None:
        def whole() -> bool:
            try:
                topics = self.shell.call("describe_topics")
            except AdminError:  # a broker does not know a new topic yet
                return False
            return all(
                partition["leader"] >= 0 and len(partition["isr"]) == 2
                for topic in topics.values()
                for partition in topic["partitions"]
            )

        until(whole, "all partitions are led and in sync")

    def zookeeper_epoch(self) -> int:
        return int(read_tree(self.zookeeper.address, "/controller_epoch")["/controller_epoch"].data)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, kafka_class_path: str) -> Iterator[Cluster]:
    """Yield a cluster with two brokers in migration mode, whose controller kills itself in BECOME_CONTROLLER."""
    directory: Path = tmp_path_factory.mktemp("resilience")
    with Lab(directory) as lab:
        zookeeper = lab.zookeeper()
        extra = {"offsets.topic.replication.factor": 2, "num.recovery.threads.per.data.dir": 1}
        for broker in (0, 1):
            lab.zk_broker(broker, zookeeper.address, extra=extra, wait=False)
        brokers = [lab.nodes["broker-0"], lab.nodes["broker-1"]]
        for node in brokers:
            node.process.wait_port(node.port)
        bootstrap = ",".join(node.address for node in brokers)
        shell = AdminShell(directory, bootstrap).start()
        lab.own(shell.process)
        until(lambda: len(shell.call("describe_cluster")["nodes"]) == 2, "both brokers are in the cluster")
        shell.call(
            "create_topics", topics=[{"name": name, "partitions": 4, "replication_factor": 2} for name in TOPICS]
        )
        workloads = [
            Workload(directory, bootstrap, name, 4, rate=100, librdkafka=name == "librdkafka") for name in TOPICS
        ]
        for workload in workloads:
            lab.own(workload.process)
            workload.start()
        controller = lab.pykraft(
            CONTROLLER_ID, zookeeper=zookeeper.address, extra={"zookeeper.session.timeout.ms": 4000}
        )
        cluster = Cluster(lab, zookeeper, controller, brokers, shell, workloads)
        voters = f"{CONTROLLER_ID}@{controller.address}"
        lab.zk_broker(0, zookeeper.address, controllers=voters, extra=extra)
        cluster.require_whole()
        cluster.restart_to_die(MOMENTS[0])
        lab.zk_broker(1, zookeeper.address, controllers=voters, extra=extra)
        yield cluster


def test_a_controller_killed_in_every_migration_state_still_reaches_dual_write(cluster: Cluster) -> None:
    """The controller kills itself at each of MOMENTS in turn, starting once the second broker has registered."""
    process = cluster.controller.process
    epoch = cluster.zookeeper_epoch()
    for moment, following in zip(MOMENTS, (*MOMENTS[1:], None), strict=True):
        assert process.wait_exit(DEADLINE_S) == -signal.SIGKILL, f"it should have died in {moment}"
        since = len(process.events)
        cluster.restart_to_die(following)
    cluster.state_event("DUAL_WRITE", since)
    assert cluster.zookeeper_epoch() >= epoch + CLAIMS, "each claim raises /controller_epoch"
    cluster.create("after-kills")
    cluster.require_whole()
    cluster.require_agreement()
    cluster.wait_flowing()


def test_a_controller_killed_in_dual_write_loses_no_acknowledged_topic(cluster: Cluster) -> None:
    for turn in range(4):
        since = len(cluster.controller.process.events)
        for number in range(2 + turn):
            cluster.create(f"turn-{turn}-{number}")
        cluster.controller.kill()
        cluster.controller.start()
        cluster.create(f"turn-{turn}-restarted")
        cluster.state_event("DUAL_WRITE", since)
    assert len(cluster.acknowledged) >= 4
    cluster.require_agreement()
    cluster.wait_flowing()


def test_topics_created_during_a_zookeeper_outage_are_written_to_zookeeper_afterwards(cluster: Cluster) -> None:
    cluster.zookeeper.kill()
    gone = time.monotonic()
    made = 0
    while time.monotonic() < gone + ZOOKEEPER_AWAY_S:
        cluster.wait_flowing(15.0)
        cluster.create(f"while-away-{made}")
        made += 1
    cluster.zookeeper.start()
    assert made >= 3
    cluster.create("after-return")
    cluster.require_agreement()
    cluster.require_whole()


def test_dual_write_resumes_after_the_controllers_zookeeper_session_expires(cluster: Cluster) -> None:
    seen = cluster.zookeeper.process.log.read_text(errors="replace").count("Expiring session")
    cluster.controller.process.pause()
    try:
        until(
            lambda: cluster.zookeeper.process.log.read_text(errors="replace").count("Expiring session") > seen,
            "ZooKeeper has expired the controller's session",
        )
    finally:
        cluster.controller.process.resume()
    cluster.create("after-expiry")
    cluster.require_agreement()


def test_no_message_was_lost_during_the_controller_and_zookeeper_failures(cluster: Cluster) -> None:
    """This test must run last, because it checks the clients that ran during the module's other tests."""
    cluster.require_whole()
    for workload in cluster.workloads:
        accounts = workload.finish()
        require_whole(accounts)
        if accounts.longest_stall_ms > ZOOKEEPER_AWAY_S * 1000:
            raise LabError(f"a message waited {accounts.longest_stall_ms} ms")
