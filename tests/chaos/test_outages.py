"""A schedule from a log keeps each period in which a partition rejects reads or writes at its recorded length."""

import json
import random
from collections import defaultdict

import pytest

from pykraft import open_log
from pykraft.chaos import recorded
from pykraft.chaos.recorded import recorded_schedule
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.testing import EXAMPLE_LOG, cluster
from pykraft.testing.clusters.chaos.schedule_runner import ScheduleRunner
from pykraft.testing.clusters.client_calls import faults_of
from tests.support.in_process import run
from tests.support.profile import seeds
from tests.toolkit.log.logs import Log, broker, change, config, register, topic

SESSION_S = 3.0
MIN_ISR = {"single": 1, "pair": 2}


def healthy_log(path):
    log = Log(path, (1, 2, 3, 4))
    log.add(FeatureLevelRecord("metadata.version", 14), *topic("single", [1]), *topic("pair", [2, 3]))
    log.add(config(2, "pair", "min.insync.replicas", "2"))
    return log


def stop(log, key, after_s):
    effect = change("single", 0, leader=-1) if key == 1 else change("pair", 0, isr=[2])
    log.add(effect, register(key, fenced=True), after_s=after_s)


def start(log, key, after_s, catch_up_s):
    effects = [change("single", 0, leader=1)] if key == 1 else []
    log.add(register(key, incarnation_id=log.offset.to_bytes(16)), *effects, after_s=after_s)
    if key == 3:
        log.add(change("pair", 0, isr=[2, 3]), after_s=catch_up_s)


def incident(draw, path, longest_s):
    """Return a log with outages that overlap or follow one another, and the offset before them. Some stay open."""
    log = healthy_log(path)
    first, down = log.offset, set()
    for _ in range(draw.randint(2, 4)):
        key, after_s = draw.choice((1, 3)), draw.uniform(longest_s / 3, longest_s)
        if key in down:
            start(log, key, after_s, draw.uniform(1.5, 4.5))
        else:
            stop(log, key, after_s)
        down ^= {key}
    log.add(config(4, "", "log.retention.ms", "5000"), after_s=draw.uniform(1, longest_s))
    return log, first


def rejecting(path, first, end_ms):
    """Return the seconds of each period in which a topic rejected writes, by topic, from the image at each record."""
    log, began, periods = open_log(path), {}, defaultdict(list)
    for record in log:
        if record.offset > first and record.timestamp_ms <= end_ms and "Partition" in type(record.message).__name__:
            image = log.image(record.offset)
            for name, min_isr in MIN_ISR.items():
                state = image.topics_by_name[name].partitions[0]
                if state.leader < 0 or len(state.isr) < min_isr:
                    began.setdefault(name, record.timestamp_ms)
                elif name in began:
                    periods[name].append((record.timestamp_ms - began.pop(name)) / 1000)
    for name, began_ms in began.items():
        periods[name].append((end_ms - began_ms) / 1000)
    return periods


def assert_no_shorter(found, expected):
    assert {name: len(each) for name, each in found.items()} == {name: len(each) for name, each in expected.items()}
    for name, lengths in expected.items():
        assert all(new >= old for new, old in zip(found[name], lengths, strict=True)), (name, found, expected)


@pytest.mark.parametrize("seed", seeds(20, nightly=300))
def test_the_steps_of_a_generated_incident_are_at_least_as_far_apart_as_its_outages(seed, tmp_path):
    log, first = incident(random.Random(seed), tmp_path, 300)
    schedule = recorded_schedule(open_log(tmp_path).reader, first, log.offset, SESSION_S)
    releases = [each.at_s for each in schedule.steps if each.fault.name == "release_replicas"]
    found = defaultdict(list)
    for step in (each for each in schedule.steps if each.fault.name == "kill"):
        end_s = step.end_s if step.fault.for_s else schedule.duration_s
        if step.fault.broker == 3 and step.fault.for_s:
            end_s = releases.pop(0)
        found["single" if step.fault.broker == 1 else "pair"].append(end_s - step.at_s - SESSION_S)
    assert_no_shorter(found, rejecting(tmp_path, first, log.time_ms))


@pytest.mark.integration
@pytest.mark.expiry
@pytest.mark.parametrize("seed", seeds(1, nightly=8))
def test_each_outage_of_a_generated_incident_lasts_at_least_as_long_in_the_run(seed, tmp_path, monkeypatch):
    monkeypatch.setattr(recorded, "GAP_S", 0.5)
    log, first = incident(random.Random(seed), tmp_path, 8)
    schedule = recorded_schedule(open_log(tmp_path).reader, first, log.offset, SESSION_S)
    with cluster(from_log=tmp_path, until=first) as c:
        before = c.read(lambda image: image.offset)
        runner = ScheduleRunner(faults_of(c).injector(), schedule)
        runner.run()
        runner.heal()
        found = rejecting(c.data_directory, before, float("inf"))
    assert_no_shorter(found, rejecting(tmp_path, first, log.time_ms))


def test_healthy_time_is_cut_although_a_partition_is_offline_throughout_and_max_gap_cuts_everything(tmp_path):
    log = healthy_log(tmp_path)
    stop(log, 1, 1)
    first = log.offset
    log.add(config(2, "pair", "retention.ms", "1000"), after_s=500)
    stop(log, 3, 500)
    start(log, 3, 100, 0)
    log.add(broker(4, fenced=1), after_s=500)
    reader = open_log(tmp_path).reader
    assert 100 < recorded_schedule(reader, first, log.offset, SESSION_S).duration_s < 140
    assert recorded_schedule(reader, first, log.offset, SESSION_S, gap_s=5).duration_s < 30


def test_an_outage_that_is_open_at_the_start_lasts_until_its_recorded_end(tmp_path):
    log = healthy_log(tmp_path)
    stop(log, 1, 1)
    first = log.offset
    start(log, 1, 90, 0)
    [step] = recorded_schedule(open_log(tmp_path).reader, first, log.offset, SESSION_S).steps
    assert (step.fault.name, step.at_s) == ("start", 91)


@pytest.mark.parametrize(("options", "offline_s"), [([], 105), (["--until", "08:12:00", "--max-gap", "600"], 71)])
def test_the_example_log_keeps_its_outage(options, offline_s):
    schedule = json.loads(run("log", "schedule", EXAMPLE_LOG, "--from", "08:10:31", "--json", *options).output)
    [kill] = [each for each in schedule["step"] if each.get("broker") == 15]
    assert schedule["duration_s"] - kill["at_s"] >= offline_s
