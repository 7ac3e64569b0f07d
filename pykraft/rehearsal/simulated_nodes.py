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

from pykraft.fakes.broker.broker import running
from pykraft.fakes.broker.isr import expand_isrs
from pykraft.fakes.zookeeper.fake import FakeZooKeeper
from pykraft.lab.cluster import HOST, free_port
from pykraft.ops.orchestrator.node_properties import Kind, Mode, mode_of, parse
from pykraft.rehearsal.commands import lab_plan
from pykraft.testing import Controller, SimulatedBroker, controller
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.acls import WORLD_ALL
from pykraft.zookeeper.port import ANY_VERSION, Create, Delete, Op, SetData, failed_index

ZOOKEEPER: Final = "in-memory:2181"
RELEASE: Final = "3.9"
ALTER_PARTITION_VERSION: Final = 3
SHUTDOWN_TIMEOUT_S: Final = 120.0
"""A controller has much to write when a broker of a large cluster leaves."""
LONG_TIMEOUTS: Final[dict[str, Any]] = {
    "controller_quorum_fetch_timeout_ms": 20_000,
    "controller_quorum_request_timeout_ms": 20_000,
}
"""All nodes share one interpreter. With 100 000 partitions one node blocks the others for seconds, and each
resulting election adds to the load."""
NOWHERE: Final = f"PLAINTEXT://{HOST}:1"
"""The endpoint that the brokers register in ZooKeeper. Nothing listens there."""
BROKER: Final = f"""\
broker.id={{id}}
listeners={NOWHERE}
zookeeper.connect={ZOOKEEPER}
inter.broker.protocol.version={RELEASE}
"""
CONTROLLER: Final = f"""\
process.roles=controller
node.id={{id}}
controller.quorum.voters={{voters}}
controller.listener.names=CONTROLLER
listeners=CONTROLLER://{HOST}:{{port}}
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
"""


def _ignore(*_: object) -> None:
    """Discard a controller's request without decoding it."""


class SimulatedNodes:
    """Brokers and controllers with these ids, with their metadata in `zookeeper` and their files in `directory`.

    The nodes run until the end of the block. `operate` executes the commands of `plan`. `restarts` counts the restarts
    of each node. `on_restart` gets the id of a node while the node is down, `on_start` each started controller.
    """

    def __init__(
        self, zookeeper: FakeZooKeeper, directory: Path, brokers: Iterable[int], controllers: Iterable[int]
    ) -> None:
        self.restarts: Counter[int] = Counter()
        self.on_restart: Callable[[int], None] = lambda node_id: None
        self.on_start: Callable[[Controller], None] = lambda controller: None
        self._zookeeper, self._directory = zookeeper, directory
        self._ports = {node_id: free_port() for node_id in controllers}
        self._voters = ",".join(f"{node_id}@{HOST}:{port}" for node_id, port in self._ports.items())
        self._brokers: dict[int, SimulatedBroker | None] = dict.fromkeys(brokers)
        self._controllers: dict[int, tuple[ExitStack, Future[Controller]]] = {}
        self._stopped: set[int] = set()
        self._election = threading.Lock()
        self._stack = ExitStack()
        self.plan = lab_plan(ZOOKEEPER, "{kind}-{id}.properties", self._brokers, self._ports, settle_s=0)

    def __enter__(self) -> Self:
        for node_id in self._brokers:
            self._path(node_id).write_text(BROKER.format(id=node_id))
            self._register(node_id)
        for node_id, port in self._ports.items():
            self._path(node_id).write_text(CONTROLLER.format(id=node_id, port=port, voters=self._voters))
        self._elect()
        self._threads = self._stack.enter_context(ThreadPoolExecutor(len(self._ports)))
        return self

    def __exit__(self, *_error: object) -> None:
        for node_id in list(self._controllers):
            self._stop_controller(node_id)
        self._stack.close()

    def _path(self, node_id: int) -> Path:
        return self._directory / self.plan.of(Kind.CONTROLLER if node_id in self._ports else Kind.BROKER).path(node_id)

    # -- the commands of the plan ----------------------------------------------------------------------------------

    def operate(self, action: str, node_id: int) -> bool:
        """Restart, stop or check a node, or format a controller. Return False if `check` finds the node stopped."""
        if action == "check":
            self._elect()
            return self.runs(node_id)
        if action == "format":
            shutil.rmtree(self._data(node_id), ignore_errors=True)
            return True
        is_controller = node_id in self._ports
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

    def _data(self, node_id: int) -> Path:
        return self._directory / f"data-{node_id}"

    def mode(self, node_id: int) -> Mode:
        """The mode that the server.properties of a node asks for."""
        return mode_of(parse(self._path(node_id).read_text()))

    # -- controllers -----------------------------------------------------------------------------------------------

    def _start_controller(self, node_id: int) -> None:
        """Start a controller in a thread: its start completes only when a majority runs."""
        stack = ExitStack()
        migrates = self.mode(node_id) is Mode.MIGRATION
        settings = controller(
            node_id=node_id,
            port=self._ports[node_id],
            data_directory=self._data(node_id),
            zookeeper=self._zookeeper if migrates else None,
            release=f"{RELEASE}-IV0",
            controller_quorum_voters=self._voters,
            **LONG_TIMEOUTS,
        )

        def start() -> Controller:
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
            addresses = [(HOST, port) for port in self._ports.values()]
            broker = self._brokers[node_id] = SimulatedBroker(
                node_id,
                leader.cluster_id,
                addresses[0],
                controllers=addresses,
                kind="zookeeper",
                fetches=False,
                tap=_ignore,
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
        registration = znodes.BrokerRegistration(
            version=5, endpoints=[NOWHERE], listener_security_protocol_map={"PLAINTEXT": "PLAINTEXT"}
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
