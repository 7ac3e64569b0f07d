"""B-ISR: the AlterPartition requests of a partition leader, and when the leader acknowledges records."""

import math
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final

import trio

from pykraft.conformance.broker.cluster import PEER_ID, SECOND_PEER_ID
from pykraft.conformance.broker.feed import RESPONSE_DELAY_S
from pykraft.conformance.broker.mutants import assumes, gives_up, misreads
from pykraft.conformance.broker.needed_settings import LAG_LIMIT
from pykraft.conformance.broker.target import RETRIES, Broker, BrokerStage
from pykraft.conformance.broker.topic import ALL, PRODUCE_VERSIONS, Topic, elect, produced, served, split
from pykraft.conformance.case import FailedError, Group, Level, expect, if_possible, on, require, setting_up
from pykraft.conformance.wire import WireConnection
from pykraft.core.image.model import TopicPartition
from pykraft.journal.request import Request
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.alter_partition_request import PartitionData
from pykraft.protocol.messages.alter_partition_response import AlterPartitionResponseData
from pykraft.protocol.messages.alter_partition_response import PartitionData as AlteredPartition
from pykraft.protocol.messages.alter_partition_response import TopicData as AlteredTopic
from pykraft.protocol.messages.produce_response import PartitionProduceResponse
from pykraft.testing.controllers.async_handle import AsyncRule

GROUP: Final = Group[Broker]("B-ISR", "ISR changes (AlterPartition)")

WAITING_PRODUCER_MS: Final = 60_000
EPOCHS_FROM: Final = 3
"""The first version of AlterPartition with the broker epochs of ISR members. Source: AlterPartitionRequest.json."""


def isr_of(proposal: PartitionData) -> list[int]:
    """Return the sorted new ISR of a partition in a request."""
    return sorted([*proposal.new_isr, *(member.broker_id for member in proposal.new_isr_with_epochs)])


def proposals(partition: Topic, after: Request) -> list[PartitionData]:
    """Return the entries for a partition in the broker's AlterPartition requests."""
    requests = partition.broker.requests.sent("AlterPartition", after)
    return [entry for request in requests for entry in partition.altered_in(request)]


async def proposal(partition: Topic, after: Request) -> PartitionData:
    """Wait for the broker to propose an ISR for the partition, and return that AlterPartition entry.

    Only requests later than `after` count. Raises FailedError.
    """
    return (
        await partition.broker.until(lambda: proposals(partition, after) or None, f"AlterPartition for {partition}")
    )[0]


async def in_sync(partitions: Sequence[Topic], *, without: Collection[int] = ()) -> None:
    """Wait until Metadata shows an ISR of all replicas except those in `without`. Raises FailedError."""
    for partition in partitions:
        await partition.shown(isr_nodes=sorted({*(await partition.state()).replicas}.difference(without)))


def response_to(request: Request, error: ErrorCode) -> AlterPartitionResponseData:
    """Build a response that accepts the requested ISR, or that has `error` for each partition."""

    def partition_response(requested: PartitionData) -> AlteredPartition:
        if error:
            return AlteredPartition(requested.partition_index, error)
        isr = [*requested.new_isr, *(each.broker_id for each in requested.new_isr_with_epochs)]
        return AlteredPartition(
            requested.partition_index,
            ErrorCode.NONE,
            request.message.broker_id,
            requested.leader_epoch,
            isr,
            partition_epoch=requested.partition_epoch + 1,
        )

    topics = [
        AlteredTopic(each.topic_name, each.topic_id, [partition_response(part) for part in each.partitions])
        for each in request.message.topics
    ]
    return AlterPartitionResponseData(topics=topics)


def freeze_isrs(broker: Broker) -> None:
    """Fail the broker's ISR changes until the case ends, with an error after which Kafka's broker retries them."""
    respond = partial(response_to, error=ErrorCode.UNKNOWN_SERVER_ERROR)
    broker.on("AlterPartition", respond=respond, delay_s=RESPONSE_DELAY_S, times=None)


