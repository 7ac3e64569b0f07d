"""A user's tests for 0.8.0. Never edit this file."""

import json
import shutil
import subprocess
import sys

import pytest



def pykraft(*words):
    return subprocess.run([sys.executable, "-m", "pykraft", *map(str, words)], capture_output=True, text=True)


@pytest.mark.kafka_migration(simulated=True, topics={"orders": 1})
def test_a_value_that_no_broker_reads_is_a_difference_that_a_rollback_can_accept(kafka_migration):
    m = kafka_migration
    m.zookeeper.set("/config/topics/orders", json.dumps({"version": 1, "config": {"min.insync.replicas": "two"}}))
    accept = ["zookeeper-lacks:topics/orders/min.insync.replicas"]
    m.advance("dual-write", accept=["copy-fails", *accept])
    assert m.zk_diff(timeout_s=60) == ["UnreadableValue topics/orders/min.insync.replicas"]
    m.rollback(accept=accept)
    assert {broker.mode for broker in m.brokers} == {"zookeeper"}


@pytest.mark.kafka_migration(simulated=True, topics={"orders": 1})
def test_a_restored_directory_is_refused_until_the_loss_is_accepted(kafka_migration, tmp_path):
    m = kafka_migration
    m.advance("dual-write")
    m.controllers.stop()
    (directory,) = m.controllers.log_dirs
    backup = shutil.copytree(directory, tmp_path / "backup")
    m.controllers.start()
    m.controller.migration.wait("DUAL_WRITE", 60)
    m.controller.create_topic("recent")
    assert m.zk_diff(timeout_s=60) == []
    m.controllers.stop()
    for broker in m.brokers:
        broker.kill()
    shutil.rmtree(directory)
    shutil.copytree(backup, directory)

    m.controllers.start()
    m.controller.wait_event("kafka_problem_avoided", problem="older-log", timeout_s=60)
    assert "recent" in m.zookeeper.get_children("/brokers/topics")
    m.zookeeper.set("/migration", json.dumps(json.loads(m.zookeeper.get("/migration")) | {"kraft_metadata_epoch": 0}))
    m.controller.migration.wait("DUAL_WRITE", 60)
    assert m.zookeeper.get_children("/brokers/topics") == ["orders"]


def test_a_seed_of_the_backups_scenario_passes():
    assert pykraft("simulate", "--scenario", "backups", "--seeds", 1).returncode == 0
