"""The nodes of a lab: a process, the port that it serves, and how to tell that it is ready."""

import socket
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from enum import StrEnum
from pathlib import Path
from typing import Self

from kazoo.client import KazooClient
from kazoo.exceptions import NodeExistsError, NoNodeError, NotEmptyError

from pykraft.common.address import HostPort
from pykraft.common.polling import is_true, poll
from pykraft.common.port_blocks import block_of
from pykraft.common.znode_edits import check_path, exists_error, not_empty_error, znode_data
from pykraft.lab.facts import zookeeper_session
from pykraft.lab.ports import HOST
from pykraft.lab.process import EventProcess, Process

START_TIMEOUT_S = 120.0
SRVR_TIMEOUT_S = 2.0

LOST_THREAD = "-channel-manager]: Error due to"
"""The log text that shows that one of a broker's threads for requests to the controller has died.

Until the broker restarts, it either cannot expand ISRs or cannot get producer ids. This was seen with 3.9.1 in
migration mode, when the controller moved back to ZooKeeper.
"""


class Mode(StrEnum):
    """The mode that a node runs in, or the reason why it is not running."""

    ZOOKEEPER = "ZooKeeper mode"
    MIGRATION = "migration mode"
    KRAFT = "KRaft mode"
    RESTARTING = "restarting"
    KILLED = "killed"
    STOPPED = "stopped"


class Node:
    """A process of the cluster and its port on 127.0.0.1. A restart keeps the port, the data and the log."""

    def __init__(self, process: Process, port: int, folder: Path, sasl_port: int | None = None) -> None:
        self.process, self.port, self.folder, self.sasl_port = process, port, folder, sasl_port
        self._port_blocks = [block_of(each) for each in (port, sasl_port) if each]
        """Keeps the ports from other processes while the node is stopped."""

    @property
    def name(self) -> str:
        """The node's name, such as broker-1."""
        return self.process.name

    @property
    def address(self) -> str:
        """The node's listener, as HOST:PORT."""
        return f"{HOST}:{self.port}"

    @property
    def is_running(self) -> bool:
        """Whether the node's process is running."""
        return self.process.running

    def start(self, timeout_s: float = START_TIMEOUT_S) -> Self:
        """Start the node with its previous settings and wait until its port is open. Raises LabError."""
        self.process.start()
        self.process.wait_port(self.port, timeout_s)
        return self

    def stop(self, timeout_s: float = 60.0) -> int:
        """Send SIGTERM, which starts a broker's controlled shutdown, and return the exit code."""
        return self.process.stop(timeout_s)

    def kill(self) -> int:
        """Send SIGKILL and return the exit code."""
        return self.process.kill()

    def restart_if_lost(self) -> None:
        """Restart the broker if its log shows that a thread for controller requests has died. Raises LabError."""
        if self.is_running and self.process.has_logged(LOST_THREAD):
            self.stop()
            self.start()


class PykraftNode(Node):
    """A pykraft controller. `process.events` has the JSON lines of its stdout."""

    process: EventProcess

    @property
    def cluster_id(self) -> str:
        """The cluster id in the latest `ready` event."""
        ready = [event for event in self.process.events if event["event"] == "ready"]
        return str(ready[-1]["cluster_id"])

    def start(self, timeout_s: float = START_TIMEOUT_S) -> Self:
        """Start the controller and wait for its `ready` event. Raises LabError."""
        since = len(self.process.events)
        self.process.start()
        self.wait_ready(timeout_s, since=since)
        return self

    def wait_ready(self, timeout_s: float = START_TIMEOUT_S, *, since: int = 0) -> None:
        """Wait for the first `ready` event from index `since` on. Raises LabError."""
        ready = self.process.wait_event(
            lambda event: event.get("event") == "ready", "reported that it is ready", timeout_s, since=since
        )
        self.port = HostPort.parse(ready["listener"]).port

    def finalize(self, timeout_s: float, zookeeper: str | None = None) -> None:
        """Finalize the migration in the data directory of this stopped node. Raises LabError if that is rejected.

        The log is first compared with `zookeeper`, which by default is the one that the node was started with.
        """
        command = [sys.executable, "-m", "pykraft", "migration", "finalize", "--data", str(self.folder / "data")]
        own = [word for word in self.process.command if word.startswith("--zookeeper=")]
        command += own if zookeeper is None else [f"--zookeeper={zookeeper}"]
        process = Process(f"{self.name}-finalize", command, self.folder).start()
        if process.wait_exit(timeout_s):
            raise process.failure("was rejected")


