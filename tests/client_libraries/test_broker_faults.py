"""confluent-kafka sees the same effects of killed, stopped, lagging and isolated brokers on pykraft as on Kafka."""

import pytest

from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_partition_reassignments_request as moves
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData, TopicPartitions
from tests.client_libraries.raw_records import LONG_MS, batch, fetch, list_offset, produce, values
from tests.client_libraries.record_clients import DEADLINE_S, Confluent, RejectedError
from tests.support.waiting import until

pytestmark = pytest.mark.faults

UNCLEAN_ELECTION = 1


@pytest.fixture
def client(clients):
    return Confluent(clients)


def write(clients, topic, *written):
    """Write with an idempotent producer, which retries until all values are acknowledged."""
    producer, errors = clients.confluent_producer({"enable.idempotence": True}), []
    for value in written:
        producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(DEADLINE_S) == 0
    assert errors == [None] * len(written)


def read(client, topic, count, offset=0):
    return [each.value for each in client.consume(topic, count, offset)]


def wait_state(target, topic, leader, isr):
    """Wait until all healthy brokers show this leader and ISR."""
    return target.wait_partition(topic, lambda each: each.leader_id == leader and set(each.isr_nodes) == isr)


def wait_values(target, topic, broker_id, expected, offset=0):
    """Wait until a broker's own replica has exactly these committed values."""

    def found():
        return values(fetch(target, topic, offset, via=broker_id))

    until(
        lambda: found() == expected, f"the records of broker {broker_id}", lambda: str(found()), deadline_s=DEADLINE_S
    )


@pytest.mark.parametrize("stop", ["kill", "shut_down"])
def test_a_stopped_leader_is_replaced_and_catches_up_after_its_start(target, clients, client, stop):
    topic = target.create_topic(assignment=[[1, 2, 3]])
    repeated = batch(b"a", producer=(7, 0, 0))
    produce(target, topic, repeated)
    getattr(target.broker(1), stop)()
    write(clients, topic, b"b")
    assert wait_state(target, topic, 2, {2, 3}).leader_epoch > 0
    assert produce(target, topic, repeated, via=2).base_offset == 0
    assert fetch(target, topic, via=2, current_leader_epoch=0).error_code == ErrorCode.FENCED_LEADER_EPOCH
    target.broker(1).start()
    wait_state(target, topic, 2, {1, 2, 3})
    assert produce(target, topic, batch(b"c")).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    wait_values(target, topic, 1, [b"a", b"b"])
    assert read(client, topic, 2) == [b"a", b"b"]


def test_the_only_replica_keeps_its_records_through_a_kill(target, clients, client):
    topic = target.create_topic(assignment=[[2]])
    write(clients, topic, b"a")
    target.broker(2).kill()
    assert target.wait_partition(topic, lambda each: each.leader_id == -1).error_code == ErrorCode.LEADER_NOT_AVAILABLE
    target.broker(2).start()
    wait_state(target, topic, 2, {2})
    write(clients, topic, b"b")
    assert read(client, topic, 2) == [b"a", b"b"]


def test_a_lagging_follower_leaves_the_isr_and_blocks_acks_all_below_min_isr(target, clients, client):
    topic = target.create_topic(assignment=[[1, 2]], configs={"min.insync.replicas": 2})
    write(clients, topic, b"a")
    target.broker(2).pause_replication()
    assert produce(target, topic, batch(b"b"), acks=1).base_offset == 1
    wait_state(target, topic, 1, {1})
    with pytest.raises(RejectedError) as raised:
        client.produce(topic, [{"value": b"rejected"}])
    assert raised.value.code == ErrorCode.NOT_ENOUGH_REPLICAS
    assert client.produce(topic, [{"value": b"c"}], acks=1) == [2]
    assert (client.offsets(topic), values(fetch(target, topic))) == ((0, 1), [b"a"])
    target.broker(2).resume_replication()
    wait_state(target, topic, 1, {1, 2})
    assert read(client, topic, 3) == [b"a", b"b", b"c"]


