"""Tests periodic compaction, retention and producer id expiry, as clients see them."""

import time

import pytest

from pykraft.broker.storage.record_batch import decode_records, split_batches
from pykraft.core.log.batch import read_header
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.describe_producers_request import DescribeProducersRequestData, TopicRequest
from tests.client_libraries.raw_records import batch, fetch, keyed_batch, list_offset, produce, stored_headers
from tests.client_libraries.record_clients import RECORD_CLIENTS
from tests.client_libraries.targets import DEADLINE_S
from tests.support.waiting import until_equal

pytestmark = pytest.mark.cluster(
    log_cleaner_backoff_ms=50, log_retention_check_interval_ms=50, producer_id_expiration_check_interval_ms=50
)
HOUR_MS = 3_600_000
COMPACTED = {"cleanup.policy": "compact", "segment.ms": HOUR_MS, "min.cleanable.dirty.ratio": 0}
EARLIEST, LATEST = -2, -1


def hours_ago(hours):
    return time.time_ns() // 1_000_000 - hours * HOUR_MS


def create(target, configs):
    return target.create_topic(assignment=[[1, 2, 3]], configs=configs)


def write(target, topic, hours, *pairs, **options):
    """Produce one batch of (key, value) pairs, timestamped `hours` hours ago.

    Tests roll a segment by writing batches whose timestamps are more than segment.ms apart.
    """
    records = [(key, value, hours_ago(hours), []) for key, value in pairs]
    assert not produce(target, topic, keyed_batch(records, **options)).error_code


def stored(target, topic, via=1):
    """Return the offsets of a replica's committed records. Kafka returns at most one segment per Fetch."""
    offsets, offset = [], list_offset(target, topic, EARLIEST).offset
    while batches := list(split_batches(fetch(target, topic, offset, via=via).records or b"")):
        offsets += [record.offset for each in batches for record in decode_records(each)]
        offset = read_header(batches[-1]).next_offset
    return offsets


@pytest.mark.parametrize(("kind", "codec"), list(zip(RECORD_CLIENTS, (4, 1, 0), strict=True)))
def test_a_client_reads_a_compacted_topic_across_its_gaps(target, clients, kind, codec):
    topic, client = create(target, COMPACTED), RECORD_CLIENTS[kind](clients)
    write(target, topic, 9, (b"a", b"0"), (b"b", b"1"), (b"a", b"2"), codec=codec)
    write(target, topic, 9, (b"c", b"3"), producer=(7, 0, 0))
    write(target, topic, 9, (b"c", b"4"))
    write(target, topic, 8, (b"a", b"5"), (b"c", None), codec=codec)
    write(target, topic, 5, (b"a", b"7"))
    until_equal(lambda: stored(target, topic), [1, 5, 6, 7])
    # The idempotent producer's last batch stays without its records.
    assert [(each.base_offset, each.record_count) for each in stored_headers(target, topic)][:3] == [
        (0, 1),
        (3, 0),
        (5, 2),
    ]
    expected = [(1, b"b", b"1"), (5, b"a", b"5"), (6, b"c", None), (7, b"a", b"7")]
    assert [each[:3] for each in client.consume(topic, 4)] == expected
    assert [each[:3] for each in client.consume(topic, 3, offset=2)] == expected[1:]
    assert client.offsets(topic) == (0, 8)
    assert client.offsets_at(topic, [0, hours_ago(9) + 1]) == [1, 5]
    until_equal(lambda: stored(target, topic, via=2), [1, 5, 6, 7])


