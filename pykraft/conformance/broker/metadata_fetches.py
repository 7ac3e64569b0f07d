"""B-FET: how a broker reads the metadata log."""

from functools import partial
from typing import Any, Final

import trio

from pykraft.conformance.broker.feed import NO_LIMIT, Feed, partition_of
from pykraft.conformance.broker.mutants import gives_up
from pykraft.conformance.broker.redirects import OTHER_LEADER, expect_redirects, ignores_new_leader
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, expect, on, one_of, recommended, require, setting_up
from pykraft.core.log.batch import encode_batch, iter_headers, read_header
from pykraft.journal.request import Request
from pykraft.protocol.messages.fetch_request import FetchPartition
from pykraft.protocol.messages.fetch_response import LeaderIdAndEpoch
from pykraft.protocol.messages.fetch_response import PartitionData as FetchedPartition
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.uuids import METADATA_TOPIC_ID

GROUP: Final = Group[Broker]("B-FET", "Fetch of the metadata log")

TOPIC_IDS_FROM: Final = 13
WAIT_MS_MAX: Final = 5_000
KEPT_BYTES: Final = (-1, 70, 61, 30, 12, 5)
"""The byte positions at which fetched batches are cut off.

They lie before the last byte, inside the records, after the header, inside the header, after the length field, and
before the length field.
"""
FIRST_AFTER_API_VERSIONS: Final = 2


@GROUP.case(
    "B-FET-01",
    Level.MUST,
    "Fetch has the ClusterId and requests only the metadata partition, by topic id",
    rule="A broker must fetch the metadata log with Fetch v13 or above, with its ClusterId, and only partition 0 of "
    "the metadata topic, whose id is AAAAAAAAAAAAAAAAAAAAAQ. MaxWaitMs should be at most 5 seconds.",
    source="KafkaRaftClient.buildFetchRequest",
    mutant=on("Fetch", change_request={"cluster_id": "another"}),
    symptom="clusterId",
)
async def first(broker: Broker) -> None:
    await broker.running()
    _expect_metadata_fetch(broker, await broker.next("Fetch"))
    async with broker.if_possible():
        await broker.has_read()
        await broker.retried("Fetch", error="UNKNOWN_SERVER_ERROR")
        await broker.retried("Fetch", close=True)
        await broker.serving()
        await Topic.create(broker)
        await broker.has_read()
    for fetch in broker.requests.sent("Fetch"):
        _expect_metadata_fetch(broker, fetch)


def _expect_metadata_fetch(broker: Broker, fetch: Request) -> None:
    expect(fetch.message, cluster_id=broker.controller.cluster_id)
    require(fetch.version >= TOPIC_IDS_FROM, "version of Fetch", f"a version from {TOPIC_IDS_FROM} on", fetch.version)
    wait_ms = fetch.message.max_wait_ms
    with recommended():
        require(wait_ms <= WAIT_MS_MAX, "FetchRequest.maxWaitMs", f"at most {WAIT_MS_MAX}", wait_ms)
    requested = [(topic.topic_id, part.partition) for topic in fetch.message.topics for part in topic.partitions]
    require(requested == [(METADATA_TOPIC_ID, 0)], "FetchRequest.topics", "partition 0 of topic id 1", requested)


@GROUP.case(
    "B-FET-03",
    Level.MUST,
    "Fetch has the offset after the broker's last record, and its epoch as LastFetchedEpoch",
    rule="A broker must fetch from the offset after its last metadata record, with the leader epoch of that record as "
    "LastFetchedEpoch.",
    source="KafkaRaftClient.buildFetchRequest",
    mutant=on("Fetch", change_request={"topics": {"partitions": {"last_fetched_epoch": 0}}}),
    symptom="lastFetchedEpoch",
)
async def fetch_position(broker: Broker) -> None:
    ends: dict[int, int] = {}

    def note_end(_: FetchPartition, response: FetchedPartition) -> None:
        for _position, last in list(iter_headers(response.records or b""))[-1:]:
            ends[last.next_offset] = last.leader_epoch
        if (snapshot := response.snapshot_id).epoch >= 0:
            ends[snapshot.end_offset] = snapshot.epoch

    async def expect_at_the_end() -> None:
        await broker.has_read()
        feed.is_frozen = True
        expect(await feed.position(), fetch_offset=max(ends), last_fetched_epoch=ends[max(ends)])

    feed = await Feed.of_serving(broker)
    feed.change, feed.commit_limit = note_end, 0  # The log's end is no longer the high watermark.
    await Topic.create(broker)
    await expect_at_the_end()
    latest = broker.requests.latest
    await Topic.create(broker)  # The next response has batches of two epochs.
    await feed.fail_over()
    feed.is_frozen = False
    await expect_at_the_end()
    for requested in map(partition_of, broker.requests.sent("Fetch", latest)):
        expect(requested, fetch_offset=one_of(*ends))
        expect(requested, last_fetched_epoch=ends[requested.fetch_offset])


