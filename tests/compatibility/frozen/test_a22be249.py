"""A user's tests for 0.4.0. Never edit this file."""

import pytest

pytestmark = pytest.mark.kafka_migration(simulated=True, topics={"orders": 3})


def test_a_rollback_needs_no_running_controller(kafka_migration):
    m = kafka_migration
    m.advance("dual-write")
    m.controller.create_topic("payments")
    assert m.zk_diff(timeout_s=60) == []
    m.controller.kill()
    m.rollback(timeout_s=30)
    assert {broker.mode for broker in m.brokers} == {"zookeeper"}
    assert "payments" in m.zookeeper.get_children("/brokers/topics")


@pytest.mark.parametrize("fault", [{"hold": True}, {"error": "STALE_CONTROLLER_EPOCH"}], ids=["hold", "error"])
def test_dual_write_begins_while_a_rule_keeps_metadata_from_a_broker(kafka_migration, fault):
    m = kafka_migration
    rule = m.controller.on("UpdateMetadata", broker=1, **fault)
    m.advance("dual-write", timeout_s=20)
    rule.wait(timeout_s=60)
    rule.release()
    m.advance("finalized")
    assert {broker.mode for broker in m.brokers} == {"kraft"}
