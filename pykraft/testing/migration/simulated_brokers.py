"""The simulated brokers of a local migration, which register in an in-memory ZooKeeper as real brokers would."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from pykraft.broker.broker import SimulatedBroker, join, running, server_of
from pykraft.common.address import HostPort
from pykraft.image.metadata_image import MetadataImage
from pykraft.migration_tools.orchestrator.node_properties import Mode, controller_addresses, mode_of
from pykraft.migration_tools.setting_readers import AUTHORIZER
from pykraft.testing.errors import ControllerError
from pykraft.testing.migration.nodes import read_config
from pykraft.testing.migration.replication import Leader, Replication
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.acl_znodes import ResourceType
from pykraft.zookeeper.acls import WORLD_ALL
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.fake.tree import Event
from pykraft.zookeeper.port import ANY_VERSION, Create, Delete, Op, SetData, failed_index

RACK: Final = "broker.rack"
WATCH_INTERVAL_S: Final = 0.02
SHUTDOWN_TIMEOUT_S: Final = 120.0
"""The timeout of a controlled shutdown. In a large cluster, the controller has many leader changes to write."""


class SimulatedBrokers:
    """A `NodeGroup` of simulated brokers, which start out running in ZooKeeper mode. Call `close` at the end.

    `files` has their server.properties files. In ZooKeeper mode, a broker is represented only by its znodes. In the
    other modes it also runs as a `SimulatedBroker` with `options[id]`. `leader` returns the active controller, if there
    is one.
    """

    def __init__(
        self,
        files: Mapping[int, Path],
        zookeeper: FakeZooKeeper,
        leader: Leader,
        options: Mapping[int, Mapping[str, Any]],
        replication: Replication,
    ) -> None:
        self._paths, self._zookeeper, self._leader, self._options = dict(files), zookeeper, leader, dict(options)
        self._replication = replication
        self._brokers: dict[int, SimulatedBroker] = {}
        self._first: SimulatedBroker | None = None
        """The first started broker, whose thread all others share. A hundred threads would compete for the GIL."""
        self._stopped: set[int] = set()
        self._controlled: object = None
        self._has_news = False
        """Whether a tool may have written something for ZooKeeper's controller since that last looked."""
        self._sessions: dict[int, int] = {}
        self._stack = ExitStack()
        for node_id, path in files.items():
            replication.begin(node_id, None, read_config(path), options[node_id].get("release"))
            self._register(node_id)
        if (holder := self._holder()) is not None and holder in self._sessions:
            self._create_ephemeral(holder, paths.CONTROLLER, self._content(paths.CONTROLLER))
        zookeeper.tree.on_commit.append(self._notice)
        self._stack.callback(zookeeper.tree.on_commit.remove, self._notice)
        self._control()
        closed = threading.Event()
        watcher = threading.Thread(target=self._watch, args=[closed], name="zookeeper-controller", daemon=True)
        watcher.start()
        self._stack.callback(watcher.join)
        self._stack.callback(closed.set)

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
        mode = mode_of(config := read_config(self._paths[node_id]))
        if mode is not Mode.KRAFT:
            self._brokers.pop(node_id, None)  # As Kafka's brokers do, it discards its copy of the metadata log.
        if (broker := self._brokers.get(node_id)) is not None:
            broker.kind = "kraft"
        elif mode is not Mode.ZOOKEEPER:
            broker = self._new(node_id, mode)
        self._replication.begin(node_id, broker, config, self._options[node_id].get("release"))
        if mode is not Mode.KRAFT:
            self._register(node_id)
        self._control()
        if broker is None:
            return
        if node_id in self._brokers:
            broker.start()
            return
        self._brokers[node_id] = broker
        if self._first is None:
            self._stack.enter_context(running([broker]))
            self._first = broker
        else:
            join(broker, self._first)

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
        if (broker := self._brokers.get(node_id)) is not None and broker.running:
            broker.kill()
        with self._zookeeper.lock:
            self._zookeeper.tree.delete_ephemerals(self._sessions.get(node_id, 0))
            if self._has(paths.broker_id(node_id)):
                self._write([Delete(paths.broker_id(node_id), ANY_VERSION)])
            if self._holder() == node_id:
                self._write([Delete(paths.CONTROLLER, ANY_VERSION)])
        self._control()

    def runs(self, node_id: int) -> bool:
        """Return whether a broker is running.

        The call also advances the simulation: it elects a ZooKeeper-mode controller if needed, and lets an unfenced
        broker rejoin its ISRs.
        """
        self._control()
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

    def _new(self, node_id: int, mode: Mode) -> SimulatedBroker:
        config = read_config(self._paths[node_id])
        addresses: Sequence[HostPort] = [HostPort.parse(each) for each in controller_addresses(config)]
        return SimulatedBroker(
            node_id,
            znodes.decode_cluster_id(self._content(paths.CLUSTER_ID)),
            addresses[0],
            controllers=addresses,
            kind="kraft" if mode is Mode.KRAFT else "zookeeper",
            rack=config.get(RACK) or None,
            listener_name=config.inter_broker_listener_name,
            **self._options[node_id],
        )

    # -- znodes of the brokers -------------------------------------------------------------------------------------

    def _register(self, node_id: int) -> None:
        """Write a broker's znode in /brokers/ids. The ports of its listeners are bound, but refuse connections."""
        config = read_config(self._paths[node_id])
        plain = next(iter(config.listeners.values()))
        registration = znodes.BrokerRegistration(
            version=5,
            host=plain.host,
            port=plain.port,
            timestamp_ms=self._zookeeper.now_ms(),
            endpoints=[f"{name}://{address}" for name, address in config.listeners.items()],
            rack=config.get(RACK) or None,
            listener_security_protocol_map=dict.fromkeys(config.listeners, "PLAINTEXT"),
        )
        wanted = [*paths.PERSISTENT_PATHS, *(_acl_paths() if config.is_set(AUTHORIZER) else ())]
        with self._zookeeper.lock:
            for path in sorted({each for leaf in wanted for each in (*paths.ancestors(leaf), leaf)}):
                if not self._has(path):
                    self._write([Create(path, acls=WORLD_ALL)])
            self._sessions[node_id] = self._zookeeper.new_session_id()
            self._create_ephemeral(node_id, paths.broker_id(node_id), znodes.encode_broker_registration(registration))

    def _create_ephemeral(self, node_id: int, path: str, data: bytes | None, *more: Op) -> None:
        """Create a znode in a broker's session. It replaces the znode that the cluster's first znodes may include."""
        with self._zookeeper.lock:
            old = [Delete(path, ANY_VERSION)] if self._has(path) else []
            new = Create(path, data, ephemeral=True, acls=WORLD_ALL)
            self._zookeeper.tree.multi([*old, new, *more], self._sessions[node_id], ())

    def _control(self) -> None:
        """Elect a ZooKeeper-mode controller if there is none, and let it work if anything has changed."""
        with self._zookeeper.lock:
            with suppress(znodes.ZnodeError, KeyError):  # A tool may have damaged or deleted one of Kafka's znodes.
                registered = [each for each in self._sessions if self._has(paths.broker_id(each))]
                if registered and not self._has(paths.CONTROLLER):
                    self._elect(min(registered, key=[*self._paths].index))
                holder, seen = self._holder(), (registered, self._content(paths.CONTROLLER_EPOCH))
                if holder is not None and holder in registered and (seen != self._controlled or self._has_news):
                    self._controlled = seen
                    self._replication.control(self._zookeeper.tree, registered, read_config(self._paths[holder]))
            self._has_news = False

    def _notice(self, events: Sequence[Event]) -> None:
        self._has_news = self._has_news or any(
            each.path.startswith(("/admin/", paths.CONTROLLER)) or paths.parent(each.path) == paths.BROKER_TOPICS
            for each in events
        )

    def _watch(self, closed: threading.Event) -> None:
        while not closed.wait(WATCH_INTERVAL_S):
            if self._has_news or not self._has(paths.CONTROLLER):
                self._control()

    def _elect(self, node_id: int) -> None:
        if not self._has(paths.CONTROLLER_EPOCH):
            self._zookeeper.tree.multi([Create(paths.CONTROLLER_EPOCH, znodes.encode_controller_epoch(0))], 0, ())
        epoch = znodes.decode_controller_epoch(self._content(paths.CONTROLLER_EPOCH)) + 1
        holder = znodes.Controller(broker_id=node_id, timestamp_ms=self._zookeeper.now_ms(), kraft_controller_epoch=-1)
        raised = SetData(paths.CONTROLLER_EPOCH, znodes.encode_controller_epoch(epoch), ANY_VERSION)
        self._create_ephemeral(node_id, paths.CONTROLLER, znodes.encode_controller(holder), raised)

    def _holder(self) -> int | None:
        data = self._content(paths.CONTROLLER)
        with suppress(znodes.ZnodeError):
            return None if data is None else znodes.decode_controller(data).broker_id
        return None

    def _has(self, path: str) -> bool:
        return path in self._zookeeper.tree.nodes

    def _content(self, path: str) -> bytes | None:
        node = self._zookeeper.tree.nodes.get(path)
        return None if node is None else node.data

    def _write(self, ops: list[Op]) -> None:
        with self._zookeeper.lock:
            assert failed_index(self._zookeeper.tree.multi(ops, 0, ())) is None, ops


def _is_unfenced(node_id: int, image: MetadataImage) -> bool:
    return node_id in image.brokers and not image.brokers[node_id].fenced


def _acl_paths() -> list[str]:
    """Return the znodes that a broker's authorizer creates at its start."""
    stores = [
        paths.acl_resource_type(pattern, kind.znode_name) for pattern in paths.PatternType for kind in ResourceType
    ]
    return [*stores, paths.ACL_CHANGES_LITERAL, paths.ACL_CHANGES_EXTENDED]