async def followed(broker: Broker) -> list[Topic]:
    """Create and return partitions that the broker leads, with one or both peer brokers as in-sync followers."""
    partitions = await served(broker, [PEER_ID], [SECOND_PEER_ID, PEER_ID])

    async def replicated() -> None:
        # On a slow machine a peer may leave the ISR before its first Fetch, and acks=all then succeeds without it.
        latest = broker.requests.latest
        await in_sync(partitions)
        for partition in partitions:
            await partition.accepts(acks=ALL)
            state = await partition.state()
            is_steady = len(state.isr) == len(state.replicas) and not proposals(partition, latest)
            require(is_steady, "ISR", "no change while the followers fetch", list(state.isr))

    await broker.eventually(replicated)
    return partitions


async def lagging(partitions: Sequence[Topic]) -> Request:
    """Make the peer broker's replicas fall behind.

    Returns the controller's last recorded request before this call. Pass it as `after` to find later requests.
    """
    broker = partitions[0].broker
    latest = broker.requests.latest
    broker.cluster.replicate(is_enabled=False)
    for partition in partitions:
        await partition.accepts()  # Without this record the follower is caught up.
    return latest


async def remove_peer(partitions: Sequence[Topic]) -> None:
    """Fence the follower broker PEER_ID and stop its replication, so that it leaves the partitions' ISRs.

    A record is then written to each partition. The follower stays out of the ISRs until `catch_up` is called.
    """
    cluster = partitions[0].broker.cluster
    cluster.replicate(is_enabled=False)
    await cluster.fence_peer()
    await in_sync(partitions, without=[PEER_ID])
    for partition in partitions:
        await partition.accepts(acks=ALL)


async def catch_up(broker: Broker) -> Request:
    """Unfence the peer broker and resume its replication.

    Returns the controller's last recorded request before this call. Pass it as `after` to find later requests.
    """
    latest = broker.requests.latest
    await broker.cluster.unfence_peer()
    broker.cluster.replicate(is_enabled=True)
    return latest


async def out_of_sync(broker: Broker) -> list[Topic]:
    """Return new partitions that the broker leads, with the peer outside the ISR until `catch_up`."""
    await broker.serving()
    await broker.cluster.peer()
    broker.cluster.replicate(is_enabled=False)
    await broker.cluster.fence_peer()
    return await served(broker, [PEER_ID], [PEER_ID, SECOND_PEER_ID])


@GROUP.case(
    "B-ISR-01",
    Level.MUST,
    "the leader sends AlterPartition to add a caught-up follower to the ISR",
    rule="When a follower has caught up, the partition leader must ask to add it to the ISR with an AlterPartition "
    "that has its BrokerEpoch, the partition's current epochs, and from v3 on the current broker epoch of each member.",
    apis="Metadata v10+, Produce v3-12",
    source="AlterPartitionManagerTest.testBasicWithBrokerEpoch; Partition.maybeExpandIsr",
    mutant=on("AlterPartition", change_request={"broker_epoch": 0}),
    symptom="brokerEpoch",
)
async def joins(broker: Broker) -> None:
    partitions = await out_of_sync(broker)
    await _expect_expansion(partitions)
    with if_possible("a change of the leader"):
        await elect(split(partitions)[1], PEER_ID)  # The leader epochs and the partition epochs now differ.
    for partition in partitions:
        await partition.reassign(sorted((await partition.state()).replicas))  # The broker is the peer's successor.
    await remove_peer(partitions)
    await _expect_expansion(partitions)

    await remove_peer(partitions)
    await broker.cluster.restart_peer()
    await _expect_expansion(partitions)