def test_acks_all_waits_for_a_lagging_follower_until_the_isr_shrinks(target):
    topic = target.create_topic(assignment=[[1, 2, 3]])
    target.broker(3).pause_replication()
    assert produce(target, topic, batch(b"a")).error_code == ErrorCode.NONE
    wait_state(target, topic, 1, {1, 2})
    assert values(fetch(target, topic, via=3)) == []


def test_an_unclean_election_loses_records_and_the_old_leader_truncates(target, clients, client):
    topic = target.create_topic(assignment=[[1, 2]])
    write(clients, topic, b"kept")
    target.broker(2).pause_replication()
    write(clients, topic, b"lost", b"lost too")
    wait_state(target, topic, 1, {1})
    target.broker(1).kill()
    wait_state(target, topic, -1, {1})
    target.broker(2).resume_replication()
    election = ElectLeadersRequestData(UNCLEAN_ELECTION, [TopicPartitions(topic, [0])], LONG_MS)
    assert not target.send(2, election, 2).replica_election_results[0].partition_result[0].error_code
    wait_state(target, topic, 2, {2})
    write(clients, topic, b"new")
    diverging = fetch(target, topic, 3, via=2, last_fetched_epoch=0).diverging_epoch
    assert (diverging.epoch, diverging.end_offset) == (0, 1)
    target.broker(1).start()
    wait_state(target, topic, 2, {1, 2})
    wait_values(target, topic, 1, [b"kept", b"new"])
    assert read(client, topic, 2) == [b"kept", b"new"]


def test_a_cut_off_leader_is_fenced_and_truncates_its_unreplicated_records_on_reconnect(target, clients, client):
    topic = target.create_topic(assignment=[[1, 2, 3]])
    write(clients, topic, b"a")
    target.broker(1).cut_off()
    wait_state(target, topic, 2, {2, 3})
    # Kafka's Metadata names the new leader a moment before that broker takes writes.
    until(lambda: not produce(target, topic, batch(b"b"), via=2).error_code, "broker 2 leads", deadline_s=DEADLINE_S)
    assert target.partition(topic, via=1).leader_id == 1
    assert produce(target, topic, batch(b"lost"), acks=1).base_offset == 1
    assert produce(target, topic, batch(b"lost too"), timeout_ms=50).error_code == ErrorCode.REQUEST_TIMED_OUT
    target.broker(1).reconnect()
    wait_state(target, topic, 2, {1, 2, 3})
    wait_values(target, topic, 1, [b"a", b"b"])
    assert read(client, topic, 2) == [b"a", b"b"]


def test_a_reassignment_completes_only_after_the_new_replica_has_caught_up(target, clients, client):
    topic = target.create_topic(assignment=[[1, 2]])
    for value in b"deleted", b"a", b"b":
        produce(target, topic, batch(value))
    client.delete_records(topic, 1)
    target.broker(3).pause_replication()
    move = moves.ReassignableTopic(topic, [moves.ReassignablePartition(0, [3])])
    request = moves.AlterPartitionReassignmentsRequestData(timeout_ms=LONG_MS, topics=[move])
    assert not target.send(1, request, 0).responses[0].partitions[0].error_code
    target.wait_partition(topic, lambda each: set(each.replica_nodes) == {1, 2, 3})
    write(clients, topic, b"c")
    assert set(target.partition(topic).isr_nodes) == {1, 2}
    target.broker(3).resume_replication()
    assert wait_state(target, topic, 3, {3}).replica_nodes == [3]
    assert read(client, topic, 3, offset=1) == [b"a", b"b", b"c"]
    assert list_offset(target, topic, -2, via=3).offset == 1
    until(
        lambda: fetch(target, topic, 1).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER, "removal", deadline_s=DEADLINE_S
    )


@pytest.mark.pykraft_only
def test_fault_rules_and_the_journal_cover_the_requests_of_clients(target, clients, client):
    topic = target.create_topic(assignment=[[2, 3]])
    target.handle.on("Produce", broker=2, error="NOT_ENOUGH_REPLICAS", times=2)
    target.handle.on("Produce", truncate=0, times=1)
    write(clients, topic, b"once")
    assert [each.errors for each in target.handle.requests("Produce")] == [["NOT_ENOUGH_REPLICAS"]] * 2 + [[]] * 2
    assert (client.offsets(topic), read(client, topic, 1)) == ((0, 1), [b"once"])