def test_compaction_removes_aborted_records_and_stops_at_an_open_transaction(target, clients, name):
    topic = create(target, COMPACTED | {"segment.bytes": 100})
    producer = clients.confluent_producer({"transactional.id": name, "log_level": 0})
    producer.init_transactions(DEADLINE_S)
    for value, end in (b"0", producer.commit_transaction), (b"2", producer.abort_transaction), (b"4", None):
        producer.begin_transaction()
        producer.produce(topic, value, b"a", partition=0)
        assert producer.flush(DEADLINE_S) == 0
        if end is not None:
            end(DEADLINE_S)
    for _ in range(3):
        write(target, topic, 0, (b"b", b""))
    until_equal(lambda: stored(target, topic), [0, 1, 3, 4, 5, 6, 7])  # Offsets 1 and 3 are markers.
    producer.commit_transaction(DEADLINE_S)
    until_equal(lambda: stored(target, topic), [1, 3, 4, 7, 8])
    assert [each[:3] for each in RECORD_CLIENTS["confluent"](clients).consume(topic, 2)] == [
        (4, b"a", b"4"),
        (7, b"b", b""),
    ]


def test_a_tombstone_is_removed_by_the_second_compaction(target):
    topic = create(target, COMPACTED | {"delete.retention.ms": 0})
    write(target, topic, 9, (b"a", b"0"), (b"a", None), (b"b", b"2"))
    write(target, topic, 6, (b"c", b"3"))
    until_equal(lambda: stored(target, topic), [1, 2, 3])
    write(target, topic, 3, (b"c", b"4"))
    until_equal(lambda: stored(target, topic), [2, 3, 4])


def test_records_newer_than_min_compaction_lag_are_not_compacted(target):
    topic = create(target, COMPACTED | {"min.compaction.lag.ms": 7 * HOUR_MS})
    for hours in (9, 6, 3):
        write(target, topic, hours, (b"a", b"0"), (b"a", b"1"))
    until_equal(lambda: stored(target, topic), [1, 2, 3, 4, 5])


@pytest.mark.parametrize("policy", ["delete", "compact,delete"])
def test_retention_deletes_the_segments_whose_latest_record_is_too_old(target, policy):
    topic = create(target, {"cleanup.policy": policy, "segment.ms": 3 * HOUR_MS, "retention.ms": 5 * HOUR_MS})
    write(target, topic, 0, (b"first", b""))
    write(target, topic, 12, (b"old", b""))
    other = create(target, {"cleanup.policy": policy, "segment.ms": 3 * HOUR_MS, "retention.ms": 5 * HOUR_MS})
    write(target, other, 12, (b"a", b""), (b"b", b""))
    write(target, other, 0, (b"c", b""))
    until_equal(lambda: list_offset(target, other, EARLIEST).offset, 2)
    assert fetch(target, other, 1).error_code == ErrorCode.OFFSET_OUT_OF_RANGE
    until_equal(lambda: fetch(target, other, 2, via=3).log_start_offset, 2)
    assert stored(target, topic) == [0, 1]


def test_retention_deletes_the_active_segment_too(target):
    topic = create(target, {"retention.ms": HOUR_MS})
    write(target, topic, 2, (None, b"0"), (None, b"1"))
    until_equal(lambda: list_offset(target, topic, EARLIEST).offset, 2)
    write(target, topic, 0, (None, b"2"))
    assert stored(target, topic) == [2]


def test_size_based_retention_keeps_at_least_retention_bytes(target):
    topic = create(target, {"segment.bytes": 2500, "retention.bytes": 3000})
    for _ in range(7):
        produce(target, topic, batch(b"x" * 1000))
    until_equal(lambda: stored(target, topic), [4, 5, 6])
    assert list_offset(target, topic, LATEST).offset == 7


def test_a_producer_id_expires_a_day_after_the_timestamp_of_its_last_record(target):
    topic = create(target, {})
    write(target, topic, 25, (None, b""), producer=(1, 0, 0))
    write(target, topic, 23, (None, b""), producer=(2, 0, 0))

    def producer_ids():
        response = target.send(1, DescribeProducersRequestData([TopicRequest(topic, [0])]), 0)
        return [each.producer_id for each in response.topics[0].partitions[0].active_producers]

    until_equal(producer_ids, [2])
    results = [produce(target, topic, batch(b"", producer=(each, 0, 9))).error_code for each in (1, 2)]
    assert results == [ErrorCode.NONE, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER]
