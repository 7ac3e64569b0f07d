"""B-ISR: the AlterPartition requests of a partition leader, and when the leader acknowledges records."""

from __future__ import annotations

from typing import Any, Final

import trio

from pykraft.conformance.broker.cluster import PEER_ID
from pykraft.conformance.broker.mutants import assumes, gives_up, misreads
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.broker.topic import ALL, Topic
from pykraft.conformance.case import Group, Level, expect, on, require
from pykraft.image.model import TopicPartition
from pykraft.journal.request import Request
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.alter_partition_request import PartitionData
from pykraft.protocol.messages.alter_partition_response import AlterPartitionResponseData
from pykraft.protocol.messages.alter_partition_response import PartitionData as AlteredPartition
from pykraft.protocol.messages.alter_partition_response import TopicData as AlteredTopic

GROUP: Final = Group[Broker]("B-ISR", "ISR changes (AlterPartition)")

TOPIC_IDS_FROM: Final = 2
TOPICS: Final = 3
EPOCHS_FROM: Final = 3
"""The first versions of AlterPartition with topic ids and with broker epochs. Source: AlterPartitionRequest.json."""


def isr_of(request: Request) -> list[int]:
    """Return the sorted new ISR of a request for one partition."""
    partition = request.message.topics[0].partitions[0]
    return sorted([*partition.new_isr, *(each.broker_id for each in partition.new_isr_with_epochs)])


def response_to(request: Request, error: ErrorCode) -> AlterPartitionResponseData:
    """Build a response that accepts the requested ISR, or that has `error` for each partition."""

    def partition_response(requested: PartitionData) -> AlteredPartition:
        if error:
            return AlteredPartition(requested.partition_index, error)
        isr = [*requested.new_isr, *(each.broker_id for each in requested.new_isr_with_epochs)]
        return AlteredPartition(
            requested.partition_index, ErrorCode.NONE, request.message.broker_id, requested.leader_epoch, isr,
            partition_epoch=requested.partition_epoch + 1,
        )  # fmt: skip

    topics = [
        AlteredTopic(each.topic_name, each.topic_id, [partition_response(part) for part in each.partitions])
        for each in request.message.topics
    ]
    return AlterPartitionResponseData(topics=topics)


async def followed(broker: Broker) -> tuple[Topic, Request]:
    """Return a new topic that the broker leads with the peer in the ISR, and the latest request so far."""
    await broker.serving()
    await broker.cluster.peer()
    topic = await Topic.create(broker, PEER_ID)

    async def replicated() -> Request:
        # On a slow machine the peer may leave the ISR before its first Fetch, and acks=all then succeeds without it.
        latest = broker.requests.latest
        await topic.shown(leader_id=broker.id, isr_nodes=[broker.id, PEER_ID])
        await topic.accepts(acks=ALL)
        state = await broker.controller.read(lambda image: image.partition(topic.id, 0))
        isrs = [isr_of(each) for each in broker.requests.sent("AlterPartition", latest)]
        is_steady = state is not None and PEER_ID in state.isr and not isrs
        require(is_steady, "ISR", "no change while the follower fetches", isrs or [broker.id])
        return latest

    return topic, await broker.eventually(replicated)


async def catching_up(broker: Broker) -> tuple[Topic, Request]:
    """Create a topic that the broker leads, and let the peer begin to fetch it from outside the ISR.

    Returns the topic, and the latest request before the peer began to fetch.
    """
    await broker.serving()
    peer = await broker.cluster.peer()
    peer.replica_fetcher.is_enabled = False
    await broker.cluster.fence_peer()
    topic = await Topic.create(broker, PEER_ID)
    await topic.shown(leader_id=broker.id, isr_nodes=[broker.id])
    await topic.accepts()
    latest = broker.requests.latest
    await broker.cluster.unfence_peer()
    peer.replica_fetcher.is_enabled = True
    return topic, latest


@GROUP.case(
    "B-ISR-01", Level.MUST, "the leader sends AlterPartition to add a caught-up follower to the ISR",
    rule="When a follower has caught up, the partition leader must ask to add it to the ISR with an AlterPartition "
    "that has its BrokerEpoch, the partition's current epochs, and from v3 on the broker epoch of each member.",
    apis="Metadata v10+, Produce v3-12",
    source="AlterPartitionManagerTest.testBasicWithBrokerEpoch; Partition.maybeExpandIsr",
    mutant=on("AlterPartition", change_request={"broker_epoch": 0}), symptom="brokerEpoch",
)  # fmt: skip
async def joins(broker: Broker) -> None:
    request = await expect_isr_expansion(broker)
    if request.version >= EPOCHS_FROM:
        epochs = await broker.controller.read(lambda image: {each.id: each.epoch for each in image.brokers.values()})
        isr = request.message.topics[0].partitions[0].new_isr_with_epochs
        named = {each.broker_id: each.broker_epoch for each in isr}
        require(named == epochs, "brokerEpoch of ISR member", epochs, named)