@GROUP.case(
    "B-FET-04",
    Level.MUST,
    "the broker applies no record until the high watermark has passed it",
    rule="A broker must not apply metadata records at or above the HighWatermark, also when it finds them in its "
    "own log after a restart, and must apply them once the HighWatermark has passed them.",
    apis="Metadata v10+",
    source="KafkaRaftClientTest.testHandleCommitCallbackFiresAfterFollowerHighWatermarkAdvances",
    mutant=on("Fetch", change={"responses": {"partitions": {"high_watermark": 2**40}}}),
    symptom="expected 3 UNKNOWN_TOPIC",
)
async def uncommitted(broker: Broker) -> None:
    feed = await Feed.of_serving(broker)
    removed = await Topic.create(broker)
    await removed.shown()
    feed.commit_limit = 0
    earlier = await Topic.create(broker)
    await broker.has_read()
    await trio.sleep(broker.settings.quiet_s / 2)
    await earlier.expect_unknown()
    feed.is_frozen = True
    committed = await Topic.create(broker)
    await removed.delete()
    later = await Topic.create(broker)
    await feed.position()
    # The high watermark is in the middle of one response, at a batch with a single record.
    feed.commit_limit = feed.batches_of(removed)[-1].base_offset
    feed.is_frozen = False
    await broker.has_read()
    feed.is_frozen = True  # From now on, the high watermark advances in responses without records.
    for topic in earlier, committed:
        await topic.shown(leader_id=broker.id)
    await trio.sleep(broker.settings.quiet_s / 2)
    await removed.partition()
    feed.commit_limit += 1
    await broker.eventually(removed.expect_unknown)
    await later.expect_unknown()
    feed.commit_limit = NO_LIMIT
    await later.shown(leader_id=broker.id)
    if broker.settings.process.sees_end:  # An attached broker is not restarted for this.
        await _restart_with_uncommitted(broker, feed)


async def _restart_with_uncommitted(broker: Broker, feed: Feed) -> None:
    """Restart the broker with uncommitted records in its metadata log, and check that it does not apply them.

    A starting broker serves no client yet, so only its heartbeats show what it has applied.
    """
    feed.is_frozen, feed.commit_limit = False, 0
    topic = await Topic.create(broker)
    await broker.has_read()
    uncommitted_offset = feed.batches_of(topic)[0].base_offset
    await broker.restart_with_data()
    with setting_up("registering the broker"):
        await broker.registered_but_fenced()
        await feed.position()
        await broker.heartbeats(2)
    applied = max(each.message.current_metadata_offset for each in broker.requests.sent("BrokerHeartbeat"))
    end = max(uncommitted_offset, _end_of_snapshots(broker))
    require(applied < end, "BrokerHeartbeatRequest.currentMetadataOffset", f"below {end} after a restart", applied)
    feed.commit_limit = NO_LIMIT
    await broker.serving()
    await topic.shown(leader_id=broker.id)


def _end_of_snapshots(broker: Broker) -> int:
    """Return the highest end offset of the snapshots that the broker has requested since its start, or 0.

    All records of a snapshot are committed.
    """
    requests = broker.requests.sent("FetchSnapshot")
    return max((each.message.topics[0].partitions[0].snapshot_id.end_offset for each in requests), default=0)


