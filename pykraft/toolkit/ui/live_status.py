"""Repeats `pykraft migration status` and `pykraft zk diff` in the UI process, while the migration tab is open."""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

import trio

from pykraft.common import real_time
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration.operations import ZkOperation
from pykraft.core.migration.znode_secrets import znode_text
from pykraft.errors import PykraftError
from pykraft.toolkit.migration.comparison.zk_comparison import Compare, UnknownSecrets, missing_operations
from pykraft.toolkit.migration.findings import Acceptances
from pykraft.toolkit.migration.progress.status import StageStatus, stages
from pykraft.toolkit.migration.status_reader import status_reader
from pykraft.toolkit.ui.live_state import LiveState, QueryRunner, Source
from pykraft.toolkit.ui.relay import RelayedLog, RelayedZooKeeper
from pykraft.zookeeper.ops import get_data_many
from pykraft.zookeeper.port import Check, Create, DataResult, Delete, ZooKeeperPort

INTERVAL_S: Final = 1.0
ZNODES_PER_S: Final = 1_000
"""The average rate at which ZooKeeper is read. After the status of a large cluster, a long pause follows."""
COMPARED_MAX: Final = 100
"""The most differences whose znodes are shown next to the values from the metadata log."""


class Znode(NamedTuple):
    """A znode that differs from the metadata log: its stored and its expected data, or None where it is absent."""

    path: str
    stored: str | None
    wanted: str | None


class Compared(NamedTuple):
    """The result of comparing ZooKeeper with the metadata log.

    `differences` is the total count. `znodes` has the znodes of the first that need a write. `explanations` describes
    the others among the first, such as a value in the log that a broker cannot parse.
    """

    differences: int
    znodes: Sequence[Znode]
    explanations: Sequence[str]


class Status(NamedTuple):
    """The status that was read from `source` at `time_ms`, or the `problem` that has prevented it."""

    source: Source
    time_ms: int
    stages: Sequence[StageStatus] = ()
    compared: Compared | None = None
    problem: str = ""


class StatusWatch:
    """Reads the migration's status again and again. `wanted` returns the controller's state if a page shows the tab."""

    def __init__(self, ask: QueryRunner, wanted: Callable[[], LiveState | None]) -> None:
        self._ask, self._wanted = ask, wanted
        self.status: Status | None = None
        self.progress = ""
        """The latest notice of the read that is under way."""

    def read(self, on_more: Callable[[], None]) -> None:
        """Keep `status` current until the process ends."""
        trio.run(self._watch, on_more)

    async def _watch(self, on_more: Callable[[], None]) -> None:
        while True:
            if (state := self._wanted()) is None:
                await trio.sleep(INTERVAL_S / 5)
            else:
                await self._follow(state, on_more)

    async def _follow(self, state: LiveState, on_more: Callable[[], None]) -> None:
        """Read the status for as long as it is wanted and the same controller leads."""
        log, zookeeper = RelayedLog(self._ask, state.address), RelayedZooKeeper(self._ask)

        async def port() -> ZooKeeperPort | None:
            return None if state.lag is None else zookeeper.port

        def report(text: str) -> None:
            self.progress = text

        read = status_reader(log, port, Acceptances(), report)
        while (now := self._wanted()) is not None and now.source == state.source:
            zookeeper.reads = 0
            try:
                facts = await read(report)
                found = stages(facts, ": the active controller has no connection to ZooKeeper")
                is_comparable = facts.zookeeper is not None and facts.image.zk_migration_state is _DUAL_WRITE
                compared = await _compared(log, zookeeper.port) if is_comparable else None
                self.status = Status(state.source, real_time.time_ms(), found, compared)
            except PykraftError as error:
                self.status = Status(state.source, real_time.time_ms(), problem=str(error))
            self.progress = ""
            on_more()
            await trio.sleep(INTERVAL_S if self.status.problem else max(INTERVAL_S, zookeeper.reads / ZNODES_PER_S))


_DUAL_WRITE: Final = ZkMigrationState.MIGRATION


async def _compared(log: RelayedLog, port: ZooKeeperPort) -> Compared:
    async def read(compare: Compare) -> list[ZkOperation]:
        return compare(await log.image())

    operations = await missing_operations(port, read, UnknownSecrets(), 0)
    wanted = _wanted(operations[:COMPARED_MAX])
    stored = await get_data_many(port, [*wanted])
    znodes = [
        Znode(path, _text(path, each.data) if isinstance(each, DataResult) else None, text)
        for (path, text), each in zip(wanted.items(), stored, strict=True)
    ]
    explanations = [f"{each.subject}: {each.problem}" for each in operations[:COMPARED_MAX] if each.problem]
    return Compared(len(operations), znodes, explanations)


def _wanted(operations: Sequence[ZkOperation]) -> dict[str, str | None]:
    """Map each znode path to the data that `operations` would write there, or to None for a deletion."""
    found: dict[str, str | None] = {}
    for op in (op for operation in operations for op in operation.ops):
        is_notification = isinstance(op, Create) and op.sequential
        if not (isinstance(op, Check) or is_notification):
            found[op.path] = None if isinstance(op, Delete) else _text(op.path, op.data)
    return found


def _text(path: str, data: bytes | None) -> str:
    return "(no data)" if data is None else znode_text(path, data)
