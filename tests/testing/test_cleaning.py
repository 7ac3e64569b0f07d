"""Tests a cluster's `compact` and `apply_retention` methods, and its brokers' automatic log cleaning."""

import asyncio
import time
from functools import partial

import pytest

from pykraft.broker.log_cleaner import LogCleaner
from pykraft.broker.replication import partition
from pykraft.broker.storage.record_batch import decode_records
from pykraft.faults.errors import FaultError
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import offset_commit_request as commits
from pykraft.protocol.messages.find_coordinator_request import FindCoordinatorRequestData
from pykraft.protocol.messages.init_producer_id_request import InitProducerIdRequestData
from pykraft.protocol.messages.list_transactions_request import ListTransactionsRequestData
from pykraft.protocol.messages.offset_fetch_request import OffsetFetchRequestData
from pykraft.testing import async_cluster, cluster
from tests.client_libraries.raw_records import batch, keyed_batch, produce
from tests.client_libraries.targets import Target
from tests.support.waiting import until_equal

pytestmark = pytest.mark.integration
HOUR_MS, DAY_MS = 3_600_000, 86_400_000
OFFSETS = "__consumer_offsets"
SETTINGS = {
    "broker_session_timeout_ms": 600_000,
    "broker_heartbeat_interval_ms": 100,
    "replica_lag_time_max_ms": 600_000,
}


@pytest.fixture(scope="module")
def shared():
    with cluster(**SETTINGS) as c:
        yield c


def target(c):
    return Target(c.cluster_id, c.brokers, c)


def write(c, topic, *pairs, hours_ago=0, via=1, acks=-1, **options):
    time_ms = time.time_ns() // 1_000_000 - hours_ago * HOUR_MS
    records = keyed_batch([(key, value, time_ms, []) for key, value in pairs], **options)
    return produce(target(c), topic, records, via=via, acks=acks)


def batches(c, topic, broker_id):
    def read():
        log = c.broker(broker_id).serve_clients().replicas.find(topic, 0).log
        return list(log.batches(log.start_offset, log.end_offset))

    return c._brokers.call(read)


def offsets(c, topic, broker_id=1):
    return [record.offset for each in batches(c, topic, broker_id) for record in decode_records(each)]


def create(c, name, replicas=(1, 2, 3), **configs):
    c.create_topic(name, assignments=[replicas], configs={key.replace("_", "."): each for key, each in configs.items()})
    return name


def test_compact_cleans_every_replica_and_the_replicas_share_batches_in_memory(shared):
    topic = create(shared, "prices", cleanup_policy="compact")
    write(shared, topic, (b"a", b"0"), (b"b", b"1"), (b"c", b"2"))
    write(shared, topic, (b"a", b"3"), (b"c", None))
    assert shared.compact(topic) == 2
    assert [offsets(shared, topic, each) for each in (1, 2, 3)] == [[1, 3, 4]] * 3
    assert len({id(batch) for each in (1, 2, 3) for batch in batches(shared, topic, each)}) == 2
    assert shared.compact(topic, after_ms=DAY_MS - HOUR_MS) == 0
    assert shared.compact(topic, after_ms=DAY_MS) == 1
    assert write(shared, topic, (b"a", None)).base_offset == 5
    assert shared.compact(topic, after_ms=DAY_MS) == 2
    assert offsets(shared, topic, 3) == [1]


def test_compact_keeps_records_within_min_compaction_lag(shared):
    topic = create(shared, "lagging", cleanup_policy="compact", min_compaction_lag_ms=2 * HOUR_MS)
    for hours_ago in (4, 3, 1, 0):
        write(shared, topic, (b"a", b""), hours_ago=hours_ago)
    assert (shared.compact(topic), offsets(shared, topic)) == (1, [1, 2, 3])
    assert (shared.compact(topic, after_ms=3 * HOUR_MS), offsets(shared, topic)) == (2, [3])


