"""The nodes of a rehearsal without Java: pykraft's controllers and simulated brokers.

Like a real node, each node starts in the mode of its server.properties and registers in ZooKeeper accordingly.
"""

from __future__ import annotations

import shutil
import threading
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any, Final, Self

from pykraft.broker.broker import running
from pykraft.broker.replication.isr import expand_isrs
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.properties import LATIN_1
from pykraft.controller.known_keys import KNOWN
from pykraft.image.metadata_version import LATEST_PRODUCTION
from pykraft.lab.cluster import HOST
from pykraft.migration_tools.orchestrator.node_properties import Kind, Mode, mode_of, parse
from pykraft.migration_tools.preflight import SurveyedCluster
from pykraft.migration_tools.setting_readers import IBP, MIGRATION_FLAG, ZOOKEEPER_CONNECT
from pykraft.rehearsal.commands import lab_plan
from pykraft.rehearsal.local_copy import LocalCopy, default_files, protocol_version
from pykraft.rehearsal.ports import Ports
from pykraft.testing import Controller, SimulatedBroker, controller
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.acls import WORLD_ALL
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.port import ANY_VERSION, Create, Delete, Op, SetData, failed_index

ZOOKEEPER: Final = "in-memory:2181"
RACK: Final = "broker.rack"
ALTER_PARTITION_VERSION: Final = 3
SHUTDOWN_TIMEOUT_S: Final = 120.0
"""A controller has much to write when a broker of a large cluster leaves."""
LONG_TIMEOUTS: Final[dict[str, Any]] = {
    "controller_quorum_fetch_timeout_ms": 20_000,
    "controller_quorum_request_timeout_ms": 20_000,
}
"""All nodes share one interpreter. With 100 000 partitions one node blocks the others for seconds, and each
resulting election adds to the load."""
_SET_BY_THE_LAB: Final = frozenset({
    "node.id", "broker.id", "process.roles", "listeners", "log.dirs", "metadata.log.dir", ZOOKEEPER_CONNECT,
    MIGRATION_FLAG,
})  # fmt: skip
"""The settings of a controller's file that `controller()` takes as arguments."""


def _ignore(*_: object) -> None:
    """Discard a controller's request without decoding it."""


