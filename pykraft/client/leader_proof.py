"""Distinguishes a quorum's real leader from a deposed one that has not resigned yet, as in a network partition."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from pykraft.client.quorum import NodeRequestError, QuorumFacts, connected, describe_controllers, described_quorum
from pykraft.common.polling import async_poll
from pykraft.security.client import ClientSecurity

TIMEOUT_S: Final = 5.0
"""The timeout for a controller's response, and for a majority of voters to fetch, which they do twice a second."""


async def proven_leader(addresses: Sequence[str], security: ClientSecurity | None) -> str:
    """Return the quorum leader's address, once a majority of voters has fetched from it during this call.

    The fetches prove that no newer leader had been elected. All controllers are queried concurrently, so an unreachable
    controller does not delay the result. Raises NodeRequestError.
    """
    proven: list[str] = []
    contacted = set(addresses)

    async def prove(address: str) -> None:
        with suppress(NodeRequestError):
            if await _has_majority(address, security):
                proven.append(address)
                nursery.cancel_scope.cancel()

    async def prove_those_named_by(address: str) -> None:
        with suppress(NodeRequestError):
            async with connected(address, TIMEOUT_S, security) as node:
                named = await describe_controllers(node)
            for other in set(() if named is None else named.addresses) - contacted:
                contacted.add(other)
                nursery.start_soon(prove, other)

    async with trio.open_nursery() as nursery:
        for address in addresses:
            nursery.start_soon(prove, address)
            nursery.start_soon(prove_those_named_by, address)
    if not proven:
        raise NodeRequestError(
            "ZooKeeper names a later leader, and no majority of the voters fetches from the controller that says it"
            " leads, so it may have been replaced: name all voters, and check the network between them"
        )
    return proven[0]


async def _has_majority(address: str, security: ClientSecurity | None) -> bool:
    async with connected(address, 2 * TIMEOUT_S, security) as node:
        if (first := await described_quorum(node)) is None:
            return False
        is_decided = partial(_is_decided, first)
        last = await async_poll(partial(described_quorum, node), TIMEOUT_S, until=is_decided)
    return last is not None and last.leader_epoch == first.leader_epoch and is_decided(last)


def _is_decided(first: QuorumFacts, now: QuorumFacts | None) -> bool:
    """Return whether the leader check is over: the node has resigned, or a majority has fetched since `first`."""
    if now is None:
        return True
    fetched = {voter for voter, time_ms in now.last_fetch_ms.items() if time_ms > first.last_fetch_ms.get(voter, -1)}
    return len(fetched | {now.leader_id}) > len(now.voters) // 2
