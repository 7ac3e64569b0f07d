"""Excludes unreadable and constantly changing znodes from a comparison of ZooKeeper with the metadata log."""

from collections.abc import Iterable, Iterator, Sequence
from typing import cast

from msgspec.structs import replace

from pykraft.client.zk_reader import state_from
from pykraft.core.migration.operations import ZkOperation, ZkOperationType
from pykraft.zookeeper import paths
from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.ops import get_data_many
from pykraft.zookeeper.port import DataResult, Op, ReadError, ReadRequest, ReadResult, ZooKeeperPort


class NoAuthTolerantClient:
    """Wraps a ZooKeeper client, turning NoAuth read errors into NoNode and collecting those znodes in `paths`."""

    def __init__(self, port: ZooKeeperPort) -> None:
        self._port = port
        self.paths: set[str] = set()
        self.port = cast("ZooKeeperPort", self)
        """This wrapper, typed as a ZooKeeperPort. It supports only reads."""

    async def read_many(self, requests: Sequence[ReadRequest]) -> list[ReadResult]:
        results = await self._port.read_many(requests)
        for index, result in enumerate(results):
            if isinstance(result, ReadError) and result.code is ZkCode.NO_AUTH:
                self.paths.add(requests[index].path)
                results[index] = ReadError(ZkCode.NO_NODE)
        return results

    def left_out_of(self, operations: Iterable[ZkOperation]) -> Iterator[ZkOperation]:
        """Yield the `operations` that do not touch a znode which this client was not allowed to read.

        An update of several partitions is reduced to the readable ones.
        """
        for operation in operations:
            if operation.type is ZkOperationType.UPDATE_PARTITION and self.paths:
                states = (op for op in operation.ops if op.path.endswith("/state"))
                if readable := tuple(op for op in states if not self._hides(op.path)):
                    yield replace(operation, ops=readable)
            elif not any(self._hides(op.path) for op in operation.ops):
                yield operation

    def _hides(self, path: str) -> bool:
        if (topic := paths.topic_of(path)) is not None and self.paths & {paths.BROKER_TOPICS, paths.topic(topic)}:
            return True  # A topic that seems not to exist also seems to need its config.
        while path and path not in self.paths:
            path = path.rpartition("/")[0]
        return bool(path)


class BusyZnodes:
    """Detects znodes that differ from the metadata log only because they change faster than they can be compared.

    Once /migration has reached the offset at which the comparison began, a znode counts as up to date if its value
    changes again in both ZooKeeper and the log. A controller writes whole znodes, so that write includes all earlier
    changes.
    """

    def __init__(self, port: ZooKeeperPort) -> None:
        self._port = port
        self._first_offset: int | None = None
        self._first_seen: dict[str, tuple[Op, ReadResult]] = {}
        self._busy: set[str] = set()

    async def left_out_of(self, operations: list[ZkOperation], log_offset: int) -> list[ZkOperation]:
        """Return `operations` without those on constantly changing znodes. Raises ZnodeError, ZooKeeperError."""
        if self._first_offset is None:
            self._first_offset = log_offset
        writes = [op for operation in operations for op in metadata_writes(operation)]
        if not writes:
            return operations
        migration, *results = await get_data_many(self._port, [paths.MIGRATION, *(op.path for op in writes)])
        if isinstance(migration, DataResult) and state_from(migration).kraft_metadata_offset >= self._first_offset:
            for wanted, held in zip(writes, results, strict=True):
                first_wanted, first_held = self._first_seen.setdefault(wanted.path, (wanted, held))
                if getattr(wanted, "data", None) != getattr(first_wanted, "data", None) and held != first_held:
                    self._busy.add(wanted.path)
        return [operation for operation in operations if not self._is_busy(operation)]

    def _is_busy(self, operation: ZkOperation) -> bool:
        return bool(operation.ops) and all(op.path in self._busy for op in metadata_writes(operation))


def metadata_writes(operation: ZkOperation) -> list[Op]:
    """Return an operation's znode writes, excluding those that create change notifications."""
    return [op for op in operation.ops if not getattr(op, "sequential", False)]
