"""Tests Produce, Fetch, ListOffsets and related APIs with raw requests: every version, and errors that clients hide."""

import time

import pytest
from crc32c import crc32c

from pykraft.common.address import HostPort
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import decode_response
from pykraft.protocol.messages import delete_records_request as deletion
from pykraft.protocol.messages import offset_for_leader_epoch_request as epochs
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData
from pykraft.protocol.messages.describe_producers_request import DescribeProducersRequestData, TopicRequest
from pykraft.protocol.messages.find_coordinator_request import FindCoordinatorRequestData
from pykraft.protocol.messages.init_producer_id_request import InitProducerIdRequestData
from pykraft.protocol.messages.metadata_request import MetadataRequestData, MetadataRequestTopic
from pykraft.transport import BlockingConnection
from tests.client_libraries.raw_records import (
    LONG_MS,
    batch,
    fetch,
    fetch_request,
    list_offset,
    produce,
    produce_request,
    values,
)
from tests.support.waiting import until

DEADLINE_S = 30


@pytest.fixture
def topic(target):
    """A topic that broker 1 leads and broker 2 follows."""
    return target.create_topic(assignment=[[1, 2]])


def connect(target):
    return BlockingConnection(*HostPort.parse(target.broker(1).address), "case", DEADLINE_S)


def patched(data, position, replacement):
    """Return the batch with `replacement` written at `position`, and with its CRC recomputed."""
    data = data[:position] + replacement + data[position + len(replacement) :]
    return data[:17] + crc32c(data[21:]).to_bytes(4) + data[21:]


def test_produce_fetch_and_list_offsets_work_in_every_version(target, topic):
    written = [b"%d" % version for version in range(3, 12)]
    assert [produce(target, topic, batch(each), version=int(each)).base_offset for each in written] == list(range(9))
    request = fetch_request(topic)
    request.topics[0].topic_id = (
        target.send(1, MetadataRequestData([MetadataRequestTopic(name=topic)]), 12).topics[0].topic_id
    )
    for version in range(4, 18):
        result = target.send(1, request, version).responses[0].partitions[0]
        assert (values(result), result.high_watermark, result.last_stable_offset) == (written, 9, 9), version
    for version in range(1, 10):
        assert [list_offset(target, topic, each, version=version).offset for each in (-2, -1)] == [0, 9], version


def test_invalid_batches_are_rejected_and_nothing_is_stored(target, topic):
    good = batch(b"a", b"b")
    cases = {
        "empty": (b"", ErrorCode.INVALID_RECORD),
        "cut off": (good[:-1], ErrorCode.INVALID_RECORD),
        "two batches": (good + good, ErrorCode.INVALID_RECORD),
        "crc": (good[:-2] + b"x" + good[-1:], ErrorCode.CORRUPT_MESSAGE),
        "base offset": (patched(good, 7, b"\x05"), ErrorCode.INVALID_RECORD),
        "count": (patched(good, 60, b"\x03"), ErrorCode.INVALID_RECORD),
        "control": (patched(good, 22, b"\x20"), ErrorCode.INVALID_RECORD),
        "no sequence": (patched(good, 43, bytes(10)), ErrorCode.INVALID_RECORD),
    }
    found = {name: ErrorCode(produce(target, topic, records).error_code) for name, (records, _) in cases.items()}
    assert found == {name: error for name, (_, error) in cases.items()}
    assert produce(target, topic, good, acks=2).error_code == ErrorCode.INVALID_REQUIRED_ACKS
    zstd = batch(b"a" * 500, codec=4)
    assert produce(target, topic, zstd, version=6).error_code == ErrorCode.UNSUPPORTED_COMPRESSION_TYPE
    assert produce(target, topic, good).base_offset == 0


@pytest.mark.parametrize("codec", [0, 3])
def test_a_compacted_topic_rejects_keyless_records_and_delete_records_requests(target, codec):
    topic = target.create_topic(assignment=[[1]], configs={"cleanup.policy": "compact"})
    result = produce(target, topic, batch(b"a" * 500, b"b", codec=codec))
    assert (result.error_code, [each.batch_index for each in result.record_errors]) == (
        ErrorCode.INVALID_RECORD,
        [0, 1],
    )
    assert produce(target, topic, batch(b"a" * 500, codec=codec, key=b"k")).base_offset == 0
    assert delete(target, topic, 1).error_code == ErrorCode.POLICY_VIOLATION


