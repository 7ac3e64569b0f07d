"""Tests the stages in `pykraft migration status`: what blocks each stage, and which steps are advised."""

from typing import Any

import pytest

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.toolkit.migration.progress.status import (
    StageName,
    StageState,
    StageStatus,
    StatusFacts,
    ZooKeeperFacts,
    stages,
    verdict,
)
from pykraft.zookeeper.znodes import Controller
from tests.toolkit.migration.images import broker, image_of


@pytest.mark.parametrize(
    ("migrating", "fenced", "state"),
    [(True, False, StageState.DONE), (True, True, StageState.BLOCKED), (False, False, StageState.BLOCKED)],
)
def test_a_broker_of_3_4_that_sends_heartbeats_in_migration_mode_is_ready(
    migrating: bool, fenced: bool, state: StageState
) -> None:
    """Kafka 3.4 never sets ZkMigrationReady in ApiVersions, so an unfenced registration has to show readiness."""
    image = MetadataImage()
    image.apply(ZkMigrationStateRecord(zk_migration_state=ZkMigrationState.PRE_MIGRATION), 0, 1)
    image.apply(RegisterBrokerRecord(broker_id=0, is_migrating_zk_broker=migrating, fenced=fenced), 1, 1)
    zookeeper = ZooKeeperFacts(brokers={0: "h:9092"}, not_ready=[0])
    found = stages(StatusFacts(image=image, leader_id=1, voters={}, zookeeper=zookeeper))
    (brokers,) = [stage for stage in found if stage.stage is StageName.BROKERS]
    assert brokers.state is state, brokers
    if state is StageState.BLOCKED:
        assert "broker 0 is running without zookeeper.metadata.migration.enable=true" in brokers.detail


CLAIMED = {
    "controller": Controller(broker_id=1, kraft_controller_epoch=1),
    "migration": ZkMigrationLeadershipState(kraft_metadata_offset=1, kraft_metadata_epoch=1, kraft_controller_epoch=1),
}


def stage_of(name: StageName, image: MetadataImage, **zookeeper: Any) -> StageStatus:
    facts = StatusFacts(image=image, leader_id=1, voters={1: 0, 2: 0}, zookeeper=ZooKeeperFacts(**zookeeper))
    return next(stage for stage in stages(facts) if stage.stage is name)


def test_status_lists_the_settings_and_restart_order_for_migration_mode() -> None:
    """The broker that is the ZooKeeper-mode controller is listed last in the restart order."""
    image = image_of(ZkMigrationState.PRE_MIGRATION)
    holder = Controller(broker_id=10, timestamp_ms=1)
    found = stage_of(StageName.BROKERS, image, brokers={10: "a", 11: "b", 12: "c"}, controller=holder)
    assert found.state is StageState.BLOCKED
    assert found.steps[0].startswith("add to the server.properties of brokers 11, 12 and 10, and do a rolling restart")
    assert {
        "  zookeeper.metadata.migration.enable=true",
        "  controller.quorum.voters=1@c:9091,2@c:9092",
        "  controller.listener.names=C",
        "  inter.broker.protocol.version=3.9-IV0",
    } <= set(found.steps)


def test_status_lists_the_broker_settings_for_kraft_mode() -> None:
    image = image_of(ZkMigrationState.MIGRATION, broker(10, zk=True), broker(11, zk=False))
    found = stage_of(StageName.KRAFT_BROKERS, image, **CLAIMED)
    assert found.state is StageState.WAITING
    assert "pykraft migration status" in found.steps[0]
    assert found.steps[1:4] == (
        "change the server.properties of broker 10, and restart it:",
        "  process.roles=broker",
        "  node.id=10",
    )
    assert stage_of(StageName.FINALIZED, image, **CLAIMED).steps == ()
    assert stage_of(StageName.KRAFT_BROKERS, image).steps == (), "dual write is blocked"


def test_status_lists_the_controller_restarts_for_finalizing() -> None:
    """The leader restarts last, so that its successor no longer has zookeeper.metadata.migration.enable."""
    found = stage_of(StageName.FINALIZED, image_of(ZkMigrationState.MIGRATION, broker(10, zk=False)), **CLAIMED)
    assert (
        "remove zookeeper.* from the server.properties of controllers 2 and 1, and do a rolling restart"
        in found.steps[1]
    )


def test_all_stages_are_done_after_finalizing() -> None:
    image = image_of(ZkMigrationState.POST_MIGRATION, broker(10, zk=False), broker(11, zk=False, fenced=True))
    found = stages(StatusFacts(image=image, leader_id=1, voters={1: 0, 2: 0}))
    assert {stage.state for stage in found} == {StageState.DONE}, found


def test_a_fenced_broker_blocks_the_kraft_brokers_stage() -> None:
    """A broker stays fenced if, for example, it restarted in KRaft mode with a wrong cluster id or node id."""
    image = image_of(ZkMigrationState.MIGRATION, broker(10, zk=True, fenced=True), broker(11, zk=False))
    found = stage_of(StageName.KRAFT_BROKERS, image)
    assert (found.state, found.detail[:19]) == (StageState.BLOCKED, "broker 10 is fenced")


def test_a_broker_with_a_controllers_id_blocks_the_migration() -> None:
    found = stage_of(StageName.CONTROLLERS, image_of(ZkMigrationState.PRE_MIGRATION), brokers={2: "b"})
    assert found.state is StageState.BLOCKED
    assert found.detail.startswith("2 is the id of a controller and of a broker")


@pytest.mark.parametrize(("fenced", "expected"), [(True, "complete"), (False, "blocked")])
def test_after_finalization_a_zookeeper_mode_broker_makes_the_status_blocked_unless_it_is_fenced(fenced, expected):
    image = image_of(ZkMigrationState.POST_MIGRATION, broker(10, zk=False), broker(11, zk=True, fenced=fenced))
    facts = StatusFacts(image=image, leader_id=1, voters={1: 0, 2: 5_000})
    assert verdict(stages(facts)) == expected


def test_status_advises_checking_for_zero_dual_write_lag_before_brokers_restart_in_kraft_mode():
    image = image_of(ZkMigrationState.MIGRATION, broker(10, zk=True), broker(11, zk=True))
    assert "pykraft migration status" in stage_of(StageName.KRAFT_BROKERS, image, **CLAIMED).steps[0]


def test_an_unregistered_broker_with_migration_enabled_is_reported_as_a_connection_problem():
    found = stage_of(StageName.BROKERS, image_of(ZkMigrationState.PRE_MIGRATION), brokers={10: "a"}, ready=[10])
    assert (found.state, "broker-to-controller connection" in found.detail, found.steps) == ("blocked", True, ())


@pytest.mark.parametrize(
    ("state", "brokers", "advises_to_erase"),
    [
        (ZkMigrationState.NONE, [], True),
        (ZkMigrationState.NONE, [broker(10, zk=False)], False),
        (ZkMigrationState.PRE_MIGRATION, [broker(2, zk=True)], True),
        (ZkMigrationState.MIGRATION, [broker(2, zk=False)], False),
        (ZkMigrationState.POST_MIGRATION, [broker(2, zk=False)], False),
    ],
)
def test_erasing_the_controllers_data_is_advised_only_if_its_log_has_no_cluster_metadata(
    state, brokers, advises_to_erase
):
    found = stage_of(StageName.CONTROLLERS, image_of(state, *brokers))
    assert ("empty data directory" in found.detail) == advises_to_erase
    assert (found.state is StageState.DONE) == (state is ZkMigrationState.POST_MIGRATION)
    assert ("migration.enable=true" in found.detail) == (not brokers)
