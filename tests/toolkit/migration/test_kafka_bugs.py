"""The migration tools and `like_kafka` know the bugs that Kafka has found since 3.9.0."""

import json

import pytest
from msgspec.structs import replace

from pykraft import testing
from pykraft.core.controller.kafka_bugs import Bug
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration.claim_record import Claimant, ClaimRecord
from pykraft.core.migration.refused_logs import EpochStart
from pykraft.core.migration.states import EMPTY
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.testing.migration.handle import stages_of
from pykraft.toolkit.migration.preflight.properties import check_properties
from pykraft.toolkit.migration.progress import status_facts
from pykraft.toolkit.migration.progress.status import StatusFacts, ZooKeeperFacts, is_claim_unfinished
from pykraft.zookeeper.znodes import Controller
from tests.support.in_process import run
from tests.toolkit.migration.dual_write import DEADLINE_S
from tests.toolkit.migration.images import image_of

FLAG = "alter.config.policy.kraft.compatibility.enable"


def test_a_fix_in_a_release_candidate_counts_as_not_released():
    assert [Bug.EMPTY_MIGRATION.value.affects((3, 9, patch)) for patch in (1, 2)] == [True, False]
    assert all(bug.value.affects((3, 9, 3)) for bug in Bug if bug.value.candidate)


@pytest.mark.integration
def test_the_preflight_blocks_on_a_later_controller_epoch_until_its_repair_is_made(migrated):
    m = migrated("quorum")
    path = "/brokers/topics/orders/partitions/1/state"
    m.zookeeper.set(path, json.dumps(json.loads(m.zookeeper.get(path)) | {"controller_epoch": 410}))
    preflight = "migration", "preflight", "--zookeeper", "zk", "--accept", "no-properties"
    code, printed = run(*preflight)
    assert (code, "id: later-controller-epoch:orders-1\n" in printed) == (1, True)
    assert "set /controller_epoch 410`" in printed
    m.zookeeper.set("/controller_epoch", "410")
    m.zookeeper.delete("/controller")
    m.zookeeper.wait(lambda zk: "controller" in zk.get_children("/"), DEADLINE_S)
    assert run(*preflight).code == 0


def lose_response(m, path):
    return m.controller.on_zookeeper("set", path, error="ConnectionLoss", applied=True)


@pytest.mark.integration
@pytest.mark.parametrize("controllers", [1, 3])
@pytest.mark.parametrize("stage", ["copy", "dual-write"])
def test_the_status_sees_a_stuck_claim_and_a_run_repairs_it(migrated, status, monkeypatch, stage, controllers):
    monkeypatch.setattr(status_facts, "CLAIM_S", 1.0)
    m = migrated("quorum" if stage == "copy" else "dual-write", like_kafka=True, controllers=controllers)
    lost = lose_response(m, "/controller_epoch")
    if stage == "copy":
        for broker in m.brokers:
            broker.restart("migration", wait=False)
    else:
        (m.controller.leader if controllers > 1 else m.controller).restart()
    lost.wait(timeout_s=DEADLINE_S)
    address = m.controller.address
    found = status(m, address=address)[stage]
    assert (found["state"], "KAFKA-21693" in found["detail"]) == ("blocked", True)
    assert stages_of(m).run("dual-write", print, DEADLINE_S).reached
    m.controller.create_topic("afterwards")
    assert m.zk_diff(timeout_s=DEADLINE_S) == []


