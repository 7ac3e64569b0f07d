"""C-FET: Fetch of the metadata log, as brokers and other controllers read it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import trio

from pykraft.conformance.case import (
    FailedError,
    Group,
    Level,
    SkippedError,
    expect,
    expect_errors,
    on,
    require,
)
from pykraft.conformance.controller.metadata_log import fetch_request, metadata_partition
from pykraft.conformance.controller.quorum_requests import (
    describe,
    fetch,
    fetch_at_end,
    first_batch,
    leads_to_the_leader,
    set_replica,
)
from pykraft.conformance.controller.target import BROKER_IDS, Controller
from pykraft.log.batch import iter_headers
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic
from pykraft.protocol.messages.fetch_response import PartitionData
from pykraft.protocol.uuids import random_uuid, uuid_to_text

GROUP: Final = Group[Controller]("C-FET", "Fetch of the metadata log")

FIRST_VERSION: Final = 13
"""Which names topics by their ids."""
ENDPOINTS_SINCE_VERSION: Final = 17
WAIT_MS: Final = 200
BEYOND: Final = 2**40
"""An offset that no log has."""
REPEATED: Final = 100
ACCEPTED: Final = on("Fetch", change={"error_code": "NONE", "responses": {"partitions": {"error_code": "NONE"}}})
WITHOUT_RECORDS: Final = on("Fetch", change={"responses": {"partitions": {"records": ""}}})


async def fetch_of_news(controller: Controller) -> FetchRequestData:
    """A Fetch of records that are there already, and in no snapshot."""
    request = await fetch_at_end(controller)
    expect(await (await controller.broker()).register(), error_code=ErrorCode.NONE)
    return request


async def together(*tasks: Callable[[], Awaitable[object]]) -> None:
    """Do all of this at the same time. Raises the FailedError of one that fails."""
    try:
        async with trio.open_nursery() as nursery:
            for task in tasks:
                nursery.start_soon(task)
    except* FailedError as failures:
        raise failures.exceptions[0] from None


@GROUP.case(
    "C-FET-01", Level.MUST, "a broker that has nothing gets the log from its beginning, or is sent to a snapshot",
    source="KafkaRaftClient.handleFetchRequest", mutant=WITHOUT_RECORDS,
)  # fmt: skip
async def from_the_beginning(controller: Controller) -> None:
    quorum = await describe(controller)
    partition = await fetch(controller, fetch_request(quorum.leader_epoch, 0, 0))
    expect(partition, error_code=ErrorCode.NONE)
    expect(partition.current_leader, leader_id=quorum.leader_id, leader_epoch=quorum.leader_epoch)
    require(partition.high_watermark >= quorum.high_watermark, f"{quorum.high_watermark} or above", partition)
    if partition.snapshot_id.epoch < 0:
        expect(partition, log_start_offset=0)
        require(first_batch(partition).base_offset == 0, "offset 0", first_batch(partition))
    else:
        end = partition.snapshot_id.end_offset
        require(0 <= partition.log_start_offset <= end, f"a log that starts at {end} or before", partition)


@GROUP.case(
    "C-FET-02", Level.MUST, "every version gets the same records",
    source="KafkaRaftClientTest.testLeaderStateUpdateWithDifferentFetchRequestVersions",
    mutant=on("Fetch", version=13, change={"responses": {"partitions": {"records": ""}}}),
)  # fmt: skip
async def each_version(controller: Controller) -> None:
    request, found = await fetch_of_news(controller), {}
    for version in range(FIRST_VERSION, controller.version(ApiKey.FETCH) + 1):
        set_replica(request, -1, version)
        found[f"v{version}"] = first_batch(await fetch(controller, request, version))
    require(len(set(found.values())) == 1, "the same first batch in each", found)


@GROUP.case(
    "C-FET-03", Level.KAFKA, "a version that names the topic is refused",
    source="RaftUtil.hasValidTopicPartition", mutant=ACCEPTED,
)  # fmt: skip
async def topic_by_name(controller: Controller) -> None:
    answer = await controller.ask(await fetch_at_end(controller), FIRST_VERSION - 1)
    expect(answer, error_code=ErrorCode.INVALID_REQUEST)


@GROUP.case(
    "C-FET-04", Level.MUST, "a replica of another cluster is refused, one that does not say its cluster is not",
    source="KafkaRaftClientTest.testFetchRequestClusterIdValidation", mutant=ACCEPTED,
)  # fmt: skip
async def another_cluster(controller: Controller) -> None:
    request = await fetch_at_end(controller)
    expect(await fetch(controller, request), error_code=ErrorCode.NONE)
    request.cluster_id = uuid_to_text(random_uuid(controller.random))
    expect(await controller.ask(request), error_code=ErrorCode.INCONSISTENT_CLUSTER_ID)


@GROUP.case(
    "C-FET-05", Level.SHOULD, "a Fetch of anything but the metadata partition is refused",
    source="RaftUtil.hasValidTopicPartition", mutant=ACCEPTED,
)  # fmt: skip
async def another_partition(controller: Controller) -> None:
    request = await fetch_at_end(controller)
    (topic,) = request.topics
    (partition,) = topic.partitions
    other_topic = FetchTopic(topic_id=random_uuid(controller.random), partitions=[partition])
    other = FetchPartition(1, partition.current_leader_epoch, 0, 0)
    wrong = {
        "another topic": [other_topic],
        "another partition": [FetchTopic(topic_id=topic.topic_id, partitions=[other])],
        "two partitions": [FetchTopic(topic_id=topic.topic_id, partitions=[partition, other])],
        "two topics": [topic, other_topic],
        "no topic": [],
    }
    codes = {}
    for what, topics in wrong.items():
        request.topics = topics
        codes[what] = (await controller.ask(request)).error_code
    expect_errors(dict.fromkeys(wrong, ErrorCode.INVALID_REQUEST), codes)


async def with_epoch(controller: Controller, higher_by: int) -> tuple[FetchRequestData, PartitionData]:
    """A Fetch in another epoch than that of the leader, and its answer."""
    request = await fetch_at_end(controller)
    (partition,) = request.topics[0].partitions
    partition.current_leader_epoch += higher_by
    partition.last_fetched_epoch = 0
    return request, await fetch(controller, request)


@GROUP.case(
    "C-FET-06", Level.MUST, "a replica of an earlier epoch learns who leads now",
    source="KafkaRaftClient.validateLeaderOnlyRequest",
    mutant=on("Fetch", change={"responses": {"partitions": {"current_leader": {"leader_id": -1}}}}),
)  # fmt: skip
async def earlier_epoch(controller: Controller) -> None:
    quorum = await describe(controller)
    _, partition = await with_epoch(controller, -1)
    expect(partition, error_code=ErrorCode.FENCED_LEADER_EPOCH)
    expect(partition.current_leader, leader_id=quorum.leader_id, leader_epoch=quorum.leader_epoch)


@GROUP.case(
    "C-FET-07", Level.MUST, "a replica that has seen a later epoch is refused",
    source="KafkaRaftClientTest.testInvalidFetchRequest", mutant=ACCEPTED,
)  # fmt: skip
async def later_epoch(controller: Controller) -> None:
    _, partition = await with_epoch(controller, 1)
    expect(partition, error_code=ErrorCode.UNKNOWN_LEADER_EPOCH)


@GROUP.case(
    "C-FET-08", Level.SHOULD, "impossible offsets, epochs and times are refused",
    source="KafkaRaftClientTest.testInvalidFetchRequest", mutant=ACCEPTED,
)  # fmt: skip
async def impossible(controller: Controller) -> None:
    epoch = (await describe(controller)).leader_epoch
    wrong = {
        "offset -1": fetch_request(epoch, -1, 0),
        "MaxWaitMs -1": fetch_request(epoch, 0, 0, max_wait_ms=-1),
        "LastFetchedEpoch -1": fetch_request(epoch, 0, -1),
        "a LastFetchedEpoch above the leader's": fetch_request(epoch, 0, epoch + 1),
    }
    codes = {what: (await fetch(controller, request)).error_code for what, request in wrong.items()}
    expect_errors(dict.fromkeys(wrong, ErrorCode.INVALID_REQUEST), codes)


@GROUP.case(
    "C-FET-09", Level.MUST, "a replica that has more than the leader is told where its log diverges",
    source="KafkaRaftClientTest.testLeaderImmediatelySendsDivergingEpoch",
    mutant=on("Fetch", change={"responses": {"partitions": {"diverging_epoch": {"end_offset": 2**40}}}}),
)  # fmt: skip
async def beyond_the_end(controller: Controller) -> None:
    request = await fetch_at_end(controller)
    (partition,) = request.topics[0].partitions
    partition.fetch_offset = BEYOND
    answer = await fetch(controller, request)
    expect(answer, error_code=ErrorCode.NONE)
    require(not answer.records, "no records", answer)
    diverging = answer.diverging_epoch
    expect(diverging, epoch=partition.last_fetched_epoch)
    require(0 < diverging.end_offset < partition.fetch_offset, "an end before that offset", diverging)


@GROUP.case(
    "C-FET-10", Level.MUST, "one batch comes whole, however few bytes are asked for",
    source="KafkaRaftClient.tryCompleteFetchRequest", mutant=WITHOUT_RECORDS,
)  # fmt: skip
async def few_bytes(controller: Controller) -> None:
    request = await fetch_of_news(controller)
    request.max_bytes, request.topics[0].partitions[0].partition_max_bytes = 1, 0
    first_batch(await fetch(controller, request))


@GROUP.case(
    "C-FET-11", Level.KAFKA, "an offset inside a batch gets that batch",
    source="KafkaMetadataLog.read", mutant=WITHOUT_RECORDS,
)  # fmt: skip
async def inside_a_batch(controller: Controller) -> None:
    brokers = await controller.live_brokers(1)
    await controller.topic(brokers, brokers, brokers)
    await controller.log.read()
    batches = [each for each in controller.log.batches if each.record_count > 1]
    require(batches, "a batch with several records", "none")
    batch = batches[-1]
    request = fetch_request(controller.log.leader_epoch, batch.base_offset + 1, batch.leader_epoch)
    found = first_batch(await fetch(controller, request))
    require(found == batch, batch, found)


@GROUP.case(
    "C-FET-12", Level.MUST, "a Fetch at the end of the log waits for news as long as it says",
    source="KafkaRaftClientTest.testPurgatoryFetchTimeout", mutant=on("Fetch", drop=True),
)  # fmt: skip
async def waits(controller: Controller) -> None:
    request = await fetch_at_end(controller, WAIT_MS)
    begun_s = trio.current_time()
    answer = await fetch(controller, request)
    expect(answer, error_code=ErrorCode.NONE)
    waited_ms = (trio.current_time() - begun_s) * 1000
    quorum = await describe(controller)
    has_news = answer.records or quorum.high_watermark > request.topics[0].partitions[0].fetch_offset
    require(has_news or waited_ms > 0.9 * WAIT_MS, f"an answer after {WAIT_MS} ms", f"{waited_ms:.0f} ms")


async def comes(controller: Controller, request: FetchRequestData, text: bytes) -> None:
    """Fetch on from there until records with this text come. Raises FailedError."""
    connection, version = await controller.connect(), controller.version(ApiKey.FETCH)
    (partition,) = request.topics[0].partitions
    with trio.move_on_after(controller.settings.patience_s):
        while True:
            answer = metadata_partition((await connection.ask(request, version)).responses)
            expect(answer, error_code=ErrorCode.NONE)
            records = answer.records or b""
            if text in records:
                return
            for _, header in iter_headers(records):
                partition.fetch_offset = header.next_offset
    raise FailedError("the new records", f"none within {controller.settings.patience_s:g} s")


@GROUP.case(
    "C-FET-13", Level.MUST, "what is written comes to every Fetch that waits",
    source="KafkaRaftClientTest.testPurgatoryFetchSatisfiedByWrite", mutant=WITHOUT_RECORDS,
)  # fmt: skip
async def news(controller: Controller) -> None:
    brokers = await controller.live_brokers(1)
    requests = [await fetch_at_end(controller, 60_000) for _ in range(3)]
    text = controller.prefix.encode()
    await together(
        *(partial(comes, controller, request, text) for request in requests), partial(controller.topic, brokers)
    )


@GROUP.case(
    "C-FET-14", Level.MUST, "the high watermark never falls, which ends Kafka's brokers, nor passes the end of the log",
    source="FollowerState.updateHighWatermark",
    mutant=on("Fetch", nth=9, change={"responses": {"partitions": {"high_watermark": 1}}}),
)  # fmt: skip
async def high_watermark(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    request, highest = await fetch_at_end(controller), -1
    for number in range(REPEATED):
        if number % 20 == 0:
            await broker.heartbeat()
            await controller.topic([broker])
        found = (await fetch(controller, request)).high_watermark
        require(found >= highest, f"{highest} or above", found)
        highest = found
    end = (await fetch_at_end(controller)).topics[0].partitions[0].fetch_offset
    require(highest <= end, f"a high watermark up to {end}", highest)


@GROUP.case(
    "C-FET-15", Level.MUST, "the high watermark passes what was answered",
    source="KIP-835", mutant=on("Fetch", change={"responses": {"partitions": {"high_watermark": 1}}}),
)  # fmt: skip
async def committed(controller: Controller) -> None:
    broker = await controller.broker()
    expect(await broker.register(), error_code=ErrorCode.NONE)
    found = -1
    with trio.move_on_after(controller.settings.patience_s):
        while found <= broker.epoch:
            found = (await fetch(controller, await fetch_at_end(controller, WAIT_MS))).high_watermark
    require(found > broker.epoch, f"a high watermark above {broker.epoch}", found)


@GROUP.case(
    "C-FET-16", Level.KAFKA, "nobody can fetch as the leader",
    source="LeaderState.updateReplicaState", mutant=ACCEPTED,
)  # fmt: skip
async def as_the_leader(controller: Controller) -> None:
    request = await fetch_at_end(controller)
    set_replica(request, controller.quorum.leader_id, controller.version(ApiKey.FETCH))
    expect(await fetch(controller, request), error_code=ErrorCode.UNKNOWN_SERVER_ERROR)


@GROUP.case(
    "C-FET-17", Level.MUST, "the leader is named with an address that accepts connections",
    source="RaftUtil.singletonFetchResponse; KIP-853", since="3.9",
    mutant=on("Fetch", change={"node_endpoints": []}),
)  # fmt: skip
async def where_the_leader_is(controller: Controller) -> None:
    if controller.version(ApiKey.FETCH) < ENDPOINTS_SINCE_VERSION:
        raise SkippedError(f"Fetch v{ENDPOINTS_SINCE_VERSION} is not listed")
    request = await fetch_at_end(controller)
    for lower_by in (0, 1):
        request.topics[0].partitions[0].current_leader_epoch -= lower_by
        request.topics[0].partitions[0].last_fetched_epoch = 0
        await leads_to_the_leader(controller, (await controller.ask(request)).node_endpoints)


@GROUP.case(
    "C-FET-18", Level.SHOULD, "who fetches is among the observers of the quorum",
    source="KafkaRaftClientTest.testDescribeQuorumWithObserver",
    mutant=on("DescribeQuorum", change={"topics": {"partitions": {"observers": []}}}),
)  # fmt: skip
async def observer(controller: Controller) -> None:
    request, replica_id = await fetch_at_end(controller), controller.random.choice(BROKER_IDS)
    set_replica(request, replica_id, controller.version(ApiKey.FETCH))
    expect(await fetch(controller, request), error_code=ErrorCode.NONE)
    found = {each.replica_id: each.log_end_offset for each in (await describe(controller)).observers}
    wanted = {replica_id: request.topics[0].partitions[0].fetch_offset}
    require(wanted.items() <= found.items(), wanted, found)


@GROUP.case(
    "C-FET-19", Level.MUST, "a replica whose last epoch the leader never had is told where its log diverges",
    source="ReplicatedLog.validateOffsetAndEpoch",
    mutant=on("Fetch", change={"responses": {"partitions": {"diverging_epoch": {"epoch": -1}}}}),
)  # fmt: skip
async def epoch_without_records(controller: Controller) -> None:
    request = await fetch_at_end(controller)
    (partition,) = request.topics[0].partitions
    partition.last_fetched_epoch = 0
    answer = await fetch(controller, request)
    expect(answer, error_code=ErrorCode.NONE)
    require(not answer.records, "no records", answer)
    is_sent_back = answer.diverging_epoch.epoch >= 0 or answer.snapshot_id.epoch >= 0
    require(is_sent_back, "an earlier offset, or a snapshot", answer)


@GROUP.case(
    "C-FET-20", Level.MUST, "a replica that has more of an earlier epoch is told where that ended",
    source="KafkaRaftClientTest.testFetchResponseWithDivergingEpoch",
    mutant=on("Fetch", change={"responses": {"partitions": {"diverging_epoch": {"end_offset": 1}}}}),
)  # fmt: skip
async def more_of_an_epoch(controller: Controller) -> None:
    epoch = (await describe(controller)).leader_epoch
    answer = await fetch(controller, fetch_request(epoch, BEYOND, epoch - 1))
    expect(answer, error_code=ErrorCode.NONE)
    end = answer.diverging_epoch
    if answer.snapshot_id.epoch >= 0 or end.epoch == 0:
        raise SkippedError("there are no records of an earlier epoch")
    require(0 < end.epoch < epoch, f"an epoch before {epoch}", end)
    following = first_batch(await fetch(controller, fetch_request(epoch, end.end_offset, end.epoch)))
    is_next = following.base_offset == end.end_offset and following.leader_epoch > end.epoch
    require(is_next, f"a later epoch that begins at {end.end_offset}", following)
