"""The nodes of a rehearsal with Java: Apache Kafka's brokers, with Apache Kafka's or pykraft's controllers."""

from __future__ import annotations

import shutil
import sys
from collections import Counter
from collections.abc import Iterable
from typing import Final

from pykraft.lab import releases
from pykraft.lab.cluster import HOST, Config, Lab, Node, PykraftNode, free_port
from pykraft.lab.facts import read_tree
from pykraft.lab.process import EventProcess
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.rehearsal.commands import lab_plan

START_TIMEOUT_S: Final = 120.0


class RealNodes:
    """Running ZooKeeper-mode brokers and stopped controllers in a `lab`. The controllers are those of the lab's
    release, unless `pykraft` is set. `operate` executes the commands of `plan`.

    `restarts` counts the restarts of each node. Raises LabError.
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
        """`zookeeper` is the connect string, and `extra` has additional broker settings."""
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
        path = f"{lab.folder}/{{kind}}-{{id}}/server.properties"
        self.plan = lab_plan(zookeeper, path, self.brokers, self.controllers, settle_s=1)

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

    def operate(self, action: str, node_id: int) -> bool:
        """Restart, stop or check a node, or format a controller. Return False if `check` finds the node stopped."""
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
            if node_id in self.brokers:  # Brokers older than 3.7.1 would keep the log of a rolled-back attempt.
                shutil.rmtree(node.folder / "data" / METADATA_DIRECTORY, ignore_errors=True)
            node.process.start()
        return True

    def _format(self, node: Node) -> None:
        if self._is_pykraft:
            shutil.rmtree(node.folder / "data", ignore_errors=True)
        else:
            self._lab.format(node, self.cluster_id, self._release)
