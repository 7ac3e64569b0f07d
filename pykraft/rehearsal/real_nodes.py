"""The nodes of a cluster that migrates by a plan: real brokers, with controllers of Apache Kafka's or pykraft's."""

from __future__ import annotations

import shutil
import sys
from collections import Counter
from collections.abc import Iterable
from typing import Final

import trio

from pykraft.lab import releases
from pykraft.lab.cluster import HOST, Config, Lab, Node, PykraftNode, free_port
from pykraft.lab.facts import read_tree
from pykraft.lab.process import EventProcess
from pykraft.ops.orchestrator.plan import Controllers, Nodes, Plan
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY

START_TIMEOUT_S: Final = 120.0


class RealNodes:
    """Brokers with these ids in a `lab`, in ZooKeeper mode, and controllers that have not run yet: pykraft's with
    `pykraft`, otherwise those of the lab's release. The commands of their `plan` are for `execute`.

    `restarts` counts those of each node. Raises LabError.
    """

    def __init__(
        self,
        lab: Lab,
        zookeeper: str,
        brokers: Iterable[int],
        controllers: Iterable[int],
        *,
        pykraft: bool = False,
        extra: Config | None = None,
    ) -> None:
        """`zookeeper` is its address, `extra` are further settings of the brokers."""
        self.restarts: Counter[int] = Counter()
        self._lab, self._zookeeper, self._is_pykraft = lab, zookeeper, pykraft
        self._release = releases.metadata_version([lab.version])
        settings = {"inter.broker.protocol.version": self._release, **(extra or {})}
        self.brokers = {each: lab.zk_broker(each, zookeeper, extra=settings, wait=False) for each in brokers}
        for node in self.brokers.values():
            node.process.wait_port(node.port, START_TIMEOUT_S)
        ports = {node_id: free_port() for node_id in controllers}
        voters = ",".join(f"{node_id}@{HOST}:{port}" for node_id, port in ports.items())
        self.controllers = {node_id: self._controller(node_id, port, voters) for node_id, port in ports.items()}
        common = {"restart": "restart {id}", "check": "check {id}"}
        self.plan = Plan(
            zookeeper=zookeeper,
            settle_s=1,
            brokers=Nodes(properties=self._files("broker"), hosts=dict.fromkeys(self.brokers, HOST), **common),
            controllers=Controllers(
                properties=self._files("controller"),
                hosts=dict.fromkeys(self.controllers, HOST),
                stop="stop {id}",
                format="format {id}",
                **common,
            ),
        )

    def _files(self, kind: str) -> str:
        return f"{self._lab.folder}/{kind}-{{id}}/server.properties"

    def _controller(self, node_id: int, port: int, voters: str) -> Node:
        node = self._lab.kraft_controller(node_id, "", voters=voters, port=port, start=False)
        if not self._is_pykraft:
            return node
        path = node.folder / "server.properties"
        with path.open("a") as file:
            file.write(f"inter.broker.protocol.version={self._release}\n")
        process = EventProcess(node.name, [sys.executable, "-m", "pykraft", "controller", str(path)], node.folder)
        node = self._lab.nodes[node.name] = PykraftNode(process, port, node.folder)
        return node

    @property
    def cluster_id(self) -> str:
        return str(read_tree(self._zookeeper, "/cluster")["/cluster/id"].json()["id"])

    async def execute(self, command: str) -> int:
        """Run a command of the plan, such as `restart 3`; its exit code."""
        action, _, node_id = command.partition(" ")
        return 0 if await trio.to_thread.run_sync(self.operate, action, int(node_id)) else 1

    def operate(self, action: str, node_id: int) -> bool:
        """Restart, stop or check a node, or format a controller. False when `check` finds that it does not run."""
        node = self.brokers.get(node_id) or self.controllers[node_id]
        if action == "check":
            node.restart_if_lost()
            return node.is_running
        if action == "format":
            self._format(node)
            return True
        if node.is_running:
            node.stop()
        if action == "restart":
            self.restarts[node_id] += 1
            if node_id in self.brokers:  # Brokers older than 3.7.1 would keep that of an attempt that was rolled back.
                shutil.rmtree(node.folder / "data" / METADATA_DIRECTORY, ignore_errors=True)
            node.process.start()
        return True

    def _format(self, node: Node) -> None:
        if self._is_pykraft:
            shutil.rmtree(node.folder / "data", ignore_errors=True)
        else:
            self._lab.format(node, self.cluster_id, self._release)
