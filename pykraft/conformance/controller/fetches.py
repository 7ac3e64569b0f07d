"""C-FET: Fetch of the metadata log, as brokers and follower controllers send it."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import cycle, product
from typing import Final

import trio
from msgspec.structs import replace

from pykraft.client.metadata_log import FETCH_BYTES, fetch_request, set_replica
from pykraft.conformance.case import (
    FailedError,
    Group,
    Level,
    SkippedError,
    above,
    concurrently,
    expect,
    expect_equal,
    expect_errors,
    expect_rejection,
    expect_success,
    if_possible,
    on,
    own_check,
    recommended,
    require,
)
from pykraft.conformance.controller.batches import read_batches
from pykraft.conformance.controller.metadata_log import AFTER_FIRST_RECORD, UNREADABLE, metadata_partition
from pykraft.conformance.controller.quorum_requests import (
    describe,
    earlier_epochs,
    every_controller,
    expect_leader_endpoint,
    fetch,
    fetch_at_end,
    fetch_from,
    first_batch,
    leadership,
    log_end,
)
from pykraft.conformance.controller.rejections import other_cluster_ids
from pykraft.conformance.controller.rounds import in_rounds
from pykraft.conformance.controller.target import BROKER_IDS, Controller, Send
from pykraft.core.log.batch import Batch, BatchHeader
from pykraft.core.log.errors import CorruptBatchError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic
from pykraft.protocol.messages.fetch_response import PartitionData
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.uuids import random_uuid

GROUP: Final = Group[Controller]("C-FET", "Fetch of the metadata log", runs=in_rounds)

FIRST_VERSION: Final = 13
"""The first version of Fetch with topic ids."""
ENDPOINTS_SINCE_VERSION: Final = 17
WAIT_MS: Final = 200
BEYOND: Final = 2**40
"""An offset that no log has."""
REPEATED: Final = 60
WAITING_FETCHES: Final = 24
"""The number of Fetch requests that wait at once, to check that new records complete all of them.

