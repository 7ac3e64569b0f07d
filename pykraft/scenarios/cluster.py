"""A small cluster in ZooKeeper mode, as brokers of 3.x leave it in ZooKeeper; its brokers are simulated or real."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Final

import trio

from pykraft.controller.releases import Release
from pykraft.lab import jars
from pykraft.lab.cluster import Lab
from pykraft.lab.errors import LabError
from pykraft.testing import Controller, SimulatedBroker, simulated_brokers
from pykraft.testing.real_kafka import require_kafka
from pykraft.testing.zookeeper_access import ZooKeeper, connected, copy_tree
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.small_cluster import BROKERS, small_zookeeper
from pykraft.zookeeper.ops import get_children

HEARTBEAT_INTERVAL_MS: Final = 200
"""The heartbeat interval of real brokers: shorter than every session timeout in a scenario."""
SESSION_END_TIMEOUT_S: Final = 30.0


class SimulatedCluster:
    """Simulated brokers and an in-memory ZooKeeper, which need no Java."""

    def __init__(self) -> None:
        self.zookeeper: ZooKeeper = small_zookeeper()
        self.release = "3.9-IV0"

    def brokers(self, c: Controller, brokers: tuple[int, ...]) -> AbstractContextManager[list[SimulatedBroker]]:
        return simulated_brokers(c, brokers, kind="zookeeper", wait=False)


class RealCluster:
    """Brokers and a ZooKeeper of Apache Kafka, run by a `lab`."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self._node = lab.zookeeper()
        self.zookeeper: ZooKeeper = self._node.address
        self.release = jars.release(lab.version)
        # Real brokers create these znodes themselves.
        copy_tree(small_zookeeper(), self.zookeeper, without={paths.CONTROLLER, *map(paths.broker_id, BROKERS)})

    @contextmanager
    def brokers(self, c: Controller, brokers: tuple[int, ...]) -> Iterator[None]:
        """Run these brokers in migration mode, with the controller `c`, until the end of the block."""
        # A broker that was stopped during startup leaves its session open, which blocks the next registration.
        self._node.process.wait_for(
            lambda: not trio.run(self._registered).intersection(brokers),
            "ended the sessions of stopped brokers",
            SESSION_END_TIMEOUT_S,
        )
        controllers, extra = f"{c.node_id}@{c.address}", {"broker.heartbeat.interval.ms": HEARTBEAT_INTERVAL_MS}
        zookeeper = str(self.zookeeper)
        nodes = [
            self._lab.zk_broker(each, zookeeper, controllers=controllers, extra=extra, wait=False) for each in brokers
        ]
        try:
            yield
        finally:
            for node in nodes:
                node.stop()

    async def _registered(self) -> set[int]:
        """The brokers with a session in ZooKeeper."""
        async with connected(self.zookeeper) as port:
            return set(map(int, await get_children(port, paths.BROKER_IDS) or ()))


@contextmanager
def real_cluster(release: str) -> Iterator[RealCluster]:
    """Runs a real cluster in a temporary directory. Raises LabError, NoKafkaError."""
    version = require_kafka(release)
    if not Release.from_text(version).has_zookeeper:
        raise LabError(f"Kafka {version} has no ZooKeeper mode: use one of 3.4 to 3.9")
    with tempfile.TemporaryDirectory(prefix="pykraft-scenario-") as directory, Lab(directory, version) as lab:
        yield RealCluster(lab)
