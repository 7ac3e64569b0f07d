"""A user's tests for 0.11.0. Never edit this file."""

import os
import subprocess
import sys

import pytest

import pykraft
from pykraft import testing

INCREMENTAL = 1

pytestmark = pytest.mark.integration


def run(*words):
    return subprocess.run([sys.executable, "-m", "pykraft", *map(str, words)], capture_output=True, text=True)


@pytest.mark.kafka_migration(simulated=True)
def test_brokers_get_a_topic_with_a_config_only_when_zookeeper_has_it(kafka_migration):
    kafka_migration.advance("dual-write")
    c = kafka_migration.controller
    of_topic = {"broker": 2, "topic_states": {"topic_name": "configured"}}
    rule = c.on_zookeeper("multi", hold=True)
    c.create_topic("configured", assignments=[[2]], configs={"retention.ms": "1000"})
    rule.wait(timeout_s=60)
    with pytest.raises(testing.WaitTimeoutError):
        c.wait_request("LeaderAndIsr", timeout_s=0.5, **of_topic)
    rule.release()
    c.wait_request("LeaderAndIsr", timeout_s=60, **of_topic)
    assert "configured" in kafka_migration.zookeeper.get_children("/config/topics")


@pytest.mark.kafka_migration(simulated=True, topics={"orders": 3})
def test_the_update_metadata_after_a_full_one_has_all_partitions(kafka_migration):
    kafka_migration.advance("dual-write")
    c = kafka_migration.controller
    mark = c.mark()
    c.restart()

    def has_all(request):
        return {each.topic_name: len(each.partition_states) for each in request.message.topic_states} == {"orders": 3}

    c.wait_request("UpdateMetadata", broker=2, type=INCREMENTAL, when=has_all, since=mark, timeout_s=60)


def test_a_disk_rule_fires_in_a_temporary_directory():
    with testing.controller() as c:
        rule = c.on_disk("fsync", delay_s=0.01)
        with testing.simulated_brokers(c, [2]):
            rule.wait(timeout_s=60)


def test_a_data_directory_that_the_user_gives_is_synced(tmp_path, monkeypatch):
    synced = []
    monkeypatch.setattr(os, "fsync", synced.append)
    with testing.controller(data_directory=tmp_path):
        assert synced


def test_a_broker_with_thousands_of_partitions_can_be_fenced():
    with testing.controller() as c, testing.simulated_brokers(c, [2]):
        c.create_topic("wide", partitions=2600)
        c.fence(2)
        assert "broker-fenced" in [each.kind for each in pykraft.open_log(c.data_directory).history(broker=2)]


def test_an_anonymised_copy_obeys_the_mapping_of_a_real_host(tmp_path):
    broker_id, broker = min(pykraft.open_log(testing.EXAMPLE_LOG).image().brokers.items())
    mapping = f"{broker.listeners[0].host}=chosen"
    assert run("log", "edit", "--anonymise", "--map-host", mapping, testing.EXAMPLE_LOG, tmp_path / "copy").returncode == 0
    assert pykraft.open_log(tmp_path / "copy").image().brokers[broker_id].listeners[0].host == "chosen"