A controller that completes just one with each periodic NoOpRecord would exceed the response timeout.
"""
SHORT_WAIT_MS: Final = 20
LONG_WAIT_MS: Final = 1000
WAIT_ATTEMPTS: Final = 6
PARTITION: Final = "FetchResponse.responses[].partitions[]"
ACCEPTED: Final = on("Fetch", change={"error_code": "NONE", "responses": {"partitions": {"error_code": "NONE"}}})
WITHOUT_RECORDS: Final = on("Fetch", change={"responses": {"partitions": {"records": ""}}})


def _batch(header: BatchHeader) -> str:
    return f"offset {header.base_offset}, epoch {header.leader_epoch}, {header.size} bytes"


async def fetch_of_new_records(controller: Controller) -> FetchRequestData:
    """Return a Fetch request for records that were just written, and so are in no snapshot."""
    request = await fetch_at_end(controller)
    await controller.fenced_broker()
    return request


async def _fetch_records(
    controller: Controller, request: FetchRequestData, version: int | None = None
) -> PartitionData:
    """Send a Fetch for records that the log had a moment ago. Raises SkippedError if a snapshot has replaced them."""
    partition = await fetch(controller, request, version)
    deleted_before = min(partition.log_start_offset, partition.snapshot_id.end_offset)
    if partition.snapshot_id.epoch >= 0 and request.topics[0].partitions[0].fetch_offset < deleted_before:
        raise SkippedError("a snapshot has replaced the records to fetch")
    return partition


@GROUP.case(
    "C-FET-01",
    Level.MUST,
    "a Fetch at offset 0 gets the first records or a SnapshotId",
    rule="To a Fetch at offset 0, the quorum leader must respond with its CurrentLeader, its HighWatermark, and "
    "either the batches from offset 0 or a SnapshotId. LogStartOffset should be 0 with the batches, and at most the "
    "end offset of the snapshot.",
    apis="Fetch v13+",
    source="KafkaRaftClient.handleFetchRequest",
    mutant=WITHOUT_RECORDS,
)
async def from_the_beginning(controller: Controller) -> None:
    quorum = await leadership(controller)
    partition = await fetch(controller, fetch_from(controller, quorum.leader_epoch, 0, 0))
    expect(partition, error_code=ErrorCode.NONE)
    expect(partition.current_leader, leader_id=quorum.leader_id, leader_epoch=quorum.leader_epoch)
    require(
        partition.high_watermark >= quorum.high_watermark,
        f"{PARTITION}.highWatermark",
        f">= {quorum.high_watermark}",
        partition.high_watermark,
    )
    log_end_offset, _ = await log_end(controller)
    require(
        partition.high_watermark <= log_end_offset,
        f"{PARTITION}.highWatermark",
        f"<= {log_end_offset}",
        partition.high_watermark,
    )
    if partition.snapshot_id.epoch < 0:
        with recommended():
            expect(partition, log_start_offset=0)
        require(
            first_batch(partition).base_offset == 0,
            "baseOffset of the first batch",
            0,
            first_batch(partition).base_offset,
        )
    else:
        end = partition.snapshot_id.end_offset
        with recommended():
            start = partition.log_start_offset
            require(0 <= start <= end, f"{PARTITION}.logStartOffset", f"0 to {end}", start)


def _batches(partition: PartitionData) -> list[Batch]:
    """Return the whole batches of a response. Raises FailedError."""
    expect(partition, error_code=ErrorCode.NONE)
    try:
        return list(read_batches(partition.records or b""))
    except CorruptBatchError as error:
        raise FailedError("records that can be decoded", str(error), "metadata log", cause=UNREADABLE) from error


@GROUP.case(
    "C-FET-02",
    Level.MUST,
    "every version of Fetch from v13 on gets the same records",
    rule="The quorum leader must return the same records in every version of Fetch that it lists from v13 on.",
    apis="BrokerRegistration, Fetch v13+",
    source="KafkaRaftClientTest.testLeaderStateUpdateWithDifferentFetchRequestVersions",
    mutant=on("Fetch", version=13, change={"responses": {"partitions": {"records": ""}}}),
)
async def each_version(controller: Controller) -> None:
    recent = await fetch_of_new_records(controller)
    await controller.fenced_broker()
    quorum = await leadership(controller)
    requests = [recent] if controller.is_varied else [recent, fetch_request(quorum.leader_epoch, *AFTER_FIRST_RECORD)]
    for request in requests:
        batches_by_version = {}
        for version in controller.each_version(ApiKey.FETCH, FIRST_VERSION):
            set_replica(request, version, controller.observer_id if controller.is_varied else -1)
            if request is recent:
                partition = await _fetch_records(controller, request, version)
                first_batch(partition)
            else:
                partition = await fetch(controller, request, version)
            headers = [batch.header for batch in _batches(partition)]
            batches_by_version[version] = {
                header.base_offset: header for header in headers if header.next_offset <= quorum.high_watermark
            }
        newest = list(batches_by_version[max(batches_by_version)].items())
        for version, batches in batches_by_version.items():
            count = max(1, min(len(newest), len(batches)))  # A response may end after any batch.
            expect_equal(f"batch in v{version} at offset", dict(newest[:count]), dict(list(batches.items())[:count]))


@GROUP.case(
    "C-FET-03",
    Level.KAFKA,
    "Fetch v12, which has no topic ids, gets INVALID_REQUEST",
    rule="Kafka's controller rejects Fetch v12, which names the topic instead of giving its id, with a top-level "
    "INVALID_REQUEST.",
    apis="Fetch v12, Fetch v13+",
    source="RaftUtil.hasValidTopicPartition",
    mutant=ACCEPTED,
)
async def topic_by_name(controller: Controller) -> None:
    response = await controller.send(await fetch_at_end(controller), FIRST_VERSION - 1)
    expect(response, error_code=ErrorCode.INVALID_REQUEST)


@GROUP.case(
    "C-FET-04",
    Level.MUST,
    "a wrong ClusterId gets INCONSISTENT_CLUSTER_ID, and a null ClusterId is accepted",
    rule="The quorum leader must reject a Fetch with the ClusterId of another cluster with a top-level error, and "
    "accept a Fetch whose ClusterId is null. The error should be INCONSISTENT_CLUSTER_ID.",
    apis="Fetch v13+",
    source="KafkaRaftClientTest.testFetchRequestClusterIdValidation",
    mutant=ACCEPTED,
)
async def another_cluster(controller: Controller) -> None:
    offset, epoch = await log_end(controller)
    expect(await fetch(controller, await fetch_at_end(controller)), error_code=ErrorCode.NONE)
    for position, cluster_id in product(
        ((epoch, offset, epoch), (epoch, 0, 0), (0, 0, 0)), await other_cluster_ids(controller)
    ):
        request = replace(fetch_from(controller, *position), cluster_id=cluster_id)
        expect_rejection(await controller.send(request), ErrorCode.INCONSISTENT_CLUSTER_ID)
    with suppress(SkippedError):
        request = replace(await fetch_at_end(controller), cluster_id=await controller.cluster_id())
        expect(await fetch(controller, request), error_code=ErrorCode.NONE)


@GROUP.case(
    "C-FET-05",
    Level.SHOULD,
    "a Fetch of anything but the metadata partition gets INVALID_REQUEST",
    rule="The quorum leader should reject a Fetch with a top-level INVALID_REQUEST unless it names exactly partition 0 "
    "of the metadata topic.",
    apis="Fetch v13+",
    source="RaftUtil.hasValidTopicPartition",
    mutant=ACCEPTED,
)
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
    for label, topics in wrong.items():
        request.topics = topics
        codes[label] = (await controller.send(request)).error_code
    expect_errors(dict.fromkeys(wrong, ErrorCode.INVALID_REQUEST), codes)


@GROUP.case(
    "C-FET-06",
    Level.MUST,
    "a stale CurrentLeaderEpoch gets FENCED_LEADER_EPOCH with CurrentLeader",
    rule="The quorum leader must reject a Fetch whose CurrentLeaderEpoch is below its own with FENCED_LEADER_EPOCH and "
    "fill in CurrentLeader, because that is how a new broker finds the leader.",
    apis="Fetch v13+",
    source="KafkaRaftClient.validateLeaderOnlyRequest",
    mutant=on("Fetch", change={"responses": {"partitions": {"current_leader": {"leader_id": -1}}}}),
)
async def earlier_epoch(controller: Controller) -> None:
    quorum = await leadership(controller)
    for epoch in earlier_epochs(quorum.leader_epoch):
        for position in (quorum.high_watermark, 0), (0, 0), (1, epoch), (BEYOND, epoch):
            partition = await fetch(controller, fetch_from(controller, epoch, *position))
            expect(partition, error_code=ErrorCode.FENCED_LEADER_EPOCH)
            expect(partition.current_leader, leader_id=quorum.leader_id, leader_epoch=quorum.leader_epoch)


@GROUP.case(
    "C-FET-07",
    Level.MUST,
    "a CurrentLeaderEpoch above the leader's gets UNKNOWN_LEADER_EPOCH",
    rule="The quorum leader must reject a Fetch whose CurrentLeaderEpoch is above its own with UNKNOWN_LEADER_EPOCH.",
    apis="Fetch v13+",
    source="KafkaRaftClientTest.testInvalidFetchRequest",
    mutant=ACCEPTED,
)
async def later_epoch(controller: Controller) -> None:
    offset, own = await log_end(controller)
    for epoch in own + 1, own + 2, own + 1000:
        for position in (offset, 0), (offset, own), (0, 0), (BEYOND, epoch):
            expect(
                await fetch(controller, fetch_from(controller, epoch, *position)),
                error_code=ErrorCode.UNKNOWN_LEADER_EPOCH,
            )


@GROUP.case(
    "C-FET-08",
    Level.SHOULD,
    "an invalid FetchOffset, LastFetchedEpoch or MaxWaitMs gets INVALID_REQUEST",
    rule="The quorum leader should reject a Fetch with INVALID_REQUEST for the partition when FetchOffset, MaxWaitMs "
    "or LastFetchedEpoch is negative, or LastFetchedEpoch is above CurrentLeaderEpoch.",
    apis="Fetch v13+",
    source="KafkaRaftClientTest.testInvalidFetchRequest",
    mutant=ACCEPTED,
)
async def invalid_fields(controller: Controller) -> None:
    epoch = (await leadership(controller)).leader_epoch
    wrong = {
        "FetchOffset -1": fetch_request(epoch, -1, 0),
        "MaxWaitMs -1": fetch_request(epoch, 0, 0, max_wait_ms=-1),
        "LastFetchedEpoch -1": fetch_request(epoch, 0, -1),
        "a LastFetchedEpoch above the leader's": fetch_request(epoch, 0, epoch + 1),
    }
    codes = {label: (await fetch(controller, request)).error_code for label, request in wrong.items()}
    expect_errors(dict.fromkeys(wrong, ErrorCode.INVALID_REQUEST), codes)


async def _fetch_without_records(controller: Controller, request: FetchRequestData) -> PartitionData:
    """Send a Fetch that does not match the leader's log. Raises FailedError if it gets an error or any records."""
    response = await fetch(controller, request)
    expect(response, error_code=ErrorCode.NONE)
    require(not response.records, f"{PARTITION}.records", "none", response.records)
    return response


