"""Restores a restarted broker's leadership of the partitions for which it is the preferred replica.

Without this, a rolling restart concentrates leaderships on a few brokers until the next automatic rebalance, or
permanently with auto.leader.rebalance.enable=false.
"""

from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from functools import partial
from typing import Final

import msgspec

from pykraft.client.quorum import NodeRequestError, connected_to_leader
from pykraft.common.polling import async_poll
from pykraft.common.wording import some
from pykraft.protocol.errors import ErrorCode, error_name
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData, TopicPartitions
from pykraft.protocol.messages.elect_leaders_response import ElectLeadersResponseData
from pykraft.security.client import ClientSecurity
from pykraft.toolkit.migration.log_history.leaders_log import CONTROLLER_TIMEOUT_S, LeadersLog
from pykraft.toolkit.migration.orchestrator.coordination.znodes import LastChange
from pykraft.toolkit.migration.orchestrator.observation.partitions import Partition, partitions_in_log
from pykraft.zookeeper.errors import RequestFailedError
from pykraft.zookeeper.ops import get_data, make_path
from pykraft.zookeeper.port import Delete, ZooKeeperPort

ELECTION_ZNODE: Final = "/admin/preferred_replica_election"
ELECTIONS_PER_REQUEST_MAX: Final = 2_000
"""The maximum number of partitions per election request. They fit into a znode even with the longest topic names."""
RESTORE_TIMEOUT_S: Final = 60.0
POLL_INTERVAL_S: Final = 0.25

type Read = Callable[[], Awaitable[list[Partition]]]

_HARMLESS: Final = (ErrorCode.NONE, ErrorCode.ELECTION_NOT_NEEDED, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)


def led_by_others(partitions: Iterable[Partition], broker_id: int, except_for: Collection[str] = ()) -> list[Partition]:
    """Return the partitions whose preferred replica is this broker and whose leader is not."""
    skipped = set(except_for)
    return [
        each
        for each in partitions
        if each.replicas and each.replicas[0] == broker_id != each.leader and str(each) not in skipped
    ]


async def restore_in_kraft(
    controllers: Sequence[str], security: ClientSecurity | None, log: LeadersLog, last: LastChange
) -> str | None:
    """Restore a restarted broker's preferred leaderships with ElectLeaders.

    Return the reason for a failure, or None.
    """

    async def read() -> list[Partition]:
        return partitions_in_log((await log.read())[1], {})

    try:
        return await _restore(read, partial(_elect_in_kraft, controllers, security), last)
    except NodeRequestError as error:
        return str(error)


async def restore_in_zookeeper(port: ZooKeeperPort, read: Read, last: LastChange) -> str | None:
    """Restore a restarted broker's preferred leaderships through ZooKeeper.

    Return the reason for a failure, or None. Raises ZooKeeperError if the connection fails.
    """
    try:
        problem = await _restore(read, partial(_elect_in_zookeeper, port), last)
        if problem is not None and (found := await get_data(port, ELECTION_ZNODE)) is not None:
            await port.multi([Delete(ELECTION_ZNODE, found.stat.version)])  # Or a later controller would act on it.
    except RequestFailedError as error:
        return str(error)
    return problem


async def _restore(read: Read, elect: Callable[[Sequence[Partition]], Awaitable[None]], last: LastChange) -> str | None:
    async def attempt() -> list[Partition]:
        if left := led_by_others(await read(), last.node_id, last.not_led or ()):
            await elect(left)
        return left

    left = await async_poll(attempt, RESTORE_TIMEOUT_S, until=lambda left: not left, interval_s=POLL_INTERVAL_S)
    return f"{some(left)} after {RESTORE_TIMEOUT_S:g} s" if left else None


async def _elect_in_kraft(
    controllers: Sequence[str], security: ClientSecurity | None, partitions: Sequence[Partition]
) -> None:
    """Request preferred leader elections from the active KRaft controller.

    Only the first ELECTIONS_PER_REQUEST_MAX partitions are sent. Raises NodeRequestError.
    """
    topics: dict[str, list[int]] = {}
    for each in partitions[:ELECTIONS_PER_REQUEST_MAX]:
        topics.setdefault(each.topic, []).append(each.number)
    request = ElectLeadersRequestData(topic_partitions=[TopicPartitions(*each) for each in topics.items()])
    async with connected_to_leader(controllers, CONTROLLER_TIMEOUT_S, security) as (node, _):
        response = await node.ask(request, ElectLeadersResponseData)
    codes = [each.error_code for topic in response.replica_election_results for each in topic.partition_result]
    if code := next((code for code in (response.error_code, *codes) if code not in _HARMLESS), None):
        raise NodeRequestError(f"{node.address} rejects ElectLeaders with {error_name(code)}")


async def _elect_in_zookeeper(port: ZooKeeperPort, partitions: Sequence[Partition]) -> None:
    """Request a preferred leader election through ZooKeeper, unless one is in progress. Raises ZooKeeperError."""
    if await get_data(port, ELECTION_ZNODE) is None:
        named = [{"topic": each.topic, "partition": each.number} for each in partitions[:ELECTIONS_PER_REQUEST_MAX]]
        await make_path(port, ELECTION_ZNODE, msgspec.json.encode({"version": 1, "partitions": named}))
