"""A controller quorum of pykraft controllers, Apache Kafka controllers, or both."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, Self

import trio

from pykraft.common.blocking import run_blocking
from pykraft.common.polling import poll
from pykraft.lab.cluster import Lab, Node, PykraftNode
from pykraft.lab.configs import Config
from pykraft.lab.errors import LabError
from pykraft.lab.ports import HOST, free_port
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.messages.describe_quorum_request import DescribeQuorumRequestData, PartitionData, TopicData
from pykraft.protocol.messages.describe_quorum_response import DescribeQuorumResponseData
from pykraft.protocol.messages.describe_quorum_response import PartitionData as Described
from pykraft.protocol.metadata_topic import METADATA_TOPIC
from pykraft.transport import FrameError, connect

FIRST_ID: Final = 3000
PYKRAFT: Final = "pykraft"
LEADER_TIMEOUT_S: Final = 120.0
REQUEST_TIMEOUT_S: Final = 5.0
POLL_INTERVAL_S: Final = 0.02


class Quorum:
    """The controllers of `lab`, with node ids from FIRST_ID.

    `makes` has the implementation of each controller: `pykraft`, or an Apache Kafka version. `release` is the initial
    metadata.version. With `zookeeper` the controllers migrate that cluster. `arguments` go to pykraft's command line,
    and `extra` are settings for all controllers.
    """

    def __init__(
        self,
        lab: Lab,
        makes: Sequence[str],
        *,
        release: str | None = None,
        zookeeper: str | None = None,
        arguments: tuple[str, ...] = (),
        extra: Config | None = None,
    ) -> None:
        self._lab = lab
        self.makes: Mapping[int, str] = dict(enumerate(makes, FIRST_ID))
        self._cluster_id = ""
        self._release = release
        self._zookeeper = zookeeper
        self._arguments = arguments
        self._extra = dict(extra or {})
        self._ports = {node_id: free_port() for node_id in self.makes}
        self.nodes: dict[int, Node] = {}

    @property
    def voters(self) -> str:
        """The value of controller.quorum.voters."""
        return ",".join(f"{node_id}@{HOST}:{port}" for node_id, port in self._ports.items())

    def start(self, cluster_id: str) -> Self:
        """Start all controllers, and wait for a leader and for pykraft's `ready` events. Raises LabError."""
        self._cluster_id = cluster_id
        for node_id in self.makes:
            self.nodes[node_id] = self._start_one(node_id, self._zookeeper)
        for node in self.nodes.values():
            if isinstance(node, PykraftNode):
                node.wait_ready()
        self.wait_leader()
        return self

    def leave_zookeeper(self) -> None:
        """Finalize the migration with a rolling restart without the ZooKeeper settings. Raises LabError."""
        for node_id in self.makes:
            self.nodes[node_id].stop()
            self.nodes[node_id] = self._start_one(node_id, None)
            self.wait_caught_up(node_id)

    def restart(self, node_id: int) -> None:
        """Start a killed controller and wait until it has caught up. Raises LabError."""
        self.nodes[node_id].process.start()
        self.wait_caught_up(node_id)

    def _start_one(self, node_id: int, zookeeper: str | None) -> Node:
        options: dict[str, Any] = {
            "port": self._ports[node_id],
            "release": self._release,
            "zookeeper": zookeeper,
            "wait": False,
        }
        implementation = self.makes[node_id]
        if implementation == PYKRAFT:
            extra = {"controller.quorum.voters": self.voters, **self._extra}
            return self._lab.pykraft(
                node_id, cluster_id=self._cluster_id, arguments=self._arguments, extra=extra, **options
            )
        return self._lab.kraft_controller(
            node_id, self._cluster_id, voters=self.voters, version=implementation, extra=self._extra, **options
        )

    def wait_leader(self, *, other_than: int | None = None) -> int:
        """Wait for an active controller, `other_than` the given node, and return its id. Raises LabError."""

        def leading() -> list[int]:
            others = [(node_id, node) for node_id, node in self.nodes.items() if node_id != other_than]
            return [node_id for node_id, node in others if node.is_running and self._described(node) is not None]

        return self._wait(leading, "an active controller")[0]

    def wait_caught_up(self, node_id: int) -> None:
        """Wait until a controller's log is at most one record behind the high watermark. Raises LabError."""

        def has_caught_up() -> bool:
            self.nodes[node_id].process.require_running()
            described = self._described(self.nodes[self.wait_leader()])
            if described is None or described.high_watermark < 0:  # A new leader does not know it at once.
                return False
            return any(
                each.replica_id == node_id and each.log_end_offset >= described.high_watermark - 1
                for each in described.current_voters
            )

        self._wait(has_caught_up, f"controller {node_id} to catch up")

    def kill_leader(self) -> int:
        """SIGKILL the active controller, wait for a new leader, and return the killed node's id. Raises LabError."""
        killed = self.wait_leader()
        self.nodes[killed].kill()
        self.wait_leader(other_than=killed)
        return killed

    def _wait[T](self, condition: Callable[[], T], what: str) -> T:
        if not (result := poll(condition, LEADER_TIMEOUT_S, interval_s=POLL_INTERVAL_S)):
            raise LabError(f"timed out after {LEADER_TIMEOUT_S:.0f} s waiting for {what}; see {self._lab.folder}")
        return result

    def _described(self, node: Node) -> Described | None:
        """Return the quorum as this controller describes it, or None if it is not the leader."""
        try:
            response = run_blocking(self._describe_quorum, node)
        except OSError, ProtocolError, FrameError, trio.BrokenResourceError, trio.TooSlowError:
            return None
        if response.error_code or not response.topics or response.topics[0].partitions[0].error_code:
            return None
        return response.topics[0].partitions[0]

    async def _describe_quorum(self, node: Node) -> DescribeQuorumResponseData:
        request = DescribeQuorumRequestData(topics=[TopicData(METADATA_TOPIC, [PartitionData(0)])])
        security = None if self._lab.security is None else self._lab.security.at_controllers
        with trio.fail_after(REQUEST_TIMEOUT_S):
            async with connect(HOST, node.port, "pykraft lab", security=security) as connection:
                return await connection.ask(request, 0, DescribeQuorumResponseData)