@GROUP.case(
    "C-FET-09",
    Level.MUST,
    "a FetchOffset beyond the log end offset gets a DivergingEpoch",
    rule="To a Fetch beyond its log end offset, the quorum leader must respond with no error, no records, and a "
    "DivergingEpoch that tells the replica where to truncate.",
    apis="Fetch v13+",
    source="KafkaRaftClientTest.testLeaderImmediatelySendsDivergingEpoch",
    mutant=on("Fetch", change={"responses": {"partitions": {"diverging_epoch": {"end_offset": 2**40}}}}),
)
async def beyond_the_end(controller: Controller) -> None:
    for beyond_by, wait_ms in (BEYOND, 0), (1, 0), (50, SHORT_WAIT_MS):
        before, epoch = await log_end(controller)
        response = await fetch(controller, fetch_from(controller, epoch, before + beyond_by, epoch, wait_ms))
        if not controller.offers(ApiKey.DESCRIBE_QUORUM) and beyond_by < BEYOND:
            return  # Fetch shows only the high watermark, which the log's end can exceed.
        after = (await log_end(controller))[0] if controller.offers(ApiKey.DESCRIBE_QUORUM) else BEYOND - 1
        if after >= before + beyond_by:
            continue  # The log has grown meanwhile.
        expect(response, error_code=ErrorCode.NONE)
        require(not response.records, f"{PARTITION}.records", "none", response.records)
        expect(response.diverging_epoch, epoch=epoch)
        found = response.diverging_epoch.end_offset
        require(
            before <= found <= after, f"{PARTITION}.divergingEpoch.endOffset", f"the log end offset, {before}", found
        )


