"""`log diagnose` on faults of the controllers, and on faults that all brokers share."""

import pytest

from pykraft import open_log
from pykraft.cli.main import main
from pykraft.core.log.batch import encode_control_batch
from pykraft.core.raft.voter_set import ReplicaKey, VoterNode, VoterSet
from pykraft.protocol.records.no_op_record import NoOpRecord
from tests.support.profile import seeds
from tests.toolkit.log.fault_stories import BROKERS, FaultStory
from tests.toolkit.log.logs import Log, broker, register, topic
from tests.toolkit.log.samples import DATA


def found(path, **options):
    return [(each.kind, each.broker, each.offset) for each in open_log(path).diagnose(risks=True, **options)]


@pytest.mark.parametrize(
    ("name", "options", "expected"),
    [
        ("kafka-killed", {}, [("flapping-broker", 1, 54), ("past-quorum-outage", None, 23)]),
        ("kafka-killed", {"start": 30, "until": 60}, [("past-fencing", 1, 54)]),
        ("quorum-outage", {}, [("past-quorum-outage", None, 40)]),
        ("quorum-outage", {"until": 40}, []),
        ("controller-drops-heartbeats", {}, [("mass-fencing", None, 19)]),
        ("endless-roll", {}, [("repeated-stops", 11, 24), ("repeated-stops", 12, 35), ("repeated-stops", 13, 46)]),
    ],
)
def test_logs_of_recorded_faults_give_the_expected_findings(name, options, expected):
    assert found(DATA / "diagnosis" / name, **options) == expected


def test_several_fenced_brokers_are_reported_on_one_line(capsys):
    assert main(["log", "diagnose", str(DATA / "diagnosis/controller-drops-heartbeats"), "--until", "27"]) == 1
    assert "Brokers 11, 12 and 13 have been fenced" in capsys.readouterr().out


@pytest.mark.parametrize(("incarnations", "kinds"), [("aaa", []), ("abc", ["failed-starts"])])
def test_repeated_registrations_count_as_failed_starts_only_with_different_incarnation_ids(
    incarnations, kinds, tmp_path
):
    log = Log(tmp_path)
    for epoch, each in enumerate(incarnations):
        log.add(register(4, fenced=True, epoch=epoch, incarnation_id=each.encode() * 16))
    log.add(broker(4, epoch, fenced=-1))
    assert [kind for kind, *_ in found(tmp_path)] == kinds


@pytest.mark.parametrize(
    ("addresses", "named"),
    [
        ([("c0", 9093), ("localhost", 9093), ("localhost", 9093)], [1, 2]),
        ([("localhost", 9093)] * 3, [0, 1, 2]),
        ([("localhost", 1), ("localhost", 2), ("127.0.0.1", 3)], []),
    ],
)
def test_voters_with_unreachable_loopback_addresses_are_reported(addresses, named, tmp_path):
    log = Log(tmp_path)
    voters = VoterSet([VoterNode(ReplicaKey(key, b"d" * 16), {"C": each}) for key, each in enumerate(addresses)])
    place = {"base_offset": log.offset + 1, "leader_epoch": 1, "timestamp_ms": log.time_ms}
    log._append([encode_control_batch(voters.control_records(), **place)], 2)
    assert [each.controller for each in open_log(tmp_path).diagnose(risks=True)] == named


def test_a_longer_no_op_interval_in_a_new_epoch_is_not_an_outage(tmp_path):
    log = Log(tmp_path)
    log.idle(20)
    log.elect(100)
    for _ in range(20):
        log.add(NoOpRecord(), after_s=60)
    log.elect(100, after_s=60)
    log.add(*topic("a", [1, 2]), after_s=3600)
    assert found(tmp_path) == []


@pytest.mark.parametrize(("brokers", "has_hint"), [((1,), True), ((1, 2, 3), False)])
def test_too_few_brokers_for_the_offsets_topic_give_a_hint_but_no_finding(brokers, has_hint, tmp_path, capsys):
    Log(tmp_path, brokers).add(*topic("a", [1]))
    assert (main(["log", "diagnose", str(tmp_path)]), found(tmp_path)) == (0, [])
    assert ("offsets.topic.replication.factor" in capsys.readouterr().out) == has_hint


@pytest.mark.sample(every=3)
@pytest.mark.parametrize("seed", seeds(60, nightly=500))
def test_diagnose_reports_the_crashes_fencings_and_quorum_outages_of_a_randomly_generated_log(seed, tmp_path):
    story = FaultStory(seed, tmp_path)
    expected = {("flapping-broker" if times > 2 else "past-fencing", key) for key, times in story.crashes.items()}
    expected |= {("repeated-stops", key) for key in BROKERS if story.rolls > 4}
    if story.mass_fencings:
        expected.add(("mass-fencing" if story.mass_fencings > 2 else "past-mass-fencing", None))
    findings = [each for each in open_log(tmp_path).diagnose(risks=True) if each.level != "risk"]
    outages = {each.offset: each.text for each in findings if each.kind == "past-quorum-outage"}
    assert outages.keys() == story.outages.keys()
    assert all(f" {length_s} s " in outages[offset] for offset, length_s in story.outages.items())
    others = [each for each in findings if each.kind != "past-quorum-outage" and not (each.topic and story.crashes)]
    assert {(each.kind, each.broker) for each in others} == expected
