"""A user's tests for 0.10.0. Never edit this file."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

import pykraft
from pykraft import testing

TWO_DISKS = Path(__file__).parents[2] / "data/shapes/two-disks"
INCREMENTAL, FULL = 1, 2

pytestmark = pytest.mark.integration


def run(*words):
    return subprocess.run([sys.executable, "-m", "pykraft", *map(str, words)], capture_output=True, text=True)


def wait_for_topic(controller, name):
    of_topic = {"topic_states": {"topic_name": name}, "when": lambda request: request.response is not None}
    controller.wait_request("UpdateMetadata", broker=2, timeout_s=60, **of_topic)


def test_collections_in_settings_are_joined_and_none_leaves_a_setting_out():
    with testing.controller() as c:
        properties = c.broker_properties(
            1, log_cleanup_policy={"delete", "compact"}, super_users=["User:a", "User:b"], broker_rack=None
        )
        assert (properties["log.cleanup.policy"], properties["super.users"]) == ("compact,delete", "User:a;User:b")
        assert "broker.rack" not in properties
        with pytest.raises(testing.ConfigError, match="rack"):
            c.broker_properties(1, broker_rack=b"bytes")


def test_a_replay_gives_a_recorded_broker_a_directory_for_each_of_its_disks():
    with testing.replay(TWO_DISKS) as r:
        r.advance(until=0)
        directories = [Path(each) for each in r.broker_properties(1)["log.dirs"].split(",")]
        assert [each.name for each in directories] == ["1", "1-2"]
        assert all("directory.id=" in (each / "meta.properties").read_text() for each in directories)


def test_a_replay_ends_with_the_whole_batch_of_its_last_offset():
    with testing.controller() as c, testing.simulated_brokers(c, [2]):
        c.create_topic("orders", partitions=3)
        [created] = pykraft.open_log(c.data_directory).history(topic="orders")
        with testing.replay(c.data_directory, until=created.offset) as r:
            r.advance()
            assert r.read(lambda image: len(image.topics_by_name["orders"].partitions)) == 3


@pytest.mark.kafka_migration(simulated=True)
def test_the_journal_lists_the_request_that_follows_a_full_one_and_rules_count_both_as_one(kafka_migration):
    kafka_migration.advance("dual-write")
    c = kafka_migration.controller
    c.create_topic("before", assignments=[[2]])
    wait_for_topic(c, "before")
    mark = c.mark()
    rule = c.on("UpdateMetadata", broker=2, delay_s=0.01, times=None)
    c.on("LeaderAndIsr", broker=2, type=FULL, error="UNKNOWN_SERVER_ERROR")
    c.restart()
    c.wait_request("LeaderAndIsr", broker=2, type=INCREMENTAL, since=mark, timeout_s=60)
    assert [each.message.type for each in c.requests("UpdateMetadata", broker=2, since=mark)] == [FULL, INCREMENTAL]
    assert len(rule.requests) == 1


@pytest.mark.kafka_migration(simulated=True)
def test_brokers_get_a_topic_without_a_config_while_a_rule_holds_the_writes_to_zookeeper(kafka_migration):
    kafka_migration.advance("dual-write")
    c = kafka_migration.controller
    rule = c.on_zookeeper("multi", hold=True)
    c.create_topic("plain", assignments=[[2]])
    wait_for_topic(c, "plain")
    assert "plain" not in kafka_migration.zookeeper.get_children("/brokers/topics")
    rule.wait(timeout_s=60)
    rule.release()


@pytest.mark.kafka_migration(simulated=True, controllers=3)
def test_a_voter_without_the_migration_settings_blocks_the_status(kafka_migration):
    m = kafka_migration
    m.advance("dual-write")
    leader = m.controller
    next(each for each in m.controllers if leader.node_id not in each.node_ids).restart("kraft")
    leader.wait(lambda image: not all(each.zk_migration_ready for each in image.controllers.values()), timeout_s=60)
    status = run("migration", "status", "--bootstrap-controller", leader.address, "--json")
    assert (status.returncode, json.loads(status.stdout)["verdict"]) == (1, "blocked")