class SimulatedNodes:
    """Brokers and controllers with these ids, with their metadata in `zookeeper` and their files in `directory`.

    The nodes run until the end of the block. `operate` executes the commands of `plan`. `restarts` counts the restarts
    of each node. `on_restart` gets the id of a node while the node is down, `on_start` each started controller.
    """

    def __init__(
        self,
        zookeeper: FakeZooKeeper,
        directory: Path,
        brokers: Iterable[int],
        controllers: Iterable[int],
        copy: LocalCopy | None = None,
        chroot: str = "",
    ) -> None:
        """`copy` has the files of these nodes; without it they have Kafka's defaults. Their files name the `chroot`."""
        self.restarts: Counter[int] = Counter()
        self.on_restart: Callable[[int], None] = lambda node_id: None
        self.on_start: Callable[[Controller], None] = lambda controller: None
        self._zookeeper, self._directory = zookeeper, directory
        self._brokers: dict[int, SimulatedBroker | None] = dict.fromkeys(brokers)
        self._voters = list(controllers)
        self._copy = copy or LocalCopy(default_files(self._brokers, self._voters, SurveyedCluster()), self._voters)
        self._ports = Ports()
        self._controllers: dict[int, tuple[ExitStack, Future[Controller]]] = {}
        self._stopped: set[int] = set()
        self._election = threading.Lock()
        self._stack = ExitStack()
        self.plan = lab_plan(ZOOKEEPER + chroot, "{kind}-{id}.properties", self._brokers, self._voters, settle_s=0)

    def __enter__(self) -> Self:
        self._stack.callback(self._ports.close)
        for node_id in (*self._brokers, *self._voters):
            text = self._copy.file(node_id, self.plan.zookeeper, self._data(node_id), self._ports.of)
            self.path(node_id).write_text(text, LATIN_1, newline="")
        self._version = protocol_version(map(self.config, self._brokers)) or LATEST_PRODUCTION
        for node_id in self._brokers:
            self._register(node_id)
        self._elect()
        self._threads = self._stack.enter_context(ThreadPoolExecutor(len(self._voters)))
        return self

    def __exit__(self, *_error: object) -> None:
        for node_id in list(self._controllers):
            self._stop_controller(node_id)
        self._stack.close()

    def path(self, node_id: int) -> Path:
        """The path of a node's server.properties."""
        return self._directory / self.plan.of(Kind.CONTROLLER if node_id in self._voters else Kind.BROKER).path(node_id)

    def config(self, node_id: int) -> KafkaConfig:
        """The settings in a node's server.properties."""
        return parse(self.path(node_id).read_text(LATIN_1))

    def _port(self, controller_id: int) -> int:
        return self._ports.of(controller_id, self._copy.controller_listener)

    # -- the commands of the plan ----------------------------------------------------------------------------------

    def operate(self, action: str, node_id: int) -> bool:
        """Restart, stop or check a node, or format a controller. Return False if `check` finds the node stopped."""
        if action == "check":
            self._elect()
            self._require_accepted(node_id)
            return self.runs(node_id)
        if action == "format":
            shutil.rmtree(self._data(node_id), ignore_errors=True)
            return True
        is_controller = node_id in self._voters
        if action == "restart":
            self.restarts[node_id] += 1
        (self._stop_controller if is_controller else self._stop_broker)(node_id)
        self.on_restart(node_id)
        if action == "restart":
            (self._start_controller if is_controller else self._start_broker)(node_id)
        return True

    def runs(self, node_id: int) -> bool:
        """Whether a node was started."""
        return node_id in self._controllers or (node_id in self._brokers and node_id not in self._stopped)

    def _require_accepted(self, node_id: int) -> None:
        """Raise ConfigError if a controller has rejected its settings."""
        _, started = self._controllers.get(node_id, (None, None))
        if started is not None and started.done() and isinstance(error := started.exception(), ConfigError):
            raise ConfigError(f"the simulated controller {node_id} rejects its settings: {error}")

    def _data(self, node_id: int) -> Path:
        return self._directory / f"data-{node_id}"

    def mode(self, node_id: int) -> Mode:
        """The mode that the server.properties of a node asks for."""
        return mode_of(self.config(node_id))

    # -- controllers -----------------------------------------------------------------------------------------------

    def _start_controller(self, node_id: int) -> None:
        """Start a controller in a thread: its start completes only when a majority runs."""
        stack = ExitStack()
        migrates, config = self.mode(node_id) is Mode.MIGRATION, self.config(node_id)
        own = {key: config[key] for key in config if key in KNOWN and key not in _SET_BY_THE_LAB}
        # Below 3.6-IV1 the copy is not a transaction, which only the controllers of those releases allow.
        release = LATEST_PRODUCTION if self._version.is_metadata_transaction_supported else self._version
        settings = controller(
            node_id=node_id,
            port=self._port(node_id),
            data_directory=self._data(node_id),
            zookeeper=self._zookeeper if migrates else None,
            release=release.text,
            **{IBP: self._version.text, **own, **LONG_TIMEOUTS},
        )

        def start() -> Controller:
            self._ports.release(node_id)
            started = stack.enter_context(settings)
            self.on_start(started)
            return started

        self._controllers[node_id] = stack, self._threads.submit(start)

    def _stop_controller(self, node_id: int) -> None:
        if node_id in self._controllers:
            stack, started = self._controllers.pop(node_id)
            if started.exception() is None:  # Waits for the start, which cannot be interrupted.
                started.result().rules.clear()
            stack.close()
            self._ports.hold(node_id)

    @property
    def leader(self) -> Controller | None:
        """The active controller."""
        ready = [
            started.result() for _, started in self._controllers.values() if started.done() and not started.exception()
        ]
        return next((each for each in ready if each.is_active), None)

    # -- brokers ---------------------------------------------------------------------------------------------------

    def _stop_broker(self, node_id: int) -> None:
        self._stopped.add(node_id)
        broker = self._brokers[node_id]
        if broker is not None and broker.running:
            if self.leader is None:
                broker.kill()
            else:
                broker.shut_down(SHUTDOWN_TIMEOUT_S)
        if self._has(paths.broker_id(node_id)):
            self._write([Delete(paths.broker_id(node_id), ANY_VERSION)])
        if self._holder() == node_id:
            self._write([Delete(paths.CONTROLLER, ANY_VERSION)])

    def _start_broker(self, node_id: int) -> None:
        self._stopped.discard(node_id)
        mode = self.mode(node_id)
        if mode is not Mode.KRAFT:
            self._register(node_id)
        self._elect()
        if mode is Mode.ZOOKEEPER:
            return
        broker, leader = self._brokers[node_id], self.leader
        if leader is not None and leader.read(
            lambda image: node_id in image.brokers and not image.brokers[node_id].fenced
        ):
            leader.fence(node_id)  # The broker was killed: its successor would wait for the session timeout.
        if broker is None:
            assert leader is not None
            addresses = [(HOST, self._port(each)) for each in self._voters]
            config = self.config(node_id)
            broker = self._brokers[node_id] = SimulatedBroker(
                node_id,
                leader.cluster_id,
                addresses[0],
                controllers=addresses,
                kind="zookeeper",
                fetches=False,
                tap=_ignore,
                rack=config.get(RACK) or None,
                listener_name=config.inter_broker_listener_name,
                inter_broker_protocol_level=self._version,
            )
            self._stack.enter_context(running([broker]))
        else:
            broker.kind = "kraft" if mode is Mode.KRAFT else "zookeeper"
            broker.start()
        broker.wait_unfenced(SHUTDOWN_TIMEOUT_S)
        self._catch_up(node_id)

    def _catch_up(self, node_id: int) -> None:
        """Have the partition leaders add a restarted broker to their ISRs again."""
        for leader_id, broker in self._brokers.items():
            controller = self.leader
            if broker is None or controller is None or leader_id == node_id:
                continue
            wanted = partial(expand_isrs, leader_id=leader_id, broker_id=node_id, version=ALTER_PARTITION_VERSION)
            request = controller.read(wanted)
            if request is not None:
                broker.ask(request)

    # -- znodes of the brokers -------------------------------------------------------------------------------------

    def _register(self, node_id: int) -> None:
        """Register a broker with the listeners of its file. Their ports are held, and refuse connections."""
        config = self.config(node_id)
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
            candidates = [node_id for node_id in self._brokers if self._has(paths.broker_id(node_id))]
            if self._has(paths.CONTROLLER) or not candidates:
                return
            epoch = znodes.decode_controller_epoch(self._content(paths.CONTROLLER_EPOCH)) + 1
            holder = znodes.Controller(broker_id=candidates[0], kraft_controller_epoch=-1)
            self._write([
                SetData(paths.CONTROLLER_EPOCH, znodes.encode_controller_epoch(epoch), ANY_VERSION),
                Create(paths.CONTROLLER, znodes.encode_controller(holder), acls=WORLD_ALL),
            ])  # fmt: skip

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
