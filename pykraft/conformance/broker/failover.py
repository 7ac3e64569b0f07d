"""B-LDR: controller failover, to a leader with a higher epoch."""

from __future__ import annotations

from typing import Any, Final

import trio

from pykraft.conformance.broker.metadata_fetches import (
    OTHER_LEADER,
    expect_redirect,
    ignores_new_leader,
    not_committed,
    partition_of,
)
from pykraft.conformance.broker.mutants import gives_up
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, expect, on, require
from pykraft.journal.request import Request
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_response import EpochEndOffset, LeaderIdAndEpoch

GROUP: Final = Group[Broker]("B-LDR", "controller failover")


@GROUP.case(
    "B-LDR-01", Level.MUST, "the broker follows the controller into a higher epoch without registering again",
    rule="When the controller continues in a higher epoch, a broker must fetch in that epoch, and keep its BrokerEpoch "
    "without registering again.",
    apis="Metadata v10+",
    source="RaftControllerNodeProvider.getControllerInfo; KafkaRaftClient.maybeHandleCommonResponse",
    mutant=gives_up("Fetch", ""), symptom="a Fetch of epoch",
)  # fmt: skip
async def next_epoch(broker: Broker) -> None:
    await broker.serving()
    epoch, latest = broker.epoch, broker.requests.latest
    before = await broker.controller.read(lambda image: image.epoch)
    await broker.controller.restart()
    after = await broker.controller.read(lambda image: image.epoch)

    def fetches() -> bool | None:
        requested = [topic for each in broker.requests.sent("Fetch", latest) for topic in each.message.topics]
        return True if any(each.partitions[0].current_leader_epoch > before for each in requested) else None

    await broker.until(fetches, f"a Fetch of epoch {after}")
    expect((await broker.next("BrokerHeartbeat", broker.requests.latest)).message, broker_epoch=epoch, want_fence=False)
    require(
        not broker.requests.sent("BrokerRegistration", latest),
        "requests after the failover",
        "no new BrokerRegistration",
        "a BrokerRegistration",
    )
    await (await Topic.create(broker)).shown(leader_id=broker.id)


def _trusts_stale_leader(_: Request, response: Any) -> None:
    for partition in (each for topic in response.responses for each in topic.partitions):
        if partition.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER:
            partition.current_leader = LeaderIdAndEpoch(OTHER_LEADER, partition.current_leader.leader_epoch + 2)


@GROUP.case(
    "B-LDR-02", Level.MUST, "the broker ignores a CurrentLeader with a stale epoch",
    rule="A broker must ignore a CurrentLeader whose epoch is lower than the one it knows, and keep fetching in the "
    "known epoch.",
    apis="Metadata v10+",
    source="KafkaRaftClient.maybeHandleCommonResponse",
    mutant=on("Fetch", change=_trusts_stale_leader), symptom="currentLeaderEpoch",
)  # fmt: skip
async def earlier_leader(broker: Broker) -> None:
    def change(_: Request, response: Any) -> None:
        partition = response.responses[0].partitions[0]
        partition.error_code, partition.records = ErrorCode.NOT_LEADER_OR_FOLLOWER, b""
        partition.current_leader = LeaderIdAndEpoch(OTHER_LEADER, partition.current_leader.leader_epoch - 1)

    await broker.serving()
    epoch = await broker.controller.read(lambda image: image.epoch)
    following = await broker.next("Fetch", await broker.fired(broker.on("Fetch", change=change)))
    expect(partition_of(following), current_leader_epoch=epoch)
    await (await Topic.create(broker)).shown(leader_id=broker.id)


def _ignores_divergence(_: Request, response: Any) -> None:
    response.responses[0].partitions[0].diverging_epoch = EpochEndOffset()


@GROUP.case(
    "B-LDR-04", Level.MUST, "the broker truncates its log at the DivergingEpoch, and never applies those records",
    rule="When a Fetch response has a DivergingEpoch, a broker must truncate its metadata log to that end offset, or "
    "to the end of that epoch in its own log if this is lower. It must fetch from there, and not apply the truncated "
    "records.",
    apis="Metadata v10+",
    source="KafkaRaftClientTest.testFollowerLogReconciliation",
    mutant=on("Fetch", change=_ignores_divergence), symptom="fetchOffset",
)  # fmt: skip
async def lost_records(broker: Broker) -> None:
    def change(_: Request, response: Any) -> None:
        partition = response.responses[0].partitions[0]
        partition.high_watermark, partition.records = committed, b""
        partition.diverging_epoch = EpochEndOffset(partition.current_leader.leader_epoch, committed)

    await broker.serving()
    topic, committed, rule = await not_committed(broker)
    following = await broker.next("Fetch", await broker.fired(broker.on("Fetch", change=change)))
    expect(partition_of(following), fetch_offset=committed)
    expect(await topic.metadata(), error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    rule.remove()
    await topic.shown(leader_id=broker.id)


@GROUP.case(
    "B-LDR-03", Level.MUST, "the broker serves Produce and Fetch while the controller is down, and reconnects",
    rule="While no controller can be reached, a broker must keep serving Produce and Fetch, and must resume its "
    "heartbeats and metadata fetches afterwards.",
    apis="Fetch v9-12, Metadata v10+, Produce v3-12",
    source="BrokerLifecycleManager.scheduleNextCommunicationAfterFailure; KIP-500",
    mutant=gives_up("BrokerHeartbeat", ""), symptom="expected BrokerHeartbeat",
)  # fmt: skip
async def no_controller(broker: Broker) -> None:
    await broker.serving()
    topic = await Topic.create(broker)
    await topic.accepts()
    away = [broker.on(api, close=True, times=None) for api in ("ApiVersions", "BrokerHeartbeat", "Fetch")]
    for _ in range(3):
        await trio.sleep(broker.settings.quiet_s)
        await topic.has(await topic.accepts(b"meanwhile"), b"meanwhile")
    for rule in away:
        rule.remove()
    await broker.next("BrokerHeartbeat", broker.requests.latest)
    await (await Topic.create(broker)).shown(leader_id=broker.id)


@GROUP.case(
    "B-LDR-05", Level.MUST, "the broker follows NodeEndpoints to a leader outside controller.quorum.voters",
    rule="When a Fetch response names a leader that is not in controller.quorum.voters, a broker must fetch from the "
    "address in NodeEndpoints.",
    source="KafkaRaftClient.handleFetchResponse; KIP-853", since="3.9",
    mutant=on("Fetch", change=ignores_new_leader), symptom="where node 2 leads",
)  # fmt: skip
async def address_of_leader(broker: Broker) -> None:
    await broker.restart(log_dirs=broker.new_directory())
    await expect_redirect(broker, *await broker.cluster.second_address())
