"""Tests that simulated brokers act on the controller's requests.

tests/with_kafka/kafka/test_twin_brokers.py also covers real brokers.
"""

import pytest

from pykraft.testing import kafka_migration
from tests.testing.migration.twins import TIMEOUT_S, in_zookeeper, reaches

pytestmark = pytest.mark.integration


@pytest.fixture
def m():
    with kafka_migration(simulated=True, topics={"orders": 1}) as m:
        m.advance("dual-write")
        yield m


def test_a_reassignment_completes_with_brokers_in_migration_mode_or_kraft_mode(m):
    m.controller.create_topic("moves", assignments=[[1]])
    m.controller.reassign("moves", 0, [2])
    assert reaches(m, "moves", [2])
    m.broker(2).restart("kraft")
    m.controller.reassign("moves", 0, [1])
    assert reaches(m, "moves", [1])


def test_a_briefly_fenced_broker_is_back_in_the_isr_after_a_rollback(m):
    m.controller.fence(2)
    m.rollback()
    assert in_zookeeper(m) == (1, [1, 2])


def test_a_restarted_broker_rejoins_the_isr_only_after_it_receives_leader_and_isr(m):
    m.broker(2).stop()
    rule = m.controller.on("LeaderAndIsr", broker=2, close=True, times=None)
    m.broker(2).start()
    assert reaches(m, "orders", [1], 0)
    rule.remove()
    assert reaches(m, "orders", [1, 2])


def test_a_simulated_broker_rejects_requests_with_a_stale_controller_or_broker_epoch(m):
    c = m.controller
    c.wait_request("LeaderAndIsr", broker=2, timeout_s=TIMEOUT_S)
    for api in ("LeaderAndIsr", "UpdateMetadata", "StopReplica"):
        for field in ("controller_epoch", "broker_epoch"):
            c.on(api, broker=2, change_request={field: 0})
            c.create_topic(name := f"{api}-{field}", assignments=[[2]])
            c.wait_request("UpdateMetadata", broker=2, topic_states={"topic_name": name}, timeout_s=TIMEOUT_S)
            c.delete_topic(name)
            c.wait_request(api, broker=2, error=f"STALE_{field.upper()}", timeout_s=TIMEOUT_S)


@pytest.mark.kafka_migration(simulated=True, like_kafka=False, replica_lag_time_max_ms=500)
def test_a_follower_that_does_not_fetch_leaves_the_isr(kafka_migration):
    (m := kafka_migration).advance("dual-write")
    m.controller.on("LeaderAndIsr", broker=2, close=True, times=None)
    m.controller.create_topic("new", assignments=[[1, 2]])
    assert reaches(m, "new", [1])


@pytest.mark.parametrize("is_unclean", [False, True])
def test_partition_leaders_are_elected_in_zookeeper_mode_before_the_migration(is_unclean):
    with kafka_migration(simulated=True, topics={"orders": 1}, unclean_leader_election_enable=is_unclean) as m:
        m.broker(1).stop()
        assert in_zookeeper(m) == (2, [2])
        m.broker(2).stop()
        m.broker(1).start()
        assert in_zookeeper(m) == ((1, [1]) if is_unclean else (-1, [2]))
        m.broker(2).start()
        assert in_zookeeper(m) == (1 if is_unclean else 2, [1, 2])


@pytest.mark.expiry
@pytest.mark.kafka_migration(simulated=True, like_kafka=False, controllers=3)
def test_zk_diff_waits_for_a_new_quorum_leader_after_the_leader_is_killed(kafka_migration):
    (m := kafka_migration).advance("dual-write")
    m.controller.kill_leader()
    assert m.zk_diff(timeout_s=TIMEOUT_S) == []
