"""A controller that starts from a backup must not undo the newer changes in ZooKeeper."""

import json
import shutil

import pytest

from pykraft import open_log
from pykraft.core.log.batch import encode_batch
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.core.log.metadata_log import MetadataLog
from pykraft.core.migration import claim_record, refused_logs
from tests.support.waiting import until
from tests.testing.migration.backups import (
    accept_the_loss,
    copy_directories,
    create_and_store_topic,
    grow_past_the_stored_offset,
    refuse_then_bring_the_newest_directories,
    replace_directories,
    restore_a_backup,
    start_and_see_the_refusal,
)
from tests.testing.migration.twins import TIMEOUT_S
from tests.toolkit.log.disks import write_replica
from tests.toolkit.log.recovery_operator import output_of

FREQUENT_SNAPSHOTS = {"metadata.log.max.record.bytes.between.snapshots": "1000"}


@pytest.mark.integration
@pytest.mark.parametrize("elections", [0, 1], ids=["backup-of-the-same-epoch", "backup-of-the-epoch-before"])
@pytest.mark.kafka_migration(simulated=True, like_kafka=False, topics={"orders": 1})
def test_a_log_restored_from_a_backup_is_refused_until_the_operator_accepts_data_loss(
    kafka_migration, tmp_path, elections
):
    m, c = kafka_migration, kafka_migration.controller
    m.advance("dual-write")
    (directory,) = m.controllers.log_dirs
    backup = shutil.copytree(directory, tmp_path / "backup")
    for _ in range(elections):
        m.controllers.restart()
    create_and_store_topic(m, "recent")
    m.controllers.stop()
    for broker in m.brokers:
        broker.kill()
    written = json.loads(m.zookeeper.get("/migration"))
    shutil.rmtree(directory)
    shutil.copytree(backup, directory)

    c.migration.hold(before="WAIT_FOR_CONTROLLER_QUORUM")
    m.controllers.start()
    while (offset := c.read(lambda image: image.offset)) <= written["kraft_metadata_offset"]:
        c.alter_configs({"retention.ms": offset}, topic="orders")
    c.migration.go()
    c.wait_event("kafka_problem_avoided", problem="older-log", timeout_s=TIMEOUT_S)
    c.migration.wait("WAIT_FOR_CONTROLLER_QUORUM")
    assert "recent" in m.zookeeper.get_children("/brokers/topics")

    m.zookeeper.set("/migration", json.dumps(written | {"kraft_metadata_epoch": 0}))
    c.migration.wait("DUAL_WRITE", TIMEOUT_S)
    assert m.zookeeper.get_children("/brokers/topics") == ["orders"]


@pytest.mark.integration
@pytest.mark.parametrize("is_older", [False, True])
@pytest.mark.kafka_migration(simulated=True, like_kafka=False, topics={"orders": 1})
def test_dual_write_resumes_after_the_metadata_log_is_rebuilt_with_log_recover(kafka_migration, tmp_path, is_older):
    m, c = kafka_migration, kafka_migration.controller
    m.advance("dual-write")
    (directory,) = m.controllers.log_dirs
    older = shutil.copytree(directory, tmp_path / "older")
    create_and_store_topic(m, "recent")
    orders = c.read(lambda image: image.topics_by_name["orders"])
    batch = encode_batch([b"x"], base_offset=0, leader_epoch=0, timestamp_ms=1)
    disks = {node: tmp_path / f"disk-{node}" for node in c.read(lambda image: list(image.brokers))}
    for node, disk in disks.items():
        write_replica(disk, "orders-0", orders.id, [batch], [(0, 0)])
        write_meta_properties(disk, MetaProperties(c.cluster_id, node))
    m.controllers.stop()
    for broker in m.brokers:
        broker.kill()
    newest = shutil.move(directory, tmp_path / "newest")

    unchecked = [f"--unchecked-broker={node}" for node in disks]  # The disks lack the topic `recent`.
    printed = output_of("recover", older if is_older else newest, *disks.values(), *unchecked, "--to", directory)
    m.controllers.start()
    if is_older:
        c.wait_event("kafka_problem_avoided", problem="older-log", timeout_s=TIMEOUT_S)
        assert "set kraft_metadata_epoch to 0 in /migration" in printed
        written = json.loads(m.zookeeper.get("/migration"))
        m.zookeeper.set("/migration", json.dumps(written | {"kraft_metadata_epoch": 0}))
    c.migration.wait("DUAL_WRITE", TIMEOUT_S)
    assert ("recent" in m.zookeeper.get_children("/brokers/topics")) != is_older