def test_apply_retention_deletes_by_time_and_by_size(shared):
    topic = create(shared, "orders", retention_ms=2 * HOUR_MS)
    for hours_ago in (3, 1, 0, 0, 0):
        write(shared, topic, (None, b"x" * 1000), (None, b""), hours_ago=hours_ago)
    assert shared.apply_retention(topic) == 2
    assert shared.apply_retention(topic, after_ms=HOUR_MS + 1) == 2
    shared.alter_configs({"retention.bytes": 1500}, topic=topic)
    assert shared.apply_retention(topic) == 2
    until_equal(lambda: [offsets(shared, topic, each) for each in (1, 2, 3)], [[6, 7, 8, 9]] * 3)
    assert shared.apply_retention(topic, after_ms=DAY_MS) == 4
    assert write(shared, topic, (None, b"")).base_offset == 10


def test_apply_retention_expires_producer_ids_but_no_records_of_a_compacted_topic(shared):
    topic = create(shared, "kept", cleanup_policy="compact")
    write(shared, topic, (b"a", b""), producer=(1, 0, 0))
    assert shared.apply_retention(topic) == 0
    assert write(shared, topic, (b"a", b""), producer=(1, 0, 9)).error_code == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert shared.apply_retention(topic, after_ms=30 * DAY_MS) == 0
    assert write(shared, topic, (b"a", b""), producer=(1, 0, 9)).base_offset == 1


@pytest.mark.parametrize("after_ms", [-1, 1.5, "1", True, None])
def test_after_ms_must_be_a_non_negative_integer(shared, after_ms):
    topic = create(shared, f"time-{after_ms}", cleanup_policy="compact,delete")
    for call in (shared.compact, shared.apply_retention):
        with pytest.raises(FaultError, match="after_ms"):
            call(topic, after_ms=after_ms)


def test_log_cleaning_methods_raise_if_the_topic_is_unknown_or_has_the_wrong_cleanup_policy(shared):
    with pytest.raises(FaultError, match="no topic 'nothing'"):
        shared.apply_retention("nothing")
    with pytest.raises(FaultError, match=r"cleanup\.policy=compact"):
        shared.compact(create(shared, "plain"))


def test_a_returning_replica_copies_a_compacted_log_and_can_lead():
    with cluster(**SETTINGS) as c:
        topic, offline = create(c, "t", (1, 2), cleanup_policy="compact"), create(c, "offline", (2,))
        c.broker(2).shut_down()
        with pytest.raises(FaultError, match="no running leader"):
            c.apply_retention(offline)
        write(c, topic, (b"a", b""), (b"b", b""))
        write(c, topic, (b"a", b""), (b"c", b""), producer=(1, 0, 0))
        write(c, topic, (b"a", b""), (b"b", b""), (b"c", b""))
        assert c.compact(topic) == 4
        c.broker(2).start()
        c.broker(2).catch_up(60)
        c.broker(1).shut_down()
        c.broker(2).wait(lambda each: each.leaders[topic, 0] == 2, 60)
        assert offsets(c, topic, 2) == [4, 5, 6]
        assert write(c, topic, (b"a", b""), (b"c", b""), producer=(1, 0, 0), via=2).base_offset == 2  # A duplicate.
        assert write(c, topic, (b"d", b""), producer=(1, 0, 2), via=2).base_offset == 7


def test_a_power_failure_loses_nothing_that_was_compacted():
    with cluster(1, **SETTINGS) as c:
        topic = create(c, "t", (1,), cleanup_policy="compact")
        write(c, topic, (b"a", b""), (b"a", b""))
        c.compact(topic)
        write(c, topic, (b"b", b""))
        c.broker(1).kill()
        c._brokers.call(c.broker(1).serve_clients().lose_unflushed, None)
        assert offsets(c, topic) == [1]


def test_uncommitted_records_are_not_cleaned(monkeypatch):
    monkeypatch.setattr("pykraft.testing.clusters.cluster_cleaning.REPLICATION_WAIT_S", 0)
    with cluster(2, **SETTINGS) as c:
        topic = create(c, "t", (1, 2), cleanup_policy="compact,delete")
        write(c, topic, (b"a", b""), (b"a", b""))
        c.broker(2).pause_replication()
        write(c, topic, (b"a", b""), acks=1)
        assert (c.compact(topic), offsets(c, topic)) == (1, [1, 2])
        assert (c.apply_retention(topic, after_ms=30 * DAY_MS), offsets(c, topic)) == (1, [2])


