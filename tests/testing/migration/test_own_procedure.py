"""Manual migration procedures, run with simulated brokers. tests/with_kafka/kafka/test_migration_fixture.py runs them
with real Kafka.
"""

from functools import partial

import pytest

from pykraft.core.migration import claim_record
from pykraft.testing import FaultError, SimulatedBrokerError, kafka_migration, small_zookeeper
from tests.testing.migration import procedures
from tests.testing.migration.twins import TIMEOUT_S


@pytest.mark.integration
@pytest.mark.parametrize("like_kafka", [True, False], ids=["like-kafka", "default"])
@pytest.mark.parametrize("procedure", procedures.PROCEDURES)
def test_a_faulty_manual_migration_ends_as_expected_in_default_and_like_kafka_mode(procedure, like_kafka, monkeypatch):
    monkeypatch.setattr(procedures, "IN_VAIN_S", 0.5)
    monkeypatch.setattr(procedures, "BROKER_START_S", 1)
    procedure(partial(kafka_migration, simulated=True, like_kafka=like_kafka), not like_kafka)


def test_znodes_can_be_created_set_and_deleted():
    procedures.edit_znodes(small_zookeeper())


@pytest.mark.integration
@pytest.mark.expiry
@pytest.mark.kafka_migration(simulated=True, like_kafka=False, controllers=3, topics={"orders": 1})
def test_controllers_can_be_started_replaced_and_restarted_in_kraft_mode_individually(kafka_migration):
    m = kafka_migration
    rule = m.controller.on("CreateTopics", delay_s=0.01, optional=True)
    for controller in m.controllers:
        controller.start()
    m.advance("kraft-brokers")

    (leftover := m.controllers[3001].log_dirs[0] / "leftover").touch()
    m.controllers[3001].replace()
    assert not leftover.exists()
    m.controller.controllers[3001].wait(lambda image: "orders" in image.topics_by_name, TIMEOUT_S)

    for controller in m.controllers:
        assert m.controllers.mode == "migration"
        controller.restart("kraft", num_partitions=7)
    assert m.controllers.mode == "kraft"
    assert procedures.reaches_state(m, "POST_MIGRATION")
    assert rule in m.controller.rules
    m.controllers[3002].replace()
    m.controller.controllers[3002].wait(lambda image: "orders" in image.topics_by_name, TIMEOUT_S)


@pytest.mark.kafka_migration(simulated=True, like_kafka=False)
def test_an_invalid_argument_to_replace_or_restart_leaves_the_controllers_running(kafka_migration):
    controllers = kafka_migration.controllers
    controllers.start()
    for wrong in (
        lambda: controllers.replace("zookeeper"),
        lambda: controllers.restart(node_id=1),
        lambda: controllers[0],
    ):
        with pytest.raises(FaultError):
            wrong()
    assert controllers.is_running


@pytest.mark.kafka_migration(simulated=True, like_kafka=False)
def test_a_restart_whose_registration_is_rejected_raises_and_leaves_the_broker_stopped(kafka_migration):
    kafka_migration.controllers.start()
    broker = kafka_migration.broker(2)
    with pytest.raises(SimulatedBrokerError, match="UNSUPPORTED_VERSION"):
        broker.restart("migration", inter_broker_protocol_version="3.8")
    assert not broker.is_running
    broker.kill()


@pytest.mark.integration
@pytest.mark.kafka_migration(simulated=True, like_kafka=False, topics={"orders": 3})
def test_a_broker_shuts_down_during_dual_write_and_returns_before_the_migration_is_finalized(kafka_migration):
    m = kafka_migration
    m.advance("dual-write")
    m.broker(1).shut_down()
    assert m.controller.read(lambda image: {p.leader for p in image.topics_by_name["orders"].partitions.values()}) == {
        2
    }
    m.broker(1).restart()
    assert m.zk_diff(timeout_s=TIMEOUT_S) == []
    m.advance("finalized")
    assert claim_record.PATH[1:] in m.zookeeper.get_children("/"), "the claim keeps an outdated log from ZooKeeper"
