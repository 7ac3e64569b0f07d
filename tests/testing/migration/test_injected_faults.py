"""Migration safety checks tolerate a test's injected faults, but still block data loss and unexplained lag."""

import shutil

import pytest

from pykraft.client.quorum import NodeRequestError
from pykraft.testing import WaitTimeoutError
from pykraft.testing.migration.simulated_views import SimulatedViews
from pykraft.toolkit.migration.orchestrator.observation.broker_views import BrokerView

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kafka_migration(simulated=True, like_kafka=False, topics={"orders": 2}),
]
three_controllers = pytest.mark.kafka_migration(simulated=True, like_kafka=False, topics={"orders": 2}, controllers=3)


@pytest.fixture
def m(kafka_migration):
    return kafka_migration


def assert_rollback_waits(m, id_):
    with pytest.raises(WaitTimeoutError) as raised:
        m.rollback(timeout_s=0)
    assert f'accept=["{id_}' in str(raised.value)
    assert not any(word in str(raised.value) for word in ("plan", "certificates", "command_config"))
    assert [broker.mode for broker in m.brokers] == ["migration"] * 2


@pytest.mark.parametrize("is_reset", [False, True])
def test_a_broker_left_stale_by_a_fault_rule_does_not_block_migration_after_the_rule_is_removed(m, is_reset):
    m.advance("dual-write")
    rule = m.controller.on("UpdateMetadata", broker=1, error="STALE_CONTROLLER_EPOCH")
    m.controller.create_topic("payments", partitions=2, replication_factor=1)
    rule.wait(60)
    if is_reset:
        m.controller.reset()
    else:
        rule.remove()
        m.controller.journal.clear()
    m.advance("dual-write", timeout_s=30)


def test_a_broker_with_stale_metadata_blocks_the_migration_unless_a_fault_rule_is_the_cause(m, monkeypatch):
    async def without_metadata(*_):
        return BrokerView(has_metadata=False, has_kraft_controller=False, partitions={})

    m.controller.on("UpdateMetadata", broker=1, hold=True)
    m.controller.on("BrokerHeartbeat", broker=2, delay_s=0.01)
    m.advance("dual-write")
    monkeypatch.setattr(SimulatedViews, "view", without_metadata)
    with pytest.raises(WaitTimeoutError, match=r'(?s)broker 2 .*accept=\["not-following:3000"\].*UpdateMetadata'):
        m.advance("dual-write", timeout_s=3)
    m.advance("dual-write", accept=["not-following"])


def test_finalization_succeeds_even_if_the_migration_driver_is_paused(m):
    m.advance("kraft-brokers")
    m.controller.migration.hold(before="BECOME_CONTROLLER")
    m.controller.restart()
    m.advance("finalized", timeout_s=30)


@pytest.mark.parametrize("accepted", ["zookeeper-lacks", "log-unreadable"])
def test_a_rollback_waits_if_a_killed_controller_has_a_change_that_zookeeper_lacks(m, accepted):
    m.advance("dual-write")
    m.controller.migration.hold(before="DUAL_WRITE")
    m.controller.create_topic("payments")
    m.controller.kill()
    assert_rollback_waits(m, "zookeeper-lacks:")
    m.rollback(accept=[accepted])
    assert "payments" not in m.zookeeper.get_children("/brokers/topics")


@three_controllers
def test_a_rollback_waits_if_zookeeper_lacks_a_change_or_most_controller_logs_are_erased(m):
    m.advance("dual-write")
    behind = min(node_id for node_id, voter in m.controller.controllers.items() if not voter.is_active)
    m.controllers[behind].kill()
    m.controller.migration.hold(before="DUAL_WRITE")
    m.controller.create_topic("payments")
    m.controllers.kill()
    for node_id in {*m.controllers.node_ids} - {behind}:
        assert_rollback_waits(m, "zookeeper-lacks:")
        shutil.rmtree(*m.controllers[node_id].log_dirs)
    assert_rollback_waits(m, "log-unreadable")


@three_controllers
def test_a_rollback_succeeds_without_a_majority_and_with_one_wiped_disk(m):
    m.advance("dual-write")
    offset = m.controller.read(lambda image: image.offset)
    for voter in m.controller.controllers.values():
        voter.wait(lambda image: image.offset >= offset, timeout_s=60)
    leader = m.controller.leader.node_id
    follower = min({*m.controllers.node_ids} - {leader})
    m.controllers[follower].kill()
    m.controllers[leader].kill()
    shutil.rmtree(*m.controllers[follower].log_dirs)
    m.rollback(timeout_s=30)


def test_a_rollback_waits_if_the_controllers_disk_is_newly_formatted(m):
    m.advance("dual-write")
    m.controllers.replace()
    m.controllers.kill()
    assert_rollback_waits(m, "log-unreadable")


def test_a_rollback_succeeds_although_a_rule_blocks_describe_quorum(m):
    m.advance("dual-write")
    m.controller.on("DescribeQuorum", close=True, times=None)
    m.rollback(timeout_s=30)


@pytest.mark.parametrize("responds", [True, False])
def test_a_rollback_waits_if_a_deposed_partition_leader_has_unreplicated_messages(m, monkeypatch, responds):
    async def no_response(*_):
        raise NodeRequestError("no response")

    async def only_broker_1_has_messages(self, broker_id, leader_epochs):
        return dict.fromkeys(leader_epochs, 5 if broker_id == 1 else 0)

    m.advance("dual-write")
    for api in "LeaderAndIsr", "UpdateMetadata", "BrokerHeartbeat":
        m.controller.on(api, broker=1, hold=True, times=None, optional=True)
    m.controller.fence(1)
    assert m.zk_diff(timeout_s=60) == []
    m.controller.kill()
    monkeypatch.setattr(SimulatedViews, "end_offsets", only_broker_1_has_messages)
    if not responds:
        monkeypatch.setattr(SimulatedViews, "view", no_response)
    assert_rollback_waits(m, "log-unreadable")


@pytest.mark.kafka_migration(simulated=True, like_kafka=True, brokers=1)
def test_nodes_can_be_restarted_while_the_migration_znode_has_no_data(m):
    """A /migration znode without data stalls Kafka's controller (KAFKA-19480)."""
    m.zookeeper.create("/migration", None)
    m.controllers.restart("migration")
    m.broker(1).restart("migration")
    m.zookeeper.delete("/migration")
    m.controller.migration.wait("DUAL_WRITE", timeout_s=60)


def test_a_rollback_needs_no_running_controller(m):
    m.advance("dual-write")
    m.controller.create_topic("payments")
    assert m.zk_diff(timeout_s=60) == []
    m.controller.kill()
    m.rollback(timeout_s=30)
    assert {broker.mode for broker in m.brokers} == {"zookeeper"}
    assert "payments" in m.zookeeper.get_children("/brokers/topics")


@pytest.mark.parametrize("fault", [{"hold": True}, {"error": "STALE_CONTROLLER_EPOCH"}], ids=["hold", "error"])
def test_dual_write_begins_while_a_rule_keeps_metadata_from_a_broker(m, fault):
    rule = m.controller.on("UpdateMetadata", broker=1, **fault)
    m.advance("dual-write", timeout_s=20)
    rule.wait(timeout_s=60)
    rule.release()
    m.advance("finalized")
    assert {broker.mode for broker in m.brokers} == {"kraft"}