@GROUP.case(
    "C-FET-10",
    Level.MUST,
    "the first batch is returned whole, even if it exceeds MaxBytes",
    rule="The quorum leader must return at least one whole batch when it has records at the FetchOffset, however small "
    "MaxBytes and PartitionMaxBytes are.",
    apis="BrokerRegistration, Fetch v13+",
    source="KafkaRaftClient.tryCompleteFetchRequest",
    mutant=WITHOUT_RECORDS,
)
async def few_bytes(controller: Controller) -> None:
    requests = [await fetch_of_new_records(controller)]
    if controller.is_varied:
        with if_possible("a large batch"):
            brokers, request = await controller.live_brokers(1), await fetch_at_end(controller)
            await controller.topic(*[brokers] * 100)
            requests.append(request)
    for request, version in product(requests, controller.tried_versions(ApiKey.FETCH)):
        set_replica(request, version, controller.observer_id if controller.is_varied else -1)
        size = first_batch(await _fetch_records(controller, request, version)).size
        for limits in (
            (1, 0),
            (1, FETCH_BYTES),
            (FETCH_BYTES, 1),
            (size - 1, size - 1),
            (0, 0),
            (FETCH_BYTES, FETCH_BYTES),
        ):
            request.max_bytes, request.topics[0].partitions[0].partition_max_bytes = limits
            first_batch(await _fetch_records(controller, request, version))


@GROUP.case(
    "C-FET-11",
    Level.KAFKA,
    "a FetchOffset inside a batch gets that whole batch",
    rule="When the FetchOffset lies inside a batch, Kafka's controller returns that batch from its beginning.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="KafkaMetadataLog.read",
    mutant=WITHOUT_RECORDS,
)
async def inside_a_batch(controller: Controller) -> None:
    brokers = await controller.live_brokers(1)
    name = await controller.topic(brokers, brokers, brokers)
    await controller.log.read()
    log = controller.log
    in_snapshot = (each.message for each in log.records if log.snapshot and each.offset < log.snapshot.end_offset)
    batches = [each for each in log.batches if each.record_count > 1]
    if not batches and any(isinstance(each, TopicRecord) and each.name == name for each in in_snapshot):
        raise SkippedError("the new topic is only in a snapshot")
    require(batches, "batches of a topic with three partitions", "a batch with several records", "none")
    batch = batches[-1]
    request = fetch_request(log.leader_epoch, batch.base_offset + 1, batch.leader_epoch)
    found = first_batch(await _fetch_records(controller, request))
    require(found == batch, "first batch's", batch, found)


