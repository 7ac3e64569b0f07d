"""Simulates the controllers' ZooKeeper sessions in a migration, and checks invariants on their writes."""

import json
from collections.abc import Awaitable, Callable, Container, Sequence
from typing import Any, Final, Protocol

import trio

from pykraft.core.migration import refused_logs
from pykraft.simulator.invariants import InvariantError
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.fake.server import FakeZooKeeper, FakeZooKeeperPort, On
from pykraft.zookeeper.fake.tree import Tree
from pykraft.zookeeper.port import (
    JUTE_MAXBUFFER_BYTES,
    MAX_IN_FLIGHT_REQUESTS,
    Check,
    Create,
    Op,
    OpResult,
    SetData,
    failed_index,
)


class Network(Protocol):
    """The network between the controllers and ZooKeeper."""

    @property
    def committed_offset(self) -> int:
        """The offset of the last committed record."""

    @property
    def committed_topics(self) -> Container[str]:
        """The names of all topics that were ever created."""

    def is_from_lost_log(self, zk_epoch: int) -> bool:
        """Return whether this ZooKeeper controller epoch belongs to a metadata log that the operator has replaced."""

    def on_topic_replaced(self, node_id: int, name: str, topic_id: str) -> None:
        """Check that a controller was allowed to delete a topic from ZooKeeper or change its id.

        Raises InvariantError.
        """

    async def carry(self, node_id: int, request: Callable[[], Awaitable[Any]], *, is_write: bool) -> Any:
        """Deliver a ZooKeeper request and return the response.

        The request waits while its node is paused, and arrives even if the node crashes.
        """


class Session(FakeZooKeeperPort):
    """A controller's simulated ZooKeeper session. It checks the invariants after each successful transaction."""

    def __init__(self, server: FakeZooKeeper, node_id: int, network: Network) -> None:
        super().__init__(server, False, frozenset(), JUTE_MAXBUFFER_BYTES, MAX_IN_FLIGHT_REQUESTS)
        self._node_id = node_id
        self._network = network
        self._in_order = trio.Lock()
        """The lock that keeps this session's requests in order."""

    async def _request(self, on: On, touched: Sequence[str], apply: Callable[[tuple[str, ...]], Any]) -> Any:
        async def arrive() -> Any:
            async with self._in_order:
                return await super(Session, self)._request(on, touched, apply)

        return await self._network.carry(self._node_id, arrive, is_write=on is On.WRITE)

    def _apply(self, ops: Sequence[Op], refused: tuple[str, ...]) -> list[OpResult]:
        before = _Claim(self._server.tree)
        topic_ids = self._topic_ids(ops)
        results = super()._apply(ops, refused)
        if failed_index(results) is None:
            self._check(ops, before)
            for name, topic_id in sorted(topic_ids.items() - self._topic_ids(ops).items()):
                self._network.on_topic_replaced(self._node_id, name, topic_id)
        return results

    def _topic_ids(self, ops: Sequence[Op]) -> dict[str, str]:
        """Return the topic ids stored in the topic znodes that `ops` touch, by topic name."""
        nodes = self._server.tree.nodes
        topics = [op.path for op in ops if op.path.rpartition("/")[0] == paths.BROKER_TOPICS and op.path in nodes]
        return {path.rpartition("/")[2]: json.loads(nodes[path].data or b"")["topic_id"] for path in topics}

    def _check(self, ops: Sequence[Op], before: _Claim) -> None:
        who = f"controller {self._node_id}"
        if any(isinstance(op, Create) and op.path == paths.CONTROLLER for op in ops):
            now = _Claim(self._server.tree)
            is_later = now.kraft_epoch > before.kraft_epoch or self._network.is_from_lost_log(before.zk_epoch)
            if not is_later or now.zk_epoch <= before.zk_epoch:
                raise InvariantError(f"{who} claims ZooKeeper with {now}, after {before}")
            return
        if all(isinstance(op, Check) or _is_preparation(op) or op.path == refused_logs.PATH for op in ops):
            return
        if before.node_id != self._node_id:
            raise InvariantError(f"{who} writes {ops[-1].path} to ZooKeeper, which is held by {before}")
        for op in ops:
            if isinstance(op, SetData) and op.path == paths.MIGRATION:
                stored = znodes.decode_migration(op.data)
                offset, is_loss_accepted = stored.kraft_metadata_offset, stored.kraft_metadata_epoch == 0
                if offset > self._network.committed_offset and not is_loss_accepted:
                    raise InvariantError(f"{who} writes to ZooKeeper up to offset {offset}, which is not committed")
            topic = op.path.removeprefix(f"{paths.BROKER_TOPICS}/")
            if isinstance(op, Create) and "/" not in topic and topic not in self._network.committed_topics:
                raise InvariantError(f"{who} writes topic {topic} to ZooKeeper before it is committed")


_PREPARED: Final = frozenset((*paths.PERSISTENT_PATHS, paths.MIGRATION))


def _is_preparation(op: Op) -> bool:
    """Return whether `op` creates /migration or one of Kafka's standard persistent znodes.

    A controller may do that without holding /controller.
    """
    return isinstance(op, Create) and op.path in _PREPARED


class _Claim:
    """The controller that has claimed /controller, with its epochs."""

    def __init__(self, tree: Tree) -> None:
        holder = znodes.decode_controller(tree.nodes[paths.CONTROLLER].data)
        self.node_id = holder.broker_id
        self.kraft_epoch = -1 if holder.kraft_controller_epoch is None else holder.kraft_controller_epoch
        self.zk_epoch = znodes.decode_controller_epoch(tree.nodes[paths.CONTROLLER_EPOCH].data)

    def __str__(self) -> str:
        return f"controller {self.node_id} in epoch {self.kraft_epoch}, ZooKeeper's {self.zk_epoch}"
