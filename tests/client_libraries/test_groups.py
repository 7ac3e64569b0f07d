"""Consumer groups, as the three Python clients use and administer them."""

from contextlib import ExitStack, closing

import pytest

from pykraft.protocol.errors import ErrorCode as E
from tests.client_libraries.members import Consumer, RawGroup
from tests.client_libraries.outcomes import CLIENTS, error_of, only
from tests.client_libraries.targets import DEADLINE_S
from tests.support.waiting import until_equal

every_client = pytest.mark.parametrize("kind", CLIENTS)


@pytest.fixture
def group(target, name):
    return RawGroup(target, name)


@pytest.fixture
def topic(target):
    return target.create_topic(partitions=2)


@pytest.fixture
def consume(clients, group, topic):
    with ExitStack() as stack:
        yield lambda kind, **options: stack.enter_context(closing(Consumer(clients, kind, group.id, topic, **options)))


def produce(clients, topic, *values):
    producer = clients.confluent_producer()
    for number, value in enumerate(values):
        producer.produce(topic, value, partition=number % 2)
    assert producer.flush(DEADLINE_S) == 0


def shares(*consumers):
    return sorted(sorted(each.partitions) for each in consumers)


@every_client
def test_a_group_resumes_from_its_committed_offsets(kind, clients, group, topic, consume):
    produce(clients, topic, b"a", b"b", b"c")
    first = consume(kind)
    until_equal(lambda: sorted(first.values), [b"a", b"b", b"c"])
    first.commit()
    first.close()
    assert group.offsets() == {(topic, 0): 2, (topic, 1): 1}
    group.wait_state("Empty", 0)
    produce(clients, topic, b"d", b"e")
    second = consume(kind)
    until_equal(lambda: sorted(second.values), [b"d", b"e"])


@every_client
def test_members_share_the_partitions_until_one_leaves(kind, group, consume):
    first = consume(kind)
    until_equal(lambda: shares(first), [[0, 1]])
    second = consume(kind)
    until_equal(lambda: shares(first, second), [[0], [1]])
    first.close()
    until_equal(lambda: shares(second), [[0, 1]])
    group.wait_state("Stable", 1)


def test_consumers_from_different_client_libraries_can_share_a_group(group, consume):
    consumers = [consume(kind) for kind in CLIENTS]
    until_equal(lambda: shares(*consumers), [[], [0], [1]])
    group.wait_state("Stable", 3)


def test_the_cooperative_sticky_assignor_splits_partitions_between_two_members(group, consume):
    first = consume("confluent", partition_assignment_strategy="cooperative-sticky")
    until_equal(lambda: shares(first), [[0, 1]])
    second = consume("confluent", partition_assignment_strategy="cooperative-sticky")
    until_equal(lambda: shares(first, second), [[0], [1]])
    assert group.wait_state("Stable", 2).protocol_data == "cooperative-sticky"


@every_client
def test_a_static_member_returns_without_a_rebalance(kind, group, consume):
    first = consume(kind, instance_id="one")
    until_equal(lambda: shares(first), [[0, 1]])
    first.close()
    (before,) = group.wait_state("Stable", 1).members
    generation = next(n for n in range(1, 100) if group.heartbeat(before.member_id, n) == E.NONE)
    second = consume(kind, instance_id="one")
    until_equal(lambda: shares(second), [[0, 1]])
    (after,) = group.wait_state("Stable", 1).members
    assert (after.group_instance_id, after.member_assignment) == ("one", before.member_assignment)
    assert group.heartbeat(after.member_id, generation) == E.NONE
    assert group.heartbeat(before.member_id, generation, "one") == E.FENCED_INSTANCE_ID


