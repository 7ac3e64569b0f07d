"""`Lab` starts a cluster of real processes: ZooKeeper, brokers in both modes, and both controller implementations."""

import random
import shutil
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Self

from pykraft.common.address import HostPort
from pykraft.common.path_checks import exists
from pykraft.lab import jars, releases, tools
from pykraft.lab.configs import ZK_AUTHORIZER, Config, NodeConfigs, properties_text
from pykraft.lab.jvm import jvm_command
from pykraft.lab.nodes import Node as Node
from pykraft.lab.nodes import PykraftNode as PykraftNode
from pykraft.lab.nodes import ZooKeeperNode as ZooKeeperNode
from pykraft.lab.ports import HOST, free_port
from pykraft.lab.process import EventProcess, Process
from pykraft.lab.security import Security
from pykraft.protocol.uuids import random_uuid, uuid_to_text

ZOOKEEPER_HEAP_MB = 384
BROKER_HEAP_MB = 384
CONTROLLER_HEAP_MB = 384


def new_cluster_id() -> str:
    """Return a random cluster id like Kafka's: 16 bytes in unpadded base64url, not starting with '-'."""
    return uuid_to_text(random_uuid(random.SystemRandom()))


class Lab:
    """Real Kafka processes in the directory `folder`. As a context manager, kills them all on exit.

    Starting a node under a name that was used before (`zk_broker(1, …)` and then `kraft_broker(1, …)`) shuts the old
    process down cleanly and keeps its port and data: that is how a broker changes its mode. `extra` overrides settings
    of a node, and a value of None removes the setting.

    With `sasl`, brokers have a second listener on their `sasl_port`, SASL_PLAINTEXT with SCRAM-SHA-256, and delegation
    tokens are enabled. With `security`, one of `pykraft.lab.security.PROTOCOLS`, brokers and controllers use that
    protocol among themselves and towards ZooKeeper.
    """

    def __init__(
        self,
        folder: Path | str,
        version: str = jars.DEFAULT_VERSION,
        *,
        sasl: bool = False,
        security: str | None = None,
    ) -> None:
        """Create an empty lab for a Kafka `version`, such as 4.4 or 3.9.1. Raises LabError for an unknown release."""
        self.folder, self.version, self.sasl = Path(folder).absolute(), jars.patch_release(version), sasl
        self.security = None if security is None else Security(self.folder / "security", security)
        self.nodes: dict[str, Node] = {}
        self._processes: list[Process] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Kill all processes: clients first, then the nodes in reverse order of when they were first added.

        An error about one process is raised after all the others have been killed.
        """
        with ExitStack() as stack:
            for process in [*(node.process for node in self.nodes.values()), *self._processes]:
                stack.callback(_kill_if_running, process)

    def own(self, process: Process) -> None:
        """Register a process, so that the lab kills it on `close`."""
        self._processes.append(process)

    def zookeeper(
        self,
        *,
        version: str | None = None,
        heap_mb: int = ZOOKEEPER_HEAP_MB,
        extra: Config | None = None,
        wait: bool = True,
    ) -> ZooKeeperNode:
        """Start the ZooKeeper server that ships with Kafka `version`. `extra` overrides settings in zoo.cfg."""
        name = "zookeeper"
        directory, port = self._place(name)
        secure_port = self._secure_port(name)
        config = self._configs.zookeeper(directory / "data", port, secure_port)
        (directory / "zoo.cfg").write_text(properties_text({**config, **(extra or {})}))
        main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        process = self._jvm(version, main, directory / "zoo.cfg", heap_mb)
        login = None if self.security is None else self.security.zookeeper_login
        return self._start(ZooKeeperNode(process, port, directory, secure_port, login), wait)

    def zk_broker(
        self,
        node_id: int,
        zookeeper: str,
        *,
        controllers: str | None = None,
        rack: str | None = None,
        version: str | None = None,
        extra: Config | None = None,
        wait: bool = True,
        start: bool = True,
    ) -> Node:
        """Start a broker in ZooKeeper mode, or in migration mode if `controllers` (ID@HOST:PORT,…) is given.

        With `start=False` only server.properties is written.
        """
        name = f"broker-{node_id}"
        directory, port = self._place(name)
        sasl_port = self._sasl_port(name)
        config: dict[str, object] = {
            **self._configs.broker(port, sasl_port, rack),
            "broker.id": node_id,
            "zookeeper.connection.timeout.ms": 30000,
            "authorizer.class.name": ZK_AUTHORIZER,
            **self._configs.zookeeper_client(zookeeper),
        }
        if controllers:
            config |= {
                "zookeeper.metadata.migration.enable": "true",
                "controller.quorum.voters": controllers,
                "controller.listener.names": "CONTROLLER",
            }
        process = self._kafka(name, version, {**config, **(extra or {})}, BROKER_HEAP_MB)
        node = self.nodes[name] = Node(process, port, directory, sasl_port)
        return self._start(node, wait) if start else node

    def kraft_broker(
        self,
        node_id: int,
        cluster_id: str,
        controllers: str,
        *,
        rack: str | None = None,
        version: str | None = None,
        release: str | None = None,
        extra: Config | None = None,
        wait: bool = True,
        dynamic_quorum: bool = False,
        heap_mb: int = BROKER_HEAP_MB,
        jvm_options: tuple[str, ...] = (),
    ) -> Node:
        """Start a broker in KRaft mode, and format its data directory first unless it is already formatted.

        `controllers` is controller.quorum.voters (ID@HOST:PORT,…), or with `dynamic_quorum`
        controller.quorum.bootstrap.servers (HOST:PORT,…). `jvm_options` are as in `kraft_controller`.
        """
        name = f"broker-{node_id}"
        directory, port = self._place(name)
        sasl_port = self._sasl_port(name)
        config: dict[str, object] = {
            **self._configs.broker(port, sasl_port, rack),
            "process.roles": "broker",
            "node.id": node_id,
            "controller.quorum.bootstrap.servers" if dynamic_quorum else "controller.quorum.voters": controllers,
            "controller.listener.names": "CONTROLLER",
            **(extra or {}),
        }
        node = Node(self._kafka(name, version, config, heap_mb, jvm_options), port, directory, sasl_port)
        self._format_once(node, config, cluster_id, version, release)
        return self._start(node, wait)

    def kraft_controller(
        self,
        node_id: int,
        cluster_id: str,
        *,
        voters: str | None = None,
        zookeeper: str | None = None,
        version: str | None = None,
        release: str | None = None,
        extra: Config | None = None,
        heap_mb: int = CONTROLLER_HEAP_MB,
        jvm_options: tuple[str, ...] = (),
        port: int | None = None,
        wait: bool = True,
        start: bool = True,
    ) -> Node:
        """Start an Apache Kafka controller, by default as the only voter. With `zookeeper` it migrates that cluster.

        `jvm_options` override the options that keep the lab's JVMs small. With `start=False` only server.properties is
        written: call `format` before starting the node.
        """
        name = f"controller-{node_id}"
        directory, own_port = self._place(name)
        port = port or own_port
        config: dict[str, object] = {
            "process.roles": "controller",
            "node.id": node_id,
            "controller.quorum.voters": voters or f"{node_id}@{HOST}:{port}",
            "listeners": f"CONTROLLER://{HOST}:{port}",
            "controller.listener.names": "CONTROLLER",
            **self._configs.common(),
        }
        if zookeeper:
            config |= {"zookeeper.metadata.migration.enable": "true", **self._configs.zookeeper_client(zookeeper)}
        config |= extra or {}
        node = self.nodes[name] = Node(self._kafka(name, version, config, heap_mb, jvm_options), port, directory)
        if not start:
            return node
        self._format_once(node, config, cluster_id, version, release)
        return self._start(node, wait)

    def format(self, node: Node, cluster_id: str, release: str, *, version: str | None = None) -> None:
        """Erase and format the data directory of a stopped Apache Kafka node. Raises LabError."""
        shutil.rmtree(node.folder / "data", ignore_errors=True)
        _format(node, cluster_id, version or self.version, release)

    def pykraft(
        self,
        node_id: int = 3000,
        *,
        zookeeper: str | None = None,
        cluster_id: str | None = None,
        release: str | None = None,
        port: int | None = None,
        program: tuple[str, ...] = ("-m", "pykraft"),
        arguments: tuple[str, ...] = (),
        extra: Config | None = None,
        wait: bool = True,
    ) -> PykraftNode:
        """Start a pykraft controller as `python -m pykraft controller`. With `zookeeper` it migrates that cluster.

        `program` replaces `-m pykraft`, and `arguments` are appended to the command line.
        """
        name = f"controller-{node_id}"
        directory, own_port = self._place(name)
        port = port or own_port
        command = [sys.executable, *program, "controller", "--node-id", str(node_id)]
        command += ["--data", str(directory / "data"), "--listen", f"{HOST}:{port}"]
        options = (("--zookeeper", zookeeper), ("--cluster-id", cluster_id), ("--release", release))
        for option, text in options:
            if text is not None:
                command.append(f"{option}={text}")
        config: dict[str, object] = {
            **self._configs.common(),
            **(self._configs.zookeeper_security() if zookeeper else {}),
            **(extra or {}),
        }
        if "controller.quorum.bootstrap.servers" not in config:
            # The same default as in `kraft_controller`, so that their logs can be compared.
            config.setdefault("controller.quorum.voters", f"{node_id}@{HOST}:{port}")
        for key, value in config.items():
            if value is not None:
                command += ["--override", f"{key}={value}"]
        return self._start(PykraftNode(EventProcess(name, [*command, *arguments], directory), port, directory), wait)

    @property
    def _configs(self) -> NodeConfigs:
        return NodeConfigs(self.sasl, self.security)

    def _place(self, name: str) -> tuple[Path, int]:
        """Return the directory and the port of a node, after stopping an earlier process of that name."""
        directory = self.folder / name
        directory.mkdir(parents=True, exist_ok=True)
        old = self.nodes.get(name)
        if old is None:
            return directory, free_port()
        if old.process.running:
            old.stop()
        return directory, old.port

    def _sasl_port(self, name: str) -> int | None:
        if not self.sasl:
            return None
        old = self.nodes.get(name)
        return free_port() if old is None else old.sasl_port

    def _secure_port(self, name: str) -> int | None:
        """Return ZooKeeper's TLS port, or None without TLS. It stays the same, since brokers are configured with it."""
        if self.security is None or not self.security.protocol.has_tls:
            return None
        old = self.nodes.get(name)
        return HostPort.parse(old.connect).port if isinstance(old, ZooKeeperNode) else free_port()

    def _format_once(
        self, node: Node, config: Config, cluster_id: str, version: str | None, release: str | None
    ) -> None:
        if not exists(node.folder / "data/meta.properties"):
            # Without voters, a controller joins the quorum of its bootstrap servers.
            joins = config["process.roles"] == "controller" and config.get("controller.quorum.voters") is None
            _format(node, cluster_id, version or self.version, release, joins=joins)

    def _kafka(
        self, name: str, version: str | None, config: Config, heap_mb: int, jvm_options: tuple[str, ...] = ()
    ) -> Process:
        is_broker = config.get("process.roles") != "controller"
        if is_broker and self.security is not None and self.security.protocol.has_sasl:
            releases.require_sasl(jars.patch_release(version or self.version), "a broker of this secured cluster")
        path = self.folder / name / "server.properties"
        path.write_text(properties_text({"log.dirs": path.with_name("data"), **config}))
        return self._jvm(version, "kafka.Kafka", path, heap_mb, jvm_options)

    def _jvm(
        self, version: str | None, main: str, config: Path, heap_mb: int, options: tuple[str, ...] = ()
    ) -> Process:
        """Return an unstarted JVM process that runs `main` with the file `config`, in that file's directory."""
        directory = config.parent
        options = (*(() if self.security is None else self.security.jvm_options), *options)
        command = jvm_command(
            version or self.version, directory, main, [str(config)], heap_mb=heap_mb, jvm_options=options
        )
        return Process(directory.name, command, directory)

    def _start[AnyNode: Node](self, node: AnyNode, wait: bool) -> AnyNode:
        self.nodes[node.name] = node
        if wait:
            return node.start()
        node.process.start()
        return node


def _kill_if_running(process: Process) -> None:
    if process.running:
        process.kill()


def _format(node: Node, cluster_id: str, version: str, release: str | None, *, joins: bool = False) -> None:
    # With `=`, because a ZooKeeper-mode broker may have generated an id that begins with a dash.
    arguments = [f"--cluster-id={cluster_id}", "--config", str(node.folder / "server.properties"), "--ignore-formatted"]
    arguments += ["--release-version", release] if release else []
    arguments += ["--no-initial-controllers"] if joins else []
    tools.run(tools.STORAGE, "format", *arguments, version=version)