async def _expect_expansion(partitions: Sequence[Topic]) -> None:
    broker = partitions[0].broker
    states = [await partition.state() for partition in partitions]
    epochs = await broker.controller.read(lambda image: {known.id: known.epoch for known in image.brokers.values()})
    latest = await catch_up(broker)
    request = await broker.next("AlterPartition", latest)
    expect(request.message, broker_epoch=broker.epoch)
    for partition, state in zip(partitions, states, strict=True):
        entry = await proposal(partition, latest)
        expect(entry, leader_epoch=state.leader_epoch, partition_epoch=state.partition_epoch)
        _expect_isr(entry, state.replicas)
        if request.version >= EPOCHS_FROM:
            named = {member.broker_id: member.broker_epoch for member in entry.new_isr_with_epochs}
            wanted = {replica: epochs[replica] for replica in state.replicas}
            require(named == wanted, "brokerEpoch of ISR member", wanted, named)
    await in_sync(partitions)


def _expect_isr(entry: PartitionData, members: Collection[int]) -> None:
    require(isr_of(entry) == sorted(members), "new ISR of AlterPartition", sorted(members), isr_of(entry))


@GROUP.case(
    "B-ISR-02",
    Level.MUST,
    "the leader sends AlterPartition to remove a lagging follower from the ISR",
    rule="When a follower lags for replica.lag.time.max.ms, the partition leader must ask to remove it from the ISR, "
    "and afterwards acknowledge acks=all without it.",
    apis="Fetch v9-12, Metadata v10+, Produce v3-12",
    source="Partition.maybeShrinkIsr",
    mutant=on("AlterPartition", drop=True),
    symptom="expected AlterPartition",
)
async def leaves(broker: Broker) -> None:
    partitions = await followed(broker)
    latest = await lagging(partitions)
    async with _waiting_producers(partitions) as responses:
        for partition in partitions:
            with broker.depending_on(LAG_LIMIT.key):
                entry = await proposal(partition, latest)
            _expect_isr(entry, {*(await partition.state()).replicas} - {PEER_ID})
        await in_sync(partitions, without=[PEER_ID])
        await broker.until(lambda: len(responses) == len(partitions) or None, "responses to the waiting producers")
    for response in responses:
        expect(response, error_code=ErrorCode.NONE)
    for partition in partitions:
        await partition.expect_produce(ErrorCode.NONE)
    await catch_up(broker)
    with if_possible("followers that have joined the ISR again"):
        await in_sync(partitions)
    # Now both followers lag. The peer fetches one partition without progress, and has never fetched another.
    for peer_id in (PEER_ID, SECOND_PEER_ID):
        broker.cluster.replicate(peer_id, is_enabled=False)
    partitions.append(await Topic.create(broker, PEER_ID))
    offsets = [await partition.accepts() for partition in partitions]

    async def fetch_in_vain() -> None:
        await partitions[0].fetch(offsets[0], replica_id=PEER_ID)
        expect(await partitions[0].partition(), isr_nodes=[broker.id])

    await partitions[0].accepts()
    with broker.depending_on(LAG_LIMIT.key):
        await broker.eventually(fetch_in_vain)
        await in_sync(partitions[1:], without=[PEER_ID, SECOND_PEER_ID])
    for partition in partitions[1:]:
        await partition.accepts(acks=ALL)


@GROUP.case(
    "B-ISR-03",
    Level.MUST,
    "acks=all waits for a lagging follower until the controller confirms the ISR shrink",
    rule="Until the controller has accepted the removal of a follower from the ISR, the partition leader must not "
    "acknowledge an acks=all record that this follower lacks.",
    apis="Metadata v10+, Produce v3-12",
    source="Partition.maybeIncrementLeaderHW; KIP-497",
    mutant=assumes("AlterPartition", lambda request: response_to(request, ErrorCode.NONE)),
    symptom="expected 7 REQUEST_TIMED_OUT",
)
async def shrink_in_flight(broker: Broker) -> None:
    partitions = await followed(broker)
    held = broker.on("AlterPartition", hold=True, close=True, times=None)
    latest = await lagging(partitions)
    async with _not_acknowledged(partitions):
        with broker.depending_on(LAG_LIMIT.key):
            await broker.next("AlterPartition", latest)
        rule = await _stays_undecided(partitions, held, ErrorCode.OPERATION_NOT_ATTEMPTED)
    await _acknowledged_after(rule, partitions)


