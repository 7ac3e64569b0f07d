"""Queries a running controller for live state that is not in its log: the lag of the quorum and of ZooKeeper."""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple, TypeAlias

import trio

from pykraft.common import real_time
from pykraft.controller.errors import ApiError
from pykraft.image.model import ZkMigrationState
from pykraft.migration.operations import ZkOperation
from pykraft.migration.znode_secrets import znode_text
from pykraft.migration_tools import zk_survey as survey
from pykraft.migration_tools.status import ZooKeeperFacts
from pykraft.migration_tools.zk_comparison import missing_operations
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.describe_quorum_response import DescribeQuorumResponseData, PartitionData
from pykraft.raft.requests import describe_quorum
from pykraft.server.migration.session import Migration
from pykraft.server.node import Node
from pykraft.server.scheduler import Scheduling
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.ops import get_data_many
from pykraft.zookeeper.port import Check, Create, DataResult, Delete
from pykraft.zookeeper.znodes import ZnodeError

INTERVAL_S: Final = 1.0
IDLE_S: Final = 5.0
"""How long after the last page view the controller's full state is still polled.

After that, only ZooKeeper's lag behind the metadata log is polled.
"""
ZOOKEEPER_SHARE: Final = 0.1
"""The largest share of time spent on reading ZooKeeper, which takes seconds for a large cluster."""
ZOOKEEPER_TIMEOUT_S: Final = 10.0
ASK_TIMEOUT_S: Final = 2.0
LAGS_KEPT_MAX: Final = 600
COMPARED_MAX: Final = 100
"""The most differing znodes that are shown next to the values from the metadata log."""


class Znode(NamedTuple):
    """A znode that differs from the metadata log: its stored and its expected data.

    None means that the znode is absent.
    """

    path: str
    stored: str | None
    wanted: str | None


class ZooKeeperView(NamedTuple):
    """The result of comparing ZooKeeper with the metadata log, for the migration page.

    `differences` is the total count. `znodes` has the first few znodes that need a write. `explanations` describes the
    first few other differences, such as a value in the log that a broker cannot parse.
    """

    facts: ZooKeeperFacts | None = None
    differences: int = 0
    znodes: Sequence[Znode] = ()
    problem: str = ""
    explanations: Sequence[str] = ()


class Lag(NamedTuple):
    """A sample of the dual-write lag: how many records ZooKeeper was behind the metadata log at `time_ms`."""

    time_ms: int
    records: int


class LiveState(NamedTuple):
    """A controller's live state.

    `quorum` is None if the controller is not the leader. `zookeeper` is None unless a migration is being viewed.
    """

    quorum: PartitionData | None = None
    zookeeper: ZooKeeperView | None = None
    lags: Sequence[Lag] = ()


StateQuery: TypeAlias = Callable[[Node], Awaitable[LiveState]]
QueryRunner: TypeAlias = Callable[[StateQuery], LiveState | None]
"""Runs a query in the controller's event loop, from another thread. Returns None if the controller is unavailable."""


def query_runner(node: Node) -> Callable[[StateQuery], LiveState]:
    """Return a function with which other threads can query a node. Call this in the node's event loop."""
    token = trio.lowlevel.current_trio_token()
    return lambda look: trio.from_thread.run(look, node, trio_token=token)


class Watch:
    """Polls a running controller's live state for the UI."""

    def __init__(self, ask: QueryRunner) -> None:
        self._ask = ask
        self.version = 0
        self._present: LiveState | None = None
        self._lags: deque[Lag] = deque(maxlen=LAGS_KEPT_MAX)
        self._shown_s = float("-inf")
        self._zookeeper_due_s = 0.0

    def present(self) -> LiveState | None:
        """Return the controller's state from the latest poll, or None if the full state is not being polled yet.

        Each call starts or extends the polling of the full state for IDLE_S.
        """
        self._shown_s = real_time.monotonic()
        return self._present

    def read(self, on_more: Callable[[], None]) -> None:
        """Poll the controller's live state until the controller exits."""
        with suppress(EOFError, OSError):
            while True:
                real_time.sleep(INTERVAL_S)
                self._look(on_more)

    def _look(self, on_more: Callable[[], None]) -> None:
        begun_s = real_time.monotonic()
        is_shown = begun_s - self._shown_s < IDLE_S
        reads_zookeeper = is_shown and begun_s >= self._zookeeper_due_s
        state = self._ask(partial(look, is_shown=is_shown, reads_zookeeper=reads_zookeeper))
        if state is None:
            return
        if reads_zookeeper:
            ended_s = real_time.monotonic()
            self._zookeeper_due_s = ended_s + (ended_s - begun_s) / ZOOKEEPER_SHARE
        self._lags += state.lags
        if not is_shown:
            self._present = None
            return
        zookeeper = state.zookeeper or (self._present and self._present.zookeeper)
        self._present = state._replace(lags=tuple(self._lags), zookeeper=zookeeper)
        self.version += 1
        on_more()


