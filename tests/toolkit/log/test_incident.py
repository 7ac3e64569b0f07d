"""The log commands on a Kafka 3.9.1 incident agree with incident_recorder.py's actions and with Kafka's tools."""

import json
import re
import shutil

import pytest

from pykraft.lab.process import EventProcess
from tests.support.command import PYKRAFT
from tests.toolkit.log.logs import INCIDENT, UNCHECKED, objects

STORY = json.loads((INCIDENT / "story.json").read_text())
LOG = INCIDENT / "follower"


def during(found):
    """Return the step of the recorded incident, such as `kill 14`, that was running at `found["timestamp_ms"]`."""
    return next(name for name, (begin, end) in STORY["actions"].items() if begin <= found["timestamp_ms"] <= end)


@pytest.fixture
def findings(capsys):
    found = objects(capsys, "diagnose", LOG, code=1)
    return lambda *kinds: [each for each in found if each["kind"] in kinds]


@pytest.mark.parametrize(
    ("flag", "kinds"),
    [
        ("unavailable", ["offline-partition"]),
        ("under-min-isr", ["offline-partition", "under-min-isr"]),
        ("under-replicated", ["offline-partition", "under-min-isr", "under-replicated"]),
    ],
)
def test_the_unhealthy_partitions_match_the_output_of_kafka_topics(flag, kinds, findings):
    kafkas = set(re.findall(r"Topic: (\S+)\tPartition: (\d+)", "\n".join(STORY["kafka"][flag])))
    assert {(each["topic"], str(each["partition"])) for each in findings(*kinds)} == kafkas != set()


def test_an_offline_partition_is_traced_to_its_fenced_last_in_sync_replica(findings):
    [found] = findings("offline-partition")
    assert (found["topic"], found["partition"], during(found)) == ("orders", 7, "kill 15")
    assert found["text"].endswith(
        "broker 15 was the last in-sync replica and is fenced; 16 is back but not in sync; 14 is fenced."
    )
    assert "Start broker 15 only with the old disks." in found["repair"]
    assert {(each["broker"], during(each)) for each in findings("fenced-broker")} == {(14, "kill 14"), (15, "kill 15")}


def test_the_history_of_a_partition_ends_in_the_state_that_kafka_reported(capsys):
    found = [each for each in objects(capsys, "history", LOG, "--topic=orders", "--partition=7") if "partition" in each]
    assert [during(each) for each in found][-3:] == ["kill 14", "kill 16", "kill 15"]
    state = {}
    for each in found:
        assert each.get("old", {}).items() <= state.items()
        state |= each["new"]
    kafkas = STORY["kafka"]["topics"]["orders"]["partitions"][7]
    assert state == {key: kafkas[key] for key in ("leader", "isr", "replicas")}


def test_history_filters_find_a_config_change_and_the_topic_deletion_after_it(capsys):
    *_, lowered = objects(capsys, "history", LOG, "--config", "min.insync.replicas")
    assert (lowered["topic"], lowered["old"], lowered["new"]) == ("orders", "2", "1")
    assert during(lowered) == "lower min.insync.replicas"
    after = objects(capsys, "history", LOG, "--from", lowered["offset"] + 1)
    assert after[0]["text"] == "Topic legacy-exports deleted"
    assert objects(capsys, "history", LOG, "--topic", "legacy-exports")[-1] == after[0]


def test_the_repeatedly_paused_broker_is_reported_as_flapping(findings, capsys):
    [found] = findings("flapping-broker")
    assert (found["broker"], during(found)) == (14, "pause 14, 1")
    fenced = {each["name"]: each["fenced"] for each in objects(capsys, "stats", LOG) if each["by"] == "broker"}
    assert fenced == {"11": 0, "14": 4, "15": 1, "16": 1}


def test_stats_names_the_largest_record_type_and_topic(capsys):
    total, largest, *others = objects(capsys, "stats", LOG)
    assert total["bytes"] == sum(path.stat().st_size for path in LOG.rglob("*.log"))
    assert largest["name"] == "NO_OP_RECORD"
    topics = [each["name"] for each in others if each["by"] == "topic"]
    assert (topics[0], {*topics}) == ("orders", {"orders", "payments", "audit.log", "legacy-exports"})


def test_diagnose_reports_the_unclean_election_in_the_recorded_incident(findings):
    [found] = findings("unclean-election")
    assert (found["topic"], found["partition"], during(found)) == ("audit.log", 0, "elect audit.log-0")


def test_a_reassignment_to_a_fenced_broker_is_reported_as_stuck(findings):
    [found] = findings("stuck-reassignment")
    assert (found["topic"], found["partition"], during(found)) == ("orders", 3, "reassign orders-3")
    assert "broker 14 is fenced" in found["text"]


def test_compare_finds_lagging_and_diverged_controllers(capsys):
    found = objects(capsys, "compare", *(INCIDENT / name for name in ("behind", "follower", "leader")))
    assert [each["state"] for each in found] == ["behind", "behind", "most-advanced"]
    deposed, successor = objects(capsys, "compare", INCIDENT / "leader", INCIDENT / "successor", code=1)
    assert (deposed["diverges_at"], successor["state"]) == (found[1]["last_offset"] + 1, "most-advanced")


@pytest.mark.integration
def test_follow_continues_after_a_truncation_without_repeating_changes(tmp_path):
    """The test simulates the truncation by giving the old leader's directory the new leader's log."""
    [segment] = shutil.copytree(INCIDENT / "leader", tmp_path / "node").rglob("*.log")
    [later] = (INCIDENT / "successor").rglob("*.log")
    command = [*PYKRAFT, "log", "follow", str(tmp_path / "node"), "--from", "0", "--json"]
    process = EventProcess("follow", command, tmp_path).start()
    try:
        last = process.wait_event(lambda change: change.get("config") == "retention.ms", "printed the last change")
        shutil.copy(later, tmp_path / "later").replace(segment)
        election = process.wait_event(lambda change: change["offset"] > last["offset"] and "new" in change, "went on")
    finally:
        assert process.stop() == 0
    assert (election["kind"], election["offset"]) == ("controller-election", last["offset"] + 1)
    assert [each["text"] for each in process.events].count(last["text"]) == 1


def test_recover_builds_the_new_log_from_the_most_advanced_surviving_copy(tmp_path, capsys):
    options = "--to", tmp_path / "new", "--node-id", 3000, "--cluster-id", "MkU3OEVBNTcwNTJENDM2Qg"
    [found] = objects(capsys, "recover", *UNCHECKED, INCIDENT / "behind", LOG, *options)
    assert (found["source"], found["old_voters"]) == (str(LOG), [3000, 3001, 3002])
    assert objects(capsys, "history", tmp_path / "new", "--until", found["last_offset"]) == objects(
        capsys, "history", LOG
    )
    ranked = objects(capsys, "compare", tmp_path / "new", INCIDENT / "successor", code=1)
    assert [each["state"] for each in ranked] == ["most-advanced", "diverged"]
