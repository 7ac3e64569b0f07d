"""Restores the controllers of a `kafka_migration` from a backup, with a real or a simulated ZooKeeper."""

import json
import shutil

from tests.support.waiting import until
from tests.testing.migration.twins import TIMEOUT_S


def create_and_store_topic(m, name):
    """Create a topic and wait until ZooKeeper has both its znodes and the updated offset in /migration."""
    m.controller.migration.wait("DUAL_WRITE", TIMEOUT_S)
    offset_before = m.controller.read(lambda image: image.offset)
    m.controller.create_topic(name)
    assert m.zk_diff(timeout_s=TIMEOUT_S) == []
    until(
        lambda: json.loads(m.zookeeper.get("/migration"))["kraft_metadata_offset"] > offset_before,
        "the topic's offset is in /migration",
        deadline_s=TIMEOUT_S,
    )


def copy_directories(m, target):
    for number, directory in enumerate(m.controllers.log_dirs):
        shutil.copytree(directory, target / str(number))


def replace_directories(m, source):
    for number, directory in enumerate(m.controllers.log_dirs):
        shutil.rmtree(directory)
        shutil.copytree(source / str(number), directory)


def restore_a_backup(m, tmp_path, elections=1):
    """Reach dual write, create the topic `recent`, and restore the controllers from a backup that lacks it.

    Controllers and brokers are left stopped. The replaced directories are kept in `tmp_path / "newest"`.
    """
    m.advance("dual-write")
    m.controllers.stop()
    copy_directories(m, tmp_path / "backup")
    m.controllers.start()
    for _ in range(elections - 1):
        m.controllers.restart()
    create_and_store_topic(m, "recent")
    m.controllers.stop()
    for broker in m.brokers:
        broker.kill()
    copy_directories(m, tmp_path / "newest")
    replace_directories(m, tmp_path / "backup")


def start_and_see_the_refusal(m):
    since = m.controller.mark()
    m.controllers.start()
    m.controller.wait_event("kafka_problem_avoided", problem="older-log", since=since, timeout_s=TIMEOUT_S)
    m.controller.migration.wait("WAIT_FOR_CONTROLLER_QUORUM", TIMEOUT_S)
    assert "recent" in m.zookeeper.get_children("/brokers/topics")


def grow_past_the_stored_offset(m):
    stored_offset = json.loads(m.zookeeper.get("/migration"))["kraft_metadata_offset"]
    while (offset := m.controller.read(lambda image: image.offset)) <= stored_offset:
        m.controller.alter_configs({"retention.ms": offset}, topic="orders")


def accept_the_loss(m):
    m.zookeeper.set("/migration", json.dumps(json.loads(m.zookeeper.get("/migration")) | {"kraft_metadata_epoch": 0}))
    m.controller.migration.wait("DUAL_WRITE", TIMEOUT_S)


def refuse_then_bring_the_newest_directories(m, tmp_path):
    restore_a_backup(m, tmp_path)
    start_and_see_the_refusal(m)
    grow_past_the_stored_offset(m)
    m.controllers.stop()
    m.zookeeper.delete("/controller")  # Its timestamp would expose the backup too.
    start_and_see_the_refusal(m)

    m.controllers.stop()
    replace_directories(m, tmp_path / "newest")
    m.controllers.start()
    m.controller.migration.wait("DUAL_WRITE", TIMEOUT_S)
    assert "recent" in m.zookeeper.get_children("/brokers/topics")