async def expect_isr_expansion(broker: Broker) -> Request:
    """Return the AlterPartition request that adds the peer to the ISR. Raises FailedError unless the peer joins."""
    topic, latest = await catching_up(broker)
    request = await broker.next("AlterPartition", latest)
    expect(request.message, broker_epoch=broker.epoch)
    if request.version >= TOPIC_IDS_FROM:
        expect(request.message.topics[0], topic_id=topic.id)
    expect(request.message.topics[0].partitions[0], leader_epoch=0, partition_epoch=0)
    require(isr_of(request) == [broker.id, PEER_ID], "new ISR of AlterPartition", [broker.id, PEER_ID], isr_of(request))
    await topic.shown(isr_nodes=[broker.id, PEER_ID])
    return request


@GROUP.case(
    "B-ISR-02", Level.MUST, "the leader sends AlterPartition to remove a lagging follower from the ISR",
    rule="When a follower lags for replica.lag.time.max.ms, the partition leader must ask to remove it from the ISR, "
    "and afterwards acknowledge acks=all without it.",
    apis="Metadata v10+, Produce v3-12",
    source="Partition.maybeShrinkIsr",
    mutant=on("AlterPartition", drop=True), symptom="expected AlterPartition",
)  # fmt: skip
async def leaves(broker: Broker) -> None:
    topic, latest = await followed(broker)
    (await broker.cluster.peer()).replica_fetcher.is_enabled = False
    await topic.accepts()  # Without this record the follower is caught up.
    request = await broker.next("AlterPartition", latest)
    require(isr_of(request) == [broker.id], "new ISR of AlterPartition", [broker.id], isr_of(request))
    await topic.shown(isr_nodes=[broker.id])
    await topic.accepts(acks=ALL)


@GROUP.case(
    "B-ISR-03", Level.MUST, "acks=all waits for a lagging follower until the controller confirms the ISR shrink",
    rule="Until the controller has accepted the removal of a follower from the ISR, the partition leader must not "
    "acknowledge an acks=all record that this follower lacks.",
    apis="Metadata v10+, Produce v3-12",
    source="Partition.maybeIncrementLeaderHW; KIP-497",
    mutant=assumes("AlterPartition", lambda request: response_to(request, ErrorCode.NONE)),
    symptom="expected 7 REQUEST_TIMED_OUT",
)  # fmt: skip
async def shrink_in_flight(broker: Broker) -> None:
    topic, latest = await followed(broker)
    held = broker.on("AlterPartition", hold=True, times=None)
    (await broker.cluster.peer()).replica_fetcher.is_enabled = False
    await topic.accepts()
    await broker.next("AlterPartition", latest)
    await not_acknowledged(topic)
    held.remove()
    await topic.accepts(acks=ALL)


@GROUP.case(
    "B-ISR-04", Level.MUST, "acks=all waits for a joining follower as soon as the ISR expansion is requested",
    rule="As soon as the partition leader has asked to add a follower to the ISR, it must not acknowledge an acks=all "
    "record that this follower lacks, because the controller may already have made it electable.",
    apis="Metadata v10+, Produce v3-12",
    source="Partition.maybeIncrementLeaderHW; KIP-497",
    mutant=assumes("AlterPartition", lambda request: response_to(request, ErrorCode.INELIGIBLE_REPLICA)),
    symptom="expected 7 REQUEST_TIMED_OUT",
)  # fmt: skip
async def expansion_in_flight(broker: Broker) -> None:
    held = broker.on("AlterPartition", hold=True, times=None)
    topic, latest = await catching_up(broker)
    await broker.next("AlterPartition", latest)
    (await broker.cluster.peer()).replica_fetcher.is_enabled = False
    # For replica.lag.time.max.ms, the leader waits for a follower that was caught up in any case.
    await trio.sleep(2 * broker.settings.quiet_s)
    await not_acknowledged(topic)
    held.remove()
    await topic.accepts(acks=ALL)


async def not_acknowledged(topic: Topic) -> None:
    """Raises FailedError when the broker acknowledges an acks=all record that the follower does not have."""
    timeout_ms = int(topic.broker.settings.quiet_s * 1000)
    expect(await topic.produce(acks=ALL, timeout_ms=timeout_ms), error_code=ErrorCode.REQUEST_TIMED_OUT)


async def retries_expansion(broker: Broker, **fault: Any) -> None:
    """Apply a fault to the first AlterPartition. Raises FailedError unless a retry adds the peer to the ISR."""
    rejected = broker.on("AlterPartition", **fault)
    topic, _ = await catching_up(broker)
    await broker.next("AlterPartition", await broker.fired(rejected))
    await topic.shown(isr_nodes=[broker.id, PEER_ID])


@GROUP.case(
    "B-ISR-06", Level.MUST, "the leader retries AlterPartition after NOT_CONTROLLER",
    rule="A partition leader must send an AlterPartition again after NOT_CONTROLLER.",
    apis="Metadata v10+, Produce v3-12",
    source="NodeToControllerRequestThread.handleResponse",
    mutant=gives_up("AlterPartition", "NOT_CONTROLLER"), symptom="expected AlterPartition",
)  # fmt: skip
async def not_controller(broker: Broker) -> None:
    await retries_expansion(broker, error="NOT_CONTROLLER")