def _trusts_any_epoch(request: Request, response: Any) -> None:
    """Hide a stale leader epoch in a Fetch response, to imitate a faulty broker that accepts any epoch."""
    partition = response.responses[0].partitions[0]
    epoch = max(partition.current_leader.leader_epoch, partition_of(request).current_leader_epoch)
    partition.current_leader = LeaderIdAndEpoch(partition.current_leader.leader_id, epoch)


@GROUP.case(
    "B-FET-09",
    Level.MUST,
    "the broker discards the records of a Fetch response with a stale leader epoch",
    rule="A broker must discard the records of a Fetch response whose leader epoch is lower than the one it knows, and "
    "fetch the same offset again.",
    apis="Metadata v10+",
    source="KafkaRaftClient.maybeHandleCommonResponse",
    mutant=on("Fetch", change=_trusts_any_epoch),
    symptom="fetchOffset",
)
async def earlier_epoch(broker: Broker) -> None:
    def from_leader(leader: LeaderIdAndEpoch, _: FetchPartition, response: FetchedPartition) -> None:
        response.current_leader = leader

    feed = await Feed.of_serving(broker)
    feed.is_frozen = True
    topic = await Topic.create(broker)
    epoch, node_id = await feed.fail_over(), broker.controller.node_id
    offset = (await feed.position()).fetch_offset
    for leader in (node_id, epoch - 1), (OTHER_LEADER, epoch - 1), (node_id, 0), (-1, epoch - 1):
        feed.change = partial(from_leader, LeaderIdAndEpoch(*leader))
        feed.is_frozen = False
        expect(await feed.position(), fetch_offset=offset)
        await topic.expect_unknown()
    feed.change = None
    await topic.shown(leader_id=broker.id)


def _skips_partial_batch(_: Request, response: Any) -> None:
    """Replace a truncated batch with NoOpRecords, to imitate a faulty broker that skips that batch's offsets."""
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
    "B-FET-16",
    Level.MUST,
    "the broker ignores a partial batch at the end of a response and fetches it again",
    rule="When the records of a Fetch response end inside a batch, a broker must ignore the partial batch and fetch it "
    "again.",
    apis="Metadata v10+",
    source="UnifiedLog.analyzeAndValidateRecords",
    since="3.9",
    mutant=on("Fetch", change=_skips_partial_batch),
    symptom="fetchOffset",
)
async def cut_batch(broker: Broker) -> None:
    def cut(offset: int, kept: int, _: FetchPartition, response: FetchedPartition) -> None:
        records = response.records or b""
        for position, header in iter_headers(records):
            if header.base_offset == offset:
                response.records = records[: position + kept % header.size]

    async def expect_fetch_from(offset: int) -> None:
        expect(await feed.position(), fetch_offset=offset)

    feed = await Feed.of_serving(broker)
    feed.is_frozen = True
    topics = [await Topic.create(broker) for _ in range(len(KEPT_BYTES) + 1)]
    await feed.position()
    for kept, topic in zip(KEPT_BYTES, topics[1:], strict=True):
        offset = feed.batches_of(topic)[0].base_offset
        feed.change = partial(cut, offset, kept)
        feed.is_frozen = False
        await broker.eventually(partial(expect_fetch_from, offset))
        await expect_fetch_from(offset)  # This response had only the partial batch.
        await topic.expect_unknown()
    feed.change = None
    for topic in topics:
        await topic.shown(leader_id=broker.id)


def _forgets_log(request: Request) -> None:
    for partition in (each for topic in request.message.topics for each in topic.partitions):
        if request.header.correlation_id == FIRST_AFTER_API_VERSIONS:  # The broker has just connected.
            partition.fetch_offset = partition.last_fetched_epoch = 0


@GROUP.case(
    "B-FET-15",
    Level.KAFKA,
    "after a restart the broker resumes fetching from its local metadata log",
    rule="Kafka's broker keeps the metadata log on its disk, and after a restart fetches from the end of that copy "
    "instead of offset 0.",
    source="KafkaRaftClient.initialize",
    mutant=on("Fetch", change_request=_forgets_log),
    symptom="fetchOffset",
)
async def own_log(broker: Broker) -> None:
    await broker.serving()
    await broker.restart_with_data()
    found = partition_of(await broker.next("Fetch")).fetch_offset
    require(found > 0, "fetchOffset after a restart", "above 0", found)


