"""A quorum of pykraft's and Apache Kafka's controllers with one broker, for tests that kill the leader."""

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import Final

import trio

from pykraft.client.handover import ClusterFacts, read_facts
from pykraft.client.quorum import NodeRequestError
from pykraft.core.image.model import ZkMigrationState
from pykraft.lab.cluster import Lab, Node, new_cluster_id
from pykraft.lab.facts import read_tree
from pykraft.lab.ports import HOST
from pykraft.lab.quorum import Quorum
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.create_topics_response import CreateTopicsResponseData
from pykraft.transport import BlockingConnection
from tests.support import waiting

BROKER_ID: Final = 1
CREATE_TOPICS_VERSION: Final = 5
DEADLINE_S: Final = 120.0
ATTEMPT_S: Final = 20.0
BETWEEN_TOPICS_S: Final = 0.25

until = partial(waiting.until, deadline_s=DEADLINE_S)


def create_topic(broker: Node, name: str) -> None:
    """Create a topic with two partitions through a broker, and retry until that succeeds."""
    request = CreateTopicsRequestData(topics=[CreatableTopic(name, 2, 1)], timeout_ms=10_000)
    errors: list[str] = []

    def created() -> bool:
        try:
            with BlockingConnection(HOST, broker.port, "test", ATTEMPT_S) as connection:
                result = connection.ask(request, CREATE_TOPICS_VERSION, CreateTopicsResponseData).topics[0]
        except TimeoutError:  # A broker may never respond to a request from the moment when its controller changes.
            errors.append("no response")
            return False
        errors.append(ErrorCode(result.error_code).name)
        return result.error_code in (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS)

    until(created, f"topic {name} is created", lambda: str(errors))


def facts_when(controllers: list[str], what: str, holds: Callable[[ClusterFacts], bool] = bool) -> ClusterFacts:
    """Wait until the quorum has a leader whose view of the cluster satisfies `holds`, and return that view."""
    seen: list[ClusterFacts] = []
    errors: list[str] = []

    def look() -> bool:
        try:
            seen[:] = [trio.run(read_facts, controllers)]
        except NodeRequestError as error:
            errors[:] = [str(error)]
            return False
        return holds(seen[0])

    until(look, what, lambda: str([each.quorum for each in seen] + errors))
    return seen[0]


def is_in_dual_write(facts: ClusterFacts) -> bool:
    return facts.image.zk_migration_state is ZkMigrationState.MIGRATION


class Cluster:
    """A running controller quorum with one broker. With `zookeeper`, the cluster is in dual write.

    `makes` has each controller's implementation: pykraft, or a Kafka version.
    """

    def __init__(self, lab: Lab, makes: Sequence[str], release: str, zookeeper: str | None = None) -> None:
        self.quorum = Quorum(lab, makes, release=release, zookeeper=zookeeper)
        if zookeeper is None:
            cluster_id = new_cluster_id()
            self.quorum.start(cluster_id)
            self.broker = lab.kraft_broker(BROKER_ID, cluster_id, controllers=self.quorum.voters)
        else:
            self.broker = lab.zk_broker(BROKER_ID, zookeeper, controllers=self.quorum.voters)
            self.quorum.start(read_tree(zookeeper)["/cluster/id"].json()["id"])
            # Until then the ZooKeeper-mode controller creates topics, and the broker need not have registered.
            facts_when(self.controllers, "the quorum is in dual write", is_in_dual_write)

    @property
    def controllers(self) -> list[str]:
        """The address of each controller."""
        return [node.address for node in self.quorum.nodes.values()]

    def kill_leader(self) -> None:
        """Kill the active controller, create a topic while it is down, restart it, and wait until it has caught up."""
        killed = self.quorum.kill_leader()
        self.create_topic(f"without-{killed}-{time.monotonic_ns()}")
        self.quorum.restart(killed)

    def elect(self, make: str) -> None:
        """Make a controller of the implementation `make` the leader of a quorum of three.

        Killing the leader is not enough, since either follower can win. So followers of another implementation are
        first paused until their logs lag.
        """
        quorum = self.quorum
        while quorum.makes[leader := quorum.wait_leader()] != make:
            rivals = [node for id_, node in quorum.nodes.items() if id_ != leader and quorum.makes[id_] != make]
            for rival in rivals:
                rival.process.pause()
            for _ in range(2):  # A pending Fetch may still deliver the first topic to a paused follower.
                self.create_topic(f"ahead-{time.monotonic_ns()}")
            quorum.nodes[leader].kill()
            for rival in rivals:
                rival.process.resume()
            quorum.wait_leader(other_than=leader)
            quorum.restart(leader)

    def create_topic(self, name: str) -> None:
        create_topic(self.broker, name)

    @contextmanager
    def creating_topics(self) -> Iterator[list[str]]:
        """Keep creating topics in another thread during the block. Yield the growing list of acknowledged topics."""
        created: list[str] = []
        ended = threading.Event()

        def create() -> None:
            while not ended.wait(BETWEEN_TOPICS_S):
                name = f"topic-{len(created)}"
                self.create_topic(name)
                created.append(name)

        with ThreadPoolExecutor(1) as thread:
            creating = thread.submit(create)
            try:
                yield created
            finally:
                ended.set()
            creating.result()

    def registrations(self) -> tuple[set[str], int]:
        """Return the topic names and the broker's epoch, as the active controller sees them."""
        image = facts_when(self.controllers, "a controller leads").image
        return set(image.topics_by_name), image.brokers[BROKER_ID].epoch