def test_user_topics_are_compacted_automatically_only_while_log_cleaner_backoff_ms_is_set():
    with cluster(1, **SETTINGS) as c:
        topic = create(c, "t", (1,), cleanup_policy="compact", segment_ms=1)
        for hours_ago in (3, 2, 1):
            write(c, topic, (b"a", b""), hours_ago=hours_ago)
        services = c.broker(1).serve_clients().services
        assert not c._brokers.call(lambda: services.part(LogCleaner)._timers)
        assert offsets(c, topic) == [0, 1, 2]
        c.alter_configs({"log.cleaner.backoff.ms": 0}, broker="default")
        until_equal(lambda: offsets(c, topic), [1, 2])
        c.alter_configs({"log.cleaner.backoff.ms": None}, broker="default")
        assert not c._brokers.call(lambda: services.part(LogCleaner)._timers)


def test_the_offsets_topic_is_compacted_automatically_and_expired_offsets_are_removed(monkeypatch):
    monkeypatch.setattr(partition, "INTERNAL_SEGMENT_BYTES_MAX", 4000)
    with cluster(2, offsets_topic_num_partitions=1, **SETTINGS) as c:
        create(c, "t", (1, 2))

        def coordinator():
            return target(c).send(1 if c.broker(1).running else 2, FindCoordinatorRequestData("g"), 3).node_id

        def committed():
            found = coordinator()
            topics = target(c).send(found, OffsetFetchRequestData("g", None), 7).topics if found > 0 else None
            return topics and topics[0].partitions[0].committed_offset

        until_equal(committed, [])
        first = coordinator()
        for offset in range(100):
            wanted = commits.OffsetCommitRequestPartition(0, offset, committed_metadata="x" * 1000)
            request = commits.OffsetCommitRequestData(
                "g", topics=[commits.OffsetCommitRequestTopic("t", partitions=[wanted])]
            )
            until_equal(lambda request=request: target(c).send(first, request, 8).topics[0].partitions[0].error_code, 0)
        until_equal(lambda: max(len(offsets(c, OFFSETS, each)) for each in (1, 2)) < 12, True)
        c.broker(first).shut_down()
        until_equal(lambda: coordinator() == 3 - first and committed(), 99)
        c.apply_retention(OFFSETS, after_ms=8 * DAY_MS)
        assert committed() == []
        c.compact(OFFSETS, after_ms=DAY_MS)
        assert offsets(c, OFFSETS, 3 - first) == []


def test_expired_transactional_ids_are_removed_from_the_transaction_state_topic():
    with cluster(1, transaction_state_log_num_partitions=1, **SETTINGS) as c:
        send = partial(target(c).send, 1)
        until_equal(lambda: send(FindCoordinatorRequestData("x", 1), 3).node_id, 1)
        for _ in range(3):
            until_equal(lambda: send(InitProducerIdRequestData("x", 60_000), 1).error_code, 0)
        assert c.compact("__transaction_state") == 2
        c.apply_retention("__transaction_state", after_ms=6 * DAY_MS)
        assert len(send(ListTransactionsRequestData(), 0).transaction_states) == 1
        c.apply_retention("__transaction_state", after_ms=8 * DAY_MS)
        until_equal(lambda: send(ListTransactionsRequestData(), 0).transaction_states, [])
        assert c.compact("__transaction_state", after_ms=DAY_MS) == 2


def test_the_async_handle_compacts_and_applies_retention():
    async def main():
        async with async_cluster(1, **SETTINGS) as c:
            await c.create_topic("t", configs={"cleanup.policy": "compact,delete"})
            await asyncio.to_thread(produce, target(c.sync), "t", batch(b"0", b"1", b"2", key=b"a"))
            return await c.compact("t"), await c.apply_retention("t", after_ms=8 * DAY_MS)

    assert asyncio.run(main()) == (2, 1)
