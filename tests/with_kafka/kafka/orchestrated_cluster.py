"""A cluster of real brokers in ZooKeeper mode, with a migration plan whose commands the test process executes."""

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic  # type: ignore[attr-defined]  # it is there

from pykraft.lab import jars
from pykraft.lab.clients import Workload
from pykraft.lab.cluster import Lab
from pykraft.lab.facts import read_tree
from pykraft.lab.process import Process
from pykraft.testing.migration.real_nodes import RealNodes
from pykraft.toolkit.migration.orchestrator.coordination.znodes import report_path
from tests.support import operating, waiting
from tests.support.admin_calls import call_controller
from tests.support.command import PYKRAFT

TOPIC: Final = "orders"
PARTITIONS: Final = 4
RATE: Final = 20
"""Messages produced per second. It is low to save CPU time: at 100, messages cost as much as the broker restarts."""
FIRST_CONTROLLER: Final = 3000
DEADLINE_S: Final = 120.0
LOOK_PAUSE_S: Final = 0.2
TOO_FEW_IN_SYNC: Final = "NotEnoughReplicas"
"""What brokers log when a producer with acks=all meets a partition below min.insync.replicas."""

until = partial(waiting.until, deadline_s=DEADLINE_S)


class Cluster:
    """Running ZooKeeper-mode brokers, and KRaft controllers that have not been started yet.

    Each topic has `replication` replicas, all but one of which must be in sync. `on_restart` is called with the id of a
    restarted node before the migration plan's command returns. `formats` lists the formatted controllers.
    """

    def __init__(
        self, lab: Lab, *, brokers: int = 2, replication: int = 2, controllers: int = 1, pykraft: bool = False
    ) -> None:
        """Start ZooKeeper and the brokers. The controllers will be pykraft's if `pykraft` is set, or else Kafka's."""
        self.lab, self._replication = lab, replication
        self.on_restart: Callable[[int], None] = lambda _: None
        self.formats: list[int] = []
        self.zookeeper = lab.zookeeper()
        extra = {"offsets.topic.replication.factor": replication, "min.insync.replicas": max(1, replication - 1)}
        ids = range(FIRST_CONTROLLER, FIRST_CONTROLLER + controllers)
        self.nodes = RealNodes(lab, self.zookeeper.address, range(brokers), ids, pykraft=pykraft, extra=extra)
        self.brokers = list(self.nodes.brokers.values())
        self.bootstrap = ",".join(node.address for node in self.brokers)
        self.admin = AdminClient({"bootstrap.servers": self.bootstrap})
        until(lambda: len(self.admin.list_topics(timeout=10).brokers) == brokers, "all brokers are in the cluster")
        self.create(TOPIC)

    def operate(self, action: str, node_id: int) -> bool:
        """Execute a command of the migration plan, such as `restart`, on a node. Return whether it succeeded."""
        is_done = self.nodes.operate(action, node_id)
        if action == "restart":
            self.on_restart(node_id)
        elif action == "format":
            self.formats.append(node_id)
        return is_done

    def create(self, topic: str) -> None:
        call_controller(self.admin.create_topics, [NewTopic(topic, PARTITIONS, self._replication)])

    def start_clients(self) -> Workload:
        """Start a producer and a consumer that account for every message."""
        workload = Workload(self.lab.folder, self.bootstrap, TOPIC, PARTITIONS, rate=RATE, version=self.lab.version)
        self.lab.own(workload.process)
        return workload.start()

    def write_plan(self, path: Path, operator: str) -> None:
        """Write a migration plan whose commands call `operator`, the URL that `operating.operated` yields."""
        brokers, controllers = self.nodes.plan.brokers, self.nodes.plan.controllers
        path.write_text(
            "\n".join(
                [
                    f'zookeeper = "{self.zookeeper.address}"',
                    "settle_s = 1",
                    "[brokers]",
                    operating.nodes(operator, brokers.properties, operating.BROKER, *brokers.hosts),
                    "[controllers]",
                    operating.nodes(operator, controllers.properties, operating.CONTROLLER, *controllers.hosts),
                ]
            )
        )

    # -- what must never be so -------------------------------------------------------------------------------------

    @contextmanager
    def watched(self) -> Iterator[None]:
        """Watch the ISRs during the block, and fail afterwards if any fell below min.insync.replicas."""
        seen, below, is_over = set[str](), dict[str, str](), threading.Event()

        def watch() -> None:
            while not is_over.wait(LOOK_PAUSE_S):
                try:
                    metadata = self.admin.list_topics(timeout=5)
                except KafkaException:
                    continue
                for name, isr in isrs(metadata.topics).items():
                    seen.add(name)
                    if len(isr) < self._replication - 1:
                        below.setdefault(name, f"{isr} at {time.strftime('%X')}, says broker {metadata.orig_broker_id}")

        thread = threading.Thread(target=watch)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()
        assert seen, "no broker has answered"
        assert not below, f"fewer replicas in sync than needed: {below}"
        logs = [node.process.log for node in self.brokers if TOO_FEW_IN_SYNC in node.process.log.read_text()]
        assert not logs, f"producers were refused: {logs}"


def start_agents(lab: Lab, plan: Path, zookeeper: str, node_ids: Sequence[int]) -> list[Process]:
    """Switch a plan to agents, start an agent for each node, and wait for their reports."""
    plan.write_text(f"agents = true\n{plan.read_text()}")
    command = *PYKRAFT, "migration", "agent", str(plan), "--node"
    agents = [Process(f"agent-{each}", [*command, str(each)], lab.folder) for each in node_ids]
    for agent in agents:
        lab.own(agent)
        agent.start()
    until(lambda: {*map(report_path, node_ids)} <= read_tree(zookeeper).keys(), "all agents report")
    return agents


def isrs(topics: dict[str, Any]) -> dict[str, list[int]]:
    """Return the ISR of each partition in a broker's Metadata response."""
    return {
        f"{name}-{number}": partition.isrs
        for name, topic in topics.items()
        for number, partition in topic.partitions.items()
    }


@contextmanager
def orchestrated(directory: Path, plan: Path, version: str = jars.DEFAULT_VERSION, **options: Any) -> Iterator[Cluster]:
    """Yield a running `Cluster`, created with `options`, and write its migration plan to the file `plan`."""
    made: list[Cluster] = []

    def act(action: str, node_id: int) -> bool:
        return made[0].operate(action, node_id)

    jars.ensure(version)
    with Lab(directory, version) as lab, operating.operated(act) as operator:
        made.append(Cluster(lab, **options))
        made[0].write_plan(plan, operator)
        try:
            yield made[0]
        finally:
            del made[0].admin  # Or it would go on reconnecting, and write to stderr during later tests.
