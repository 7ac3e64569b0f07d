"""B-FET: how a broker reads the metadata log."""

from __future__ import annotations

from typing import Any, Final

import trio

from pykraft.common.address import HostPort
from pykraft.conformance.broker.mutants import gives_up
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, expect, on, require
from pykraft.journal.journal import Journal
from pykraft.journal.request import Request
from pykraft.log.batch import encode_batch, read_header
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_request import FetchPartition
from pykraft.protocol.messages.fetch_response import LeaderIdAndEpoch, NodeEndpoint
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.uuids import METADATA_TOPIC_ID
from pykraft.testing.async_handle import AsyncRule

GROUP: Final = Group[Broker]("B-FET", "Fetch of the metadata log")

TOPIC_IDS_FROM: Final = 13
ADDRESSES_FROM: Final = 16
"""The first version of Fetch whose responses have NodeEndpoints. Source: FetchResponse.json."""
WAIT_MS_MAX: Final = 5_000
CUT_BYTES: Final = 5
FIRST_AFTER_API_VERSIONS: Final = 2
OTHER_LEADER: Final = 2
"""The node id that a modified response names as the leader."""


@GROUP.case(
    "B-FET-01", Level.MUST, "Fetch has the ClusterId and requests only the metadata partition, by topic id",
    rule="A broker must fetch the metadata log with Fetch v13 or above, with its ClusterId, only partition 0 of the "
    "metadata topic, whose id is AAAAAAAAAAAAAAAAAAAAAQ, and a MaxWaitMs of at most 5 seconds.",
    source="KafkaRaftClient.buildFetchRequest",
    mutant=on("Fetch", change_request={"cluster_id": "another"}), symptom="clusterId",
)  # fmt: skip
async def first(broker: Broker) -> None:
    await broker.running()
    fetch = await broker.next("Fetch")
    expect(fetch.message, cluster_id=broker.controller.cluster_id)
    require(fetch.version >= TOPIC_IDS_FROM, "version of Fetch", f"a version from {TOPIC_IDS_FROM} on", fetch.version)
    require(
        fetch.message.max_wait_ms <= WAIT_MS_MAX,
        "FetchRequest.maxWaitMs",
        f"at most {WAIT_MS_MAX}",
        fetch.message.max_wait_ms,
    )
    requested = [(topic.topic_id, part.partition) for topic in fetch.message.topics for part in topic.partitions]
    require(requested == [(METADATA_TOPIC_ID, 0)], "FetchRequest.topics", "partition 0 of topic id 1", requested)


@GROUP.case(
    "B-FET-03", Level.MUST, "Fetch has the offset after the broker's last record, and its epoch as LastFetchedEpoch",
    rule="A broker must fetch from the offset after its last metadata record, with the leader epoch of that record as "
    "LastFetchedEpoch.",
    source="KafkaRaftClient.buildFetchRequest",
    mutant=on("Fetch", change_request={"topics": {"partitions": {"last_fetched_epoch": 0}}}),
    symptom="lastFetchedEpoch",
)  # fmt: skip
async def fetch_position(broker: Broker) -> None:
    await broker.serving()
    await Topic.create(broker)
    offset, epoch = await broker.controller.read(lambda image: (image.offset, image.epoch))

    await broker.has_read(offset)
    expect(partition_of(broker.requests.sent("Fetch")[-1]), last_fetched_epoch=epoch)


@GROUP.case(
    "B-FET-04", Level.MUST, "the broker applies no record until the high watermark has passed it",
    rule="A broker must not apply metadata records at or above the HighWatermark, and must apply them once the "
    "HighWatermark has passed them.",
    apis="Metadata v10+",
    source="KafkaRaftClientTest.testHandleCommitCallbackFiresAfterFollowerHighWatermarkAdvances",
    mutant=on("Fetch", change={"responses": {"partitions": {"high_watermark": 2**40}}}),
    symptom="expected 3 UNKNOWN_TOPIC",
)  # fmt: skip
async def uncommitted(broker: Broker) -> None:
    await broker.serving()
    topic, _, rule = await not_committed(broker)
    rule.remove()
    await topic.shown(leader_id=broker.id)


