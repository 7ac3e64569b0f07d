"""Committed offsets over time: in transactions, across the coordinator's death, and past their retention."""

import pytest
from confluent_kafka import KafkaError, KafkaException, TopicPartition

from pykraft.protocol.errors import ErrorCode as E
from pykraft.protocol.messages.offset_commit_request import (
    OffsetCommitRequestData,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from pykraft.protocol.messages.offset_fetch_request import OffsetFetchRequestData, OffsetFetchRequestTopic
from tests.client_libraries.members import RawGroup
from tests.client_libraries.targets import DEADLINE_S
from tests.support.waiting import until_equal

DAY_MS = 86_400_000


@pytest.fixture
def group(target, name):
    return RawGroup(target, name)


def stable_offset(group, topic):
    request = OffsetFetchRequestData(group.id, [OffsetFetchRequestTopic(topic, [0])], require_stable=True)
    (found,) = group.send(request, 7).topics[0].partitions
    return E(found.error_code) or found.committed_offset


def begin_with_offset(clients, name, topic, offset, metadata=None):
    producer = clients.confluent_producer({"transactional.id": name})
    producer.init_transactions(DEADLINE_S)
    producer.begin_transaction()
    metadata = metadata or clients.confluent_consumer().consumer_group_metadata()
    producer.send_offsets_to_transaction([TopicPartition(topic, 0, offset)], metadata, DEADLINE_S)
    return producer


@pytest.mark.parametrize(("end", "expected"), [("commit_transaction", 7), ("abort_transaction", 3)])
def test_an_offset_is_unstable_until_its_transaction_ends(target, clients, group, name, end, expected):
    topic = target.create_topic()
    assert group.commit(topic, 3) is E.NONE
    producer = begin_with_offset(clients, name, topic, 7)
    assert (stable_offset(group, topic), group.offsets()) == (E.UNSTABLE_OFFSET_COMMIT, {(topic, 0): 3})
    getattr(producer, end)(DEADLINE_S)
    until_equal(lambda: stable_offset(group, topic), expected)


def test_committing_a_transaction_does_not_overwrite_a_later_plain_offset_commit(target, clients, group, name):
    topic = target.create_topic()
    producer = begin_with_offset(clients, name, topic, 7)
    assert group.commit(topic, 3) is E.NONE
    producer.commit_transaction(DEADLINE_S)
    until_equal(lambda: stable_offset(group, topic), 3)


def test_a_consumer_that_has_left_its_group_cannot_commit_offsets_in_a_transaction(target, clients, group, name):
    topic, consumer = target.create_topic(), clients.confluent_consumer()
    consumer.subscribe([topic])
    until_equal(lambda: consumer.poll(0.05) or len(consumer.assignment()), 1)
    metadata = consumer.consumer_group_metadata()
    consumer.close()
    with pytest.raises(KafkaException) as caught:
        begin_with_offset(clients, name, topic, 7, metadata)
    assert caught.value.args[0].code() == KafkaError.UNKNOWN_MEMBER_ID
    assert stable_offset(group, topic) == -1


@pytest.mark.faults
def test_an_open_transactions_offsets_are_committed_after_a_group_coordinator_change(target, clients, group, name):
    topic = target.create_topic()
    producer = begin_with_offset(clients, name, topic, 7)
    target.broker(group.coordinator).shut_down()
    group.find_coordinator()
    assert stable_offset(group, topic) is E.UNSTABLE_OFFSET_COMMIT
    producer.commit_transaction(DEADLINE_S)
    until_equal(lambda: stable_offset(group, topic), 7)


@pytest.mark.cluster(offsets_retention_check_interval_ms=100)
def test_an_offset_expires_after_the_retention_time_of_its_commit(target, group):
    brief, lasting = target.create_topic(), target.create_topic()
    until_equal(lambda: group.commit(lasting, 3), E.NONE)  # This cluster's __consumer_offsets is still new.
    topics = [OffsetCommitRequestTopic(name=brief, partitions=[OffsetCommitRequestPartition(0, 7)])]
    response = group.send(OffsetCommitRequestData(group.id, retention_time_ms=1, topics=topics), 4)
    assert not response.topics[0].partitions[0].error_code
    until_equal(group.offsets, {(lasting, 0): 3})


@pytest.mark.pykraft_only
@pytest.mark.faults
def test_offsets_expire_a_week_after_their_group_became_empty(target, group):
    topic, member = target.create_topic(), group.join_alone()
    assert group.commit(topic, 3, member_id=member.member_id, generation=member.generation_id) is E.NONE
    target.handle.apply_retention("__consumer_offsets", after_ms=8 * DAY_MS)
    assert group.offsets() == {(topic, 0): 3}

    assert group.leave(member.member_id) is E.NONE
    target.handle.apply_retention("__consumer_offsets", after_ms=6 * DAY_MS)
    assert group.offsets() == {(topic, 0): 3}
    target.handle.apply_retention("__consumer_offsets", after_ms=8 * DAY_MS)
    assert (group.offsets(), group.describe().group_state) == ({}, "Dead")