@GROUP.case(
    "B-FET-11",
    Level.SHOULD,
    "the broker retries a Fetch after transient errors",
    rule="A broker should keep fetching the metadata log after BROKER_NOT_AVAILABLE and UNKNOWN_SERVER_ERROR.",
    source="KafkaRaftClientTest.testObserverLeaderRediscoveryAfterBrokerNotAvailableError",
    mutant=gives_up("Fetch", "UNKNOWN_SERVER_ERROR"),
    symptom="expected Fetch",
)
async def errors(broker: Broker) -> None:
    await broker.serving()
    for error in ("BROKER_NOT_AVAILABLE", "UNKNOWN_SERVER_ERROR"):
        await broker.next("Fetch", await broker.fired(broker.on("Fetch", error=error)))


@GROUP.case(
    "B-FET-13",
    Level.MUST,
    "the broker retries a Fetch that gets no response",
    rule="When a Fetch of the metadata log gets no response, a broker must send another one and continue to apply new "
    "records.",
    apis="Metadata v10+",
    source="KafkaRaftClientTest.testObserverSendDiscoveryFetchAfterFetchTimeout",
    mutant=gives_up("Fetch", ""),
    symptom="expected Fetch",
)
async def no_response(broker: Broker) -> None:
    await broker.serving()
    dropped = broker.on("Fetch", drop=True, times=2)
    lost = await broker.fired(dropped)
    meanwhile = await Topic.create(broker)
    await broker.next("Fetch", await broker.next("Fetch", lost))
    for topic in meanwhile, await Topic.create(broker):
        await topic.shown(leader_id=broker.id)


@GROUP.case(
    "B-FET-08",
    Level.MUST,
    "the broker fetches from another voter when CurrentLeader names that voter",
    rule="When a Fetch response has NOT_LEADER_OR_FOLLOWER and names another voter with a higher epoch in "
    "CurrentLeader, a broker must fetch from that voter. It should then fetch from no other.",
    source="KafkaRaftClient.maybeHandleCommonResponse",
    mutant=on("Fetch", change=ignores_new_leader),
    symptom="where node 3 leads",
)
async def another_leader(broker: Broker) -> None:
    await expect_redirects(broker, are_configured=True)


@GROUP.case(
    "B-FET-05",
    Level.MUST,
    "the broker applies no record while HighWatermark is -1",
    rule="A broker must apply no fetched record while the HighWatermark is -1, which means that the leader does not "
    "know yet what is committed.",
    source="KafkaRaftClient.updateFollowerHighWatermark",
    mutant=on("Fetch", change={"responses": {"partitions": {"high_watermark": 2**40}}}),
    symptom="currentMetadataOffset",
)
async def no_high_watermark(broker: Broker) -> None:
    def change(_: Request, response: Any) -> None:
        response.responses[0].partitions[0].high_watermark = -1

    rule = broker.on("Fetch", change=change, times=None)
    await broker.restart(log_dirs=broker.new_directory())
    await broker.registered_but_fenced()
    await trio.sleep(broker.settings.quiet_s)
    applied = (await broker.next("BrokerHeartbeat", broker.requests.latest)).message.current_metadata_offset
    end = _end_of_snapshots(broker)
    require(
        applied < end,
        "BrokerHeartbeatRequest.currentMetadataOffset",
        f"metadata before offset {end}, where the snapshot ends",
        f"up to offset {applied}",
    )
    rule.remove()
    await broker.serving()
    await broker.fired(broker.on("Fetch", change=change, times=None))  # As after a failover.
    end = await broker.controller.read(lambda image: image.offset)
    topic = await Topic.create(broker)
    await broker.has_read()
    applied = (await broker.heartbeats(2))[-1].message.current_metadata_offset
    require(applied <= end, "BrokerHeartbeatRequest.currentMetadataOffset", f"at most {end}", applied)
    listed = await broker.client.send_if_listed(MetadataRequestData(topics=None))
    names = [entry.name for entry in listed.topics] if listed else []
    require(topic.name not in names, "MetadataResponse.topics", f"no {topic.name}", names)
