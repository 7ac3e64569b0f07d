"""Tests that a KRaft controller validates the znodes before it takes over from a ZooKeeper-mode controller.

It skips the validation if it takes over from another KRaft controller.
"""

import json

import pytest

from pykraft import testing
from pykraft.core.migration import effects, events
from pykraft.core.migration.states import MigrationDriverState
from pykraft.server.migration.copy_source import CopySource
from pykraft.zookeeper.fake.server import FakeZooKeeper
from tests.core.migration.driver_harness import DriverHarness, only
from tests.core.migration.migrating_controller import make, migrating_controller

TIMEOUT_S = 60
BROKER_AS_CONTROLLER = b'{"version":2,"brokerid":1,"timestamp":"1","kraftControllerEpoch":-1}'


@pytest.fixture
def checks(monkeypatch):
    """Return a list that gets an entry for each call of `CopySource.check`."""
    made, check = [], CopySource.check

    async def counted(source):
        made.append(source)
        await check(source)

    monkeypatch.setattr(CopySource, "check", counted)
    return made


@pytest.fixture
def claimed():
    """Yield a migration that is paused after the controller has taken over ZooKeeper and before it copies metadata."""
    with testing.kafka_migration(simulated=True, topics={"orders": 1}) as m:
        m.controllers.restart("migration")
        m.controller.migration.hold(before="ZK_MIGRATION")
        for broker in m.brokers:
            broker.restart("migration")
        m.controller.migration.wait_held(TIMEOUT_S)
        yield m


@pytest.mark.parametrize(("partitions", "is_reported"), [(1_000, True), (1_001, False)])
async def test_a_bad_znode_is_reported_with_a_missing_broker_up_to_1000_partitions(
    checks, autojump_clock, partitions, is_reported
):
    zookeeper = FakeZooKeeper()
    replicas = {number: [1, 2] for number in range(partitions)}
    assignment = json.dumps({"version": 3, "topic_id": "MkU3OEVBNTcwNTJENDM2Qg", "partitions": replicas})
    make(zookeeper, {"/controller_epoch": "1", "/brokers/ids/1": "{}", "/brokers/topics/orders": assignment})
    make(zookeeper, {"/config/users/bad": "{"})
    async with migrating_controller(zookeeper.connect()) as controller:
        await controller.register_brokers(1)
        await controller.until(lambda: "has replicas" in controller.waiting())
        assert ("/config/users/bad" in controller.waiting()) == bool(checks) == is_reported
        await controller.register_brokers(2)
        await controller.until(lambda: "has replicas" not in controller.waiting())
        assert "/config/users/bad" in controller.waiting()
        assert controller.state is MigrationDriverState.WAIT_FOR_BROKERS


def test_the_driver_does_not_take_over_zookeeper_if_znode_validation_was_skipped():
    harness = DriverHarness()
    harness.reach(MigrationDriverState.WAIT_FOR_BROKERS)
    harness.register_brokers([0, 1])
    job = only(effects.ReadAssignedBrokers, harness.done()).job
    only(effects.ReadBrokerIds, harness.step(events.AssignedBrokersRead(job, {0: "t-0"}, [], is_copy_checked=False)))
    assert harness.driver.state is MigrationDriverState.WAIT_FOR_BROKERS


@pytest.mark.integration
def test_like_kafka_mode_takes_over_zookeeper_even_if_3_4_cannot_migrate_the_scram_users():
    credential = "salt=c2FsdA==,stored_key=a2V5,server_key=a2V5,iterations=4096"
    user = json.dumps({"version": 1, "config": {"SCRAM-SHA-256": credential}})
    with testing.kafka_migration(simulated=True, like_kafka=True, release="3.4.1") as m:
        m.controllers.restart("migration")
        m.zookeeper.create("/config/users/alice", user)
        m.controller.migration.hold(before="ZK_MIGRATION")
        for broker in m.brokers:
            broker.restart("migration")
        m.controller.migration.wait_held(TIMEOUT_S)
        assert json.loads(m.zookeeper.get("/controller"))["brokerid"] == m.controller.node_id


@pytest.mark.integration
def test_a_new_leader_skips_znode_validation_if_kraft_has_already_taken_over_zookeeper(claimed, checks):
    claimed.controller.restart()
    claimed.controller.migration.go()
    claimed.controller.migration.wait("DUAL_WRITE", timeout_s=TIMEOUT_S)
    assert not checks


@pytest.mark.integration
def test_a_new_leader_validates_znodes_if_a_broker_has_just_become_the_controller(claimed):
    controller, zookeeper = claimed.controller, claimed.zookeeper
    controller.stop()
    controller.migration.hold(before="BECOME_CONTROLLER")
    controller.restart()
    controller.migration.wait("BECOME_CONTROLLER", timeout_s=TIMEOUT_S)
    zookeeper.set("/controller", BROKER_AS_CONTROLLER)
    zookeeper.create("/config/users/broken", "not JSON")
    before = controller.mark()
    controller.migration.go()
    assert (
        "/config/users/broken"
        in controller.wait_event("migration_waiting", since=before, timeout_s=TIMEOUT_S)["reason"]
    )
    assert zookeeper.get("/controller") == BROKER_AS_CONTROLLER