async def look(node: Node, *, is_shown: bool, reads_zookeeper: bool) -> LiveState:
    """Query a controller for its live state, such as how far ZooKeeper lags behind during a migration.

    The quorum is described only if `is_shown` is set. The znodes are compared with the log only if `reads_zookeeper` is
    set.
    """
    migration = node.migration
    lags = [] if migration is None else [Lag(node.services.now_ms(), migration.metrics.zk_write_behind_lag)]
    quorum = await _quorum(node) if is_shown else None
    zookeeper = None if migration is None or not reads_zookeeper else await _zookeeper(node, migration)
    return LiveState(quorum, zookeeper, lags)


async def _quorum(node: Node) -> PartitionData | None:
    response = await node.services.quorum.ask(describe_quorum(), 1, node.services.endpoint.name)
    assert isinstance(response, DescribeQuorumResponseData)
    partition = response.topics[0].partitions[0]
    return partition if partition.error_code == ErrorCode.NONE else None


async def _zookeeper(node: Node, migration: Migration) -> ZooKeeperView:
    try:
        with trio.fail_after(ZOOKEEPER_TIMEOUT_S):
            return await _compared(node, migration)
    except trio.TooSlowError:
        return ZooKeeperView(problem=f"ZooKeeper did not respond within {ZOOKEEPER_TIMEOUT_S:.0f} s.")
    except (ZooKeeperError, ZnodeError) as error:
        return ZooKeeperView(problem=f"ZooKeeper cannot be read: {error}")
    except ApiError as error:
        return ZooKeeperView(problem=f"Only the active controller writes to ZooKeeper: {error}")


async def _compared(node: Node, migration: Migration) -> ZooKeeperView:
    port, writer = migration.port, node.writer
    state = await writer.read(lambda image: image.zk_migration_state)
    before_copy = state is ZkMigrationState.PRE_MIGRATION
    facts = await survey.zookeeper_facts(port, before_copy=before_copy, ask_timeout_s=ASK_TIMEOUT_S)
    if state is not ZkMigrationState.MIGRATION:
        return ZooKeeperView(facts)
    operations = await missing_operations(
        port, partial(writer.read, scheduling=Scheduling.THREAD), migration.passwords, 0
    )
    wanted = _wanted(operations)
    stored = await get_data_many(port, [*wanted])
    znodes = [
        Znode(path, _text(path, each.data) if isinstance(each, DataResult) else None, text)
        for (path, text), each in zip(wanted.items(), stored, strict=True)
    ]
    explanations = [f"{each.subject}: {each.problem}" for each in operations if each.problem]
    return ZooKeeperView(facts, len(operations), znodes, explanations=explanations[:COMPARED_MAX])


def _wanted(operations: Sequence[ZkOperation]) -> dict[str, str | None]:
    """Map each znode path to the data that `operations` would write there, or to None for a deletion.

    At most COMPARED_MAX znodes are included. Change notification znodes are skipped.
    """
    found: dict[str, str | None] = {}
    for operation in operations[:COMPARED_MAX]:
        for op in operation.ops:
            if isinstance(op, Check) or (isinstance(op, Create) and op.sequential):  # a notification for brokers
                continue
            if len(found) < COMPARED_MAX:
                found[op.path] = None if isinstance(op, Delete) else _text(op.path, op.data)
    return found


def _text(path: str, data: bytes | None) -> str:
    return "(no data)" if data is None else znode_text(path, data)
