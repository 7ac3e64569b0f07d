"""Runs many short migrations with broker kills on a loaded machine, and checks that no consumer stalls.

The test looks for a rare stall (about one migration in sixty) in which a librdkafka consumer stops at the start of a
new leader epoch. A failure reports each broker's Metadata response, what pykraft sent to the brokers, and librdkafka's
state. librdkafka's log is in the test's directory. CI does not run this module, and a release runs a sample.
"""

import json
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import ElectionType, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic  # type: ignore[attr-defined]  # it is there

from pykraft.lab.clients import Workload
from pykraft.lab.cluster import Lab, Node
from pykraft.lab.errors import LabError
from pykraft.lab.ports import HOST, free_port
from pykraft.protocol.messages.metadata_request import MetadataRequestData, MetadataRequestTopic
from pykraft.protocol.messages.metadata_response import MetadataResponseData
from pykraft.transport import BlockingConnection
from tests.lab.helpers import require_whole
from tests.support import waiting
from tests.support.admin_calls import call_controller
from tests.support.profile import MANY_EXAMPLES

MIGRATIONS = 60 if MANY_EXAMPLES else 8
AT_ONCE = 2
"""The number of clusters that run concurrently, to put the machine under load."""
RECORDING_CONTROLLER = Path(__file__).with_name("recording_controller.py")
CONTROLLER_ID = 3000
JAVA, LIBRDKAFKA = "java", "librdkafka"
PARTITIONS = 12
KILLS = 3
"""The number of broker kills in one migration. The two brokers take turns."""
RATE = 120
SESSION_MS = 3_000
STANDS_STILL_MS = 90_000
"""The wait after which a consumer counts as stuck. It is longer than clients need to find a new leader."""
DEADLINE_S = 240.0
METADATA_VERSION = 12


@pytest.mark.nightly  # Sixty migrations take an hour.
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("first", range(0, MIGRATIONS, AT_ONCE))
def test_consumers_receive_every_message_in_repeated_short_migrations(
    first: int, tmp_path: Path, kafka_class_path: str
) -> None:
    directories = [tmp_path / f"migration-{first + number}" for number in range(AT_ONCE)]
    with ThreadPoolExecutor(AT_ONCE) as threads:
        for problem in threads.map(migrate, directories):
            assert problem is None, problem


def migrate(folder: Path) -> str | None:
    """Run one migration. Return None if it succeeds, or else the error with diagnostic details."""
    with Lab(folder) as lab:
        migration = ShortMigration(lab)
        try:
            migration.run()
            for workload in migration.workloads.values():
                require_whole(workload.finish())
        except (LabError, AssertionError, KafkaException) as error:
            return f"{error}\n{json.dumps(migration.evidence(), indent=1)}"
    return None


