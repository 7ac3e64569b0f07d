"""Starts and stops the brokers of a rehearsal, which are light enough for a copy of a large cluster.

They have no records and serve no client, since ZooKeeper may hold real credentials. In ZooKeeper mode, such a broker is
only its znode.
"""

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from pykraft.broker.broker import SimulatedBroker, join, running, server_of
from pykraft.common.address import HostPort
from pykraft.config.kafka_config import KafkaConfig
from pykraft.testing.errors import ControllerError
from pykraft.testing.migration.nodes import read_config
from pykraft.testing.migration.replication import FromImage, Leader
from pykraft.testing.migration.simulated_brokers import SHUTDOWN_TIMEOUT_S, cluster_id_in, fence_if_unfenced
from pykraft.testing.migration.zookeeper_sessions import RACK, ZooKeeperSessions
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode, controller_addresses, mode_of
from pykraft.zookeeper.fake.server import FakeZooKeeper


class LightBrokers:
    """A `NodeGroup` of brokers without records, which start out running in ZooKeeper mode. Call `close` at the end.

    `files` has their server.properties files. Each runs as a `SimulatedBroker` with `options[id]`. `leader` returns the
    active controller, if there is one.
    """

    def __init__(
        self,
        files: Mapping[int, Path],
        zookeeper: FakeZooKeeper,
        leader: Leader,
        options: Mapping[int, Mapping[str, Any]],
    ) -> None:
        self._paths, self._zookeeper, self._leader, self._options = files, zookeeper, leader, dict(options)
        self._replication = FromImage(leader)
        self._brokers: dict[int, SimulatedBroker] = {}
        """The brokers in migration mode and KRaft mode."""
        self._first: SimulatedBroker | None = None
        """The first started broker, whose thread all others share. A hundred threads would compete for the GIL."""
        self._stopped: set[int] = set()
        self._sessions = ZooKeeperSessions(zookeeper)
        with ExitStack() as self._stack:
            for node_id in files:
                self.start(node_id)
            self._sessions.begin()
            self._stack.callback(self._sessions.close)
            self._stack = self._stack.pop_all()

    def __iter__(self) -> Iterator[int]:
        return iter(self._paths)

    def close(self) -> None:
        """Stop all brokers. Raises SimulatedBrokerError if one has failed unnoticed."""
        self._stack.close()

    def wait_session_end(self, node_id: int) -> None:
        """Fence a killed broker, which would otherwise have to wait for the session timeout at its next start."""
        if mode_of(read_config(self._paths[node_id])) is not Mode.ZOOKEEPER:
            fence_if_unfenced(self._leader(), node_id)

    def start(self, node_id: int) -> None:
        """Start a broker. As in Kafka, it keeps its metadata log only for a start in KRaft mode."""
        self._stopped.discard(node_id)
        mode, broker = mode_of(config := read_config(self._paths[node_id])), self._brokers.pop(node_id, None)
        self._replication.begin(node_id)
        if mode is not Mode.ZOOKEEPER:
            broker = self._brokers[node_id] = broker if broker and mode is Mode.KRAFT else self._new(node_id, config)
            broker.kind = "kraft" if mode is Mode.KRAFT else "zookeeper"
            self._launch(broker)
        if mode is not Mode.KRAFT:
            self._sessions.register(node_id, config)
        self._sessions.control()

    def wait_started(self, node_id: int, timeout_s: float) -> None:
        if node_id in self._brokers:
            self._brokers[node_id].wait(lambda broker: not broker.fenced or broker.failure is not None, timeout_s)
            self.check(node_id)
            self._replication.catch_up(node_id, self._brokers.copy())

    def stop(self, node_id: int) -> None:
        broker = self._brokers.get(node_id)
        if broker is not None and broker.running and not broker.fenced and self._leader() is not None:
            broker.shut_down(SHUTDOWN_TIMEOUT_S)
        self.kill(node_id)

    def kill(self, node_id: int) -> None:
        """Kill a broker, and delete its ephemeral znodes at once, without a ZooKeeper session timeout."""
        self._stopped.add(node_id)
        broker = self._brokers.get(node_id)
        if broker is not None and broker.running:
            broker.kill()
        self._sessions.expire(node_id)
        self._sessions.control()

    def runs(self, node_id: int) -> bool:
        """Return whether a broker is running.

        The call also advances the simulation: it elects a ZooKeeper-mode controller if needed, and lets an unfenced
        broker rejoin its ISRs.
        """
        self._sessions.control()
        broker = self._brokers.get(node_id)
        if broker is not None and broker.running and not broker.fenced:
            with suppress(ControllerError, OSError):  # The next call tries again.
                self._replication.catch_up(node_id, self._brokers.copy())
        return node_id not in self._stopped and (broker is None or broker.running)

    def check(self, node_id: int) -> None:
        if (broker := self._brokers.get(node_id)) is not None and broker.failure is not None:
            server_of(broker).raise_failure()

    def format(self, node_id: int) -> None:
        """Give a broker a new directory id for its next start."""
        self._brokers.pop(node_id, None)
        self._options[node_id] = {**self._options[node_id], "seed": self._options[node_id].get("seed", 0) + 1}

    def _launch(self, broker: SimulatedBroker) -> None:
        if server_of(broker).loop is not None:
            broker.start()
        elif self._first is None:
            self._stack.enter_context(running([broker]))
            self._first = broker
        else:
            join(broker, self._first)

    def _new(self, node_id: int, config: KafkaConfig) -> SimulatedBroker:
        addresses = [*map(HostPort.parse, controller_addresses(config))]
        return SimulatedBroker(
            node_id,
            cluster_id_in(self._zookeeper) or "",
            addresses[0],
            controllers=addresses,
            kind="zookeeper",
            rack=config.get(RACK) or None,
            listener_name=config.inter_broker_listener_name,
            **self._options[node_id],
        )