@GROUP.case(
    "B-ISR-04",
    Level.MUST,
    "acks=all waits for a joining follower as soon as the ISR expansion is requested",
    rule="As soon as the partition leader has asked to add a follower to the ISR, it must not acknowledge an acks=all "
    "record that this follower lacks, because the controller may already have made it electable.",
    apis="Produce v3-12",
    source="Partition.maybeIncrementLeaderHW; KIP-497",
    mutant=assumes("AlterPartition", lambda request: response_to(request, ErrorCode.INELIGIBLE_REPLICA)),
    symptom="expected 7 REQUEST_TIMED_OUT",
)
async def expansion_in_flight(broker: Broker) -> None:
    def is_joining(partition: Topic) -> bool:
        # On a slow machine, a request may instead drop the second peer from an ISR, or add it again.
        return any(PEER_ID in isr_of(entry) for entry in proposals(partition, latest))

    partitions = await out_of_sync(broker)
    # A leader has one request in flight. After an error for the whole request, the next one has all partitions.
    gathering = broker.on("AlterPartition", error="REQUEST_TIMED_OUT", delay_s=RESPONSE_DELAY_S, times=None)
    held = broker.on("AlterPartition", hold=True, close=True, times=None)
    latest = await catch_up(broker)
    await broker.until(lambda: any(map(is_joining, partitions)) or None, "AlterPartition that adds the follower")
    await trio.sleep(broker.settings.quiet_s / 4)
    gathering.remove()
    broker.cluster.replicate(is_enabled=False)
    joining = list(filter(is_joining, partitions))
    async with _not_acknowledged(joining):
        # For replica.lag.time.max.ms, the leader waits for a follower that was caught up in any case.
        await trio.sleep(2 * broker.settings.quiet_s)
        rule = await _stays_undecided(joining, held)
    await _acknowledged_after(rule, joining)


@asynccontextmanager
async def _waiting_producers(partitions: Sequence[Topic]) -> AsyncIterator[list[PartitionProduceResponse]]:
    """Send an acks=all record to each partition, and yield a list that gets the responses during the block."""
    responses: list[PartitionProduceResponse] = []

    async def produce(partition: Topic, connection: WireConnection) -> None:
        request = partition.produce_request(acks=ALL, timeout_ms=WAITING_PRODUCER_MS)
        version = partition.broker.client.version(request, *PRODUCE_VERSIONS)
        responses.append(produced(await connection.send(request, version, math.inf)))

    async with trio.open_nursery() as nursery:
        for partition in partitions:
            nursery.start_soon(produce, partition, await partition.broker.client.connect())
        yield responses
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def _not_acknowledged(partitions: Sequence[Topic]) -> AsyncIterator[None]:
    """Raises FailedError if the broker acknowledges a new acks=all record before the block ends."""
    async with _waiting_producers(partitions) as responses:
        yield
    for response in responses:
        expect(response, error_code=ErrorCode.REQUEST_TIMED_OUT)


async def _stays_undecided(partitions: Sequence[Topic], rule: AsyncRule, *rejections: ErrorCode) -> AsyncRule:
    """Check that the broker acknowledges no acks=all write while its AlterPartition requests keep failing.

    For each error to try, the fault `rule` is replaced by one that returns that error. Returns the last rule.
    """
    broker = partitions[0].broker
    for error in (ErrorCode.UNKNOWN_SERVER_ERROR, *rejections, ErrorCode.INVALID_UPDATE_VERSION):
        async with _not_acknowledged(partitions):
            await trio.sleep(broker.settings.quiet_s / 3)
        respond = partial(response_to, error=error)
        former, rule = rule, broker.on("AlterPartition", respond=respond, delay_s=RESPONSE_DELAY_S, times=None)
        former.remove()
    async with _not_acknowledged(partitions):
        await trio.sleep(broker.settings.quiet_s / 2)
    return rule


