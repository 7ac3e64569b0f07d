"""Tests the requests to ZooKeeper-mode brokers after a rejected request, a reassignment, an outage or a failover."""

import pytest

from pykraft.core.migration.propagator import RequestType, is_deletion
from tests.support.waiting import until

TIMEOUT_S = 60

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kafka_migration(
        simulated=True, like_kafka=False, topics={"orders": 1}, controller_settings={"request.timeout.ms": 1000}
    ),
]


@pytest.fixture
def m(kafka_migration):
    kafka_migration.advance("dual-write")
    return kafka_migration


def answered(c, api):
    return [each.message for each in c.requests(api, broker=2) if each.response is not None]


def names(requests):
    return {topic.topic_name for request in requests for topic in request.topic_states}


def settle(c, name):
    """Wait until broker 2 has handled all earlier requests, by creating a topic and awaiting its UpdateMetadata."""
    c.create_topic(name, assignments=[[1]])
    until(lambda: name in names(answered(c, "UpdateMetadata")), f"broker 2 knows {name}")


def test_a_broker_that_rejects_every_full_leader_and_isr_rejoins_the_isr(m):
    c = m.controller
    m.broker(2).stop()
    c.wait(lambda image: image.topics_by_name["orders"].partitions[0].isr == (1,), timeout_s=TIMEOUT_S)
    c.on("LeaderAndIsr", broker=2, type=RequestType.FULL.value, error="UNKNOWN_SERVER_ERROR", times=None)
    m.broker(2).start()
    c.wait(lambda image: 2 in image.topics_by_name["orders"].partitions[0].isr, timeout_s=TIMEOUT_S)


def test_a_reassigned_replica_gets_stop_replica_even_if_the_topic_is_deleted_immediately_after(m):
    c, topics = m.controller, {f"topic{number}" for number in range(30)}
    for name in topics:
        c.create_topic(name, assignments=[[1, 2]])
    settle(c, "created")
    for name in topics:
        c.reassign(name, 0, [1])
        c.delete_topic(name)
    settle(c, "deleted")
    assert names(answered(c, "StopReplica")) == topics


def test_a_timed_out_leader_and_isr_is_resent_only_once_zookeeper_is_back(m, caplog):
    caplog.set_level("INFO", "pykraft.server.migration.broker_channels")
    c = m.controller
    settle(c, "before")
    m.zookeeper.stop()
    blocked = c.on("LeaderAndIsr", broker=2, topic_states={"topic_name": "orders"}, hold=True, times=None)
    c.reassign("orders", 0, [2])
    until(lambda: "trying again when ZooKeeper is back" in caplog.text, "the request has timed out")
    assert len(blocked.requests) == 1
    m.zookeeper.start()
    until(lambda: len(blocked.requests) > 1, "the request is repeated")
    blocked.release()


def test_a_topic_recreated_during_a_failover_gets_its_new_id_in_an_incremental_update(m):
    c = m.controller
    c.migration.hold(before="SYNC_KRAFT_TO_ZK")
    c.restart()
    c.migration.wait_held(timeout_s=TIMEOUT_S)
    c.delete_topic("orders")
    c.create_topic("orders", assignments=[[2, 1]])
    c.migration.go()
    c.migration.wait("DUAL_WRITE", timeout_s=TIMEOUT_S)
    settle(c, "after")
    last = [each for each in answered(c, "UpdateMetadata") if "orders" in names([each])][-1]
    ids = [each.topic_id for each in last.topic_states if each.topic_name == "orders" and not is_deletion(each)]
    assert (last.type, ids) == (RequestType.INCREMENTAL, [c.read(lambda image: image.topics_by_name["orders"].id)])