async def not_committed(broker: Broker) -> tuple[Topic, int, AsyncRule]:
    """Create a topic whose records the broker fetches, and hold the high watermark below these records.

    Returns the topic, the held high watermark, and the rule that holds it until the rule is removed. Raises FailedError
    when clients see the topic.
    """
    seen: list[int] = []

    def hold_back(_: Request, response: Any) -> None:
        for partition in (each for topic in response.responses for each in topic.partitions):
            seen.append(partition.high_watermark)
            partition.high_watermark = seen[0]  # A high watermark never decreases.

    rule = broker.on("Fetch", times=None, change=hold_back)
    await broker.fired(rule)
    topic = await Topic.create(broker)
    await broker.has_read(await broker.controller.read(lambda image: image.offset))
    await trio.sleep(broker.settings.quiet_s)
    expect(await topic.metadata(), error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    return topic, seen[0], rule


def _trusts_any_epoch(request: Request, response: Any) -> None:
    """Mutate the broker so that it takes a response of any leader epoch for a response of its own epoch."""
    partition = response.responses[0].partitions[0]
    epoch = max(partition.current_leader.leader_epoch, partition_of(request).current_leader_epoch)
    partition.current_leader = LeaderIdAndEpoch(partition.current_leader.leader_id, epoch)


def ignores_new_leader(_: Request, response: Any) -> None:
    """Mutate the broker so that it ignores CurrentLeader and NodeEndpoints."""
    partition = response.responses[0].partitions[0]
    if partition.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER:
        partition.current_leader, response.node_endpoints = LeaderIdAndEpoch(), []


async def expect_redirect(broker: Broker, address: HostPort, journal: Journal) -> None:
    """Respond to each Fetch with a new leader of the next epoch at `address`.

    Raises FailedError unless the broker sends a Fetch to that address.
    """

    def change(request: Request, response: Any) -> None:
        partition = response.responses[0].partitions[0]
        partition.error_code, partition.records = ErrorCode.NOT_LEADER_OR_FOLLOWER, b""
        partition.current_leader = LeaderIdAndEpoch(OTHER_LEADER, partition.current_leader.leader_epoch + 1)
        if request.version >= ADDRESSES_FROM:
            response.node_endpoints = [NodeEndpoint(OTHER_LEADER, address.host, address.port)]

    def requested() -> bool | None:
        return any(each.api == "Fetch" for each in journal) or None

    await broker.serving()
    await broker.fired(broker.on("Fetch", change=change, times=None))  # A slow broker may time out on one response.
    await broker.until(requested, f"a Fetch at {address}, where node {OTHER_LEADER} leads")
    await broker.kill()  # The broker has stored a leader epoch that the controller is not in.


@GROUP.case(
    "B-FET-09", Level.MUST, "the broker discards the records of a Fetch response with a stale leader epoch",
    rule="A broker must discard the records of a Fetch response whose leader epoch is lower than the one it knows, and "
    "fetch the same offset again.",
    apis="Metadata v10+",
    source="KafkaRaftClient.maybeHandleCommonResponse",
    mutant=on("Fetch", change=_trusts_any_epoch), symptom="fetchOffset",
)  # fmt: skip
async def earlier_epoch(broker: Broker) -> None:
    altered: list[Request] = []

    def change(request: Request, response: Any) -> None:
        partition = response.responses[0].partitions[0]
        if partition.records and not altered:
            altered.append(request)
            leader = partition.current_leader
            partition.current_leader = LeaderIdAndEpoch(leader.leader_id, leader.leader_epoch - 1)

    await broker.serving()
    await broker.fired(broker.on("Fetch", change=change, times=None))
    topic = await Topic.create(broker)
    await topic.shown(leader_id=broker.id)
    requested = [each for each in broker.requests.sent("Fetch") if each.sent is altered[0].sent]
    found = partition_of(await broker.next("Fetch", requested[0])).fetch_offset
    expect(partition_of(requested[0]), fetch_offset=found)


def _skips_partial_batch(_: Request, response: Any) -> None:
    """Mutate the broker so that it counts the offsets of a partial batch as fetched."""
    for partition in (each for topic in response.responses for each in topic.partitions):
        data, position = partition.records or b"", 0
        while position < len(data) and position + (header := read_header(data, position)).size <= len(data):
            position += header.size
        if position < len(data):
            nothing = [encode_record(NoOpRecord(), 0)] * header.record_count
            partition.records = data[:position] + encode_batch(
                nothing, base_offset=header.base_offset, leader_epoch=header.leader_epoch, timestamp_ms=0
            )


@GROUP.case(
    "B-FET-16", Level.MUST, "the broker ignores a partial batch at the end of a response and fetches it again",
    rule="When the records of a Fetch response end inside a batch, a broker must ignore the partial batch and fetch it "
    "again.",
    apis="Metadata v10+",
    source="UnifiedLog.analyzeAndValidateRecords", since="3.9",
    mutant=on("Fetch", change=_skips_partial_batch), symptom="got 3 UNKNOWN_TOPIC",
)  # fmt: skip
async def cut_batch(broker: Broker) -> None:
    def cut(_: Request, response: Any) -> None:
        for partition in (each for topic in response.responses for each in topic.partitions):
            if partition.records and not has_cut:
                has_cut.append(partition.records)
                partition.records = partition.records[:-CUT_BYTES]

    has_cut: list[bytes] = []
    await broker.serving()
    await broker.fired(broker.on("Fetch", change=cut, times=None))
    has_cut.clear()
    topic = await Topic.create(broker)
    await topic.shown(leader_id=broker.id)
    require(has_cut, "Fetch responses", "a Fetch response with records", "none")


def _forgets_log(request: Request) -> None:
    for partition in (each for topic in request.message.topics for each in topic.partitions):
        if request.header.correlation_id == FIRST_AFTER_API_VERSIONS:  # The broker has just connected.
            partition.fetch_offset = partition.last_fetched_epoch = 0


@GROUP.case(
    "B-FET-15", Level.KAFKA, "after a restart the broker resumes fetching from its local metadata log",
    rule="Kafka's broker keeps the metadata log on its disk, and after a restart fetches from the end of that copy "
    "instead of offset 0.",
    source="KafkaRaftClient.initialize",
    mutant=on("Fetch", change_request=_forgets_log), symptom="fetchOffset",
)  # fmt: skip
async def own_log(broker: Broker) -> None:
    await broker.serving()
    await broker.restart()
    found = partition_of(await broker.next("Fetch")).fetch_offset
    require(found > 0, "fetchOffset after a restart", "above 0", found)


@GROUP.case(
    "B-FET-11", Level.SHOULD, "the broker retries a Fetch after transient errors",
    rule="A broker should keep fetching the metadata log after BROKER_NOT_AVAILABLE and UNKNOWN_SERVER_ERROR.",
    source="KafkaRaftClientTest.testObserverLeaderRediscoveryAfterBrokerNotAvailableError",
    mutant=gives_up("Fetch", "UNKNOWN_SERVER_ERROR"), symptom="expected Fetch",
)  # fmt: skip
async def errors(broker: Broker) -> None:
    await broker.serving()
    for error in ("BROKER_NOT_AVAILABLE", "UNKNOWN_SERVER_ERROR"):
        await broker.next("Fetch", await broker.fired(broker.on("Fetch", error=error)))


@GROUP.case(
    "B-FET-13", Level.MUST, "the broker retries a Fetch that gets no response",
    rule="When a Fetch of the metadata log gets no response, a broker must send another one and continue to apply new "
    "records.",
    apis="Metadata v10+",
    source="KafkaRaftClientTest.testObserverSendDiscoveryFetchAfterFetchTimeout",
    mutant=gives_up("Fetch", ""), symptom="expected Fetch",
)  # fmt: skip
async def no_response(broker: Broker) -> None:
    await broker.serving()
    await broker.next("Fetch", await broker.fired(broker.on("Fetch", drop=True)))
    await (await Topic.create(broker)).shown(leader_id=broker.id)


@GROUP.case(
    "B-FET-08", Level.MUST, "the broker fetches from another voter when CurrentLeader names that voter",
    rule="When a Fetch response has NOT_LEADER_OR_FOLLOWER and names another voter with a higher epoch in "
    "CurrentLeader, a broker must fetch from that voter.",
    source="KafkaRaftClient.maybeHandleCommonResponse",
    mutant=on("Fetch", change=ignores_new_leader), symptom="where node 2 leads",
)  # fmt: skip
async def another_leader(broker: Broker) -> None:
    address, journal = await broker.cluster.second_address()
    voters = f"{broker.controller.node_id}@{broker.controller.address},{OTHER_LEADER}@{address}"
    await broker.restart(controller_quorum_voters=voters, log_dirs=broker.new_directory())
    await expect_redirect(broker, address, journal)


@GROUP.case(
    "B-FET-05", Level.MUST, "the broker applies no record while HighWatermark is -1",
    rule="A broker must apply no fetched record while the HighWatermark is -1, which means that the leader does not "
    "know yet what is committed.",
    source="KafkaRaftClient.updateFollowerHighWatermark",
    mutant=on("Fetch", change={"responses": {"partitions": {"high_watermark": 2**40}}}),
    symptom="currentMetadataOffset",
)  # fmt: skip
async def no_high_watermark(broker: Broker) -> None:
    def change(_: Request, response: Any) -> None:
        response.responses[0].partitions[0].high_watermark = -1

    rule = broker.on("Fetch", change=change, times=None)
    await broker.restart(log_dirs=broker.new_directory())
    await broker.starting()
    await trio.sleep(broker.settings.quiet_s)
    applied = (await broker.next("BrokerHeartbeat", broker.requests.latest)).message.current_metadata_offset
    snapshots = [
        each.message.topics[0].partitions[0].snapshot_id.end_offset for each in broker.requests.sent("FetchSnapshot")
    ]
    end = max(snapshots, default=0)
    require(
        applied < end,
        "BrokerHeartbeatRequest.currentMetadataOffset",
        f"metadata before offset {end}, where the snapshot ends",
        f"up to offset {applied}",
    )
    rule.remove()
    await broker.serving()


def partition_of(fetch: Request) -> FetchPartition:
    """Return the first partition of a Fetch request. Raises FailedError when the request has none."""
    partitions: list[FetchPartition] = [each for topic in fetch.message.topics for each in topic.partitions]
    require(partitions, "FetchRequest.topics", "a Fetch of a partition", "a Fetch without partitions")
    return partitions[0]
