"""The simulated brokers of a local migration, which register in an in-memory ZooKeeper as real brokers would."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from pykraft.broker.broker import SimulatedBroker, running, server_of
from pykraft.broker.replication.isr import expand_isrs
from pykraft.common.address import HostPort
from pykraft.image.metadata_image import MetadataImage
from pykraft.migration_tools.orchestrator.node_properties import Mode, controller_addresses, mode_of
from pykraft.protocol.api import ApiKey
from pykraft.testing.controller_handle import Controller
from pykraft.testing.errors import ControllerError
from pykraft.testing.migration.nodes import read_config
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.acls import WORLD_ALL
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.port import ANY_VERSION, Create, Delete, Op, SetData, failed_index

RACK: Final = "broker.rack"
SHUTDOWN_TIMEOUT_S: Final = 120.0
"""A controller has much to write when a broker of a large cluster leaves."""


class SimulatedBrokers:
    """A `NodeGroup` of running ZooKeeper-mode brokers, whose server.properties are at `paths`. Call `close` at the end.

    In ZooKeeper mode a broker is only its znodes. In the other modes it is also a `SimulatedBroker` with the `options`
    for its id. `leader` returns the active controller, if there is one.
    """

    def __init__(
        self,
        paths: Mapping[int, Path],
        zookeeper: FakeZooKeeper,
        leader: Callable[[], Controller | None],
        options: Mapping[int, Mapping[str, Any]],
    ) -> None:
        self._paths, self._zookeeper, self._leader, self._options = paths, zookeeper, leader, options
        self._brokers: dict[int, SimulatedBroker] = {}
        self._stopped: set[int] = set()
        self._catching_up: set[int] = set()
        self._election = threading.Lock()
        self._stack = ExitStack()
        for node_id in paths:
            self._register(node_id)
        self._elect()

    def __iter__(self) -> Iterator[int]:
        return iter(self._paths)

    def close(self) -> None:
        """Stop all brokers. Raises SimulatedBrokerError if one has failed unnoticed."""
        self._stack.close()

    def start(self, node_id: int) -> None:
        self._stopped.discard(node_id)
        mode = mode_of(read_config(self._paths[node_id]))
        if mode is not Mode.KRAFT:
            self._register(node_id)
            self._brokers.pop(node_id, None)  # As Kafka's brokers do, it discards its copy of the metadata log.
        self._elect()
        if mode is Mode.ZOOKEEPER:
            return
        leader = self._leader()
        if leader is not None and leader.read(partial(_is_unfenced, node_id)):
            leader.fence(node_id)  # The broker was killed: its successor would wait for the session timeout.
        if (broker := self._brokers.get(node_id)) is None:
            broker = self._brokers[node_id] = self._new(node_id, mode)
            self._stack.enter_context(running([broker]))
        else:
            broker.kind = "kraft"
            broker.start()
        self._catching_up.add(node_id)

    def wait_started(self, node_id: int, timeout_s: float) -> None:
        if node_id in self._brokers:
            self._brokers[node_id].wait_unfenced(timeout_s)
            self._catch_up(node_id)

    def stop(self, node_id: int) -> None:
        broker = self._brokers.get(node_id)
        if broker is not None and broker.running and not broker.fenced and self._leader() is not None:
            broker.shut_down(SHUTDOWN_TIMEOUT_S)
        self.kill(node_id)

    def kill(self, node_id: int) -> None:
        """The broker's ZooKeeper session ends at once."""
        self._stopped.add(node_id)
        if (broker := self._brokers.get(node_id)) is not None and broker.running:
            broker.kill()
        if self._has(paths.broker_id(node_id)):
            self._write([Delete(paths.broker_id(node_id), ANY_VERSION)])
        if self._holder() == node_id:
            self._write([Delete(paths.CONTROLLER, ANY_VERSION)])
            self._elect()

    def runs(self, node_id: int) -> bool:
        """Also elects a controller and lets a restarted broker catch up, as real brokers do by themselves."""
        self._elect()
        broker = self._brokers.get(node_id)
        if broker is not None and broker.running and not broker.fenced and node_id in self._catching_up:
            with suppress(ControllerError, OSError):  # The next call tries again.
                self._catch_up(node_id)
        return node_id not in self._stopped and (broker is None or broker.running)

    def check(self, node_id: int) -> None:
        if (broker := self._brokers.get(node_id)) is not None and broker.failure is not None:
            server_of(broker).raise_failure()

    def format(self, node_id: int) -> None:
        """The broker comes back with another directory id."""
        self._brokers.pop(node_id, None)
        seed = self._options[node_id].get("seed", 0) + 1
        self._options = {**self._options, node_id: {**self._options[node_id], "seed": seed}}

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

    def _catch_up(self, node_id: int) -> None:
        """Have the partition leaders add a restarted broker to their ISRs again."""
        if (controller := self._leader()) is None:
            return
        for leader_id, broker in list(self._brokers.items()):
            version = server_of(broker).channel.usable_version(ApiKey.ALTER_PARTITION)  # None until it has connected
            if leader_id != node_id and broker.running and version is not None:
                wanted = partial(expand_isrs, leader_id=leader_id, broker_id=node_id, version=version)
                if (request := controller.read(wanted)) is not None:
                    broker.ask(request)
        if controller.read(partial(_is_in_sync, node_id)):
            self._catching_up.discard(node_id)

    # -- znodes of the brokers -------------------------------------------------------------------------------------

    def _register(self, node_id: int) -> None:
        """Register a broker with the listeners of its file. Their ports are held, and refuse connections."""
        config = read_config(self._paths[node_id])
        registration = znodes.BrokerRegistration(
            version=5,
            endpoints=[f"{name}://{address}" for name, address in config.listeners.items()],
            rack=config.get(RACK) or None,
            listener_security_protocol_map=dict.fromkeys(config.listeners, "PLAINTEXT"),
        )
        path, content = paths.broker_id(node_id), znodes.encode_broker_registration(registration)
        self._write([SetData(path, content, ANY_VERSION) if self._has(path) else Create(path, content, acls=WORLD_ALL)])

    def _elect(self) -> None:
        """Make a ZooKeeper-mode broker the controller, unless /controller exists."""
        with self._election:
            candidates = [node_id for node_id in self._paths if self._has(paths.broker_id(node_id))]
            if self._has(paths.CONTROLLER) or not candidates:
                return
            epoch = znodes.decode_controller_epoch(self._content(paths.CONTROLLER_EPOCH)) + 1
            holder = znodes.Controller(broker_id=candidates[0], kraft_controller_epoch=-1)
            ops: list[Op] = [
                SetData(paths.CONTROLLER_EPOCH, znodes.encode_controller_epoch(epoch), ANY_VERSION),
                Create(paths.CONTROLLER, znodes.encode_controller(holder), acls=WORLD_ALL),
            ]
            with self._zookeeper.lock:
                self._zookeeper.tree.multi(ops, 0, ())  # Fails if a KRaft controller has claimed ZooKeeper meanwhile.

    def _holder(self) -> int | None:
        data = self._content(paths.CONTROLLER)
        return None if data is None else znodes.decode_controller(data).broker_id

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


def _is_in_sync(node_id: int, image: MetadataImage) -> bool:
    partitions = (each for topic in image.topics_by_name.values() for each in topic.partitions.values())
    return all(node_id in each.isr for each in partitions if node_id in each.replicas)