def test_confluent_describes_and_deletes_a_group_and_manages_its_offsets(clients, group, topic, consume):
    from confluent_kafka import ConsumerGroupState, ConsumerGroupTopicPartitions, TopicPartition

    admin, member = clients.confluent_admin(), consume("confluent", client_id="me")
    until_equal(lambda: shares(member), [[0, 1]])
    described = only(admin.describe_consumer_groups([group.id], include_authorized_operations=True))
    assert (described.state, described.partition_assignor) == (ConsumerGroupState.STABLE, "range")
    assert described.coordinator.id == group.coordinator
    assert {each.name for each in described.authorized_operations} == {"READ", "DELETE", "DESCRIBE"}
    (one,) = described.members
    assert (one.client_id, one.host, len(one.assignment.topic_partitions)) == ("me", "/127.0.0.1", 2)

    def listed(state):
        return group.id in [each.group_id for each in admin.list_consumer_groups(states={state}).result().valid]

    assert (listed(ConsumerGroupState.STABLE), listed(ConsumerGroupState.EMPTY)) == (True, False)
    moved = [ConsumerGroupTopicPartitions(group.id, [TopicPartition(topic, 1, 7, "note")])]
    assert only(admin.alter_consumer_group_offsets(moved)).topic_partitions[0].error.code() == E.UNKNOWN_MEMBER_ID
    assert error_of(lambda: only(admin.delete_consumer_groups([group.id]))) == E.NON_EMPTY_GROUP
    member.close()
    group.wait_state("Empty", 0)
    only(admin.alter_consumer_group_offsets(moved))
    offsets = only(admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group.id)])).topic_partitions
    assert [(each.topic, each.partition, each.offset, each.metadata) for each in offsets] == [(topic, 1, 7, "note")]
    only(admin.delete_consumer_groups([group.id]))
    assert only(admin.describe_consumer_groups([group.id])).state == ConsumerGroupState.DEAD
    assert error_of(lambda: only(admin.delete_consumer_groups([group.id]))) == E.GROUP_ID_NOT_FOUND
    assert group.offsets() == {}


def test_kafka_python_removes_group_members_and_deletes_offsets_and_the_group(target, clients, group, topic, consume):
    from kafka import TopicPartition
    from kafka.admin import MemberToRemove
    from kafka.structs import OffsetAndMetadata

    admin, read, other = (
        clients.kafka_python_admin(),
        TopicPartition(topic, 0),
        TopicPartition(target.create_topic(), 0),
    )
    assert error_of(lambda: admin.delete_group_offsets(group.id, [read])) == E.GROUP_ID_NOT_FOUND
    admin.alter_group_offsets(group.id, {read: OffsetAndMetadata(0, "m", -1), other: OffsetAndMetadata(5, "", -1)})
    assert {key: each.offset for key, each in admin.list_group_offsets(group.id)[group.id].items()} == {
        read: 0,
        other: 5,
    }
    member = consume("kafka_python", instance_id="one")
    until_equal(lambda: shares(member), [[0, 1]])
    described = admin.describe_groups([group.id])[group.id]
    assert (described["group_state"], described["members"][0]["group_instance_id"]) == ("Stable", "one")
    (listed,) = (each for each in admin.list_groups(types_filter=["classic"]) if each["group_id"] == group.id)
    assert (listed["protocol_type"], listed["group_state"], listed["group_type"]) == ("consumer", "Stable", "classic")
    deleted = admin.delete_group_offsets(group.id, [read, other])
    assert {key: each.errno for key, each in deleted.items()} == {read: E.GROUP_SUBSCRIBED_TO_TOPIC, other: E.NONE}
    member.close()
    removed = admin.remove_group_members(group.id, [MemberToRemove(group_instance_id=each) for each in ("one", "two")])
    assert {key: each.errno for key, each in removed.items()} == {
        "one": 0,
        "two": E.UNKNOWN_MEMBER_ID,
    }
    group.wait_state("Empty", 0)
    assert [*group.offsets()] == [read]
    admin.delete_groups([group.id])
    assert group.describe().group_state == "Dead"


def test_aiokafka_describes_a_group(clients, group, topic, consume):
    admin, member = clients.aiokafka_admin(), consume("aiokafka")
    produce(clients, topic, b"a", b"b")
    until_equal(lambda: len(member.values), 2)
    member.commit()
    assert admin.find_coordinator(group.id) == group.coordinator
    assert (group.id, "consumer") in [each[:2] for each in admin.list_consumer_groups()]
    assert admin.describe_consumer_groups([group.id])[0].groups[0][:4] == (0, group.id, "Stable", "consumer")
    offsets = admin.list_consumer_group_offsets(group.id)
    assert {key: each.offset for key, each in offsets.items()} == {(topic, 0): 1, (topic, 1): 1}


@pytest.mark.sample(every=3)
@pytest.mark.faults
@every_client
def test_a_consumer_and_its_offsets_survive_a_kill_of_the_coordinator(kind, target, clients, group, topic, consume):
    member = consume(kind)
    produce(clients, topic, b"a", b"b")
    until_equal(lambda: len(member.values), 2)
    member.commit()
    target.broker(group.coordinator).kill()
    group.find_coordinator()
    assert group.offsets() == {(topic, 0): 1, (topic, 1): 1}
    produce(clients, topic, b"c", b"d")
    until_equal(lambda: set(member.values), {b"a", b"b", b"c", b"d"})