async def _expect_held(controller: Controller, wait_ms: int) -> float:
    """Send a Fetch at the log end offset, and return its duration in ms. Raises FailedError."""
    high_watermark = (await leadership(controller)).high_watermark
    await fetch(controller, await fetch_at_end(controller))  # A leader may tell a replica a new high watermark at once.
    request = await fetch_at_end(controller, wait_ms)
    begun_s = trio.current_time()
    response = await fetch(controller, request)
    waited_ms = (trio.current_time() - begun_s) * 1000
    expect(response, error_code=ErrorCode.NONE)
    has_changed = response.records or (await leadership(controller)).high_watermark > high_watermark
    is_held = has_changed or waited_ms > 0.9 * wait_ms
    with recommended():  # After an early response, a replica only fetches again.
        require(is_held, "time until the response", f"{wait_ms} ms", f"{waited_ms:.0f} ms")
    return waited_ms


@GROUP.case(
    "C-FET-12",
    Level.MUST,
    "a Fetch at the log end offset waits for new records for at most MaxWaitMs",
    rule="The quorum leader must respond to a Fetch at its log end offset without an error, at the latest when "
    "MaxWaitMs has passed. Until then it should hold the Fetch while its log and its HighWatermark do not change.",
    apis="Fetch v13+",
    source="KafkaRaftClientTest.testPurgatoryFetchTimeout",
    mutant=on("Fetch", drop=True),
)
async def waits(controller: Controller) -> None:
    if not controller.is_varied:
        await _expect_held(controller, WAIT_MS)
        for _ in range(2):  # The second wait has an idle controller's whole pause between two records.
            await _expect_held(controller, min(LONG_WAIT_MS, int(controller.settings.timeout_s * 1000 / 2)))
    # An idle controller's next record can end a wait that has no limit, but not two in a row so soon.
    for _ in range(WAIT_ATTEMPTS):
        waited_ms = max([await _expect_held(controller, SHORT_WAIT_MS) for _ in range(2)])
        if waited_ms < SHORT_WAIT_MS + controller.settings.quiet_s * 1000:
            return
    raise FailedError(f"about {SHORT_WAIT_MS} ms", f"{waited_ms:.0f} ms", "time until the response")


async def fetch_until(controller: Controller, send: Send, request: FetchRequestData, version: int, text: bytes) -> None:
    """Fetch from the request's offset until the records contain `text`. Raises FailedError."""
    (partition,) = request.topics[0].partitions
    with trio.move_on_after(controller.settings.timeout_s):
        while True:
            for batch in _batches(metadata_partition((await send(request, version)).responses)):
                if any(text in value for value in batch.values):
                    return
                partition.fetch_offset = batch.header.next_offset
    raise FailedError("the new records", f"none within {controller.settings.timeout_s:g} s", "waiting Fetch")


@GROUP.case(
    "C-FET-13",
    Level.MUST,
    "an append completes every waiting Fetch",
    rule="When the quorum leader appends records, it must complete every waiting Fetch without waiting for its "
    "MaxWaitMs.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="KafkaRaftClientTest.testPurgatoryFetchSatisfiedByWrite",
    mutant=WITHOUT_RECORDS,
)
async def wakes_parked_fetches(controller: Controller) -> None:
    brokers, newcomer = await controller.live_brokers(1), await controller.broker()
    text = newcomer.incarnation if controller.is_varied else controller.prefix.encode()
    senders = [await controller.new_sender() for _ in range(WAITING_FETCHES)]
    offset, epoch = await log_end(controller)
    fetches: list[Callable[[], Awaitable[None]]] = []
    for send, version in zip(senders, cycle(controller.tried_versions(ApiKey.FETCH))):
        request = fetch_request(epoch, offset, epoch, max_wait_ms=60_000)
        set_replica(request, version, controller.observer_id + len(fetches) if controller.is_varied else -1)
        fetches.append(partial(fetch_until, controller, send, request, version, text))

    async def append() -> None:
        await trio.sleep(
            min(controller.settings.quiet_s, controller.settings.timeout_s / 4)
        )  # Until the requests wait.
        with own_check():
            if controller.is_varied:
                expect_success(await newcomer.register())
            else:
                await controller.topic(brokers)

    await concurrently(*fetches, append)


