"""Tests which changes pykraft writes to ZooKeeper before it notifies brokers, and which reach brokers earlier.

Kafka's controller writes to ZooKeeper first, so that a broker finds a new topic's config there.
"""

import pytest

from pykraft import testing
from pykraft.core.migration.propagator import RequestType
from tests.support.waiting import until

TIMEOUT_S = 60
LARGE_RECORDS = {"max.message.bytes": 3_000_000}

pytestmark = pytest.mark.integration


@pytest.fixture
def m():
    with testing.kafka_migration(simulated=True, topics={"orders": 3}) as migration:
        migration.advance("dual-write")
        migration.controller.create_topic("old", assignments=[[1, 2]])
        migration.controller.reassign("old", 0, [2, 1])
        migration.controller.create_topic("last", assignments=[[1]])
        wait_for_topic(migration.controller, "last")
        yield migration


def wait_for_topic(controller, name, **options):
    of_topic = {"topic_states": {"topic_name": name}, "when": lambda request: request.response is not None}
    for broker in 1, 2:
        controller.wait_request("UpdateMetadata", broker=broker, timeout_s=TIMEOUT_S, **of_topic, **options)


def wait_for_leader(controller, name, leader, at_broker):
    topic = {"topic_name": name, "partition_states": {"leader": leader}}
    controller.wait_request("LeaderAndIsr", broker=at_broker, topic_states=topic, timeout_s=TIMEOUT_S)


def partition_counts(request):
    return {topic.topic_name: len(topic.partition_states) for topic in request.message.topic_states}


def test_zookeeper_has_the_config_when_a_broker_learns_of_the_topic(m):
    m.controller.on_zookeeper("multi", delay_s=0.5, times=None)
    m.controller.create_topic("large", assignments=[[2]], configs=LARGE_RECORDS)
    wait_for_topic(m.controller, "large")
    assert b"3000000" in m.zookeeper.get("/config/topics/large")


def test_in_a_zookeeper_outage_a_leader_change_after_a_new_topic_is_withheld_from_brokers(m, caplog):
    c = m.controller
    m.zookeeper.stop()
    before = c.mark()
    c.create_topic("new", assignments=[[2]])
    c.elect_leader("old", 0)
    with pytest.raises(testing.WaitTimeoutError):
        c.wait_request("LeaderAndIsr", since=before, timeout_s=0.5)
    assert not c.requests("UpdateMetadata", since=before)
    m.zookeeper.start()
    wait_for_topic(c, "old", since=before)
    assert "zookeeper-first" not in caplog.text


def test_a_partition_leader_change_reaches_brokers_while_zookeeper_is_down_and_emits_an_event(m):
    c = m.controller
    m.zookeeper.stop()
    before = c.mark()
    c.elect_leader("old", 0)
    wait_for_topic(c, "old", since=before)
    c.wait_event("kafka_problem_avoided", problem="zookeeper-first", since=before, timeout_s=TIMEOUT_S)
    m.zookeeper.start()


def test_a_killed_leader_is_replaced_at_the_brokers_while_zookeeper_is_down(m):
    c = m.controller
    c.create_topic("__transaction_state", assignments=[[1, 2]])
    wait_for_topic(c, "__transaction_state")
    m.zookeeper.stop()
    m.broker(1).kill()
    c.fence(1)
    for name in "old", "__transaction_state":
        wait_for_leader(c, name, leader=2, at_broker=2)
    m.zookeeper.start()


def test_a_broker_that_returns_in_a_zookeeper_outage_is_demoted_although_its_full_metadata_waits(m):
    c = m.controller
    m.zookeeper.stop()
    c.fence(1, hold=True)
    c.create_topic("new", assignments=[[2]])
    c.unfence(1)
    wait_for_leader(c, "old", leader=2, at_broker=1)
    assert not c.requests("UpdateMetadata", topic_states={"topic_name": "new"})
    m.zookeeper.start()
    wait_for_topic(c, "new")


def test_an_unwritable_config_znode_does_not_keep_new_topics_from_the_brokers(m, caplog):
    c = m.controller
    c.on_zookeeper("create", "/config/topics/closed", error="NoAuth", times=None)
    for name in "closed", "later":
        c.create_topic(name, assignments=[[2]], configs=LARGE_RECORDS)
        wait_for_topic(c, name)
    assert "wrong topic config" in caplog.text


def test_a_topic_without_configs_reaches_brokers_even_if_fault_rules_block_zookeeper_requests(m):
    c = m.controller
    write = c.on_zookeeper("multi", hold=True)
    c.on_zookeeper("get", hold=True, optional=True)
    c.create_topic("plain", assignments=[[2]])
    wait_for_topic(c, "plain")
    assert "plain" not in m.zookeeper.get_children("/brokers/topics")
    write.release()


def test_a_restarted_broker_gets_all_topics_in_a_full_and_then_an_incremental_update_metadata(m):
    c = m.controller
    m.broker(2).stop()
    c.wait(lambda image: image.brokers[2].fenced, timeout_s=TIMEOUT_S)
    c.delete_topic("old")
    before = c.mark()
    m.broker(2).start()
    c.wait_request("LeaderAndIsr", broker=2, since=before, timeout_s=TIMEOUT_S)
    first, second, *_ = c.requests("UpdateMetadata", broker=2, since=before)
    assert (first.message.type, second.message.type) == (RequestType.FULL, RequestType.INCREMENTAL)
    assert partition_counts(first) == partition_counts(second) == {"orders": 3, "last": 1}
    assert [*map(partition_counts, c.requests("StopReplica", broker=2, since=before))] == [{"old": 1}]


def test_changes_during_a_short_rejection_do_not_lengthen_the_backoff(m, monkeypatch):
    monkeypatch.setattr("pykraft.core.migration.driver.POLL_BACKOFF_MAX_MS", 100 * TIMEOUT_S * 1000)
    c = m.controller
    rule = c.on_zookeeper("multi", error="NoAuth", times=None)
    for number in range(15):
        c.create_topic(f"new-{number}", assignments=[[2]], configs=LARGE_RECORDS)
        wait_for_topic(c, f"new-{number}")  # The brokers get the topic once its write has failed.
    rule.remove()
    m.zookeeper.wait(lambda zookeeper: "new-14" in zookeeper.get_children("/brokers/topics"), TIMEOUT_S)


def test_changes_during_a_rejected_sync_do_not_lengthen_the_backoff(m, monkeypatch):
    monkeypatch.setattr("pykraft.core.migration.driver.POLL_BACKOFF_MAX_MS", 100 * TIMEOUT_S * 1000)
    c = m.controller
    rule = c.on_zookeeper("set", "/config/topics/orders", error="NoAuth", times=None)
    c.alter_configs({"retention.ms": 777}, topic="orders")
    rule.wait(timeout_s=TIMEOUT_S)
    c.restart()
    c.migration.wait("SYNC_KRAFT_TO_ZK", timeout_s=TIMEOUT_S)
    for number in range(15):
        rejections = len(rule.met)
        c.create_topic(f"new-{number}", assignments=[[2]], configs=LARGE_RECORDS)
        until(lambda before=rejections: len(rule.met) > before, "the sync is rejected again", deadline_s=TIMEOUT_S)
    rule.remove()
    c.migration.wait("DUAL_WRITE", timeout_s=TIMEOUT_S)
