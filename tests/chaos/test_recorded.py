"""A fault schedule derived from a recorded metadata log reproduces the cluster state in that log."""

import json

import pytest

from pykraft import open_log
from pykraft.chaos.recorded import recorded_schedule
from pykraft.chaos.schedule import load_schedule
from pykraft.cli.main import main
from pykraft.testing import cluster
from pykraft.testing.clusters.chaos.schedule_runner import ScheduleRunner
from pykraft.testing.clusters.client_calls import faults_of
from tests.chaos.wire import PATIENT
from tests.toolkit.log.samples import DATA

INCIDENT = DATA / "incident/follower"
WAIT_S = 60


def steps_of(path, first, last=None):
    log = open_log(path)
    return recorded_schedule(log.reader, first, log.image(last).offset, 3.0).steps


def health(image):
    """Return whether each partition is offline, its ISR and its replicas, and the topics' configs."""
    return {
        (topic.name, number): (state.leader < 0, set(state.isr), state.replicas, image.topic_configs(topic.name))
        for topic in image.topics_by_id.values()
        for number, state in topic.partitions.items()
    }


def test_a_schedule_from_a_log_has_the_faults_of_the_recorded_incident():
    steps = steps_of(INCIDENT, 33)
    found = [(each.fault.name, each.fault.options.get("broker") or each.fault.options.get("topic")) for each in steps]
    assert found == [
        *[("create_topic", each) for each in ("orders", "payments", "audit.log", "legacy-exports")],
        *[("freeze", 14)] * 3,
        ("alter_configs", "orders"),
        ("delete_topic", "legacy-exports"),
        ("kill", 14),
        ("reassign", "orders"),
        ("kill", 16),
        ("kill", 15),
        ("elect_leaders", None),
        ("reassign", "audit.log"),
        ("alter_configs", "orders"),
    ]
    kills = {each.fault.broker: each for each in steps if each.fault.name == "kill"}
    assert (kills[14].fault.for_s, kills[15].fault.for_s) == (None, None)
    assert kills[15].at_s + 3 < kills[16].end_s < steps[-3].at_s


def test_log_schedule_prints_a_loadable_schedule_and_rejects_invalid_ranges(tmp_path, capfd):
    assert main(["log", "schedule", str(INCIDENT), "--from", "08:10:31", "--until", "-1m"]) == 0
    (tmp_path / "night.toml").write_text(capfd.readouterr().out)
    assert load_schedule(tmp_path / "night.toml").steps == steps_of(INCIDENT, 149, 237)
    assert main(["log", "schedule", str(INCIDENT), "--from", "430", "--json"]) == 0
    assert json.loads(capfd.readouterr().out)["step"][0]["configs"] == {"retention.ms": "3600000"}
    for wrong in ([], ["--from", "5"], ["--from", "300", "--until", "200"], ["--from", "33", "--until", "999"]):
        assert main(["log", "schedule", str(INCIDENT), *wrong]) == 2


@pytest.mark.integration
@pytest.mark.parametrize("first", [228, 424])
def test_injecting_the_faults_derived_from_the_end_of_a_log_reproduces_its_final_partition_state(first):
    steps = steps_of(INCIDENT, first)
    assert steps[0].fault.name == "release_replicas"
    with cluster(from_log=INCIDENT, until=first, **PATIENT) as c:
        for each in steps:
            c.inject(each.fault.name, **each.fault.options)
        c.wait(lambda image: health(image) == health(open_log(INCIDENT).image()), WAIT_S)


@pytest.mark.integration
def test_a_logged_isr_shrink_and_expansion_become_hold_replicas_and_release_replicas_faults():
    def isrs(image):
        return [set(each.isr) for each in image.topics_by_name["t"].partitions.values()]

    with cluster(**PATIENT) as c:
        c.create_topic("t", assignments=[[1, 2, 3], [1, 2, 3]])
        c.inject("hold_replicas", broker=2, partitions={"t": [1]})
        c.inject("pause_replication", broker=2).end()  # The end of another fault releases nothing.
        c.broker(2).shut_down()
        c.broker(2).start()
        c.wait(lambda image: isrs(image) == [{1, 2, 3}, {1, 3}], WAIT_S)
        c.alter_configs({"retention.ms": 1}, topic="t")
        assert c.read(isrs) == [{1, 2, 3}, {1, 3}]
        c.inject("release_replicas", broker=2, partitions={"t": [1]})
        c.wait(lambda image: isrs(image) == [{1, 2, 3}] * 2, WAIT_S)
        first = c.read(lambda image: image.offset)
        c.inject("hold_replicas", broker=3, partitions={"t": [0]})
        c.inject("release_replicas", broker=3, partitions={"t": [0]})
        c.wait(lambda image: isrs(image) == [{1, 2, 3}] * 2, WAIT_S)
        assert [(each.fault.name, each.fault.options) for each in steps_of(c.data_directory, first)] == [
            (name, {"broker": 3, "partitions": {"t": [0]}}) for name in ("hold_replicas", "release_replicas")
        ]


@pytest.mark.integration
@pytest.mark.nightly
@pytest.mark.parametrize(("first", "last"), [(33, None), (70, 210), (190, 237)])
def test_replaying_the_incident_in_real_time_reproduces_the_recorded_state(first, last):
    log = open_log(INCIDENT)
    expected = log.image(last)
    with cluster(from_log=INCIDENT, until=first) as c:
        runner = ScheduleRunner(
            faults_of(c).injector(), recorded_schedule(log.reader, first, expected.offset, 3.0, gap_s=0)
        )
        runner.run()
        assert c.read(health) == health(expected)
        assert [each.skipped for each in c.faults if each.skipped] == []
        runner.heal()
