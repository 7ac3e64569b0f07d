"""Migrates Kafka's brokers after Kafka's controller has trimmed the records of a harmful deletion from its log."""

import shutil

import pytest

from pykraft.lab.configs import properties_text, scram_client
from pykraft.testing.migration.nodes import edit_config
from pykraft.toolkit.migration.orchestrator import runner

from .dual_write_cluster import (
    CONTROLLER,
    DEFAULT_RETENTION,
    FIRST_USER,
    MECHANISM,
    PASSWORD,
    SHORT_RETENTION,
    SNAPSHOTS,
    USERS,
    before_the_copy,
    until,
)
from .orchestrated_cluster import start_agents

UNCHECKED = "not-compared:replayed-log"
ONE_DAY = {"retention.ms": "86400000"}


@pytest.fixture
def cluster(tmp_path):
    """Yield a cluster in dual write whose topics `events` and `daily` were deleted. Its log is trimmed each minute."""
    with before_the_copy(tmp_path) as cluster:
        cluster.create("events", SHORT_RETENTION)
        cluster.create("daily", ONE_DAY)
        # With a single segment, a restarted controller would serve the trimmed records again.
        cluster.copy(SNAPSHOTS | {"metadata.max.retention.bytes": 1, "metadata.log.segment.ms": 2000})
        cluster.delete("events")
        cluster.delete("daily")
        yield cluster


def wait_trimmed(cluster):
    snapshot = cluster.next_snapshot()
    until(lambda: not snapshot.exists(), "the controller has trimmed its log")


def recreate(cluster, topic="events"):
    cluster.create(topic)
    cluster.fill(topic)


def require_two_restarts_each(cluster):
    status = cluster.status()
    assert (status["verdict"], [each["id"] for each in status["findings"]]) == ("blocked", [UNCHECKED])
    assert (cluster.run()[0], cluster.restarts) == (0, {1: 2, 2: 2})
    cluster.require_on_track()


def test_the_run_keeps_all_messages_and_logins_if_the_records_of_their_deletions_are_gone(tmp_path):
    """This test deletes the segments itself, since Kafka's controller begins to trim only after a minute."""
    with before_the_copy(tmp_path) as cluster:
        cluster.create("events", SHORT_RETENTION)
        cluster.copy({"metadata.log.max.snapshot.interval.ms": 1000, "metadata.log.segment.ms": 1000})
        cluster.delete("events")
        recreate(cluster)
        cluster.delete_first_user()
        data = cluster.controller.folder / "data"
        old_files = {*data.glob("*/0*.log"), *data.glob("*/0*.checkpoint")}
        until(lambda: set(data.glob("*/0*.log")) - old_files, "the controller has begun a new segment")
        cluster.next_snapshot()
        cluster.controller.stop()
        for file in old_files:
            file.unlink()
        cluster.controller.start()
        cluster.wait_synced()
        require_two_restarts_each(cluster)


@pytest.mark.nightly
@pytest.mark.parametrize("has_agents", [False, True], ids=["commands", "agents"])
def test_an_unchanged_plan_keeps_all_messages_and_logins(cluster, has_agents):
    recreate(cluster)
    cluster.delete_first_user()
    if has_agents:
        start_agents(cluster.lab, cluster.plan, cluster.zookeeper.address, [1, 2, CONTROLLER])
    wait_trimmed(cluster)
    require_two_restarts_each(cluster)


@pytest.mark.nightly
def test_a_topic_recreated_after_the_trimming_is_kept_and_a_restart_without_effect_does_not_count(cluster, monkeypatch):
    wait_trimmed(cluster)
    recreate(cluster)
    with monkeypatch.context() as broken:
        broken.setattr(runner, "NORMAL_RESTART_S", 2)
        broken.setattr(cluster, "ignores_restarts", True)
        code, printed = cluster.run("--timeout", 15)
    assert (code, cluster.restarts, "old broker epoch" in printed) == (1, {1: runner.TRIES_MAX}, True)
    cluster.restarts.clear()
    require_two_restarts_each(cluster)


@pytest.mark.nightly
def test_the_restarts_that_the_status_advises_keep_all_messages_and_logins(cluster):
    recreate(cluster)
    cluster.delete_first_user()
    wait_trimmed(cluster)
    finding = cluster.finding(UNCHECKED)
    assert ("broker 1 and 2" in finding["subject"], "once more in migration mode" in finding["remedy"]) == (True, True)
    for id_, broker in cluster.brokers.items():
        broker.stop()
        cluster.wait_in_sync(brokers=cluster.brokers.keys() - {id_})
        if id_ == 2:  # This is the advice for a broker before 3.7.1.
            shutil.rmtree(broker.folder / "data" / "__cluster_metadata-0")
        broker.start()
        cluster.wait_in_sync()
    assert f"`--accept {UNCHECKED}`, or add that id to the plan's `accept`" in finding["remedy"]
    cluster.require_on_track("--accept", UNCHECKED)
    cluster.add_to_plan(f'accept = ["{UNCHECKED}"]')
    assert (cluster.run()[0], cluster.restarts) == (0, {1: 1, 2: 1})
    cluster.require_on_track()


