"""Transactional producers and read_committed consumers of the three Python clients."""

import pytest

from pykraft.protocol.messages.describe_transactions_request import DescribeTransactionsRequestData
from pykraft.protocol.messages.find_coordinator_request import FindCoordinatorRequestData
from tests.client_libraries.targets import DEADLINE_S
from tests.support.waiting import until


def begin(clients, name, *records, **conf):
    """Begin a confluent-kafka transaction, produce the (topic, value) pairs in it, and return the producer."""
    producer = clients.confluent_producer({"transactional.id": name, "log_level": 0, **conf})
    producer.init_transactions(DEADLINE_S)
    return send(producer, *records)


def send(producer, *records):
    producer.begin_transaction()
    for topic, value in records:
        producer.produce(topic, value, partition=0)
    assert producer.flush(DEADLINE_S) == 0
    return producer


def read(clients, topic, last, isolation="read_committed"):
    """Consume partition 0 from the start until the value `last` arrives, and return the values received."""
    from confluent_kafka import TopicPartition

    consumer, values = clients.confluent_consumer({"isolation.level": isolation, "log_level": 0}), []
    consumer.assign([TopicPartition(topic, 0, 0)])

    def has_last():
        values.extend(each.value() for each in consumer.consume(100, 0.02) if not each.error())
        return last in values

    until(has_last, f"the record {last}", lambda: str(values), deadline_s=DEADLINE_S)
    return values


def coordinator(target, name):
    return target.send(target.healthy_ids[0], FindCoordinatorRequestData(name, 1), 3).node_id


def wait_state(target, name, state):
    def has_state():
        if (broker_id := coordinator(target, name)) not in target.healthy_ids:
            return False
        [found] = target.send(broker_id, DescribeTransactionsRequestData([name]), 0).transaction_states
        return found.transaction_state == state

    until(has_state, f"the state {state}", deadline_s=DEADLINE_S)


def test_confluent_commits_and_aborts_in_several_partitions(target, clients, name):
    one, two = target.create_topic(assignment=[[1, 2]]), target.create_topic(assignment=[[2, 3]])
    producer = begin(clients, name, (one, b"a"), (two, b"a"))
    producer.commit_transaction(DEADLINE_S)
    send(producer, (one, b"b"), (two, b"b")).abort_transaction(DEADLINE_S)
    send(producer, (one, b"c"), (two, b"c")).commit_transaction(DEADLINE_S)
    assert read(clients, one, b"c") == read(clients, two, b"c") == [b"a", b"c"]
    assert read(clients, one, b"c", "read_uncommitted") == [b"a", b"b", b"c"]


@pytest.mark.parametrize("kind", ["kafka_python", "aiokafka"])
def test_the_pure_python_clients_commit_and_abort(target, clients, name, kind):
    topic, values = target.create_topic(), []
    producer = getattr(clients, f"{kind}_producer")(transactional_id=name)
    if kind == "kafka_python":
        producer.init_transactions()
    for value in b"a", b"b", b"c":
        producer.begin_transaction()
        producer.send(topic, value)
        producer.flush()
        producer.abort_transaction() if value == b"b" else producer.commit_transaction()
    consumer = getattr(clients, f"{kind}_consumer")(topic, isolation_level="read_committed")
    poll = consumer.poll if kind == "kafka_python" else consumer.getmany

    def has_all():
        values.extend(each.value for records in poll(timeout_ms=100).values() for each in records)
        return b"c" in values

    until(has_all, "the last record", deadline_s=DEADLINE_S)
    assert values == [b"a", b"c"]


def test_an_open_transaction_holds_back_later_records_until_it_ends(target, clients, name):
    from confluent_kafka import TopicPartition

    topic = target.create_topic()
    slow = begin(clients, name, (topic, b"slow"))
    begin(clients, f"{name}-2", (topic, b"fast")).commit_transaction(DEADLINE_S)
    consumer = clients.confluent_consumer({"fetch.wait.max.ms": 4 * DEADLINE_S * 1000, "socket.timeout.ms": 300_000})
    assert consumer.get_watermark_offsets(TopicPartition(topic, 0), DEADLINE_S) == (0, 0)
    consumer.assign([TopicPartition(topic, 0, 0)])
    assert consumer.poll(0.1) is None
    slow.abort_transaction(DEADLINE_S)
    assert consumer.poll(DEADLINE_S).value() == b"fast"


def test_a_new_producer_fences_the_old_one_and_aborts_its_transaction(target, clients, name):
    from confluent_kafka import KafkaError, KafkaException

    topic = target.create_topic()
    zombie = begin(clients, name, (topic, b"zombie"))
    begin(clients, name, (topic, b"new")).commit_transaction(DEADLINE_S)
    with pytest.raises(KafkaException) as raised:
        zombie.commit_transaction(DEADLINE_S)
    assert raised.value.args[0].code() == KafkaError._FENCED
    assert read(clients, topic, b"new") == [b"new"]


@pytest.mark.faults
def test_a_transaction_survives_the_death_of_its_coordinator(target, clients, name):
    topic = target.create_topic(configs={"min.insync.replicas": 2})
    producer = begin(clients, name, (topic, b"before"))
    target.broker(coordinator(target, name)).kill()
    producer.produce(topic, b"after", partition=0)
    producer.commit_transaction(DEADLINE_S)
    assert read(clients, topic, b"after") == [b"before", b"after"]


@pytest.mark.faults
@pytest.mark.pykraft_only
def test_the_next_coordinator_writes_the_markers_of_a_prepared_transaction(target, clients, name):
    topic = target.create_topic()
    producer = begin(clients, name, (topic, b"prepared"))
    first = coordinator(target, name)
    target.handle.on("WriteTxnMarkers", client_id=f"broker-{first}-txn-marker-sender", close=True, times=None)
    producer.commit_transaction(DEADLINE_S)
    target.handle.wait_request("WriteTxnMarkers", count=2, timeout_s=DEADLINE_S)
    wait_state(target, name, "PrepareCommit")
    target.broker(first).shut_down()
    assert read(clients, topic, b"prepared") == [b"prepared"]
    wait_state(target, name, "CompleteCommit")
