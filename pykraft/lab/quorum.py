"""Controllers of one quorum: pykraft's, Apache Kafka's, or both side by side."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, Self, TypeVar

import trio

from pykraft.lab.cluster import HOST, Config, Lab, Node, PykraftNode, free_port
from pykraft.lab.errors import LabError
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.messages.describe_quorum_request import DescribeQuorumRequestData, PartitionData, TopicData
from pykraft.protocol.messages.describe_quorum_response import DescribeQuorumResponseData
from pykraft.protocol.messages.describe_quorum_response import PartitionData as Described
from pykraft.protocol.metadata_topic import METADATA_TOPIC
from pykraft.transport import FrameError, connect

FIRST_ID: Final = 3000
PYKRAFT: Final = "pykraft"
LEADER_TIMEOUT_S: Final = 120.0
ASK_TIMEOUT_S: Final = 5.0
POLL_INTERVAL_S: Final = 0.02

T = TypeVar("T")


class Quorum:
    """The controllers of a `lab`; their ids count from FIRST_ID.

    `makes` says for each whose it is: `pykraft`, or the version of an Apache Kafka. `release` is the metadata.version
    that they begin with; with `zookeeper` they migrate it. `arguments` are further ones of pykraft's, `extra` are
    settings of all.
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
        """For `controller.quorum.voters` of the brokers."""
        return ",".join(f"{node_id}@{HOST}:{port}" for node_id, port in self._ports.items())

    def start(self, cluster_id: str) -> Self:
        """Start all, and wait until one of them leads and pykraft's say that they are ready. Raises LabError."""
        self._cluster_id = cluster_id
        for node_id in self.makes:
            self.nodes[node_id] = self._start_one(node_id, self._zookeeper)
        for node in self.nodes.values():
            if isinstance(node, PykraftNode):
                node.wait_ready()
        self.wait_leader()
        return self

    def leave_zookeeper(self) -> None:
        """Restart all without ZooKeeper, one after the other, which ends their migration. Raises LabError."""
        for node_id in self.makes:
            self.nodes[node_id].stop()
            self.nodes[node_id] = self._start_one(node_id, None)
            self.wait_caught_up(node_id)

    def restart(self, node_id: int) -> None:
        """Start a controller that was killed, and wait until it has what the others have. Raises LabError."""
        self.nodes[node_id].process.start()
        self.wait_caught_up(node_id)

    def _start_one(self, node_id: int, zookeeper: str | None) -> Node:
        options: dict[str, Any] = {
            "port": self._ports[node_id],
            "release": self._release,
            "zookeeper": zookeeper,
            "wait": False,
        }
        make = self.makes[node_id]
        if make == PYKRAFT:
            extra = {"controller.quorum.voters": self.voters, **self._extra}
            return self._lab.pykraft(
                node_id, cluster_id=self._cluster_id, arguments=self._arguments, extra=extra, **options
            )
        return self._lab.kraft_controller(
            node_id, self._cluster_id, voters=self.voters, version=make, extra=self._extra, **options
        )

    def wait_leader(self, *, other_than: int | None = None) -> int:
        """The id of the active controller, once there is one `other_than` this. Raises LabError."""

        def leading() -> list[int]:
            others = [(node_id, node) for node_id, node in self.nodes.items() if node_id != other_than]
            return [node_id for node_id, node in others if node.is_running and self._described(node) is not None]

        return self._wait(leading, "a controller leads")[0]

    def wait_caught_up(self, node_id: int) -> None:
        """Until a controller has all that the leader has committed. Raises LabError."""

        def has_caught_up() -> bool:
            node = self.nodes[node_id]
            if not node.is_running:
                raise node.process.failure(f"ended with {node.process.returncode}")
            described = self._described(self.nodes[self.wait_leader()])
            if described is None or described.high_watermark < 0:  # A new leader does not know it at once.
                return False
            return any(
                each.replica_id == node_id and each.log_end_offset >= described.high_watermark - 1
                for each in described.current_voters
            )

        self._wait(has_caught_up, f"controller {node_id} has caught up")

    def kill_leader(self) -> int:
        """End the active controller with SIGKILL, and wait for another one; gives the id of the killed one. Raises
        LabError."""
        killed = self.wait_leader()
        self.nodes[killed].kill()
        self.wait_leader(other_than=killed)
        return killed

    def _wait(self, condition: Callable[[], T], what: str) -> T:
        deadline_s = time.monotonic() + LEADER_TIMEOUT_S
        while not (result := condition()):
            if time.monotonic() > deadline_s:
                raise LabError(f"not within {LEADER_TIMEOUT_S:.0f} s: {what}; look into the logs in {self._lab.folder}")
            time.sleep(POLL_INTERVAL_S)
        return result

    def _described(self, node: Node) -> Described | None:
        """The quorum as this controller describes it; None unless it leads."""
        try:
            answer = trio.run(self._ask, node)
        except (OSError, ProtocolError, FrameError, trio.BrokenResourceError, trio.TooSlowError):
            return None
        if answer.error_code or not answer.topics or answer.topics[0].partitions[0].error_code:
            return None
        return answer.topics[0].partitions[0]

    async def _ask(self, node: Node) -> DescribeQuorumResponseData:
        request = DescribeQuorumRequestData(topics=[TopicData(METADATA_TOPIC, [PartitionData(0)])])
        security = None if self._lab.security is None else self._lab.security.at_controllers
        with trio.fail_after(ASK_TIMEOUT_S):
            async with connect(HOST, node.port, "pykraft lab", security=security) as connection:
                return await connection.ask(request, 0, DescribeQuorumResponseData)
