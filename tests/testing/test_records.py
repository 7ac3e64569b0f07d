"""Tests a cluster's methods for producing, reading and waiting for consumer groups, compared with real clients."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from random import Random

import pytest
from aiokafka.partitioner import murmur2
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import ConfigResource

from pykraft.testing import ControllerError, FaultError, RejectedError, WaitTimeoutError, async_cluster, cluster
from pykraft.testing.clusters.records import partition_of
from tests.client_libraries.factories import Clients
from tests.support.profile import seeds
from tests.support.waiting import until
from tests.toolkit.log.samples import DATA

pytestmark = pytest.mark.integration

WAIT_S = 60
PATIENT = {
    "broker_session_timeout_ms": 600_000,
    "broker_heartbeat_interval_ms": 100,
    "replica_lag_time_max_ms": 600_000,
}


@pytest.fixture(scope="module")
def shared():
    with cluster(release="4.1", **PATIENT) as c:
        yield c


@pytest.fixture
def c(shared):
    shared.create_topic("orders", assignments=[[1, 2, 3], [2, 3, 1]])
    yield shared
    shared.reset(data=True)


@pytest.fixture
def clients(c):
    with closing(Clients(c.bootstrap_servers, "billing")) as made:
        yield made


def transactional(clients, name="shop"):
    producer = clients.confluent_producer({"transactional.id": name, "compression.type": "gzip"})
    producer.init_transactions(WAIT_S)
    return producer


def begin(producer, *values, partition=0):
    producer.begin_transaction()
    for each in values:
        producer.produce("orders", each, partition=partition, headers=[("of", each), ("of", None)])
    assert producer.flush(WAIT_S) == 0


def test_keys_are_partitioned_as_by_javas_client():
    rng = Random(0)
    for key in (rng.randbytes(size % 40) for size in range(400)):
        assert partition_of(key, 1009) == (murmur2(key) & 0x7FFFFFFF) % 1009


@pytest.mark.parametrize("seed", seeds(1, nightly=10))
def test_the_records_method_returns_what_a_read_committed_consumer_reads(c, clients, seed):
    rng, producers, is_open = Random(seed), [transactional(clients, each) for each in "ab"], [False, False]
    for number in range(24):
        if (turn := rng.randrange(3)) == 2:
            c.produce("orders", rng.choice(["é", b"\xff", None]), key=rng.choice([None, "k"]), headers={"h": "é"})
            continue
        if is_open[turn]:
            rng.choice([producers[turn].commit_transaction, producers[turn].abort_transaction])(WAIT_S)
        else:
            begin(producers[turn], f"{number}a" * 20, f"{number}b" * 20, partition=rng.randrange(2))
        is_open[turn] ^= True
    found = c.records("orders")
    consumer, expected, ends = clients.confluent_consumer({"enable.partition.eof": True}), [], set()
    consumer.assign([TopicPartition("orders", each, 0) for each in (0, 1)])
    while len(ends) < 2:
        if (m := consumer.poll(WAIT_S)).error():
            ends.add(m.partition())
        else:
            expected.append((m.partition(), m.offset(), m.timestamp()[1], m.key(), m.value(), m.headers()))
    assert expected
    assert [(r.partition, r.offset, r.timestamp_ms, r.key, r.value, r.headers) for r in found] == sorted(expected)


def test_the_clusters_produce_method_bypasses_fault_rules_and_the_request_journal(c):
    c.on("Produce", error="NOT_ENOUGH_REPLICAS", optional=True)
    written = [c.produce("orders", each) for each in "abc"]
    assert [(each.partition, each.offset) for each in written] == [(0, 0), (1, 0), (0, 1)]
    assert c.wait_records("orders", count=2) == [written[0], written[2], written[1]]
    assert c.produce("new", "x") == c.records("new")[0]
    assert c.requests("Produce") == []


@pytest.mark.parametrize(
    "options",
    [
        {"value": 5},
        {"key": "\ud800"},
        {"headers": "a"},
        {"headers": {"a": 1}},
        {"partition": 2},
        {"partition": -1},
        {"topic": ["orders"]},
        {"timeout_s": None},
    ],
)
def test_produce_with_an_invalid_argument_raises_and_writes_nothing(c, options):
    with pytest.raises(FaultError):
        c.produce(**{"topic": "orders", "value": "x"} | options)
    assert c.records("orders") == []


def test_the_produce_method_raises_the_errors_that_a_real_producer_would_get(c):
    def code(*arguments):
        with pytest.raises(RejectedError) as raised:
            c.produce(*arguments)
        return raised.value.code.name

    c.alter_configs({"max.message.bytes": 100, "min.insync.replicas": 3}, topic="orders")
    assert code("orders", bytes(500)) == "MESSAGE_TOO_LARGE"
    assert code("__consumer_offsets", "x") == code("no name", "x") == "INVALID_TOPIC_EXCEPTION"
    c.broker(3).shut_down(WAIT_S)
    c.create_topic("known-to-all")
    assert code("orders", "x") == "NOT_ENOUGH_REPLICAS"


@pytest.mark.parametrize("paused", [[3], [2, 3]])
def test_a_write_is_stored_exactly_once_across_a_leader_change(c, paused):
    def is_waiting():
        with pytest.raises(WaitTimeoutError) as raised:
            c.wait_records("orders", timeout_s=0)
        return "1 more are not replicated" in str(raised.value)

    for each in paused:
        c.broker(each).pause_replication()
    with ThreadPoolExecutor(1) as threads:
        write = threads.submit(c.produce, "orders", "x", partition=0, timeout_s=WAIT_S)
        until(is_waiting, "the append", deadline_s=WAIT_S)
        c.broker(1).shut_down(WAIT_S)
        assert not write.done()
        c.broker(3).resume_replication()
        assert [write.result()] == c.records("orders")


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_wait_consumed_ignores_trailing_aborted_records_and_markers(c, clients, protocol):
    producer = transactional(clients)
    for value, end in ("kept", producer.commit_transaction), ("aborted", producer.abort_transaction):
        begin(producer, value)
        end(WAIT_S)
    begin(producer, "open")
    consumer = clients.confluent_consumer({"enable.auto.commit": False, "group.protocol": protocol})
    consumer.subscribe(["orders"])
    message = consumer.poll(WAIT_S)
    assert [*c.wait_assigned("billing").values()] == [[("orders", 0), ("orders", 1)]]
    with pytest.raises(WaitTimeoutError, match=r"committed no offset.*1 in orders-0"):
        c.wait_consumed("billing", timeout_s=0)
    with pytest.raises(WaitTimeoutError, match=r"it has 1; 1 more are aborted; 1 more .* open transaction"):
        c.wait_records("orders", count=2, timeout_s=0)
    consumer.commit(message, asynchronous=False)
    c.wait_consumed("billing")
    markers = c.on("WriteTxnMarkers", hold=True)
    producer.commit_transaction(WAIT_S)
    with pytest.raises(WaitTimeoutError, match="lacks its marker"):
        c.wait_consumed("billing", timeout_s=0)
    until(lambda: markers.held, "the marker", deadline_s=WAIT_S)
    markers.release()
    consumer.close()
    c.produce("orders", "never committed", partition=1)
    c.wait_records("orders", count=3)
    with pytest.raises(WaitTimeoutError, match=r"1 in orders-0, 1 in orders-1"):
        c.wait_consumed("billing", timeout_s=0.2)
    with pytest.raises(WaitTimeoutError, match="is Empty"):
        c.wait_assigned("billing", timeout_s=0)


def test_wait_consumed_names_a_subscribed_topic_that_does_not_exist(c, clients):
    c.produce("orders", "x")  # With the classic protocol, librdkafka does not tell the broker of such a topic.
    consumer = clients.confluent_consumer({"enable.auto.commit": False, "group.protocol": "consumer"})
    consumer.subscribe(["orders", "refnuds"])
    while (message := consumer.poll(WAIT_S)).error():
        pass
    consumer.commit(message, asynchronous=False)
    with pytest.raises(WaitTimeoutError, match="refnuds"):
        c.wait_consumed("billing", timeout_s=0.2)


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_wait_consumed_still_sees_lag_after_a_member_leaves(c, clients, protocol):
    for topic in ("orders", "refunds"):
        c.produce(topic, "x")
    consumer = clients.confluent_consumer({"enable.auto.commit": False, "group.protocol": protocol})
    consumer.subscribe(["orders", "refunds"])
    consumer.commit(consumer.poll(WAIT_S), asynchronous=False)
    consumer.close()
    with pytest.raises(WaitTimeoutError, match="its lag is 1"):
        c.wait_consumed("billing", timeout_s=0.2)

    for broker in c.brokers.values():  # The group is then seen as it was before the next member joined.
        broker.pause_replication()
    clients.confluent_consumer({"client.id": "next", "group.protocol": protocol}).subscribe(["orders", "refunds"])
    api = "JoinGroup" if protocol == "classic" else "ConsumerGroupHeartbeat"
    c.wait_request(api, client_id="next", timeout_s=WAIT_S)
    with pytest.raises(WaitTimeoutError, match="its lag is 1"):
        c.wait_consumed("billing", timeout_s=0.2)
    for broker in c.brokers.values():
        broker.resume_replication()


def test_reading_an_unknown_topic_or_group_raises_with_a_suggestion(c):
    with pytest.raises(FaultError, match="did you mean 'orders'"):
        c.records("order")
    with pytest.raises(WaitTimeoutError, match="did you mean 'orders'"):
        c.wait_records("order", timeout_s=0)
    with pytest.raises(WaitTimeoutError, match="the groups are"):
        c.wait_consumed("nobody", timeout_s=0)


def test_a_reset_removes_topics_groups_and_transactions(c):
    for _ in range(2):
        with closing(Clients(c.bootstrap_servers, "billing")) as clients:
            begin(transactional(clients), "open")
            assert c.requests("InitProducerId")[-1].response.producer_epoch == 0
            consumer = clients.confluent_consumer()
            assert consumer.committed([TopicPartition("orders", 0)], WAIT_S)[0].offset < 0
            consumer.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
        c.broker(1).shut_down(WAIT_S)
        c.reset(data=True)
        assert c.read(lambda image: image.topics_by_name) == {}
        c.create_topic("orders", assignments=[[1, 2, 3]])
        assert c.produce("orders", "x").offset == 0


def test_a_data_reset_recreates_the_initial_topics_of_a_cluster_built_from_a_log():
    def topics(image):
        return {
            name: (
                [{*each.replicas} - {*each.adding_replicas} for _, each in sorted(topic.partitions.items())],
                image.topic_configs(name),
            )
            for name, topic in image.topics_by_name.items()
        }

    with cluster(from_log=DATA / "incident/follower", delete_topic_enable=False, **PATIENT) as c:
        before = c.read(topics)
        c.produce("later", "x")
        c.reset(data=True)
        assert c.read(topics) == before != {}


def test_the_async_handle_produces_and_reads_on_a_sasl_cluster():
    async def main():
        async with async_cluster(1, security="sasl_plaintext", auto_create_topics_enable=False) as c:
            await c.create_topic("orders")
            assert [await c.produce("orders", "x")] == await c.wait_records("orders")
            await c.reset(data=True)
            with pytest.raises(RejectedError, match="no topic"):
                await c.produce("orders", "x")
        with pytest.raises(ControllerError, match="stopped"):
            await c.records("orders")

    asyncio.run(main())


def test_explicit_settings_override_the_kafka_defaults_option():
    expected = {
        "broker.session.timeout.ms": "9000",
        "broker.heartbeat.interval.ms": "2000",
        "replica.lag.time.max.ms": "7",
        "group.initial.rebalance.delay.ms": "3000",
        "log.cleaner.backoff.ms": "15000",
        "log.retention.check.interval.ms": "300000",
        "controller.quorum.election.timeout.ms": "1000",
    }
    with (
        cluster(1, kafka_defaults=True, replica_lag_time_max_ms=7) as c,
        closing(Clients(c.bootstrap_servers, "g")) as clients,
    ):
        [configs] = clients.confluent_admin().describe_configs([ConfigResource("broker", "1")]).values()
        given = {key: each.value for key, each in configs.result(WAIT_S).items() if not each.is_default}
        assert {key: given.get(key) for key in expected} == expected
        assert c.broker_session_timeout_ms == 9000


def test_a_failed_produce_with_acks_0_is_logged_with_its_error_code(c, clients, caplog):
    caplog.set_level("INFO", "pykraft")
    c.alter_configs({"max.message.bytes": 100}, topic="orders")
    clients.confluent_producer({"acks": 0, "enable.idempotence": False}).produce("orders", bytes(500))
    until(lambda: "'orders' with acks=0 has failed with MESSAGE_TOO_LARGE" in caplog.text, "the log", deadline_s=WAIT_S)


def test_a_consumer_keeps_consuming_after_reset_deletes_the_records(c):
    settings = {"group.id": "lasting", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    with Consumer(c.client_settings("librdkafka") | settings) as consumer:
        consumer.subscribe(["orders"])
        for offset, value in enumerate((b"a", b"b")):
            c.produce("orders", value)
            assert [record.value for record in c.records("orders")] == [value]
            message = consumer.poll(WAIT_S)
            assert (message.offset(), message.value()) == (offset, value)
            consumer.commit(asynchronous=False)
            c.reset(records=True)
            c.inject("move_leader", topic="orders")
            assert c.records("orders") == []


def test_wait_consumed_waits_for_a_first_record_in_the_topics_of_the_group(c, clients):
    c.create_topic("order")
    c.produce("orders", "for another topic")
    consumer = clients.confluent_consumer({"enable.auto.commit": False})
    consumer.subscribe(["order"])
    until(lambda: consumer.poll(0.05) or consumer.assignment(), "the assignment", deadline_s=WAIT_S)
    with pytest.raises(WaitTimeoutError, match=r"\['order'\] have never had a record"):
        c.wait_consumed("billing", timeout_s=0)
    c.produce("order", "tea")
    consumer.commit(consumer.poll(WAIT_S), asynchronous=False)
    c.wait_consumed("billing")
