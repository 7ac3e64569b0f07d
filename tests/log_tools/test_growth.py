"""Tests that the work of the log commands grows no faster than their job. They count calls, and time nothing."""

import pytest

from pykraft import open_log
from pykraft.image.model import ResourceType
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from tests.log_tools.logs import Log, broker, change, config, topic, topic_id
from tests.support.work import steps_of

pytestmark = pytest.mark.integration

MIN_ISR = "min.insync.replicas"


def configured_topic(name, key, value="2"):
    record, *partitions = topic(name, [1, 2, 3])
    return record, config(ResourceType.TOPIC, name, key, value), *partitions


def test_min_insync_replicas_costs_a_diagnosis_no_more_than_another_config(tmp_path):
    def cost(key):
        log = Log(tmp_path / key)
        log.add(*(each for n in range(1_000) for each in configured_topic(f"t{n}", key)))
        log.add(*(config(ResourceType.TOPIC, f"t{n}", key, "1") for n in range(1_000)))
        return steps_of(open_log(log.path).diagnose)

    assert cost(MIN_ISR) < 1.5 * cost("max.compaction.lag.ms")


def test_a_topic_that_loses_its_min_insync_replicas_gets_the_value_of_the_cluster(tmp_path):
    log = Log(tmp_path)
    log.add(config(ResourceType.BROKER, "", MIN_ISR, "3"))
    for name in "kept", "unset", "again":
        log.add(*configured_topic(name, MIN_ISR, "1"))
    log.add(config(ResourceType.TOPIC, "unset", MIN_ISR, None), RemoveTopicRecord(topic_id("again")))
    log.add(*topic("again", [1, 2, 3]))
    log.add(*(change(name, 0, isr=[1, 2]) for name in ("kept", "unset", "again")))
    found = {each.topic: each.kind for each in open_log(tmp_path).diagnose() if each.partition == 0}
    assert found == {"kept": "under-replicated", "unset": "under-min-isr", "again": "under-min-isr"}


def test_the_crashes_of_a_broker_that_leads_nothing_do_not_each_walk_all_partitions(tmp_path):
    def cost(size):
        log = Log(tmp_path / str(size), brokers=(1, 2, 3, 4))
        log.add(*topic("orders", *[[1, 2, 3]] * size))
        for _ in range(size):
            log.add(broker(4, fenced=1))
            log.add(broker(4, fenced=-1))
        return steps_of(open_log(log.path).diagnose)

    assert cost(500) < 11 * cost(50)
