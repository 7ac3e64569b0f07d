"""Tests that the work of the log commands grows no faster than their job. They count steps, and time nothing."""

from functools import partial
from itertools import takewhile
from random import Random

import pytest

from pykraft import open_log
from pykraft.core.image.model import ResourceType
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.toolkit.log.diagnosis.health import HealthTracker
from pykraft.toolkit.log.diagnosis.quorum import QuorumView
from pykraft.toolkit.log.diagnosis.report import diagnosis_of
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.timeline.keyframes import History
from tests.support.profile import seeds
from tests.support.work import steps_of
from tests.toolkit.log.logs import Log, broker, change, config, register, topic, topic_id

pytestmark = pytest.mark.integration

MIN_ISR = "min.insync.replicas"


def configured_topic(name, key, value="2"):
    record, *partitions = topic(name, [1, 2, 3])
    return record, config(ResourceType.TOPIC, name, key, value), *partitions


def test_min_insync_replicas_costs_a_diagnosis_no_more_than_another_config(tmp_path):
    def cost(key):
        log = Log(tmp_path / key)
        log.add(*(each for n in range(500) for each in configured_topic(f"t{n}", key)))
        log.add(*(config(ResourceType.TOPIC, f"t{n}", key, "1") for n in range(500)))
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


def diagnoses(path):
    """Yield the tracker, the image and the time after each batch of a log."""
    history, health = History(), []

    def observe(number, entry, image):
        if not health:
            health.append(HealthTracker(history.first_image))
        health[0].add(entry, image)

    for step in takewhile(bool, history.read(StoredLog.at(path), None, observer=observe)):
        if health:
            yield health[0], step.image, step.time_ms


def test_a_diagnosis_after_a_change_examines_only_what_the_change_has_touched(tmp_path):
    def cost(topics):
        log = Log(tmp_path / str(topics))
        log.add(*(each for n in range(topics) for each in topic(f"t{n}", [1, 2, 3])))
        log.add(*(change(f"t{n}", 0, isr=[1, 2]) for n in range(topics)))
        log.add(change("t0", 0, isr=[1, 2, 3]))
        log.add(*configured_topic("new", MIN_ISR))
        return sum([steps_of(partial(diagnosis_of, *each, QuorumView())) for each in diagnoses(log.path)][-2:])

    assert cost(500) < 1.1 * cost(50)


def eventful(path, rng):
    """Write a log in which every kind of change that a verdict depends on follows every other."""
    log, names = Log(path, brokers=(1, 2, 3, 4)), []
    for number in range(150):
        name, key, ids = rng.choice(names or [None]), rng.randint(1, 4), rng.sample([1, 2, 3, 4], rng.randint(1, 3))
        setting = rng.choice([(MIN_ISR, "2"), (MIN_ISR, "3"), ("unclean.leader.election.enable", "true")])
        setting = setting[0], rng.choice([setting[1], None])
        match rng.randrange(9) if names else 0:
            case 0:
                names.append(f"t{number}")
                records = topic(names[-1], ids, ids)
            case 1:
                names.remove(name)
                records = [RemoveTopicRecord(topic_id(name))]
            case 2:
                records = [config(ResourceType.TOPIC, name, *setting)]
            case 3:
                records = [config(ResourceType.BROKER, rng.choice(["", str(key)]), *setting)]
            case 4:
                records = [register(key, fenced=rng.random() < 0.3, rack=rng.choice("ab"))]
            case _:
                isr, adding = ids[: rng.randint(1, 3)], ids[-1:] * (rng.random() < 0.2)
                leader = rng.choice([isr[0], isr[0], -1])
                records = [change(name, key % 2, replicas=ids, isr=isr, leader=leader, adding_replicas=adding)]
        log.add(*records, after_s=rng.choice([1, 20_000]))
    return path


@pytest.mark.parametrize("seed", seeds(3, nightly=50))
def test_a_diagnosis_from_kept_verdicts_equals_a_new_one(tmp_path, seed):
    for health, image, time_ms in diagnoses(eventful(tmp_path, Random(seed))):
        kept, new = (diagnosis_of(each, image, time_ms, QuorumView()) for each in (health, health.copy()))
        assert kept.findings(with_risks=True) == new.findings(with_risks=True)
        assert kept._replace(problems=[]) == new._replace(problems=[])