async def _acknowledged_after(rule: AsyncRule, partitions: Sequence[Topic]) -> None:
    rule.remove()
    await partitions[0].broker.cluster.fence_peer()
    for partition in partitions:  # After INVALID_UPDATE_VERSION the leader waits for a new partition epoch.
        await partition.reassign((await partition.state()).replicas[::-1])
    for partition in partitions:
        await partition.accepts(acks=ALL)


async def retries_expansion(broker: Broker, **fault: Any) -> None:
    """Check that the broker retries an ISR expansion until it succeeds. Raises FailedError.

    `fault` is injected into the first few AlterPartition requests.
    """
    partitions = await out_of_sync(broker)
    rejected = broker.on("AlterPartition", times=2 * RETRIES, **fault)
    await catch_up(broker)
    await broker.next("AlterPartition", await broker.fired(rejected))
    await broker.fired(rejected, 2 * RETRIES)
    await in_sync(partitions)


@GROUP.case(
    "B-ISR-06",
    Level.MUST,
    "the leader retries AlterPartition after NOT_CONTROLLER",
    rule="A partition leader must send an AlterPartition again after NOT_CONTROLLER.",
    apis="Metadata v10+, Produce v3-12",
    source="NodeToControllerRequestThread.handleResponse",
    mutant=gives_up("AlterPartition", "NOT_CONTROLLER"),
    symptom="expected AlterPartition",
)
async def not_controller(broker: Broker) -> None:
    partitions = await out_of_sync(broker)
    rejected = broker.on("AlterPartition", error="NOT_CONTROLLER", times=RETRIES)
    await catch_up(broker)
    first = await broker.fired(rejected)
    broker.cluster.replicate(is_enabled=False)  # A Fetch of the follower would cause a new request, not a retry.
    await broker.next("AlterPartition", first)
    await broker.next("AlterPartition", await broker.fired(rejected, RETRIES))
    await catch_up(broker)
    await in_sync(partitions)
    broker.on("AlterPartition", error="NOT_CONTROLLER")
    broker.on("AlterPartition", respond=partial(response_to, error=ErrorCode.NOT_CONTROLLER))
    latest = await lagging(partitions)
    async with broker.if_possible(f"a shrinking ISR, which needs a short {LAG_LIMIT.key}"):
        await broker.next("AlterPartition", latest)
    if broker.stage is BrokerStage.SERVING:
        with broker.depending_on(LAG_LIMIT.key):
            await in_sync(partitions, without=[PEER_ID])


@GROUP.case(
    "B-ISR-07",
    Level.SHOULD,
    "the leader retries AlterPartition after STALE_BROKER_EPOCH",
    rule="A partition leader should send an AlterPartition again after a top-level STALE_BROKER_EPOCH.",
    apis="Metadata v10+, Produce v3-12",
    source="AlterPartitionManagerTest.testStaleBrokerEpoch",
    mutant=gives_up("AlterPartition", "STALE_BROKER_EPOCH"),
    symptom="expected AlterPartition",
)
async def stale_epoch(broker: Broker) -> None:
    await retries_expansion(broker, error="STALE_BROKER_EPOCH")


@GROUP.case(
    "B-ISR-08",
    Level.MUST,
    "the leader retries an ISR expansion after INELIGIBLE_REPLICA",
    rule="After INELIGIBLE_REPLICA, a partition leader must ask again to add the follower to the ISR while that "
    "follower stays caught up.",
    apis="Metadata v10+, Produce v3-12",
    source="Partition.handleAlterPartitionError; KIP-841",
    mutant=gives_up("AlterPartition", "INELIGIBLE_REPLICA"),
    symptom="expected AlterPartition",
)
async def ineligible(broker: Broker) -> None:
    await retries_expansion(broker, respond=lambda request: response_to(request, ErrorCode.INELIGIBLE_REPLICA))