@GROUP.case(
    "B-ISR-07", Level.SHOULD, "the leader retries AlterPartition after STALE_BROKER_EPOCH",
    rule="A partition leader should send an AlterPartition again after a top-level STALE_BROKER_EPOCH.",
    apis="Metadata v10+, Produce v3-12",
    source="AlterPartitionManagerTest.testStaleBrokerEpoch",
    mutant=gives_up("AlterPartition", "STALE_BROKER_EPOCH"), symptom="expected AlterPartition",
)  # fmt: skip
async def stale_epoch(broker: Broker) -> None:
    await retries_expansion(broker, error="STALE_BROKER_EPOCH")


@GROUP.case(
    "B-ISR-08", Level.MUST, "the leader retries an ISR expansion after INELIGIBLE_REPLICA",
    rule="After INELIGIBLE_REPLICA, a partition leader must ask again to add the follower to the ISR while that "
    "follower stays caught up.",
    apis="Metadata v10+, Produce v3-12",
    source="Partition.handleAlterPartitionError; KIP-841",
    mutant=gives_up("AlterPartition", "INELIGIBLE_REPLICA"), symptom="expected AlterPartition",
)  # fmt: skip
async def ineligible(broker: Broker) -> None:
    await retries_expansion(broker, respond=lambda request: response_to(request, ErrorCode.INELIGIBLE_REPLICA))


@GROUP.case(
    "B-ISR-09", Level.SHOULD, "the leader does not retry AlterPartition after NEW_LEADER_ELECTED",
    rule="After NEW_LEADER_ELECTED, a partition leader should send no further AlterPartition for the partition, and "
    "wait for the change in the metadata log.",
    apis="Metadata v10+, Produce v3-12",
    source="Partition.handleAlterPartitionError",
    mutant=on("AlterPartition", change={"topics": {"partitions": {"error_code": "INELIGIBLE_REPLICA"}}}),
    symptom="got a retry",
)  # fmt: skip
async def another_leader(broker: Broker) -> None:
    rejected = broker.on("AlterPartition", respond=lambda request: response_to(request, ErrorCode.NEW_LEADER_ELECTED))
    await catching_up(broker)
    latest = await broker.fired(rejected)
    await trio.sleep(3 * broker.settings.quiet_s)
    require(
        not broker.requests.sent("AlterPartition", latest),
        "requests after NEW_LEADER_ELECTED",
        "no further AlterPartition",
        "a retry",
    )


def _one_topic(request: Request) -> None:
    del request.message.topics[1:]


@GROUP.case(
    "B-ISR-10", Level.KAFKA, "ISR changes during an in-flight AlterPartition are batched into the next request",
    rule="Kafka's broker has one AlterPartition in flight at a time, and sends all ISR changes that came up meanwhile "
    "in the next request.",
    apis="Metadata v10+, Produce v3-12",
    source="AlterPartitionManagerTest.testOneInFlight",
    mutant=on("AlterPartition", change_request=_one_topic), symptom="two requests at most",
)  # fmt: skip
async def together(broker: Broker) -> None:
    topics = [(await followed(broker))[0] for _ in range(TOPICS)]
    latest = broker.requests.latest
    held = broker.on("AlterPartition", hold=True)
    (await broker.cluster.peer()).replica_fetcher.is_enabled = False
    for topic in topics:
        await topic.accepts()
    await broker.next("AlterPartition", latest)
    await trio.sleep(2 * broker.settings.quiet_s)  # Every partition notices the lag.
    held.release()
    for topic in topics:
        await topic.shown(isr_nodes=[broker.id])
    named = [len(each.message.topics) for each in broker.requests.sent("AlterPartition", latest)]
    require(len(named) <= 2, "AlterPartition requests", "two requests at most", f"{len(named)}, with {named} topics")


@GROUP.case(
    "B-ISR-11", Level.SHOULD, "the leader does not try to add a fenced broker to the ISR",
    rule="A partition leader should not ask to add a follower to the ISR while the metadata log says that this broker "
    "is fenced, even if it has caught up.",
    apis="Metadata v10+, Produce v3-12",
    source="Partition.isReplicaIsrEligible; KIP-841",
    mutant=misreads("BrokerRegistrationChangeRecord", fenced=-1), symptom="expected no AlterPartition",
)  # fmt: skip
async def fenced(broker: Broker) -> None:
    topic, _ = await followed(broker)
    peer = await broker.cluster.peer()
    await broker.cluster.fence_peer()
    await topic.shown(isr_nodes=[broker.id])
    latest = broker.requests.latest
    offset = await topic.accepts()
    log = peer.replicas.partitions[TopicPartition(topic.id, 0)].log
    await broker.until(lambda: True if log.end_offset > offset else None, "replication to the fenced broker")
    await trio.sleep(broker.settings.quiet_s)
    requested = [isr_of(each) for each in broker.requests.sent("AlterPartition", latest)]
    require(not requested, "AlterPartition requests", "no AlterPartition", f"requests for the ISRs {requested}")