@pytest.mark.nightly
def test_changed_configs_and_leaders_need_no_further_restart_and_later_wrong_configs_are_repaired(cluster):
    cluster.set_configs("plain", ONE_DAY)
    cluster.delete_configs("plain", ONE_DAY)
    cluster.brokers[1].stop()
    cluster.wait_in_sync(brokers=[2])
    cluster.brokers[1].start()
    wait_trimmed(cluster)
    assert cluster.require_on_track() == [UNCHECKED]
    cluster.fail_over()
    assert cluster.require_on_track() == [UNCHECKED]
    assert (cluster.run()[0], cluster.restarts) == (0, {1: 1, 2: 1})

    # Broker 2 has kept its log, and now holds the configs of the deleted topics. The remaining warning has the repair.
    assert "set each config of the old topic" in cluster.finding(UNCHECKED)["remedy"]
    cluster.create("events")
    assert [*cluster.overrides("events")][1] == SHORT_RETENTION
    cluster.set_configs("events", DEFAULT_RETENTION)
    cluster.fill("events", DEFAULT_RETENTION)

    recreate(cluster, "daily")
    hiding = [["topic", "daily", "LITERAL", "User:ANONYMOUS", "*", "describe", "allow"]]
    cluster.admin.call("create_acls", acls=hiding)
    until(lambda: [*cluster.overrides("daily")] == [None] * 2, "the brokers reject DescribeConfigs")
    printed = cluster.run("--dry-run")[1]
    assert ("not-compared:topic-config:2" in printed, "wrong-config" in printed) == (True, False)
    (cluster.plan.parent / "login.properties").write_text(properties_text(scram_client(USERS[0], PASSWORD)))
    cluster.add_to_plan('broker_command_config = "login.properties"')
    code, printed = cluster.run("--timeout", 1)
    assert (code, "not-compared:topic-config" in printed, "wrong-config:daily" in printed) == (1, False, True)
    cluster.admin.call("delete_acls", acls=hiding)
    until(lambda: None not in cluster.overrides("daily"), "the brokers describe the topic again")

    assert "set retention.ms on this topic to the value that the topic should have" in printed
    cluster.set_configs("daily", DEFAULT_RETENTION)
    cluster.delete_configs("daily", DEFAULT_RETENTION)
    assert cluster.run()[0] == 0
    cluster.require_on_track()


@pytest.mark.nightly
def test_a_snapshot_with_the_bug_is_found_in_a_log_that_starts_where_no_snapshot_ends(tmp_path):
    with before_the_copy(tmp_path) as cluster:
        cluster.create("daily")
        cluster.copy({"metadata.log.segment.ms": 2000})
        data, config = cluster.controller.folder / "data", cluster.controller.folder / "server.properties"
        with_the_copy = set(data.glob("*/*.log"))
        until(lambda: len(set(data.glob("*/*.log")) - with_the_copy) > 1, "the controller has begun new segments")
        # A controller replays each segment as a delta of its own, so the config and the deletion must share one.
        edit_config(config, {"metadata.log.segment.ms": "3600000"})
        cluster.fail_over()
        cluster.set_configs("daily", ONE_DAY)
        cluster.delete("daily")
        recreate(cluster, "daily")
        cluster.create("new", ONE_DAY)
        cluster.set_configs("plain", DEFAULT_RETENTION)
        edit_config(config, {key: str(ms) for key, ms in SNAPSHOTS.items()})
        cluster.fail_over()
        assert b"daily\x0dretention.ms" in cluster.next_snapshot().read_bytes()
        cluster.controller.stop()
        for segment in with_the_copy:  # Kafka's retention cannot be told to end at a certain segment.
            segment.unlink()
        cluster.controller.start()
        cluster.wait_synced()

        findings = cluster.status()["findings"]
        assert [each["id"] for each in findings] == ["replayed-log:topic:daily", UNCHECKED]
        cluster.set_configs("daily", DEFAULT_RETENTION)
        for topic in ("daily", "plain"):
            cluster.delete_configs(topic, DEFAULT_RETENTION)
        cluster.next_snapshot()
        require_two_restarts_each(cluster)


@pytest.mark.nightly
def test_brokers_that_keep_their_logs_are_not_restarted_until_the_deleted_user_has_a_password(tmp_path):
    with before_the_copy(tmp_path, "3.6.2") as cluster:
        cluster.copy(SNAPSHOTS | {"metadata.max.retention.bytes": 1})
        cluster.delete_first_user()
        wait_trimmed(cluster)
        assert "random password" in cluster.finding(f"{UNCHECKED}:users:{MECHANISM}:{FIRST_USER}")["remedy"]
        assert (cluster.run("--timeout", 5)[0], cluster.restarts) == (1, {})
        cluster.set_password(FIRST_USER, "nobody-keeps-this")
        cluster.require_on_track()
        assert (cluster.run()[0], cluster.restarts) == (0, {1: 1, 2: 1})
        cluster.require_on_track()