def test_idempotent_produce_deduplicates_batches_and_rejects_sequence_gaps_and_old_epochs(target, topic):
    def send(epoch, sequence):
        result = produce(target, topic, batch(b"a", b"b", producer=(7, epoch, sequence)))
        return ErrorCode(result.error_code) if result.error_code else result.base_offset

    assert [send(1, sequence) for sequence in range(10, 22, 2)] == [0, 2, 4, 6, 8, 10]
    assert [send(1, 20), send(1, 12)] == [10, 2]
    assert {send(1, 10), send(1, 23), send(2, 1)} == {ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER}
    assert send(0, 0) is ErrorCode.INVALID_PRODUCER_EPOCH
    assert send(2, 0) == 12
    described = target.send(1, DescribeProducersRequestData([TopicRequest(topic, [0])]), 0).topics[0].partitions[0]
    assert [(each.producer_id, each.producer_epoch, each.last_sequence) for each in described.active_producers] == [
        (7, 2, 1)
    ]


def test_producer_ids_are_unique_in_the_cluster(target):
    found = []

    def allocate(broker_id):
        response = target.send(broker_id, InitProducerIdRequestData(None), 4)
        found.extend([] if response.error_code else [(response.producer_id, response.producer_epoch)])
        return not response.error_code

    for broker_id in target.broker_ids * 2:
        until(lambda each=broker_id: allocate(each), "a producer id", deadline_s=DEADLINE_S)
    assert (len(set(found)), {epoch for _, epoch in found}) == (6, {0})


def test_clients_cannot_change_an_internal_topic(target):
    def exists():
        found = target.send(1, FindCoordinatorRequestData("any"), 0)
        return not found.error_code and target.partition(topic)

    topic = "__consumer_offsets"
    until(exists, "the topic of the group coordinator", deadline_s=DEADLINE_S)
    via = target.wait_partition(topic, lambda each: each.leader_id >= 0).leader_id
    results = produce(target, topic, batch(b"a", key=b"k"), via=via), delete(target, topic, -1, via)
    assert [each.error_code for each in results] == [ErrorCode.INVALID_TOPIC_EXCEPTION] * 2


def test_acks_0_gets_no_response_and_an_error_closes_the_connection(target, topic):
    with connect(target) as connection:
        connection.send(produce_request(topic, batch(b"a"), acks=0), 9)
        assert not connection.ask(ApiVersionsRequestData(), 0, ApiVersionsResponseData).error_code
        connection.send(produce_request(topic + "-unknown", batch(b"a"), acks=0), 9)
        with pytest.raises(ConnectionError):
            connection.receive()
    assert values(fetch(target, topic, max_wait_ms=LONG_MS)) == [b"a"]


def test_a_fetch_returns_once_min_bytes_are_available_or_max_wait_ms_has_passed(target, topic):
    with connect(target) as connection:
        connection.send(fetch_request(topic, max_wait_ms=LONG_MS, min_bytes=500), 12)
        produce(target, topic, batch(b"a"))
        produce(target, topic, batch(b"b" * 5000))
        response = decode_response(connection.receive(), ApiKey.FETCH, 12).body
    assert values(response.responses[0].partitions[0]) == [b"a", b"b" * 5000]
    empty = fetch(target, topic, 2, max_wait_ms=10)
    assert (empty.error_code, values(empty)) == (0, [])


def test_a_fetch_returns_the_first_batch_whole_and_then_obeys_its_limit(target, topic):
    batches = [batch(each * 100) for each in (b"a", b"b", b"c")]
    for each in batches:
        produce(target, topic, each)
    assert values(fetch(target, topic, partition_max_bytes=1)) == [b"a" * 100]
    assert len(values(fetch(target, topic, partition_max_bytes=3 * len(batches[0]) - 1))) == 2


