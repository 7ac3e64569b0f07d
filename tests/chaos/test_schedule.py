"""Chaos schedules: saving and loading them, generating them from seeds, and running them on a cluster."""

from hashlib import sha256
from itertools import pairwise

import pytest

from pykraft.chaos import faults as f
from pykraft.chaos.schedule import Schedule, Step, load_schedule, shipped_names
from pykraft.chaos.seeded import aimed, seeded_schedule
from pykraft.common.formats import FormatVersionError
from pykraft.testing import FaultError, cluster
from tests.chaos.wire import state

SEEDS = range(40)


@pytest.fixture
def load(tmp_path):
    def load(text):
        (path := tmp_path / "schedule.toml").write_text(text)
        return load_schedule(path)

    return load


def test_a_schedule_round_trips_through_toml(load):
    odd = f.CreateTopic(topic='a"\\\x7f\N{SNOWMAN}\n', assignments=[[1, 2]], configs={"retention.ms": 5, "x": True})
    schedules = [seeded_schedule(seed, controllers=3, log_dirs=2, recreate_topics=True) for seed in range(5)]
    schedules.append(schedules[0].with_restarts(3))
    for schedule in (*schedules, *map(load_schedule, shipped_names()), Schedule("", "", 1.0, (Step(1.0, odd),))):
        assert load(schedule.to_toml())[1:] == schedule[1:]


def test_a_saved_generated_or_built_in_schedule_has_optional_rules_without_saying_so(load):
    for schedule in seeded_schedule(0), seeded_schedule(7).with_restarts(2), *map(load_schedule, shipped_names()):
        text = schedule.to_toml().replace("optional_rules = true\n", "")  # as earlier releases have saved it
        assert load(text).optional_rules
        assert not load(text.replace(schedule.description, "Our own")).optional_rules
        strict = load(f"optional_rules = false\n{text}")
        assert not load(strict.to_toml()).optional_rules


def test_the_same_seed_gives_the_same_schedule():
    assert seeded_schedule(1) == seeded_schedule(1)
    assert seeded_schedule(1).steps != seeded_schedule(2).steps


def test_a_seeded_schedule_keeps_the_steps_that_release_0_3_generated():
    def is_added(fault):
        return isinstance(fault, f.Rebalance) or "close" in fault.options

    schedules = [seeded_schedule(seed, controllers=3, log_dirs=2, recreate_topics=True) for seed in SEEDS]
    plain = []
    for schedule in schedules:
        steps = (Step(*step[:2]) for step in schedule.steps if not is_added(step.fault))
        plain.append(schedule._replace(steps=tuple(steps)).to_toml())
    assert sha256("".join(plain).encode()).hexdigest()[:16] == "8811509decf02d58"
    assert all({"kill_in_commit", "rebalance"} < {fault.name for fault in each.faults} for each in schedules)


def test_request_faults_in_a_seeded_schedule_target_the_apis_that_the_clients_use():
    rules = [each for each in seeded_schedule(1, 60).faults if isinstance(each, f.On)]
    assert len({each.rule["api"] for each in rules}) > 3
    busy = [aimed(each, {"Produce": 100}, "").rule for each in rules]
    assert {(each["api"], each["probability"]) for each in busy} == {("Produce", 0.2)}
    calm = [aimed(each, {"Fetch": 2, "OffsetCommit": 0.2}, "c").rule for each in rules]
    assert {(each["api"], each.get("client_id")) for each in calm} == {("Fetch", "c"), ("OffsetCommit", None)}
    assert not any("probability" in each for each in calm)


def test_application_restarts_are_evenly_spaced_and_alternate_sigkill_and_sigterm():
    steps = Schedule("", "", 8, ()).with_restarts(3).steps
    assert [(each.at_s, each.fault.signal) for each in steps] == [(2, "SIGKILL"), (4, "SIGTERM"), (6, "SIGKILL")]


def test_seeded_schedules_have_overlapping_faults_but_none_that_would_make_kafka_lose_data():
    for seed in SEEDS:
        steps = seeded_schedule(seed).steps
        assert any(later.at_s < step.end_s for step, later in pairwise(steps))
        outages = [each for each in steps if isinstance(each.fault, f.Outage | f.Freeze | f.Isolate | f.CutOff)]
        assert all(step.end_s < later.at_s for step, later in pairwise(outages))
        for fault in (fault for each in steps for fault in each.faults):
            assert not isinstance(fault, f.RecreateTopic | f.DeleteRecords)
            if isinstance(fault, f.PowerOff) or fault.options.get("empty_disk"):
                assert fault.only_if_replicated
    assert any(each.fault.name == "recreate_topic" for each in seeded_schedule(0, recreate_topics=True).steps)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "is empty"),
        ("steps = []", "did you mean 'step'"),
        ("[step]\nat_s = 1", r"\[\[step\]\]"),
        ('[[step]]\nfault = "kill"', "number 1: at_s is missing"),
        ('[[step]]\nat_s = -1\nfault = "kill"\nbroker = 1', "at_s=-1"),
        ('[[step]]\nat_s = nan\nfault = "kill"\nbroker = 1', "at_s=nan"),
        ('[[step]]\nat_s = 1\nfault = "kil"', "did you mean 'kill'"),
        ('[[step]]\nat_s = 1\nfault = "on"\napi = "Produce"', "does nothing"),
        ('duration_s = 1\n[[step]]\nat_s = 2\nfault = "move_leader"', "raise the duration"),
        ('[[step]]\nat_s = 1\nfault = "move_leader"\nwith_transactions = "kill"', "a fault with its options"),
        ("[[step", "is not a schedule"),
    ],
)
def test_an_invalid_schedule_file_is_rejected_with_the_reason(load, text, message):
    with pytest.raises(FaultError, match=message):
        load(text)


def test_a_schedule_file_with_a_newer_format_version_is_refused(load):
    with pytest.raises(FormatVersionError):
        load("format = 2\nnews = 1")


@pytest.mark.integration
def test_running_a_schedule_applies_its_faults_and_then_restores_the_cluster(load):
    schedule = load("""
        [[step]]
        at_s = 0
        fault = "create_topic"
        topic = "t"
        assignments = [[1, 2, 3]]
        [[step]]
        at_s = 0
        fault = "move_coordinator"
        [[step]]
        at_s = 0.01
        fault = "shut_down"
        broker = "leader"
        [[step]]
        at_s = 0.02
        fault = "on"
        api = "Produce"
        lose_response = true
    """)
    with cluster(broker_session_timeout_ms=600_000) as c:
        with pytest.raises(FaultError, match="step 1 names broker 7"):
            c.run_schedule(Schedule("", "", 0, (Step(0, f.Kill(broker=7)),)))
        faults = {each.name: each for each in c.run_schedule(schedule)}
        assert [name for name, each in faults.items() if each.skipped] == ["move_coordinator"]
        assert (faults["shut_down"].brokers, faults["on"].note) == ((1,), "no request matched")
        assert all(each.ended_ms for each in faults.values())
        assert (sorted(state(c).isr), state(c).leader_epoch > 0, len(c.rules)) == ([1, 2, 3], True, 0)
