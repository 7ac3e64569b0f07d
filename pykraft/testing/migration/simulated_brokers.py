"""Starts and stops the simulated brokers of a local migration."""

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from pykraft.broker.broker import SimulatedBroker, join, running, server_of
from pykraft.common.address import HostPort
from pykraft.common.polling import poll
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.testing.errors import ControllerError
from pykraft.testing.migration.admin_requests.service import AdminServices
from pykraft.testing.migration.nodes import read_config
from pykraft.testing.migration.replication import Leader, Replication
from pykraft.testing.migration.zookeeper_sessions import RACK, ZooKeeperSessions
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode, controller_addresses, mode_of
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.fake.server import FakeZooKeeper

METADATA_TIMEOUT_S: Final = 2.0
SHUTDOWN_TIMEOUT_S: Final = 120.0
"""The timeout of a controlled shutdown. In a large cluster, the controller has many leader changes to write."""


class SimulatedBrokers:
    """A `NodeGroup` of simulated brokers, which start out running in ZooKeeper mode. Call `close` at the end.

    `files` has their server.properties files. Each runs as a `SimulatedBroker` with `options[id]`. `leader` returns the
    active controller, if there is one. Only with `serves_admins` do the brokers listen on the ports that their files
    name, and serve admin clients.
    """

    def __init__(
        self,
        files: Mapping[int, Path],
        zookeeper: FakeZooKeeper,
        leader: Leader,
        options: Mapping[int, Mapping[str, Any]],
        replication: Replication,
        *,
        serves_admins: bool,
    ) -> None:
        self._paths, self._zookeeper, self._leader, self._options = dict(files), zookeeper, leader, dict(options)
        self._replication, self._serves_admins = replication, serves_admins
        self._brokers: dict[int, SimulatedBroker] = {}
        """The brokers in migration mode and KRaft mode."""
        self._in_zookeeper_mode: dict[int, SimulatedBroker] = {}
        self._first: SimulatedBroker | None = None
        """The first started broker, whose thread all others share. A hundred threads would compete for the GIL."""
        self._stopped: set[int] = set()
        configs = {node_id: read_config(path) for node_id, path in files.items()}
        brokers = {node_id: self._prepare(node_id, config) for node_id, config in configs.items()}
        with ExitStack() as self._stack:
            self._sessions = ZooKeeperSessions(zookeeper, replication, configs)
            self._stack.callback(self._sessions.close)
            self._admins = AdminServices(self._sessions)
            for node_id, broker in brokers.items():
                self._launch(broker, configs[node_id])
            self._stack = self._stack.pop_all()

    def __iter__(self) -> Iterator[int]:
        return iter(self._paths)

    def close(self) -> None:
        """Stop all brokers. Raises SimulatedBrokerError if one has failed unnoticed."""
        self._stack.close()

    def add(self, node_id: int, path: Path) -> None:
        """Add a stopped broker with the options of the first one."""
        self._stopped.add(node_id)
        self._options[node_id] = self._options[min(self._paths)]
        self._paths = {**self._paths, node_id: path}

    def change_options(self, node_id: int, **options: object) -> None:
        """Update a stopped broker's `SimulatedBroker` options. Its next start also rereads its server.properties."""
        self._brokers.pop(node_id, None)
        self._options[node_id] = {**self._options[node_id], **options}

    def wait_session_end(self, node_id: int) -> None:
        """Fence a killed broker, which would otherwise have to wait for the session timeout at its next start."""
        if mode_of(read_config(self._paths[node_id])) is Mode.ZOOKEEPER:
            return
        leader = self._leader()
        if leader is not None and leader.read(partial(_is_unfenced, node_id)):
            leader.fence(node_id)

    def start(self, node_id: int) -> None:
        self._stopped.discard(node_id)
        broker = self._prepare(node_id, config := read_config(self._paths[node_id]))
        self._launch(broker, config)
        if broker.is_zk_broker:
            self._sessions.register(node_id, config)
        self._sessions.control()

    def address(self, node_id: int) -> str:
        """Return the `host:port` of a broker's listener."""
        config = read_config(self._paths[node_id])
        return str(config.listeners[config.inter_broker_listener_name])

    def wait_usable(self) -> None:
        """Wait a moment until each running broker lists all running brokers. A test's fault may prevent that."""

        def is_usable() -> bool:
            brokers = [each for each in (self._brokers | self._in_zookeeper_mode).values() if each.running]
            return all(each.live_brokers.issuperset(other.broker_id for other in brokers) for each in brokers)

        poll(is_usable, METADATA_TIMEOUT_S)

    def wait_started(self, node_id: int, timeout_s: float) -> None:
        if node_id in self._brokers:
            self._brokers[node_id].wait(lambda broker: not broker.fenced or broker.failure is not None, timeout_s)
            self.check(node_id)
            self._replication.catch_up(node_id, self._brokers.copy(), wait=True)

    def stop(self, node_id: int) -> None:
        broker = self._brokers.get(node_id)
        if broker is not None and broker.running and not broker.fenced and self._leader() is not None:
            broker.shut_down(SHUTDOWN_TIMEOUT_S)
        self.kill(node_id)

    def kill(self, node_id: int) -> None:
        """Kill a broker, and delete its ephemeral znodes at once, without a ZooKeeper session timeout."""
        self._stopped.add(node_id)
        broker = self._in_zookeeper_mode.pop(node_id, None) or self._brokers.get(node_id)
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
                self._replication.catch_up(node_id, self._brokers.copy(), wait=False)
        return node_id not in self._stopped and (broker is None or broker.running)

    def check(self, node_id: int) -> None:
        if (broker := self._brokers.get(node_id)) is not None and broker.failure is not None:
            server_of(broker).raise_failure()

    def format(self, node_id: int) -> None:
        """Erase a broker's replicas, and give it a new directory id for its next start."""
        self._replication.format(node_id)
        self.change_options(node_id, seed=self._options[node_id].get("seed", 0) + 1)

    def _prepare(self, node_id: int, config: KafkaConfig) -> SimulatedBroker:
        """Return the broker for a start. As in Kafka, it keeps its metadata log only for a start in KRaft mode."""
        mode, broker = mode_of(config), self._brokers.pop(node_id, None)
        if broker is None or mode is not Mode.KRAFT:
            broker = self._new(node_id, config)
        if mode is Mode.ZOOKEEPER:
            self._in_zookeeper_mode[node_id] = broker
            server_of(broker).channel.cut_off()  # It knows of no KRaft controller.
        else:
            self._brokers[node_id] = broker
        broker.kind = "kraft" if mode is Mode.KRAFT else "zookeeper"
        self._replication.begin(node_id, broker, config, self._options[node_id].get("release"))
        return broker

    def _launch(self, broker: SimulatedBroker, config: KafkaConfig) -> None:
        server = server_of(broker)
        if self._serves_admins:
            broker.port = HostPort.parse(self.address(broker.broker_id)).port
            server.start_admin = self._admins.starter(server, config)
        elif mode_of(config) is Mode.ZOOKEEPER:
            return
        if server.loop is not None:
            broker.start()
        elif self._first is None:
            self._stack.enter_context(running([broker]))
            self._first = broker
        else:
            join(broker, self._first)

    def _new(self, node_id: int, config: KafkaConfig) -> SimulatedBroker:
        is_alone = mode_of(config) is Mode.ZOOKEEPER
        addresses = [HostPort("", 0)] if is_alone else [*map(HostPort.parse, controller_addresses(config))]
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


def cluster_id_in(zookeeper: FakeZooKeeper) -> str | None:
    """Return the cluster's id, or None if its znode is missing or damaged, which the migration reports."""
    with suppress(KeyError, znodes.ZnodeError):
        return znodes.decode_cluster_id(zookeeper.get(paths.CLUSTER_ID))
    return None


def _is_unfenced(node_id: int, image: MetadataImage) -> bool:
    return node_id in image.brokers and not image.brokers[node_id].fenced
