"""B-LDR: controller failover, to a leader with a higher epoch."""

from functools import partial
from typing import Any, Final
from uuid import uuid4

import trio

from pykraft.conformance.broker.cluster import PEER_ID
from pykraft.conformance.broker.feed import NO_LIMIT, Feed, fetches_in, partition_of
from pykraft.conformance.broker.mutants import gives_up
from pykraft.conformance.broker.redirects import OTHER_LEADER, expect_redirects, ignores_new_leader, naming_leader
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.broker.topic import Topic, served
from pykraft.conformance.case import Group, Level, expect, on, require
from pykraft.journal.request import Request
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_request import FetchPartition
from pykraft.protocol.messages.fetch_response import EpochEndOffset, LeaderIdAndEpoch
from pykraft.protocol.messages.fetch_response import PartitionData as FetchedPartition
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.topic_record import TopicRecord

GROUP: Final = Group[Broker]("B-LDR", "controller failover")

OUTAGE_QUIET_PERIODS: Final = 10
"""How long the controller stays down, in multiples of `Settings.quiet_s`. By default it outlasts a broker's session."""


@GROUP.case(
    "B-LDR-01",
    Level.MUST,
    "the broker follows the controller into a higher epoch without registering again",
    rule="When the controller continues in a higher epoch, a broker must fetch in that epoch, and keep its BrokerEpoch "
    "without registering again.",
    apis="Metadata v10+",
    source="RaftControllerNodeProvider.getControllerInfo; KafkaRaftClient.maybeHandleCommonResponse",
    mutant=gives_up("Fetch", ""),
    symptom="a Fetch of epoch",
)
async def next_epoch(broker: Broker) -> None:
    await broker.serving()
    epoch, latest = broker.epoch, broker.requests.latest
    for elections in (1, 2):
        await broker.retried("BrokerHeartbeat", error="NOT_CONTROLLER")  # The controller resigns before it stops.
        away = broker.on("Fetch", close=True, times=None)
        epochs = [await broker.fail_over() for _ in range(elections)]
        away.remove()
        await fetches_in(broker, epochs[-1])
        await (await Topic.create(broker)).shown(leader_id=broker.id)
        await broker.heartbeats(2)
        again = broker.requests.sent("BrokerRegistration", latest)
        require(not again, "requests after the failover", "no new BrokerRegistration", "a BrokerRegistration")
    for heartbeat in broker.requests.sent("BrokerHeartbeat", latest):
        expect(heartbeat.message, broker_epoch=epoch, want_fence=False)


def _trusts_stale_leader(_: Request, response: Any) -> None:
    for partition in (each for topic in response.responses for each in topic.partitions):
        if partition.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER:
            partition.current_leader = LeaderIdAndEpoch(OTHER_LEADER, partition.current_leader.leader_epoch + 2)


@GROUP.case(
    "B-LDR-02",
    Level.MUST,
    "the broker ignores a CurrentLeader with a stale epoch",
    rule="A broker must ignore a CurrentLeader whose epoch is lower than the one it knows, and keep fetching in the "
    "known epoch.",
    apis="Metadata v10+",
    source="KafkaRaftClient.maybeHandleCommonResponse",
    mutant=on("Fetch", change=_trusts_stale_leader),
    symptom="currentLeaderEpoch",
)
async def earlier_leader(broker: Broker) -> None:
    feed, other = await Feed.of_serving(broker), await broker.cluster.other_voter()
    epoch = await feed.fail_over()
    stale = (OTHER_LEADER, epoch - 1), (broker.controller.node_id, epoch - 1), (OTHER_LEADER, 0), (-1, epoch - 1)
    for error in (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.NONE):
        for leader in stale:
            respond = partial(
                naming_leader, error=error, leader=LeaderIdAndEpoch(*leader), voters={OTHER_LEADER: other}
            )
            expect(partition_of(await broker.retried("Fetch", respond=respond)), current_leader_epoch=epoch)
        await feed.position()  # A valid response keeps the broker's fetch timeout from expiring.
    require(not other.fetches(), "Fetch requests to the former leader", 0, len(other.fetches()))
    feed.is_frozen = False
    await (await Topic.create(broker)).shown(leader_id=broker.id)


def _ignores_divergence(_: Request, response: Any) -> None:
    response.responses[0].partitions[0].diverging_epoch = EpochEndOffset()


