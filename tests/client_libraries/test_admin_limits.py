"""Tests where pykraft's brokers intentionally differ from Kafka 3.9, and features that later releases add."""

import pytest

from pykraft.broker import metadata_barrier, topic_creation
from pykraft.protocol.errors import ErrorCode as E
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.protocol.messages.describe_groups_request import DescribeGroupsRequestData
from pykraft.protocol.messages.find_coordinator_request import FindCoordinatorRequestData
from pykraft.protocol.messages.list_client_metrics_resources_request import ListClientMetricsResourcesRequestData
from pykraft.protocol.messages.offset_commit_request import (
    OffsetCommitRequestData,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from pykraft.protocol.messages.offset_fetch_request import OffsetFetchRequestData, OffsetFetchRequestGroup
from pykraft.protocol.messages.produce_request import ProduceRequestData
from pykraft.transport import FrameError
from tests.client_libraries.members import RawGroup
from tests.client_libraries.targets import DEADLINE_S
from tests.support.waiting import eventually, until_equal

pytestmark = pytest.mark.pykraft_only


def own_cluster(**settings):
    """Return a decorator that gives a test its own cluster, with very long session and replica lag timeouts."""
    mark = pytest.mark.cluster(broker_session_timeout_ms=600_000, replica_lag_time_max_ms=600_000, **settings)
    return lambda case: pytest.mark.faults(mark(case))


@pytest.fixture
def patient(monkeypatch):
    """Raise the brokers' internal timeouts, so that they do not expire on a loaded machine."""
    monkeypatch.setattr(metadata_barrier, "BARRIER_WAIT_S", DEADLINE_S)
    monkeypatch.setattr(topic_creation, "CREATION_WAIT_S", DEADLINE_S)


@own_cluster()
@pytest.mark.usefixtures("patient")
def test_create_topics_responds_only_after_a_slow_broker_has_the_new_topic(target, name):
    target.handle.leader.on("Fetch", client_id="raft-client-3", delay_s=0.2)
    for topic in (f"{name}a", f"{name}b"):
        target.send(1, CreateTopicsRequestData([CreatableTopic(topic, 1, 1)], 30_000), 7)
        assert target.partition(topic, via=3) is not None


@own_cluster()
@pytest.mark.usefixtures("patient")
def test_the_first_find_coordinator_succeeds_and_create_topics_does_not_wait_for_a_cut_off_broker(target, name):
    assert target.send(1, FindCoordinatorRequestData(key=name), 3).node_id in target.broker_ids
    target.broker(3).cut_off()
    assert not target.send(1, CreateTopicsRequestData([CreatableTopic(name, 1, 1)], 30_000), 7).topics[0].error_code
    assert target.partition(name, via=3) is None


@own_cluster(offsets_topic_replication_factor=4)
@pytest.mark.usefixtures("patient")
def test_a_failure_to_create_the_offsets_topic_is_logged_once_with_its_reason(target, caplog):
    for _ in range(2):
        assert target.send(1, FindCoordinatorRequestData(key="g"), 3).error_code == E.COORDINATOR_NOT_AVAILABLE
    (message,) = (each for each in caplog.messages if "Auto topic creation failed for '__consumer_offsets'" in each)
    assert "replication factor of 4" in message


@own_cluster(offsets_commit_timeout_ms=100)
def test_a_timed_out_offset_commit_is_not_applied_when_emulating_kafka_3(target, name):
    topic, group = target.create_topic(), RawGroup(target, name)
    follower = target.broker(next(each for each in target.broker_ids if each != group.coordinator))
    follower.pause_replication()
    assert (group.commit(topic, 1), group.offsets()) == (E.REQUEST_TIMED_OUT, {})
    follower.resume_replication()
    other = target.create_topic()
    until_equal(lambda: group.commit(other, 2), E.NONE)
    assert group.offsets() == {(other, 0): 2}


def test_consumer_and_share_group_protocols_fail_at_once_on_release_3_9(target, clients, name, caplog):
    from confluent_kafka import KafkaException, ShareConsumer

    topic, consumer = target.create_topic(), clients.confluent_consumer({"group.protocol": "consumer"})
    consumer.subscribe([topic])
    assert "API version not supported" in consumer.poll(DEADLINE_S).error().str()
    assert "release 4.0 or later" in caplog.text
    with ShareConsumer({"bootstrap.servers": target.bootstrap_servers, "group.id": name}) as sharing:
        sharing.subscribe([topic])
        with pytest.raises(KafkaException, match="API version not supported"):
            sharing.poll(DEADLINE_S)


@own_cluster(release="4.4")
def test_release_4_4_serves_the_newer_versions_of_group_and_cluster_requests(target, name):
    topic, group = target.create_topic(), RawGroup(target, name)
    assert group.send(DescribeGroupsRequestData([name]), 6).groups[0].error_code == E.GROUP_ID_NOT_FOUND
    topic_id = target.handle.broker(1).read(lambda image: image.topics_by_name[topic].id)
    partitions = [OffsetCommitRequestPartition(0, 5)]
    topics = [OffsetCommitRequestTopic(topic_id=each, partitions=partitions) for each in (topic_id, b"u" * 16)]
    committed = group.send(OffsetCommitRequestData(name, topics=topics), 10).topics
    assert [each.partitions[0].error_code for each in committed] == [E.NONE, E.UNKNOWN_TOPIC_ID]
    assert group.send(DescribeGroupsRequestData([name], True), 6).groups[0].authorized_operations.bit_count() == 5
    (fetched,) = group.send(OffsetFetchRequestData(groups=[OffsetFetchRequestGroup(name, topics=None)]), 10).groups
    assert [(each.topic_id, each.partitions[0].committed_offset) for each in fetched.topics] == [(topic_id, 5)]
    listed = target.send(1, ListClientMetricsResourcesRequestData([4]), 1).client_metrics_resources
    assert sorted(each.name for each in listed) == ["1", "2", "3"]
    target.broker(3).shut_down()

    def brokers(**fields):
        return {
            each.broker_id: each.is_fenced for each in target.send(1, DescribeClusterRequestData(**fields), 2).brokers
        }

    @eventually
    def _():
        assert brokers(include_fenced_brokers=True) == {1: False, 2: False, 3: True}
        assert brokers() == {1: False, 2: False}


def test_the_broker_logs_why_it_closes_the_connection_of_an_old_client(target, caplog):
    with pytest.raises((OSError, FrameError)):
        target.send(1, ProduceRequestData(acks=1), 2)
    warnings = [each.getMessage() for each in caplog.records if each.levelname == "WARNING"]
    reason = "Produce version 2 of the client 'case' is not supported: the client has to use version 3 to 11"
    assert any(reason in each for each in warnings)