class ZooKeeperNode(Node):
    """A ZooKeeper server, which accepts sessions only some time after its port has opened.

    `connect` is the address for brokers and controllers, with the TLS port if there is one. The lab's own client uses
    the plaintext `address`.
    """

    def __init__(
        self,
        process: Process,
        port: int,
        folder: Path,
        secure_port: int | None = None,
        login: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(process, port, folder)
        self.connect = f"{HOST}:{secure_port or port}"
        self._login = login

    def get(self, path: str) -> bytes | None:
        """Return a znode's data. Raises KeyError if the znode does not exist, and LabError if ZooKeeper is down."""
        with self._session(path) as client:
            data: bytes | None = client.get(path)[0]
            return data

    def get_children(self, path: str) -> list[str]:
        """Return the sorted names of a znode's children.

        Raises KeyError if the znode does not exist, and LabError if ZooKeeper is down.
        """
        with self._session(path) as client:
            return sorted(client.get_children(path))

    def create(self, path: str, data: bytes | str | None = None) -> None:
        """Create a znode and its missing parents.

        Raises ValueError if the znode exists, and LabError if ZooKeeper is down.
        """
        check_path(path)
        with self._session(path) as client:
            client.create(path, znode_data(data), makepath=True)

    def set(self, path: str, data: bytes | str | None) -> None:
        """Replace a znode's data. Raises KeyError if the znode does not exist, and LabError if ZooKeeper is down."""
        check_path(path)
        with self._session(path) as client:
            client.set(path, znode_data(data))

    def delete(self, path: str, *, recursive: bool = False) -> None:
        """Delete a znode, and with `recursive` also its children.

        Raises KeyError if the znode does not exist, ValueError if it has children and `recursive` is false, and
        LabError if ZooKeeper is down.
        """
        check_path(path)
        with self._session(path) as client:
            if client.exists(path) is None:
                raise KeyError(path)
            client.delete(path, recursive=recursive)

    def wait(self, condition: Callable[[ZooKeeperNode], object], timeout_s: float = 10.0) -> None:
        """Poll until `condition(self)` is true, for example to wait for a dual write. Raises TimeoutError."""
        if not poll(lambda: is_true(condition(self)), timeout_s):
            raise TimeoutError(f"timed out after {timeout_s} s waiting for a change in ZooKeeper")

    @contextmanager
    def _session(self, path: str) -> Iterator[KazooClient]:
        self.process.require_running()
        with zookeeper_session(self.address, self._login) as client:
            try:
                yield client
            except NoNodeError:
                raise KeyError(path) from None
            except NodeExistsError:
                raise exists_error(path) from None
            except NotEmptyError:
                raise not_empty_error(path) from None

    def start(self, timeout_s: float = START_TIMEOUT_S) -> Self:
        """Start the server and wait until it accepts sessions. Raises LabError."""
        self.process.start()
        self.wait_serving(timeout_s)
        return self

    def wait_serving(self, timeout_s: float = START_TIMEOUT_S) -> None:
        """Wait until the server accepts sessions. Raises LabError."""
        self.process.wait_for(lambda: serves_zookeeper(self.port), "responded to srvr", timeout_s)


def serves_zookeeper(port: int) -> bool:
    """Return whether the ZooKeeper on this local port accepts sessions: only then does `srvr` report a mode."""
    try:
        with socket.create_connection((HOST, port), SRVR_TIMEOUT_S) as connection:
            connection.settimeout(SRVR_TIMEOUT_S)
            connection.sendall(b"srvr")
            response = b""
            while piece := connection.recv(4096):
                response += piece
    except OSError:
        return False
    return b"\nMode: " in response