@GROUP.case(
    "B-ISR-09",
    Level.SHOULD,
    "the leader does not retry AlterPartition after NEW_LEADER_ELECTED",
    rule="After NEW_LEADER_ELECTED, a partition leader should send no further AlterPartition for the partition, and "
    "wait for the change in the metadata log.",
    apis="Produce v3-12",
    source="Partition.handleAlterPartitionError",
    mutant=on("AlterPartition", change={"topics": {"partitions": {"error_code": "INELIGIBLE_REPLICA"}}}),
    symptom="got a retry",
)
async def another_leader(broker: Broker) -> None:
    partitions = await out_of_sync(broker)
    rejected = broker.on("AlterPartition", respond=partial(response_to, error=ErrorCode.NEW_LEADER_ELECTED), times=None)
    latest = await catch_up(broker)
    await broker.fired(rejected)
    await trio.sleep(3 * broker.settings.quiet_s)
    is_retried = any(len(proposals(partition, latest)) > 1 for partition in partitions)
    require(not is_retried, "requests after NEW_LEADER_ELECTED", "no further AlterPartition", "a retry")


def _one_topic(request: Request) -> None:
    del request.message.topics[1:]


@GROUP.case(
    "B-ISR-10",
    Level.KAFKA,
    "ISR changes during an in-flight AlterPartition are batched into the next request",
    rule="Kafka's broker has one AlterPartition in flight at a time, and sends all ISR changes that came up meanwhile "
    "in the next request.",
    apis="Metadata v10+, Produce v3-12",
    source="AlterPartitionManagerTest.testOneInFlight",
    mutant=on("AlterPartition", change_request=_one_topic),
    symptom="two requests at most",
)
async def together(broker: Broker) -> None:
    partitions = [*await followed(broker), *await followed(broker)]
    held = broker.on("AlterPartition", hold=True)
    latest = await lagging(partitions)
    with broker.depending_on(LAG_LIMIT.key):
        await broker.next("AlterPartition", latest)
        await trio.sleep(2 * broker.settings.quiet_s)  # Every partition notices the lag.
        held.release()
        await in_sync(partitions, without=[PEER_ID])
    named = [len(each.message.topics) for each in broker.requests.sent("AlterPartition", latest)]
    require(len(named) <= 2, "AlterPartition requests", "two requests at most", f"{len(named)}, with {named} topics")


@GROUP.case(
    "B-ISR-11",
    Level.SHOULD,
    "the leader does not try to add a fenced broker to the ISR",
    rule="A partition leader should not ask to add a follower to the ISR while the metadata log says that this broker "
    "is fenced, even if it has caught up.",
    apis="Metadata v10+, Produce v3-12",
    source="Partition.isReplicaIsrEligible; KIP-841",
    mutant=misreads("BrokerRegistrationChangeRecord", fenced=-1),
    symptom="expected no AlterPartition",
)
async def fenced(broker: Broker) -> None:
    topic, *_ = await followed(broker)
    with setting_up("replicating to a fenced broker"):
        peer = await broker.cluster.peer()
        await broker.cluster.fence_peer()
        await topic.shown(isr_nodes=[broker.id])
        latest, fenced_in = broker.requests.latest, (await topic.state()).partition_epoch
        offset = await topic.accepts()
        log = peer.replicas.partitions[TopicPartition(topic.id, 0)].log
        await broker.until(lambda: True if log.end_offset > offset else None, "replication to the fenced broker")
    await trio.sleep(broker.settings.quiet_s)
    # On a slow machine, a change that the leader proposed before the fencing can arrive this late.
    current = (entry for entry in proposals(topic, latest) if entry.partition_epoch >= fenced_in)
    if (first := next(current, None)) is not None:
        raise FailedError("no AlterPartition", f"a request for the ISR {isr_of(first)}", "AlterPartition requests")