def test_requests_with_the_wrong_broker_offset_or_epoch_get_kafkas_errors(target, topic):
    produce(target, topic, batch(b"a"))
    until(lambda: values(fetch(target, topic, via=2)) == [b"a"], "a read from the follower", deadline_s=DEADLINE_S)
    results = {
        ErrorCode.NOT_LEADER_OR_FOLLOWER: [
            produce(target, topic, batch(b"a"), via=2),
            produce(target, topic, batch(b"a"), via=3),
            fetch(target, topic, via=2, version=10),
            fetch(target, topic, via=3),
            list_offset(target, topic, -1, via=2),
        ],
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: [
            produce(target, topic + "-unknown", batch(b"a")),
            fetch(target, topic, partition=1, max_wait_ms=LONG_MS),
            list_offset(target, topic + "-unknown", -1),
        ],
        ErrorCode.OFFSET_OUT_OF_RANGE: [fetch(target, topic, 2, max_wait_ms=LONG_MS)],
        ErrorCode.UNKNOWN_LEADER_EPOCH: [
            fetch(target, topic, current_leader_epoch=1),
            list_offset(target, topic, -1, leader_epoch=1),
        ],
    }
    for error, each in results.items():
        assert [result.error_code for result in each] == [error] * len(each), error.name
    response = target.send(3, produce_request(topic, batch(b"a")), 10)
    leader, [endpoint] = response.responses[0].partition_responses[0].current_leader, response.node_endpoints
    assert (leader.leader_id, leader.leader_epoch, f"{endpoint.host}:{endpoint.port}") == (
        1,
        0,
        target.broker(1).address,
    )


def test_list_offsets_for_max_timestamp_returns_the_first_offset_if_no_record_has_one(target, topic):
    produce(target, topic, batch(b"a", b"b", timestamps_ms=[-1, -1]))
    found = list_offset(target, topic, -3)
    assert (found.offset, found.timestamp, found.leader_epoch) == (0, -1, 0)


def test_list_offsets_finds_the_max_timestamp_and_offset_for_leader_epoch_finds_the_epochs_end(target, topic):
    assert list_offset(target, topic, -3).offset == -1
    time_ms = time.time_ns() // 1_000_000
    produce(target, topic, batch(b"a", b"b", b"c", timestamps_ms=[time_ms, time_ms + 9, time_ms + 9]))
    produce(target, topic, batch(b"d", timestamps_ms=[time_ms + 1]))
    found = list_offset(target, topic, -3)
    assert (found.offset, found.timestamp, found.leader_epoch) == (1, time_ms + 9, 0)

    def end_of(epoch):
        wanted = epochs.OffsetForLeaderTopic(topic, [epochs.OffsetForLeaderPartition(0, -1, epoch)])
        result = target.send(1, epochs.OffsetForLeaderEpochRequestData(-1, [wanted]), 4).topics[0].partitions[0]
        return result.error_code, result.leader_epoch, result.end_offset

    assert [end_of(0), end_of(1)] == [(0, 0, 4), (0, -1, -1)]


def test_searches_by_time_find_a_batch_whose_header_lacks_the_largest_timestamp(target, topic):
    time_ms = time.time_ns() // 1_000_000
    produce(target, topic, batch(b"a", timestamps_ms=[time_ms]))
    as_of_sarama = patched(batch(b"b", b"c", timestamps_ms=[time_ms + 1, time_ms + 9]), 35, b"\xff" * 8)
    assert produce(target, topic, as_of_sarama).base_offset == 1
    assert [list_offset(target, topic, each).offset for each in (time_ms + 2, -3)] == [2, 2]


def test_a_future_timestamp_is_rejected_even_if_the_batch_has_no_max_timestamp(target):
    topic = target.create_topic(assignment=[[1]], configs={"message.timestamp.after.max.ms": 600_000})
    late = patched(batch(b"a", timestamps_ms=[time.time_ns() // 1_000_000 + 6_000_000]), 35, b"\xff" * 8)
    assert produce(target, topic, late).error_code == ErrorCode.INVALID_TIMESTAMP


def delete(target, topic, offset, via=1):
    wanted = deletion.DeleteRecordsTopic(topic, [deletion.DeleteRecordsPartition(0, offset)])
    return target.send(via, deletion.DeleteRecordsRequestData([wanted], LONG_MS), 2).topics[0].partitions[0]


def test_delete_records_responds_after_the_follower_has_deleted_the_records_too(target, topic):
    produce(target, topic, batch(b"a", b"b"))
    assert delete(target, topic, -1).low_watermark == 2
    assert [fetch(target, topic, 1, via=each).error_code for each in (1, 2)] == [ErrorCode.OFFSET_OUT_OF_RANGE] * 2
    result = produce(target, topic, batch(b"c"))
    assert (result.base_offset, result.log_start_offset) == (2, 2)