@GROUP.case(
    "C-FET-14",
    Level.MUST,
    "HighWatermark never decreases and never exceeds the log end offset",
    rule="The HighWatermark in the quorum leader's Fetch responses must never decrease and never exceed its log end "
    "offset.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="LeaderState.maybeUpdateHighWatermark",
    mutant=on("Fetch", nth=9, change={"responses": {"partitions": {"high_watermark": 1}}}),
)
async def high_watermark(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    (start, epoch), highest = await log_end(controller), -1
    end = start
    for number in range(REPEATED):
        if number % 20 == 0:
            expect_success(await broker.heartbeat())
            await controller.topic([broker])
        request = fetch_from(controller, epoch, (start, end, start, BEYOND)[number % 4], epoch, max_wait_ms=number % 5)
        if number % 3 == 0:
            request.max_bytes = request.topics[0].partitions[0].partition_max_bytes = 1
        found = (await fetch(controller, request)).high_watermark
        end, _ = await log_end(controller)
        require(highest <= found <= end, f"{PARTITION}.highWatermark", f"{highest} to {end}", found)
        highest = found


@GROUP.case(
    "C-FET-15",
    Level.MUST,
    "HighWatermark advances past the record of an acknowledged registration",
    rule="Once a controller has acknowledged a registration, the HighWatermark of its Fetch responses must pass the "
    "offset of that record.",
    apis="BrokerRegistration, Fetch v13+",
    source="LeaderState.maybeUpdateHighWatermark",
    mutant=on("Fetch", change={"responses": {"partitions": {"high_watermark": 1}}}),
)
async def committed(controller: Controller) -> None:
    await controller.image_if_served()
    for version in controller.tried_versions(ApiKey.FETCH):
        request = await fetch_at_end(controller)
        set_replica(request, version, controller.observer_id if controller.is_varied else -1)
        broker = await controller.fenced_broker()
        expiring = await fetch_at_end(controller, SHORT_WAIT_MS)
        responses = await fetch(controller, request, version), await fetch(controller, expiring)
        offset = await controller.registration_offset(broker) or request.topics[0].partitions[0].fetch_offset
        for response in responses:
            expect(response, high_watermark=above(offset))


@GROUP.case(
    "C-FET-16",
    Level.KAFKA,
    "a Fetch with the leader's own ReplicaId gets UNKNOWN_SERVER_ERROR",
    rule="Kafka's controller responds to a Fetch that has its own node id as ReplicaId with UNKNOWN_SERVER_ERROR for "
    "the partition.",
    apis="Fetch v13+",
    source="LeaderState.updateReplicaState",
    mutant=ACCEPTED,
)
async def as_the_leader(controller: Controller) -> None:
    request = await fetch_at_end(controller)
    set_replica(request, controller.version(ApiKey.FETCH), controller.quorum.leader_id)
    expect(await fetch(controller, request), error_code=ErrorCode.UNKNOWN_SERVER_ERROR)


@GROUP.case(
    "C-FET-17",
    Level.MUST,
    "NodeEndpoints of a Fetch response has a reachable address of the leader",
    rule="From Fetch v17 on, NodeEndpoints must name the quorum leader with an address that accepts connections, also "
    "beside FENCED_LEADER_EPOCH.",
    apis="Fetch v17+",
    source="RaftUtil.singletonFetchResponse; KIP-853",
    since="3.9",
    mutant=on("Fetch", change={"node_endpoints": []}),
)
async def leader_endpoint(controller: Controller) -> None:
    controller.version(ApiKey.FETCH, at_least=ENDPOINTS_SINCE_VERSION)
    offset, epoch = await log_end(controller)
    positions = (
        (epoch, offset, 0),
        (epoch, offset, epoch),
        (epoch, offset - 1, epoch),
        (epoch - 1, offset, 0),
        (0, 0, 0),
        (epoch + 1, 0, 0),
    )
    for send, position in product(await every_controller(controller), positions):
        await expect_leader_endpoint(
            controller, (await send(fetch_from(controller, *position, SHORT_WAIT_MS))).node_endpoints
        )


@GROUP.case(
    "C-FET-18",
    Level.SHOULD,
    "a non-voter that fetches appears in the Observers of DescribeQuorum",
    rule="The quorum leader should list a replica that fetches and is no voter among the Observers of DescribeQuorum, "
    "with its FetchOffset as LogEndOffset.",
    apis="DescribeQuorum, Fetch v13+",
    source="KafkaRaftClientTest.testDescribeQuorumWithObserver",
    mutant=on("DescribeQuorum", change={"topics": {"partitions": {"observers": []}}}),
)
async def observer(controller: Controller) -> None:
    request, replica_id = await fetch_at_end(controller), controller.random.choice(BROKER_IDS)
    set_replica(request, controller.version(ApiKey.FETCH), replica_id)
    expect(await fetch(controller, request), error_code=ErrorCode.NONE)
    found = {each.replica_id: each.log_end_offset for each in (await describe(controller)).observers}
    wanted = {replica_id: request.topics[0].partitions[0].fetch_offset}
    require(wanted.items() <= found.items(), "logEndOffset of observer", wanted, {replica_id: found.get(replica_id)})


@GROUP.case(
    "C-FET-19",
    Level.MUST,
    "a LastFetchedEpoch that the leader's log lacks gets a DivergingEpoch or SnapshotId",
    rule="When a Fetch above offset 0 has a LastFetchedEpoch that neither the quorum leader's log nor its snapshot "
    "has, the leader must return no records, but a DivergingEpoch or a SnapshotId.",
    apis="Fetch v13+",
    source="ReplicatedLog.validateOffsetAndEpoch",
    mutant=on("Fetch", change={"responses": {"partitions": {"diverging_epoch": {"epoch": -1}}}}),
)
async def epoch_without_records(controller: Controller) -> None:
    end, epoch = await log_end(controller)
    lacking = [0]
    for earlier in earlier_epochs(epoch)[:-1]:  # An election that nobody wins leaves an epoch without records.
        response = await fetch(controller, fetch_from(controller, epoch, BEYOND, earlier))
        if 0 <= response.diverging_epoch.epoch < earlier:
            lacking.append(earlier)
    for last_epoch, offset in product(lacking, (end, 1, max(1, end // 2), BEYOND)):
        response = await _fetch_without_records(controller, fetch_from(controller, epoch, offset, last_epoch))
        is_redirected = response.diverging_epoch.epoch >= 0 or response.snapshot_id.epoch >= 0
        require(is_redirected, PARTITION, "a DivergingEpoch or a SnapshotId", "neither")


@GROUP.case(
    "C-FET-20",
    Level.MUST,
    "DivergingEpoch has the end offset of an earlier epoch that the replica has overrun",
    rule="When a replica's log goes beyond the end of an earlier epoch, DivergingEpoch must have that epoch and the "
    "offset at which the quorum leader's next epoch begins.",
    apis="Fetch v13+",
    source="ReplicatedLog.validateOffsetAndEpoch",
    mutant=on("Fetch", change={"responses": {"partitions": {"diverging_epoch": {"end_offset": 1}}}}),
)
async def diverging_epoch(controller: Controller) -> None:
    (log_end_offset, epoch), is_checked = await log_end(controller), False
    for earlier in earlier_epochs(epoch)[:-1]:
        response = await _fetch_without_records(controller, fetch_from(controller, epoch, BEYOND, earlier))
        end = response.diverging_epoch
        if response.snapshot_id.epoch >= 0 or end.epoch == 0:
            continue
        require(0 < end.epoch <= earlier, f"{PARTITION}.divergingEpoch.epoch", f"1 to {earlier}", end.epoch)
        at_next_epoch = fetch_from(controller, epoch, end.end_offset, end.epoch)
        following = first_batch(await _fetch_records(controller, at_next_epoch))
        is_next = following.base_offset == end.end_offset and following.leader_epoch > earlier
        require(is_next, "first batch", f"a batch of a later epoch at offset {end.end_offset}", _batch(following))
        for offset in end.end_offset + 1, log_end_offset:
            overrun = await _fetch_without_records(controller, fetch_from(controller, epoch, offset, earlier))
            expect(overrun.diverging_epoch, epoch=end.epoch, end_offset=end.end_offset)
        is_checked = True
    if not is_checked:
        raise SkippedError("the log has no records of an earlier epoch")