@pytest.mark.integration
@pytest.mark.kafka_migration(simulated=True, like_kafka=False, topics={"orders": 1})
@pytest.mark.parametrize("is_restored", [True, False], ids=["backup", "newest-log"])
def test_an_interrupted_zookeeper_sync_can_be_resumed_by_the_newest_log_but_not_by_a_backup(
    kafka_migration, tmp_path, is_restored
):
    m, c = kafka_migration, kafka_migration.controller
    m.advance("dual-write")
    m.controllers.stop()
    (directory,) = m.controllers.log_dirs
    backup = shutil.copytree(directory, tmp_path / "backup")
    offset_of_backup = json.loads(m.zookeeper.get("/migration"))["kraft_metadata_offset"]

    c.migration.hold(before="SYNC_KRAFT_TO_ZK")
    m.controllers.start()
    c.migration.wait_held()
    c.create_topic("recent")
    read_after_topics = c.on_zookeeper("children", "/config/users", hold=True)
    c.migration.go()
    read_after_topics.wait()
    m.controllers.stop()
    read_after_topics.remove()
    for broker in m.brokers:
        broker.kill()
    written = json.loads(m.zookeeper.get("/migration"))
    assert written["kraft_metadata_offset"] == offset_of_backup

    if is_restored:
        shutil.rmtree(directory)
        shutil.copytree(backup, directory)
    m.controllers.start()
    if is_restored:
        c.wait_event("kafka_problem_avoided", problem="older-log", timeout_s=TIMEOUT_S)
        assert "recent" in m.zookeeper.get_children("/brokers/topics")
        m.zookeeper.set("/migration", json.dumps(written | {"kraft_metadata_epoch": 0}))
    c.migration.wait("DUAL_WRITE", TIMEOUT_S)
    assert ("recent" in m.zookeeper.get_children("/brokers/topics")) != is_restored


@pytest.mark.integration
@pytest.mark.kafka_migration(simulated=True, like_kafka=False, topics={"orders": 1})
def test_a_restored_backup_stays_refused_across_restarts_until_the_newest_log_is_put_back(kafka_migration, tmp_path):
    refuse_then_bring_the_newest_directories(kafka_migration, tmp_path)


@pytest.mark.integration
@pytest.mark.kafka_migration(simulated=True, like_kafka=False, topics={"orders": 1})
def test_a_rollback_after_restoring_a_backup_keeps_newer_topics_and_deletes_the_refusal_znode(
    kafka_migration, tmp_path
):
    m = kafka_migration
    restore_a_backup(m, tmp_path)
    start_and_see_the_refusal(m)
    assert refused_logs.PATH[1:] in m.zookeeper.get_children("/")

    for broker in m.brokers:
        broker.start()
    m.rollback(accept=["zookeeper-lacks"], timeout_s=TIMEOUT_S)
    assert m.zookeeper.get_children("/brokers/topics") == ["orders", "recent"]
    assert {refused_logs.PATH[1:], claim_record.PATH[1:]}.isdisjoint(m.zookeeper.get_children("/"))


@pytest.mark.integration
@pytest.mark.kafka_migration(simulated=True, like_kafka=False, topics={"orders": 1})
def test_dual_write_is_blocked_if_the_znode_that_lists_outdated_logs_is_corrupt(kafka_migration, tmp_path):
    m = kafka_migration
    restore_a_backup(m, tmp_path)
    start_and_see_the_refusal(m)
    m.controllers.stop()
    m.zookeeper.set(refused_logs.PATH, "{")
    start_and_see_the_refusal(m)

    accept_the_loss(m)
    assert m.zookeeper.get_children("/brokers/topics") == ["orders"]
    assert refused_logs.PATH[1:] not in m.zookeeper.get_children("/")


@pytest.mark.integration
@pytest.mark.parametrize("elections", [1, 4], ids=["in-the-epoch-of-the-claim", "in-an-earlier-epoch"])
@pytest.mark.kafka_migration(simulated=True, like_kafka=False, topics={"orders": 1})
def test_after_data_loss_is_accepted_a_restored_backup_resumes_dual_write_across_restarts(
    kafka_migration, tmp_path, elections
):
    m = kafka_migration
    restore_a_backup(m, tmp_path, elections)
    start_and_see_the_refusal(m)
    accept_the_loss(m)
    m.controllers.restart()
    m.controller.migration.wait("DUAL_WRITE", TIMEOUT_S)
    assert m.zookeeper.get_children("/brokers/topics") == ["orders"]