class ShortMigration:
    """One migration of two ZooKeeper-mode brokers to a pykraft controller, while Java and librdkafka clients run."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.sent = lab.folder / "sent.jsonl"
        self.brokers: list[Node] = []
        self.workloads: dict[str, Workload] = {}

    def run(self) -> None:
        """Migrate, then kill and restart the brokers in turn. Raises LabError, AssertionError or KafkaException."""
        port = free_port()
        zookeeper = self.lab.zookeeper()
        settings = {
            "broker.heartbeat.interval.ms": 500,
            "offsets.topic.replication.factor": 2,
            "num.recovery.threads.per.data.dir": 1,
        }
        controllers = f"{CONTROLLER_ID}@{HOST}:{port}"
        self.brokers = [
            self.lab.zk_broker(number, zookeeper.address, controllers=controllers, extra=settings, wait=False)
            for number in (0, 1)
        ]
        for broker in self.brokers:
            broker.process.wait_port(broker.port)
        self.admin = AdminClient({"bootstrap.servers": self.bootstrap})
        self.until(lambda: len(self.admin.list_topics(timeout=10).brokers) == 2, "both brokers are in the cluster")
        self.create_topics()
        for name in (JAVA, LIBRDKAFKA):
            self.start_clients(name)
        self.wait_flowing()
        controller = self.lab.pykraft(
            CONTROLLER_ID,
            port=port,
            zookeeper=zookeeper.address,
            program=(str(RECORDING_CONTROLLER), str(self.sent), LIBRDKAFKA),
            extra={"broker.session.timeout.ms": SESSION_MS},
        )
        controller.process.wait_event(
            lambda event: event.get("state") == "DUAL_WRITE", "got to dual writes", DEADLINE_S
        )
        self.wait_flowing()
        for turn in range(KILLS):
            self.kill_and_return(victim=1 - turn % 2)

    def create_topics(self) -> None:
        """Create one topic for Java's clients and one for librdkafka's. Each broker leads half of the partitions."""
        assignment = [[number % 2, 1 - number % 2] for number in range(PARTITIONS)]
        topics = [NewTopic(name, PARTITIONS, replica_assignment=assignment) for name in (JAVA, LIBRDKAFKA)]
        call_controller(self.admin.create_topics, topics)
        self.until(self.is_whole, "all partitions are led and in sync")

    def start_clients(self, name: str) -> None:
        self.workloads[name] = workload = Workload(
            self.lab.folder,
            self.bootstrap,
            name,
            PARTITIONS,
            rate=RATE,
            config={"debug": "topic,metadata,cgrp,fetch"} if name == LIBRDKAFKA else None,
            librdkafka=name == LIBRDKAFKA,
        )
        self.lab.own(workload.process)
        workload.start(DEADLINE_S)

    def kill_and_return(self, victim: int) -> None:
        """Kill a broker, wait for its leaders to move, restart it, and elect the preferred leaders again."""
        self.brokers[victim].kill()
        self.until(lambda: self.leaders() == {1 - victim}, "all leaders have moved")
        self.wait_flowing()
        self.brokers[victim].start()
        self.until(self.is_whole, "the broker is in sync again")
        preferred = [TopicPartition(name, number) for name in (JAVA, LIBRDKAFKA) for number in range(PARTITIONS)]
        call_controller(self.admin.elect_leaders, ElectionType.PREFERRED, preferred)
        self.until(lambda: self.leaders() == {0, 1}, "the broker leads again")
        self.wait_flowing()

    @property
    def bootstrap(self) -> str:
        return ",".join(broker.address for broker in self.brokers)

    def partitions(self) -> list[Any]:
        topics = self.admin.list_topics(timeout=10).topics
        return [each for name in (JAVA, LIBRDKAFKA) if name in topics for each in topics[name].partitions.values()]

    def leaders(self) -> set[int]:
        return {partition.leader for partition in self.partitions()}

    def is_whole(self) -> bool:
        found = self.partitions()
        return len(found) == 2 * PARTITIONS and all(each.leader >= 0 and len(each.isrs) == 2 for each in found)

    def until(self, condition: Callable[[], bool], what: str) -> None:
        def holds() -> bool:
            with suppress(KafkaException):  # a broker that is not there
                return condition()
            return False

        waiting.until(holds, what, deadline_s=DEADLINE_S, poll_s=0.25)

    def wait_flowing(self) -> None:
        """Wait until all clients make progress and librdkafka's consumer has received every acknowledged message.

        Raises LabError if a client stalls.
        """
        for workload in self.workloads.values():
            workload.wait_flowing(DEADLINE_S)
        process = self.workloads[LIBRDKAFKA].process
        line = process.wait_event(
            lambda event: not event["waiting"] or event["waiting"][0]["waited_ms"] > STANDS_STILL_MS,
            "received what was acknowledged",
            DEADLINE_S,
            since=len(process.events),
        )
        if line["waiting"]:
            raise LabError("a consumer stands still", process=process.name, log=process.log)

    def evidence(self) -> dict[str, Any]:
        """Return librdkafka's, the brokers' and the controller's view of the partitions with unreceived messages."""
        standing = self.workloads[LIBRDKAFKA].progress.get("waiting", []) if LIBRDKAFKA in self.workloads else []
        numbers = {each["partition"] for each in standing}
        sent = map(json.loads, self.sent.read_text().splitlines()) if self.sent.exists() else ()
        return {
            "time": time.time(),
            "librdkafka": standing,
            "metadata": {each.name: metadata_of(each, numbers) for each in self.brokers if each.process.running},
            "sent": [
                line | {"partitions": {key: value for key, value in line["partitions"].items() if int(key) in numbers}}
                for line in sent
            ],
        }


def metadata_of(broker: Node, numbers: set[int]) -> dict[int, dict[str, Any]] | str:
    """Return the leader, leader epoch and ISR that `broker` reports for partitions `numbers` of topic LIBRDKAFKA.

    If the connection fails, return the error's text.
    """
    request = MetadataRequestData(topics=[MetadataRequestTopic(name=LIBRDKAFKA)], allow_auto_topic_creation=False)
    try:
        with BlockingConnection(HOST, broker.port, "evidence", 10.0) as connection:
            response = connection.ask(request, METADATA_VERSION, MetadataResponseData)
    except OSError as error:
        return str(error)
    return {
        each.partition_index: {"leader": each.leader_id, "leader_epoch": each.leader_epoch, "isr": each.isr_nodes}
        for topic in response.topics
        for each in topic.partitions
        if each.partition_index in numbers
    }