@GROUP.case(
    "B-LDR-04",
    Level.MUST,
    "the broker truncates its log at the DivergingEpoch, and never applies those records",
    rule="When a Fetch response has a DivergingEpoch, a broker must truncate its metadata log to that end offset, or "
    "to the end of that epoch in its own log if this is lower. It must fetch from there, and not apply the truncated "
    "records.",
    apis="Metadata v10+",
    source="KafkaRaftClientTest.testFollowerLogReconciliation",
    mutant=on("Fetch", change=_ignores_divergence),
    symptom="fetchOffset",
)
async def lost_records(broker: Broker) -> None:
    async def diverge(end_offset: int, expected_offset: int) -> None:
        def change(requested: FetchPartition, response: FetchedPartition) -> None:
            if requested.fetch_offset == before:
                response.diverging_epoch = EpochEndOffset(epoch, end_offset)

        async def check() -> None:
            expect(await feed.position(), fetch_offset=expected_offset, last_fetched_epoch=epoch)

        before = (await feed.position()).fetch_offset
        feed.change = change
        await broker.eventually(check)
        feed.change = None

    feed = await Feed.of_serving(broker)
    feed.commit_limit = 0
    epoch = await broker.controller.read(lambda image: image.epoch)
    kept, lost = await Topic.create(broker), Topic(broker, Topic.new_name(), uuid4().bytes)
    lost_offset = await feed.inject(TopicRecord(lost.name, lost.id))
    await feed.inject(PartitionRecord(partition_id=0, topic_id=lost.id, replicas=[PEER_ID], isr=[PEER_ID], leader=-1))
    later_epoch = await broker.fail_over()
    await Topic.create(broker)
    await broker.has_read()
    feed.is_frozen = True
    await diverge((await feed.position()).fetch_offset + 10, feed.start_of(later_epoch))
    await diverge(lost_offset, lost_offset)
    feed.withdraw_injected()
    await lost.expect_unknown()
    feed.is_frozen, feed.commit_limit = False, NO_LIMIT
    for topic in kept, await Topic.create(broker):
        await topic.shown(leader_id=broker.id)
    await lost.expect_unknown()


@GROUP.case(
    "B-LDR-03",
    Level.MUST,
    "the broker serves Produce and Fetch while the controller is down, and reconnects",
    rule="While no controller can be reached, a broker must keep serving Produce and Fetch, and must resume its "
    "heartbeats and metadata fetches afterwards.",
    apis="Fetch v9-12, Metadata v10+, Produce v3-12",
    source="BrokerLifecycleManager.scheduleNextCommunicationAfterFailure; KIP-500",
    mutant=gives_up("BrokerHeartbeat", ""),
    symptom="expected BrokerHeartbeat",
)
async def no_controller(broker: Broker) -> None:
    async def keeps_serving(quiet_periods: int) -> None:
        for _ in range(quiet_periods):
            await trio.sleep(broker.settings.quiet_s)
            broker.client.reconnect()
            for partition in partitions:
                await partition.expect_serving()

    async def resumes() -> None:
        await broker.heartbeats(2)
        await (await Topic.create(broker)).shown(leader_id=broker.id)

    partitions = await served(broker)
    away = [broker.on(api, close=True, times=None) for api in ("ApiVersions", "BrokerHeartbeat", "Fetch")]
    await keeps_serving(1)
    for rule in away:
        rule.remove()
    await resumes()
    await broker.controller.kill()
    try:
        await keeps_serving(OUTAGE_QUIET_PERIODS)
    finally:
        with trio.CancelScope(shield=True):
            await broker.controller.start()
    await resumes()


@GROUP.case(
    "B-LDR-05",
    Level.MUST,
    "the broker follows NodeEndpoints to a leader outside controller.quorum.voters",
    rule="When a Fetch response names a leader that is not in controller.quorum.voters, a broker must fetch from the "
    "address in NodeEndpoints. It should then fetch from no other.",
    source="KafkaRaftClient.handleFetchResponse; KIP-853",
    since="3.9",
    mutant=on("Fetch", change=ignores_new_leader),
    symptom="where node 3 leads",
)
async def address_of_leader(broker: Broker) -> None:
    await expect_redirects(broker, are_configured=False)
