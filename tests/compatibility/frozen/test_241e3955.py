"""A user's tests for 0.3.0. Never edit this file."""

import pytest

pytestmark = pytest.mark.kafka_migration(simulated=True, topics={"orders": 3})


def test_dual_write_survives_a_lost_connection(kafka_migration):
    m = kafka_migration
    m.advance("dual-write")
    m.controller.on_zookeeper("create", "/brokers/topics/*", error="ConnectionLoss")
    m.controller.create_topic("payments")
    assert m.zk_diff(timeout_s=60) == []
    m.rollback()
    assert {broker.mode for broker in m.brokers} == {"zookeeper"}


def test_a_migration_survives_a_rejected_registration(kafka_migration):
    m = kafka_migration
    m.controller.on("BrokerRegistration", broker=1, error="NOT_CONTROLLER")
    m.advance("finalized")
    assert {broker.mode for broker in m.brokers} == {"kraft"}
