"""Producing, consuming, finding and deleting records with each of the three Python clients."""

import time

import pytest

from pykraft.protocol.errors import ErrorCode
from tests.client_libraries.raw_records import list_offset, stored_headers
from tests.client_libraries.record_clients import RECORD_CLIENTS, RejectedError
from tests.support.waiting import until_equal

CODECS = {None: 0, "gzip": 1, "snappy": 2, "lz4": 3, "zstd": 4}


@pytest.fixture(params=RECORD_CLIENTS)
def client(request, clients):
    return RECORD_CLIENTS[request.param](clients)


def now_ms():
    return time.time_ns() // 1_000_000


def numbered(count):
    return [{"value": b"%d" % number} for number in range(count)]


def rejection(call, *arguments):
    with pytest.raises(RejectedError) as raised:
        call(*arguments)
    return ErrorCode(raised.value.code)


def test_keys_headers_timestamps_and_tombstones_are_consumed_as_produced(target, client):
    topic, time_ms = target.create_topic(), now_ms()
    records = [
        {"key": b"k", "value": b"v", "headers": [("h", b"1"), ("h", b"2")], "timestamp_ms": time_ms},
        {"key": b"k", "value": None, "timestamp_ms": time_ms - 5},
        {"key": None, "value": b"", "timestamp_ms": time_ms + 5},
    ]
    assert client.produce(topic, records, idempotent=True) == [0, 1, 2]
    assert client.consume(topic, 3) == [
        (0, b"k", b"v", [("h", b"1"), ("h", b"2")], time_ms, False),
        (1, b"k", None, [], time_ms - 5, False),
        (2, None, b"", [], time_ms + 5, False),
    ]
    assert all(each.producer_id >= 0 for each in stored_headers(target, topic))


@pytest.mark.parametrize("acks", [0, 1])
def test_records_arrive_in_order_with_acks_0_and_1(target, client, acks):
    topic = target.create_topic()
    offsets = client.produce(topic, numbered(20), acks=acks)
    assert not acks or offsets == list(range(20))
    # Until the leader has appended the records, the consumer's offset is out of range.
    until_equal(lambda: list_offset(target, topic, -1, via=target.partition(topic).leader_id).offset, 20)
    assert [each.value for each in client.consume(topic, 15, offset=5)] == [b"%d" % each for each in range(5, 20)]


@pytest.mark.parametrize("compression", CODECS)
def test_batches_keep_their_compression_and_are_searched_by_time(target, client, compression):
    topic, time_ms = target.create_topic(), now_ms()
    records = [{"value": b"x" * 500, "timestamp_ms": time_ms + delta} for delta in (10, 30, 20, 40)]
    client.produce(topic, records, compression=compression)
    assert {each.attributes & 7 for each in stored_headers(target, topic)} == {CODECS[compression]}
    assert [each.value for each in client.consume(topic, 4)] == [b"x" * 500] * 4
    assert client.offsets_at(topic, [time_ms + delta for delta in (0, 11, 20, 31, 41)]) == [0, 1, 1, 3, None]


def test_log_append_time_replaces_the_timestamp_of_the_producer(target, client):
    topic, before_ms = target.create_topic(configs={"message.timestamp.type": "LogAppendTime"}), now_ms()
    client.produce(topic, [{"value": b"v", "timestamp_ms": 1000}])
    [record] = client.consume(topic, 1)
    assert record.has_append_time
    assert record.timestamp_ms >= before_ms


@pytest.mark.parametrize(
    ("configs", "record", "error"),
    [
        ({"max.message.bytes": 500}, {"value": b"x" * 501}, ErrorCode.MESSAGE_TOO_LARGE),
        ({"message.timestamp.before.max.ms": 600_000}, {"value": b"", "timestamp_ms": 1}, ErrorCode.INVALID_TIMESTAMP),
    ],
    ids=["size", "timestamp"],
)
def test_a_record_that_violates_the_topics_configs_is_rejected(target, client, configs, record, error):
    topic = target.create_topic(configs=configs)
    assert rejection(client.produce, topic, [record]) is error
    assert client.produce(topic, numbered(1)) == [0]


def test_delete_records_can_move_the_log_start_into_the_middle_of_a_batch(target, client):
    topic = target.create_topic()
    client.produce(topic, numbered(10))
    assert client.offsets(topic) == (0, 10)
    assert client.delete_records(topic, 4) == 4
    assert client.offsets(topic) == (4, 10)
    assert client.offsets_at(topic, [0]) == [4]
    assert [each.offset for each in client.consume(topic, 6, offset=4)] == list(range(4, 10))
    assert rejection(client.delete_records, topic, 11) is ErrorCode.OFFSET_OUT_OF_RANGE
