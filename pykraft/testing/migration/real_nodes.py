"""The nodes of a local migration with Java: Apache Kafka's brokers, with Apache Kafka's or pykraft's controllers."""

import shutil
import sys
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from pykraft.common.path_checks import is_dir
from pykraft.config.properties import LATIN_1, Properties
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.lab import releases
from pykraft.lab.cluster import BROKER_HEAP_MB, Lab, Node, PykraftNode
from pykraft.lab.configs import Config, properties_text
from pykraft.lab.jvm import jvm_command
from pykraft.lab.ports import HOST, free_port
from pykraft.lab.process import EventProcess, Process
from pykraft.testing.migration.local_copy import LocalCopy, log_directories, protocol_version
from pykraft.testing.migration.nodes import LocalNodes, edit_config, local_plan, read_config
from pykraft.testing.migration.ports import Ports
from pykraft.testing.migration.processes import FILE_NAME, Processes
from pykraft.testing.real_kafka import require_kafka
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, parse
from pykraft.toolkit.migration.settings.setting_readers import AUTHORIZER, IBP

START_TIMEOUT_S: Final = 120.0
CLIENT_FILE: Final = "client.properties"
ZOOKEEPER_FILE: Final = "zookeeper-client.properties"


class RealNodes(LocalNodes):
    """The real processes of a local migration: initially, running ZooKeeper-mode brokers and stopped controllers.

    `brokers` and `controllers` map node ids to the nodes in `lab`. Raises LabError.
    """

    def __init__(
        self,
        lab: Lab,
        zookeeper: str,
        brokers: Iterable[int],
        controllers: Iterable[int],
        *,
        pykraft: bool | Collection[int] = False,
        extra: Config | None = None,
        copy: LocalCopy | None = None,
        versions: Mapping[int, str] | None = None,
        racks: Mapping[int, str] | None = None,
        secure_zookeeper: str | None = None,
        like_kafka: bool = False,
        log_dirs: int = 1,
    ) -> None:
        """Set up the brokers and the controllers in `lab`.

        `zookeeper` is the connect string. The nodes use `secure_zookeeper` instead if it is given. `pykraft` selects
        the controllers that run pykraft: True for all, or their ids. The other nodes run the Kafka version given in
        `versions`, by default `lab.version`. `log_dirs` is the number of log directories per broker.

        If `copy` is given, it supplies the server.properties files, and you must call `ports.close()` at the end.
        Otherwise `lab` generates them, with the broker settings from `extra` and `racks`. With `like_kafka`, pykraft's
        controllers reproduce Kafka's known problems, and the workarounds for broker bugs are off.
        """
        broker_ids, controller_ids = list(brokers), list(controllers)
        self.ports, self._log_dirs = Ports(), log_dirs
        self._lab, self._connect = lab, secure_zookeeper or zookeeper
        self._versions = dict.fromkeys([*broker_ids, *controller_ids], lab.version) | dict(versions or {})
        self.release = releases.metadata_version([self._versions[node_id] for node_id in broker_ids])
        """The brokers' inter.broker.protocol.version."""
        if copy is None:
            broker_nodes = self._own_brokers(broker_ids, extra or {}, racks or {})
            controller_nodes = self._own_controllers(controller_ids)
        else:
            broker_nodes = {node_id: self._copied(copy, Kind.BROKER, node_id) for node_id in broker_ids}
            controller_nodes = {node_id: self._copied(copy, Kind.CONTROLLER, node_id) for node_id in controller_ids}
        if version := protocol_version(read_config(node.folder / FILE_NAME) for node in broker_nodes.values()):
            self.release = version.text
        if isinstance(pykraft, bool):
            pykraft = controller_ids if pykraft else ()
        for node_id in pykraft:
            arguments = [f"--release={self.release}"] if copy is None else []
            arguments += ["--like-kafka"] if like_kafka else []
            controller_nodes[node_id] = self._as_pykraft(controller_nodes[node_id], arguments)
        self.brokers = Processes(
            broker_nodes, lab, zookeeper, self.ports, self._versions, self.release, repairs=not like_kafka
        )
        self.controllers = Processes(controller_nodes, lab, zookeeper, self.ports, self._versions, self.release)
        path = f"{lab.folder}/{{kind}}-{{id}}/{FILE_NAME}"
        plan = local_plan(self._connect, path, broker_ids, controller_ids, settle_s=1)
        if lab.security is not None:
            (lab.folder / CLIENT_FILE).write_text(properties_text(lab.security.client_settings))
            (lab.folder / ZOOKEEPER_FILE).write_text(properties_text(lab.security.at_zookeeper))
            plan = replace(plan, command_config=CLIENT_FILE, zk_tls_config_file=ZOOKEEPER_FILE)
        super().__init__(zookeeper, lab.folder, plan, self.brokers, self.controllers)
        if copy is not None:
            self._start_copied_brokers()
        for node in self.brokers.values():
            node.process.wait_port(node.port, START_TIMEOUT_S)

    @property
    def cluster_id(self) -> str:
        return self.brokers.cluster_id

    def _own_brokers(self, ids: list[int], extra: Config, racks: Mapping[int, str]) -> dict[int, Node]:
        has_acls = releases.ACLS not in releases.left_out([self._versions[each] for each in ids])
        self._settings = {IBP: self.release, **({} if has_acls else {AUTHORIZER: None}), **extra}
        return {each: self._own_broker(each, racks.get(each), start=True) for each in ids}

    def _own_broker(self, node_id: int, rack: str | None, *, start: bool) -> Node:
        data = self._lab.folder / f"broker-{node_id}" / "data"
        settings = {"log.dirs": log_directories(data, self._log_dirs), **self._settings}
        return self._lab.zk_broker(
            node_id, self._connect, rack=rack, version=self._versions[node_id], extra=settings, wait=False, start=start
        )

    def _create_broker(self, node_id: int) -> None:
        self._versions[node_id] = self._versions[min(self.brokers)]
        self.brokers[node_id] = self._own_broker(node_id, None, start=False)

    def check_change(self, version: str | None, settings: Mapping[str, str | None]) -> None:
        if version is not None:
            require_kafka(version)

    def change_broker(self, node_id: int, version: str | None, settings: Mapping[str, str | None]) -> None:
        edit_config(self.path(node_id), settings)
        if version is not None:
            self._versions[node_id] = version
            self.brokers[node_id].process.command = self._command(node_id, self.path(node_id))

    def erase_broker(self, node_id: int) -> None:
        for path in map(Path, self.config(node_id).log_directories):
            if is_dir(path):
                shutil.rmtree(path)
            path.unlink(missing_ok=True)  # A test may have put a file there, to make the directory fail.

    def _command(self, node_id: int, path: Path) -> list[str]:
        version, options = self._versions[node_id], () if self._lab.security is None else self._lab.security.jvm_options
        return jvm_command(
            version, path.parent, "kafka.Kafka", [str(path)], heap_mb=BROKER_HEAP_MB, jvm_options=options
        )

    def _own_controllers(self, ids: list[int]) -> dict[int, Node]:
        ports = {node_id: free_port() for node_id in ids}
        voters = ",".join(f"{node_id}@{HOST}:{port}" for node_id, port in ports.items())
        zookeeper = None if self._lab.security is None else self._connect  # Only the lab knows the login.
        return {
            each: self._lab.kraft_controller(
                each, "", voters=voters, zookeeper=zookeeper, version=self._versions[each], port=port, start=False
            )
            for each, port in ports.items()
        }

    def _copied(self, copy: LocalCopy, kind: Kind, node_id: int) -> Node:
        """Write a node's server.properties from `copy`, and return the node without starting it."""
        directory = self._lab.folder / f"{kind}-{node_id}"
        directory.mkdir()
        path, text = directory / FILE_NAME, copy.file(node_id, self._connect, directory / "data", self.ports.of)
        path.write_text(text, LATIN_1, newline="")
        command = self._command(node_id, path)
        port = next(iter(parse(text).listeners.values())).port
        node = self._lab.nodes[directory.name] = Node(Process(directory.name, command, directory), port, directory)
        return node

    def _start_copied_brokers(self) -> None:
        """Write each broker's meta.properties, in case its server.properties lacks broker.id, and start the brokers."""
        cluster_id = self.cluster_id
        for node_id in self.brokers:
            for directory in map(Path, self.config(node_id).log_directories):
                directory.mkdir()
                write_meta_properties(directory, MetaProperties(cluster_id, node_id, version=0))
            self.brokers.wait_session_end(node_id)
            self.brokers.start(node_id)

    def _as_pykraft(self, node: Node, arguments: list[str]) -> Node:
        path = node.folder / FILE_NAME
        file = Properties.read(path)
        file.setdefault(IBP, self.release)
        path.write_bytes(bytes(file))
        command = [sys.executable, "-m", "pykraft", "controller", str(path), *arguments]
        if AUTHORIZER not in file:  # A rehearsal does not wait for an authorizer.
            command += ["--override", f"{AUTHORIZER}="]
        node = PykraftNode(EventProcess(node.name, command, node.folder), node.port, node.folder)
        self._lab.nodes[node.name] = node
        return node
