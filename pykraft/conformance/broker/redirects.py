"""Makes proxies act as voters, and moves the quorum's leadership among them."""

from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from pykraft.conformance.broker.cluster import OtherVoter
from pykraft.conformance.broker.feed import RESPONSE_DELAY_S, partition_of
from pykraft.conformance.broker.target import Broker, BrokerStage
from pykraft.conformance.case import recommended, require
from pykraft.faults.requests import request_rule
from pykraft.journal.request import Request
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_response import (
    FetchableTopicResponse,
    FetchResponseData,
    LeaderIdAndEpoch,
    NodeEndpoint,
)
from pykraft.protocol.messages.fetch_response import PartitionData as FetchedPartition
from pykraft.protocol.uuids import METADATA_TOPIC_ID

OTHER_LEADER: Final = 2
THIRD_LEADER: Final = 3
ADDRESSES_FROM: Final = 16
"""The first version of Fetch whose responses have NodeEndpoints. Source: FetchResponse.json."""
FETCHES: Final = 3
"""The number of Fetch requests that show that the broker has switched to a new quorum leader for good."""


def ignores_new_leader(_: Request, response: Any) -> None:
    """Remove CurrentLeader and NodeEndpoints from a Fetch redirect, to imitate a broker that ignores them."""
    partition = response.responses[0].partitions[0]
    if partition.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER:
        partition.current_leader, response.node_endpoints = LeaderIdAndEpoch(), []


def naming_leader(
    request: Request, error: ErrorCode, leader: LeaderIdAndEpoch, voters: Mapping[int, OtherVoter]
) -> FetchResponseData:
    """Build an empty Fetch response that names `leader`, with the voters' NodeEndpoints if the version has them."""
    partition = FetchedPartition(error_code=error, high_watermark=-1, current_leader=leader, records=b"")
    response = FetchResponseData(responses=[FetchableTopicResponse(topic_id=METADATA_TOPIC_ID, partitions=[partition])])
    if request.version >= ADDRESSES_FROM:
        response.node_endpoints = [NodeEndpoint(node_id, *voter.address) for node_id, voter in voters.items()]
    return response


async def registration_at_next_leader(broker: Broker) -> Request | None:
    """Move the quorum leadership while the broker starts, and return its registration at the new leader.

    Returns None if the broker sends no Fetch to the new leader, or does not register before it has metadata. Raises
    FailedError.
    """
    other, controller = await broker.cluster.other_voter(), broker.controller
    voters = f"{controller.node_id}@{controller.address},{OTHER_LEADER}@{other.address}"
    epoch = await controller.read(lambda image: image.epoch)
    always: dict[str, Any] = {"times": None, "delay_s": RESPONSE_DELAY_S}
    await broker.kill()
    # The log may have a voter set without the other voter. A broker that has fetched it forgets that voter's address.
    first_leader = LeaderIdAndEpoch(controller.node_id, epoch)
    empty = partial(naming_leader, error=ErrorCode.NONE, leader=first_leader, voters={})
    without_log = broker.on("Fetch", respond=empty, **always)
    async with broker.if_possible():
        await broker.restart(controller_quorum_voters=voters, log_dirs=broker.new_directory())
    if _is_stopped(broker):
        return None
    leader = LeaderIdAndEpoch(OTHER_LEADER, epoch + 1)
    respond = partial(naming_leader, leader=leader, voters={OTHER_LEADER: other})
    request_rule(other.rules, "Fetch", respond=partial(respond, error=ErrorCode.NONE), optional=True, **always)
    at_leader = request_rule(other.rules, "BrokerRegistration", error="REQUEST_TIMED_OUT", optional=True, **always)
    broker.on("Fetch", respond=partial(respond, error=ErrorCode.NOT_LEADER_OR_FOLLOWER), **always)
    without_log.remove()
    broker.on("BrokerRegistration", error="NOT_CONTROLLER", **always)
    where = f"at {other.address}, where node {OTHER_LEADER} leads"

    def fetch_in_new_epoch() -> Request | None:
        fetches = other.fetches()
        return next((each for each in fetches if partition_of(each).current_leader_epoch == leader.leader_epoch), None)

    async with broker.if_possible():
        await broker.until(fetch_in_new_epoch, f"a Fetch {where}")
    if _is_stopped(broker):
        return None
    registration = await broker.until(lambda: next(iter(at_leader.requests), None), f"a BrokerRegistration {where}")
    await broker.kill()  # The broker has stored a leader epoch that the controller is not in.
    return registration


def _is_stopped(broker: Broker) -> bool:
    return broker.stage is BrokerStage.STOPPED


async def expect_redirects(broker: Broker, *, are_configured: bool) -> None:
    """Move the quorum leadership three times. Raises FailedError unless the broker fetches from each new leader.

    Fetch responses carry the leaders' addresses in NodeEndpoints. With `are_configured`, the addresses are also in the
    broker's controller.quorum.voters.
    """
    voters = {node_id: await broker.cluster.other_voter() for node_id in (OTHER_LEADER, THIRD_LEADER)}
    listed = [f"{broker.controller.node_id}@{broker.controller.address}"]
    if are_configured:
        listed += [f"{node_id}@{voter.address}" for node_id, voter in voters.items()]
    await broker.restart(controller_quorum_voters=",".join(listed), log_dirs=broker.new_directory())
    await broker.serving()
    epoch = await broker.controller.read(lambda image: image.epoch)
    leader, error = LeaderIdAndEpoch(THIRD_LEADER, epoch + 1), ErrorCode.NOT_LEADER_OR_FOLLOWER

    def respond(node_id: int, request: Request) -> FetchResponseData:
        is_current = partition_of(request).current_leader_epoch == leader.leader_epoch
        as_leader = ErrorCode.NONE if is_current else ErrorCode.FENCED_LEADER_EPOCH
        return naming_leader(request, as_leader if node_id == leader.leader_id else error, leader, voters)

    async def check_redirect() -> None:
        voter = voters[leader.leader_id]

        def found() -> bool | None:
            epochs = [partition_of(fetch).current_leader_epoch for fetch in voter.fetches()]
            return epochs.count(leader.leader_epoch) >= FETCHES or None

        await broker.until(found, f"a Fetch at {voter.address}, where node {leader.leader_id} leads")

    always: dict[str, Any] = {"times": None, "delay_s": RESPONSE_DELAY_S}
    former = broker.on("Fetch", respond=partial(respond, broker.controller.node_id), **always)
    for node_id, voter in voters.items():
        request_rule(voter.rules, "Fetch", respond=partial(respond, node_id), optional=True, **always)
    await check_redirect()
    before = len(former.requests)
    leader = LeaderIdAndEpoch(OTHER_LEADER, epoch + 4)
    await check_redirect()
    if not are_configured:
        error = ErrorCode.FENCED_LEADER_EPOCH
    leader = LeaderIdAndEpoch(THIRD_LEADER, epoch + 5)
    await check_redirect()
    strays = len(former.requests) - before
    with recommended():
        require(not strays, "Fetch requests to a voter that no response has named", 0, strays)
    await broker.kill()  # The broker has stored a leader epoch that the controller is not in.