@pytest.mark.integration
@pytest.mark.kafka_migration(simulated=True, like_kafka=False, topics={"orders": 1})
def test_a_restored_log_is_refused_even_after_growing_past_zookeepers_offset_and_a_restart(kafka_migration, tmp_path):
    m, c = kafka_migration, kafka_migration.controller
    restore_a_backup(m, tmp_path)
    c.migration.hold(before="WAIT_FOR_CONTROLLER_QUORUM")
    m.controllers.start()
    grow_past_the_stored_offset(m)
    m.controllers.stop()
    c.migration.go()
    start_and_see_the_refusal(m)


def grow(m):
    """Write 100 config changes, so that the metadata log is longer than after a fresh migration of the same cluster."""
    for number in range(100):
        m.controller.alter_configs({"retention.ms": 1000 + number}, topic="orders")
    assert m.zk_diff(timeout_s=TIMEOUT_S) == []


@pytest.mark.integration
@pytest.mark.kafka_migration(simulated=True, like_kafka=False, topics={"orders": 1})
def test_a_data_directory_from_a_rolled_back_migration_attempt_is_refused(kafka_migration, tmp_path):
    m = kafka_migration
    m.advance("dual-write")
    grow(m)
    m.rollback()
    copy_directories(m, tmp_path / "earlier")
    m.advance("dual-write")
    create_and_store_topic(m, "recent")
    m.controllers.stop()
    replace_directories(m, tmp_path / "earlier")
    start_and_see_the_refusal(m)


@pytest.mark.integration
@pytest.mark.kafka_migration(simulated=True, like_kafka=False, topics={"orders": 1})
def test_the_original_data_directory_is_refused_after_a_backup_was_accepted_in_its_place(kafka_migration, tmp_path):
    m = kafka_migration
    m.advance("dual-write")
    m.controllers.stop()
    copy_directories(m, tmp_path / "backup")
    m.controllers.start()
    grow(m)
    m.controllers.stop()
    for broker in m.brokers:
        broker.kill()
    copy_directories(m, tmp_path / "lost")
    replace_directories(m, tmp_path / "backup")
    m.controllers.start()
    m.controller.wait_event("kafka_problem_avoided", problem="older-log", timeout_s=TIMEOUT_S)
    accept_the_loss(m)
    create_and_store_topic(m, "recent")
    m.controllers.stop()
    replace_directories(m, tmp_path / "lost")
    start_and_see_the_refusal(m)


@pytest.mark.integration
@pytest.mark.kafka_migration(
    simulated=True, like_kafka=False, topics={"orders": 1}, controller_settings=FREQUENT_SNAPSHOTS
)
def test_dual_write_resumes_after_retention_has_deleted_the_start_of_the_log(kafka_migration):
    m = kafka_migration
    m.advance("dual-write")
    (directory,) = m.controllers.log_dirs
    grow(m)
    until(lambda: len(list(directory.glob("*/*.checkpoint"))) > 2, "there are snapshots", deadline_s=TIMEOUT_S)
    m.controllers.stop()
    with MetadataLog.open(directory) as log:
        log.clean(retention_bytes=0, retention_ms=-1, now_ms=0)
        assert log.start_offset > 0
    m.controllers.start()
    m.controller.migration.wait("DUAL_WRITE", TIMEOUT_S)


@pytest.mark.integration
@pytest.mark.kafka_migration(
    simulated=True,
    like_kafka=False,
    topics={"orders": 1},
    controllers=3,
    controller_settings={"controller.quorum.fetch.timeout.ms": 5_000},
)  # The copied quorum-state may name the voter that starts last as the leader.
def test_copying_the_newest_log_to_all_voters_loses_no_topic_even_if_the_source_voter_starts_last(
    kafka_migration, tmp_path
):
    m = kafka_migration
    restore_a_backup(m, tmp_path)
    start_and_see_the_refusal(m)
    m.controllers.stop()
    newest = max((tmp_path / "newest").iterdir(), key=lambda each: sum(1 for _ in open_log(each)))
    for number, directory in enumerate(m.controllers.log_dirs):
        shutil.move(directory / "__cluster_metadata-0", tmp_path / f"aside-{number}")
        shutil.copytree(newest / "__cluster_metadata-0", directory / "__cluster_metadata-0")
    voters = list(m.controllers)
    last = voters.pop(int(newest.name))
    for voter in voters:
        voter.start()
    m.controller.migration.wait("DUAL_WRITE", TIMEOUT_S)
    last.start()
    assert m.zk_diff(timeout_s=TIMEOUT_S) == []
    assert "recent" in m.zookeeper.get_children("/brokers/topics")
