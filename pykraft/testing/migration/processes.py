"""The processes of a local migration: Apache Kafka's brokers, and Apache Kafka's or pykraft's controllers."""

import shutil
import signal
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from pykraft.common.polling import poll
from pykraft.lab.cluster import Lab, Node, PykraftNode
from pykraft.lab.errors import LabError
from pykraft.lab.facts import Znode, read_tree
from pykraft.lab.readiness import STARTED
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.testing.migration.nodes import read_config
from pykraft.testing.migration.ports import Ports
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode, mode_of
from pykraft.zookeeper import paths

FILE_NAME: Final = "server.properties"
SESSION_END_TIMEOUT_S: Final = 30.0
SESSION_END_INTERVAL_S: Final = 0.5
_ENDED_ON_PURPOSE: Final = (None, 0, -signal.SIGKILL, -signal.SIGTERM, 128 + signal.SIGTERM)


class Processes(dict[int, Node]):
    """A `NodeGroup` of real processes in a `Lab`, by node id. Methods raise LabError.

    `zookeeper` is the address for reading znodes. `versions` has the Kafka version of each Apache Kafka node, and
    `release` is the metadata.version with which the nodes are formatted. `repairs` enables two workarounds: deleting a
    broker's metadata log from an earlier migration attempt, and restarting a broker whose AlterPartition thread has
    died.
    """

    def __init__(
        self,
        nodes: Mapping[int, Node],
        lab: Lab,
        zookeeper: str,
        ports: Ports,
        versions: Mapping[int, str],
        release: str,
        *,
        repairs: bool = True,
    ) -> None:
        super().__init__(nodes)
        self._repairs = repairs
        self._lab, self._zookeeper, self._ports = lab, zookeeper, ports
        self._versions, self._release = versions, release
        self._first_event: dict[int, int] = {}

    @property
    def cluster_id(self) -> str:
        return str(self._read(paths.CLUSTER_ID)[paths.CLUSTER_ID].json()["id"])

    def wait_session_end(self, node_id: int) -> None:
        """Wait until a broker's old registration znode has expired, since it would make the next start fail.

        A broker leaves that znode behind if it is killed, or stopped while it starts.
        """
        if self._is_zookeeper_broker(node_id):
            path = paths.broker_id(node_id)
            with suppress(LabError):  # The broker reports an unreachable ZooKeeper.
                poll(lambda: path not in self._read(path), SESSION_END_TIMEOUT_S, interval_s=SESSION_END_INTERVAL_S)

    def start(self, node_id: int) -> None:
        node = self[node_id]
        if isinstance(node, PykraftNode):
            self._first_event[node_id] = len(node.process.events)
        elif self._repairs and self._is_zookeeper_broker(node_id):
            # Brokers older than 3.7.1 would keep the log of a rolled-back attempt.
            shutil.rmtree(node.folder / "data" / METADATA_DIRECTORY, ignore_errors=True)
        self._ports.release(node_id)
        node.process.start()

    def wait_started(self, node_id: int, timeout_s: float) -> None:
        node = self[node_id]
        if isinstance(node, PykraftNode):
            node.wait_ready(timeout_s, since=self._first_event[node_id])
        else:
            node.process.wait_log(STARTED, timeout_s)

    def stop(self, node_id: int) -> None:
        if self[node_id].is_running:
            self[node_id].stop()

    def kill(self, node_id: int) -> None:
        if self[node_id].is_running:
            self[node_id].kill()

    def runs(self, node_id: int) -> bool:
        if self._repairs:
            self[node_id].restart_if_lost()
        return self[node_id].is_running

    def check(self, node_id: int) -> None:
        if self[node_id].process.returncode not in _ENDED_ON_PURPOSE:
            self[node_id].process.require_running()

    def format(self, node_id: int) -> None:
        node = self[node_id]
        if isinstance(node, PykraftNode):
            shutil.rmtree(node.folder / "data", ignore_errors=True)
        else:
            self._lab.format(node, self.cluster_id, self._release, version=self._versions[node_id])

    def _is_zookeeper_broker(self, node_id: int) -> bool:
        config = read_config(self[node_id].folder / FILE_NAME)
        return "controller" not in config.process_roles and mode_of(config) is not Mode.KRAFT

    def _read(self, path: str) -> dict[str, Znode]:
        security = self._lab.security
        return read_tree(self._zookeeper, path, None if security is None else security.zookeeper_login)
