"""Asks the controllers of a process for what is not in their logs: which of them leads, and how far others lag."""

import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple, Protocol

import trio

from pykraft.core.raft.requests import describe_quorum
from pykraft.errors import PykraftError
from pykraft.gate import KilledError
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.describe_quorum_response import DescribeQuorumResponseData, PartitionData
from pykraft.server.node import Node

log = logging.getLogger(__name__)


class UnansweredError(PykraftError):
    """No controller can answer a query of the UI. The message says why."""


class QueryRunner(Protocol):
    """Runs a query in a controller's event loop, from another thread. The query must not take the loop's time."""

    def __call__[T](self, query: Callable[[Node], Awaitable[T]], /) -> T: ...


class Source(NamedTuple):
    """Identifies a controller's log for as long as the log only grows: within one start and one leader epoch."""

    node_id: int
    start: int
    epoch: int
    directory: Path


class Lag(NamedTuple):
    """A sample of the dual-write lag: how many records ZooKeeper was behind the metadata log at `time_ms`."""

    time_ms: int
    records: int


class LiveState(NamedTuple):
    """A controller's live state. `quorum` is None unless it leads, and `lag` is None unless it has ZooKeeper."""

    source: Source
    address: str
    quorum: PartitionData | None
    lag: Lag | None


def query_runner(node: Node) -> QueryRunner:
    """Return a function with which other threads can query a node. Call this in the node's event loop."""
    token = trio.lowlevel.current_trio_token()

    def run[T](query: Callable[[Node], Awaitable[T]]) -> T:
        return trio.from_thread.run(query, node, trio_token=token)

    return run


def ask_leader[T](runners: Mapping[int, QueryRunner], query: Callable[[Node], Awaitable[T]]) -> T:
    """Run a query in the active controller, or in a follower if another process leads. Raises UnansweredError.

    `runners` has the controllers of this process by id, also those that are down.
    """
    roles = {}
    for node_id, run in [*runners.items()]:
        with suppress(UnansweredError):
            roles[node_id] = _answer(run, _role)
    if not roles:
        raise UnansweredError("No controller is up")
    node_id = max(roles, key=lambda each: roles[each][:2])
    is_active, _, leader_id = roles[node_id]
    if not is_active and (leader_id is None or leader_id in runners):
        raise UnansweredError("The quorum has no leader")
    answer: T = _answer(runners[node_id], query)
    return answer


def _answer(run: QueryRunner, query: Callable[[Node], Awaitable[Any]]) -> Any:
    try:
        return run(query)
    except KilledError, trio.Cancelled, trio.RunFinishedError:
        raise UnansweredError("The controller has ended") from None
    except Exception as error:  # No failure of the UI may stop a controller.
        log.debug("the UI cannot read the controller's state: %r", error)
        raise UnansweredError(str(error) or repr(error)) from None


async def _role(node: Node) -> tuple[bool, int, int | None]:
    return node.writer.is_active, node.services.quorum.epoch, node.services.quorum.leader_id


async def look(node: Node) -> LiveState:
    """Query a controller for its live state."""
    services, migration = node.services, node.migration
    response = await services.quorum.ask(describe_quorum(), 1, services.endpoint.name)
    assert isinstance(response, DescribeQuorumResponseData)
    quorum = response.topics[0].partitions[0]
    return LiveState(
        Source(services.config.node_id, id(node), services.quorum.epoch, services.log.directory),
        node.address,
        quorum if quorum.error_code == ErrorCode.NONE else None,
        None if migration is None else Lag(services.now_ms(), migration.metrics.zk_write_behind_lag),
    )
