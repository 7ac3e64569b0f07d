"""A small migrating cluster with simulated brokers, for testing that no failure loses an acknowledged change."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import count, product
from typing import Any, Final
from uuid import uuid4

import pykraft.testing
from pykraft.faults.crash import CrashPoint
from pykraft.faults.rule import Rule
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData, Feature, Listener
from pykraft.protocol.messages.broker_registration_response import BrokerRegistrationResponseData
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.create_topics_response import CreateTopicsResponseData
from pykraft.testing import Controller, ControllerError
from pykraft.testing.controllers.simulated_group import simulated_brokers
from pykraft.testing.controllers.zookeeper_access import ZooKeeper, copy_tree, differences
from pykraft.transport import BlockingConnection
from pykraft.zookeeper.fake.server import FakeZooKeeper
from tests.core.migration.migrating_controller import make
from tests.core.migration.small_tree import zookeeper as tree

CLUSTER_ID: Final = "X-9PC9aZTaKjyjLnbX3gmA"
DEADLINE_S: Final = 60.0
POLL_S: Final = 0.01
REQUEST_TIMEOUT_S: Final = 10.0
COPIED: Final = frozenset({"old", "grown"})
"""The topics that the migration copies from ZooKeeper."""


def fake_zookeeper() -> FakeZooKeeper:
    """Return an in-memory ZooKeeper with two brokers, two topics and some configs."""
    server = tree()
    make(server, {"/cluster/id": f'{{"version":"1","id":"{CLUSTER_ID}"}}'})
    return server


@dataclass
class MigratingCluster:
    """A migration on the controller `c`. It must finish within `deadline_s` and keep all `acknowledged` topics."""

    c: Controller
    zookeeper: ZooKeeper
    acknowledged: set[str] = field(default_factory=lambda: set(COPIED))
    deadline_s: float = DEADLINE_S

    def create(self, name: str) -> bool:
        """Send CreateTopics, and return whether the response confirms the topic. A lost connection gives False."""
        topic = CreatableTopic(name=name, num_partitions=2, replication_factor=2)
        response = self._send_request(CreateTopicsRequestData(topics=[topic]), 7, CreateTopicsResponseData)
        done = response is not None and response.topics[0].error_code in (
            ErrorCode.NONE,
            ErrorCode.TOPIC_ALREADY_EXISTS,
        )
        if done:
            self.acknowledged.add(name)
        return done

    def register_another_broker(self) -> None:
        """Register broker 7, which writes to the log in every migration state. A lost connection is ignored."""
        request = BrokerRegistrationRequestData(
            broker_id=7,
            cluster_id=self.c.cluster_id,
            incarnation_id=uuid4().bytes,
            listeners=[Listener(name="PLAINTEXT", host="127.0.0.1", port=9092, security_protocol=0)],
            features=[Feature("metadata.version", 21, 21)],
            is_migrating_zk_broker=True,
            rack=None,
            log_dirs=[uuid4().bytes],
        )
        self._send_request(request, 4, BrokerRegistrationResponseData)

    def _send_request[ResponseT: Message](
        self, request: Message, version: int, response: type[ResponseT]
    ) -> ResponseT | None:
        """Send a request and return its response, or None if the connection is lost."""
        host, _, port = self.c.address.rpartition(":")
        try:
            with BlockingConnection(host, int(port), "test", REQUEST_TIMEOUT_S) as connection:
                return connection.ask(request, version, response)
        except ConnectionError:
            return None

    def finish(self) -> None:
        """Wait until dual write works and ZooKeeper matches the log, and assert that no topic was lost.

        Restart the controller if it stops meanwhile.
        """
        deadline_s, name = time.monotonic() + self.deadline_s, f"last-{len(self.acknowledged)}"
        while left := self._unfinished(name):
            assert time.monotonic() < deadline_s, f"{left}; {self.c.events[-5:]}"
            if self.c.is_running:
                time.sleep(POLL_S)
            else:
                self.c.restart()

    def _unfinished(self, name: str) -> object:
        """Return the reason why the migration is not yet complete, or a false value if it is."""
        if self.c.migration.state != "DUAL_WRITE":
            return self.c.migration.state
        if name not in self.acknowledged and not self.create(name):
            return "no topic can be created"
        try:
            lost = self.acknowledged - self.c.read(lambda image: image.topics_by_name.keys())
            assert not lost, f"{lost} were acknowledged"
            return differences(self.c, self.zookeeper)
        except ControllerError as error:
            return error

    def crash_everywhere(self, state: str) -> None:
        """Crash and restart the controller before and after each `CrashPoint`, with the migration paused at `state`.

        ZOOKEEPER_WRITE comes last, because reaching it requires resuming the migration. On return, the migration is
        running.
        """
        c = self.c
        for at, before in product(CrashPoint, (True, False)):
            if at is CrashPoint.ZOOKEEPER_WRITE:
                continue
            assert c.migration.wait_held(self.deadline_s) == state
            self.crash(at, before)
            assert c.migration.state == state
            c.restart()
        for before in (True, False):
            c.migration.wait_held(self.deadline_s)
            self.crash(CrashPoint.ZOOKEEPER_WRITE, before)
            c.migration.hold(before="UNINITIALIZED")
            c.restart()
        c.migration.go()

    def crash(self, at: CrashPoint, before: bool) -> None:
        """Make the controller crash at a crash point, sending requests until it gets there."""
        rule = self.c.crash(at=at.value, before=before)
        if at is CrashPoint.ZOOKEEPER_WRITE:
            self.c.migration.go()
        while not rule.applied:
            self.register_another_broker()
            self.create(f"{at.value}-{before}")
        self.c.wait_end()


_chroots = count()


def _filled_chroot(address: str) -> str:
    """Copy the `fake_zookeeper` tree into a new chroot of a real ZooKeeper, and return its connect string."""
    connect = f"{address}/migration-{next(_chroots)}"
    copy_tree(fake_zookeeper(), connect)
    return connect


def disturbed_migrations(
    disturb: Callable[[Controller, int], Rule[Any]], *, first: int = 1, step: int = 1, address: str | None = None
) -> int:
    """Run one migration for each n = `first`, `first + step`, ..., with a fault injected at its nth operation.

    `disturb(controller, n)` adds the fault rule. Return the first n for which the rule does not fire.
    """
    nth = first
    while True:
        with migrating_cluster("UNINITIALIZED", address) as cluster:
            cluster.c.migration.wait_held()
            rule = disturb(cluster.c, nth)
            cluster.c.migration.go()
            cluster.finish()
            if not rule.applied:
                return nth
        nth += step


@contextmanager
def migrating_cluster(held_before: str | None = None, address: str | None = None) -> Iterator[MigratingCluster]:
    """Yield a cluster that is starting its migration, with two simulated brokers in ZooKeeper mode.

    It uses the real ZooKeeper at `address`, or a fake one by default. The migration pauses before the state
    `held_before`.
    """
    zookeeper = fake_zookeeper() if address is None else _filled_chroot(address)
    with pykraft.testing.controller(node_id=3000, zookeeper=zookeeper, seed=1) as c:
        if held_before is not None:
            c.migration.hold(before=held_before)
            c.restart()  # The first states may be past already.
        with simulated_brokers(c, (0, 1), mode="zookeeper", wait=False):
            yield MigratingCluster(c, zookeeper)