@pytest.mark.parametrize(
    ("release", "step", "is_unfinished"),
    [
        (MetadataVersion.IBP_3_9_IV0, "claimed", True),
        (MetadataVersion.IBP_3_9_IV0, "written", False),
        (MetadataVersion.IBP_3_9_IV0, "syncing", True),
        (MetadataVersion.IBP_3_7_IV4, "claimed", True),
        (MetadataVersion.IBP_3_7_IV4, "copying", False),
        (MetadataVersion.IBP_3_7_IV4, "syncing", False),
        (MetadataVersion.IBP_3_5_IV2, "claimed", False),
    ],
)
def test_a_long_copy_or_sync_of_an_older_release_is_no_stuck_claim(release, step, is_unfinished):
    image = image_of(ZkMigrationState.MIGRATION if step == "syncing" else ZkMigrationState.PRE_MIGRATION)
    for record in [FeatureLevelRecord("metadata.version", release), *[BeginTransactionRecord()] * (step == "copying")]:
        image.apply(record, image.offset + 1, 1)
    zookeeper = ZooKeeperFacts(controller=Controller(broker_id=1, kraft_controller_epoch=3), migration=EMPTY)
    if step == "written":
        zookeeper = replace(zookeeper, migration=EMPTY.with_leader(1, 3))
    facts = StatusFacts(
        image=image, leader_id=1, leader_epoch=3, voters={}, zookeeper=zookeeper, metadata_level_max=release
    )
    assert is_claim_unfinished(facts) is is_unfinished


@pytest.mark.parametrize("is_imitation", [True, False])
def test_the_sync_of_an_older_release_that_takes_over_from_pykraft_is_no_stuck_claim(is_imitation):
    zookeeper = ZooKeeperFacts(
        controller=Controller(broker_id=1, kraft_controller_epoch=3),
        migration=EMPTY.with_leader(1, 2),
        claim=None if is_imitation else ClaimRecord(Claimant(1, EpochStart(2, 10, 0)), 0, 5),
        is_written_by_pykraft=True,
    )
    image, release = image_of(ZkMigrationState.MIGRATION), MetadataVersion.IBP_3_7_IV4
    facts = StatusFacts(
        image=image, leader_id=1, leader_epoch=3, voters={}, zookeeper=zookeeper, metadata_level_max=release
    )
    assert is_claim_unfinished(facts) is is_imitation


@pytest.mark.integration
@pytest.mark.parametrize("like_kafka", [True, False])
def test_a_lost_response_to_a_write_stalls_only_like_kafka_and_only_until_a_failover(migrated, like_kafka):
    m = migrated("dual-write", like_kafka=like_kafka)
    lost = lose_response(m, "/migration")
    m.controller.create_topic("first")
    lost.wait(timeout_s=DEADLINE_S)
    m.controller.create_topic("second")
    assert bool(m.zk_diff(timeout_s=2 if like_kafka else DEADLINE_S)) is like_kafka
    m.controller.restart()
    assert m.zk_diff(timeout_s=DEADLINE_S) == []


@pytest.mark.integration
def test_an_empty_migration_znode_does_not_stop_release_3_9_2():
    with testing.kafka_migration(simulated=True, like_kafka=True, release="3.9.2") as m:
        m.zookeeper.create("/migration")
        m.controllers.start()
        for broker in m.brokers:
            broker.restart("migration", wait=False)
        m.controller.migration.wait("DUAL_WRITE", timeout_s=DEADLINE_S)


@pytest.mark.parametrize(("flag", "is_warned"), [({FLAG: "true"}, False), ({FLAG: "false"}, True), ({}, True)])
def test_the_policy_flag_is_not_demanded_of_the_controllers_and_its_absence_is_a_warning(flag, is_warned):
    policy = {"alter.config.policy.class.name": "com.example.Policy"}
    files = {"broker": {"broker.id": "1"} | policy | flag, "controller": {"process.roles": "controller"} | policy}
    found = check_properties(files)
    assert FLAG not in [each.subject for each in found]
    assert [each.severity for each in found if each.code == "wider-policy"] == ["warning"] * is_warned


@pytest.mark.integration
@pytest.mark.parametrize(("release", "verdict"), [("4.4", "complete"), ("3.9", "blocked")])
def test_a_log_without_a_migration_state_offers_no_copy_and_no_rollback(release, verdict):
    with testing.controller(release=release) as c, testing.simulated_brokers(c, [11]):
        c.create_topic("orders")
        printed = run("migration", "status", "--bootstrap-controller", c.address).output
    assert printed.splitlines()[-1] == verdict
    assert ("rollback" in printed, "automatically" in printed) == (False, False)
