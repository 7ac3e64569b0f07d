"""Asks several controllers at once for their cluster id and their quorum, to find out whether they belong together."""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import Final

import trio

from pykraft.client.metadata_log import FetchError, fetch
from pykraft.client.quorum import NodeClient, NodeRequestError, connected, describe_controllers, leaders_quorum
from pykraft.protocol.errors import ErrorCode
from pykraft.security.client import ClientSecurity
from pykraft.toolkit.log.diagnosis.split import ControllerView, has_kept_majority, leadership

RESPONSE_TIMEOUT_S: Final = 3.0
MAJORITY_POLLS_MAX: Final = 6
POLL_INTERVAL_S: Final = 0.5
"""The pause before each DescribeQuorum to a leader that has a rival. Idle voters fetch this often."""

_Question = Callable[[NodeClient, ControllerView], Awaitable[None]]


async def controller_views(addresses: Sequence[str], security: ClientSecurity | None) -> list[ControllerView]:
    """Return the view of each controller, with the leader of the largest quorum first.

    A controller that cannot be asked has the reason in `failure`, and is not asked again.
    """
    views = [ControllerView(address) for address in dict.fromkeys(addresses)]
    await _ask_each(views, _describe, security)
    views.sort(key=_rank, reverse=True)
    if known_id := next((view.cluster_id for view in views if view.cluster_id), None):
        await _ask_each([view for view in views if not view.cluster_id], partial(_try_cluster_id, known_id), security)
    if len({leadership(view.quorum) for view in views if view.quorum}) > 1:
        await _ask_each([view for view in views if view.quorum], _watch_majority, security)
    return sorted(views, key=_rank, reverse=True)


def _rank(view: ControllerView) -> tuple[int, ...]:
    size_and_epoch = (len(view.quorum.current_voters), view.quorum.leader_epoch) if view.quorum else ()
    return view.failure is None, view.has_majority, *size_and_epoch


async def _ask_each(views: Iterable[ControllerView], question: _Question, security: ClientSecurity | None) -> None:
    async def ask(view: ControllerView) -> None:
        try:
            async with connected(view.address, RESPONSE_TIMEOUT_S, security) as node:
                await question(node, view)
        except NodeRequestError as error:
            view.failure = str(error)

    async with trio.open_nursery() as nursery:
        for view in views:
            if view.failure is None:
                nursery.start_soon(ask, view)


async def _describe(node: NodeClient, view: ControllerView) -> None:
    view.quorum = await leaders_quorum(node)
    if (cluster := await describe_controllers(node)) is not None and not cluster.error_code:
        view.cluster_id = cluster.cluster_id


async def _try_cluster_id(cluster_id: str, node: NodeClient, view: ControllerView) -> None:
    """Send a Fetch with this cluster id, because a controller that has never had a leader rejects DescribeCluster."""
    try:
        await fetch(node, leader_epoch=0, offset=0, last_epoch=0, max_wait_ms=0, cluster_id=cluster_id)
    except FetchError as error:
        if error.error_code == ErrorCode.INCONSISTENT_CLUSTER_ID:
            view.rejected_cluster_id = cluster_id


async def _watch_majority(node: NodeClient, view: ControllerView) -> None:
    """Find out whether a majority still fetches from a leader, now that its rival is known to have been elected."""
    before = await leaders_quorum(node)
    if before is None or view.quorum is None or leadership(before) != leadership(view.quorum):
        return
    for _ in range(MAJORITY_POLLS_MAX):
        node.extend_deadline(POLL_INTERVAL_S + RESPONSE_TIMEOUT_S)
        await trio.sleep(POLL_INTERVAL_S)
        after = await leaders_quorum(node)
        view.has_majority = after is not None and has_kept_majority(before, after)
        if after is None or view.has_majority:
            return
