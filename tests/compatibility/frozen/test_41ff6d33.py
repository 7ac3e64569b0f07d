"""A user's tests for 0.5.0. Never edit this file."""

import pytest

from pykraft.testing import WaitTimeoutError

pytestmark = pytest.mark.kafka_migration(simulated=True, topics={"orders": 3})


def test_brokers_that_do_not_follow_are_accepted(kafka_migration):
    m = kafka_migration
    m.controller.on("UpdateMetadata", error="CLUSTER_AUTHORIZATION_FAILED", times=None)
    m.advance("dual-write", accept=["not-following"])
    m.rollback()
    assert {broker.mode for broker in m.brokers} == {"zookeeper"}


def test_a_rollback_loses_a_change_only_if_that_is_accepted(kafka_migration):
    m = kafka_migration
    m.advance("dual-write")
    m.controller.on_zookeeper("create", "/brokers/topics/*", error="ConnectionLoss", times=None, optional=True)
    m.controller.create_topic("payments")
    m.controllers.kill()
    with pytest.raises(WaitTimeoutError):
        m.rollback(timeout_s=0.5)
    m.rollback(accept=["log-unreadable"])
    assert "payments" not in m.zookeeper.get_children("/brokers/topics")
