"""The nodes of a rehearsal with Java: Apache Kafka's brokers, with Apache Kafka's or pykraft's controllers."""

from __future__ import annotations

import shutil
import sys
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.properties import LATIN_1, Properties
from pykraft.lab import releases
from pykraft.lab.cluster import BROKER_HEAP_MB, HOST, Config, Lab, Node, PykraftNode, free_port
from pykraft.lab.facts import read_tree
from pykraft.lab.jvm import jvm_command
from pykraft.lab.process import EventProcess, Process
from pykraft.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.migration_tools.orchestrator.node_properties import Kind, parse
from pykraft.migration_tools.setting_readers import IBP
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.rehearsal.commands import lab_plan
from pykraft.rehearsal.local_copy import LocalCopy, protocol_version
from pykraft.rehearsal.ports import Ports

START_TIMEOUT_S: Final = 120.0
FILE_NAME: Final = "server.properties"


def _config(node: Node) -> KafkaConfig:
    return parse((node.folder / FILE_NAME).read_text(LATIN_1))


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
        copy: LocalCopy | None = None,
    ) -> None:
        """`zookeeper` is the connect string. The nodes have the files of `copy`, or else the lab's own files, to which
        `extra` adds broker settings. With `copy`, call `ports.close()` at the end."""
        self.restarts: Counter[int] = Counter()
        self.ports = Ports()
        self._lab, self._zookeeper, self._is_pykraft = lab, zookeeper, pykraft
        self._release = releases.metadata_version([lab.version])
        if copy is None:
            settings = {IBP: self._release, **(extra or {})}
            self.brokers = {each: lab.zk_broker(each, zookeeper, extra=settings, wait=False) for each in brokers}
            ports = {node_id: free_port() for node_id in controllers}
            voters = ",".join(f"{node_id}@{HOST}:{port}" for node_id, port in ports.items())
            self.controllers = {
                node_id: lab.kraft_controller(node_id, "", voters=voters, port=port, start=False)
                for node_id, port in ports.items()
            }
        else:
            self.brokers = {each: self._copied(copy, Kind.BROKER, each) for each in brokers}
            self.controllers = {each: self._copied(copy, Kind.CONTROLLER, each) for each in controllers}
            if version := protocol_version(map(_config, self.brokers.values())):
                self._release = version.text
            self._start_brokers()
        if pykraft:
            self.controllers = {node_id: self._as_pykraft(node) for node_id, node in self.controllers.items()}
        for node in self.brokers.values():
            node.process.wait_port(node.port, START_TIMEOUT_S)
        path = f"{lab.folder}/{{kind}}-{{id}}/{FILE_NAME}"
        self.plan = lab_plan(zookeeper, path, self.brokers, self.controllers, settle_s=1)

    def _copied(self, copy: LocalCopy, kind: Kind, node_id: int) -> Node:
        """Write the file of a node, and return the node, which is not started."""
        directory = self._lab.folder / f"{kind}-{node_id}"
        directory.mkdir()
        path, text = directory / FILE_NAME, copy.file(node_id, self._zookeeper, directory / "data", self.ports.of)
        path.write_text(text, LATIN_1, newline="")
        command = jvm_command(self._lab.version, directory, "kafka.Kafka", [str(path)], heap_mb=BROKER_HEAP_MB)
        port = next(iter(parse(text).listeners.values())).port
        node = self._lab.nodes[directory.name] = Node(Process(directory.name, command, directory), port, directory)
        return node

    def _start_brokers(self) -> None:
        """Start the copied brokers. A broker whose file has no broker.id finds its id in meta.properties."""
        cluster_id = self.cluster_id
        for node_id, node in self.brokers.items():
            for directory in map(Path, _config(node).log_directories):
                directory.mkdir()
                write_meta_properties(directory, MetaProperties(cluster_id, node_id, version=0))
            self.ports.release(node_id)
            node.process.start()

    def _as_pykraft(self, node: Node) -> Node:
        path = node.folder / FILE_NAME
        file = Properties.read(path)
        file.setdefault(IBP, self._release)
        path.write_bytes(bytes(file))
        process = EventProcess(node.name, [sys.executable, "-m", "pykraft", "controller", str(path)], node.folder)
        node = self._lab.nodes[node.name] = PykraftNode(process, node.port, node.folder)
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
            self.ports.release(node_id)
            node.process.start()
        return True

    def _format(self, node: Node) -> None:
        if self._is_pykraft:
            shutil.rmtree(node.folder / "data", ignore_errors=True)
        else:
            self._lab.format(node, self.cluster_id, self._release)
