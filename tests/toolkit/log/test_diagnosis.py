"""`log diagnose` on logs with one fault each."""

import pytest

import pykraft
from pykraft.cli.main import main
from pykraft.protocol.records.register_controller_record import ControllerEndpoint, RegisterControllerRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from tests.toolkit.log.logs import NOON_MS, Log, broker, change, config, objects, register, topic, topic_id
from tests.toolkit.log.samples import recorded

MIN_ISR = "min.insync.replicas"


@pytest.fixture
def log(tmp_path):
    log = Log(tmp_path)
    log.add(*topic("a", [1, 2], [1, 2]), *topic("b", [3]))
    return log


def found(log, **options):
    return [(each.kind, each.offset) for each in pykraft.open_log(log.path).diagnose(**options)]


def test_diagnose_exits_0_without_findings_for_a_healthy_cluster(log, capsys):
    assert objects(capsys, "diagnose", log.path) == []


def test_a_recurring_problem_is_reported_with_the_start_of_its_latest_occurrence(log, capsys):
    log.add(change("a", 0, isr=[1]))
    healed = log.add(change("a", 0, isr=[1, 2]))
    began = log.add(change("a", 0, isr=[1]))
    log.add(change("a", 0, leader=1), after_s=86_400)
    [finding] = objects(capsys, "diagnose", log.path, code=1)
    assert (finding["offset"], finding["timestamp_ms"]) == (began, NOON_MS + 4000)
    assert finding["text"] == (
        "a-0 has been under-replicated since 2024-05-01 12:00:04: broker 2 is running but not in sync."
    )
    assert found(log, until=healed) == found(log, topic="b") == []


def test_under_replicated_partitions_with_the_same_cause_are_printed_as_one_problem(log, capsys):
    log.add(change("a", 0, isr=[1]), change("a", 1, isr=[1]), broker(2, fenced=1))
    assert found(log) == [("fenced-broker", 10), ("under-replicated", 8), ("under-replicated", 9)]
    assert main(["log", "diagnose", str(log.path)]) == 1
    printed = capsys.readouterr().out
    assert (
        "2 partitions have been under-replicated since 12:00:02.000: broker 2 is fenced.\n  Partitions: a-0,1\n"
        in printed
    )
    assert f"Assumed {MIN_ISR}=1" in printed


def test_min_isr_precedence_is_topic_then_leader_then_cluster_default_then_the_assumed_value(log):
    shrunk = log.add(change("a", 0, isr=[1]))
    [finding] = pykraft.open_log(log.path).diagnose(topic="a", min_insync_replicas=2)
    assert (finding.kind, finding.assumed) == ("under-min-isr", f"{MIN_ISR}=2")
    raised = log.add(config(4, "", MIN_ISR, "2"))
    assert found(log) == [("under-min-isr", raised)] * 2
    assert "the replication factor is 1" in pykraft.open_log(log.path).diagnose(topic="b")[0].repair
    log.add(config(4, "1", MIN_ISR, "1"))
    assert found(log, topic="a") == [("under-replicated", shrunk)]
    own = log.add(config(2, "a", MIN_ISR, "2"))
    assert found(log, topic="a") == [("under-min-isr", own)]


def test_a_leader_elected_by_reassignment_or_from_the_elr_is_not_reported_as_unclean(log):
    log.add(change("b", 0, replicas=[1, 3], adding_replicas=[1], removing_replicas=[3]))
    assert [kind for kind, _ in found(log)] == ["stuck-reassignment"]
    log.add(change("b", 0, replicas=[1], isr=[1], leader=1, adding_replicas=[], removing_replicas=[]))
    log.add(change("a", 0, isr=[1]))
    log.add(change("a", 0, isr=[1, 2]), change("a", 0, leader=2))
    log.add(change("a", 1, isr=[], leader=-1, eligible_leader_replicas=[2]))
    assert "broker 2 was the last in-sync replica" in pykraft.open_log(log.path).diagnose()[0].text
    log.add(change("a", 1, isr=[2], leader=2, eligible_leader_replicas=[]), change("a", 1, isr=[2, 1]))
    assert found(log) == []


def test_an_unclean_election_is_reported_after_the_partition_has_healed(log):
    log.add(change("a", 0, isr=[1]))
    elected = log.add(change("a", 0, isr=[2], leader=2, leader_recovery_state=1))
    log.add(change("a", 0, isr=[2, 1], leader_recovery_state=0))
    assert found(log) == found(log, start=elected) == [("unclean-election", elected)]
    assert found(log, start=elected + 1) == []
    log.add(RemoveTopicRecord(topic_id("a")))
    assert found(log) == []


@pytest.mark.parametrize(("times", "gap_s", "flaps"), [(3, 60, True), (2, 60, False), (3, 4000, False)])
def test_a_broker_fenced_three_times_in_quick_succession_is_reported_as_flapping(times, gap_s, flaps, log):
    for _ in range(times):
        log.add(broker(1, fenced=1), after_s=gap_s)
        log.add(broker(1, fenced=-1))
    assert found(log) == [("flapping-broker", 8)] * flaps


def test_controlled_restarts_are_not_reported_as_flapping(log):
    for epoch in range(3):
        log.add(broker(1, epoch, in_controlled_shutdown=1))
        stopped = log.add(broker(1, epoch, fenced=1))
        started = log.add(register(1, fenced=True, epoch=epoch + 1))
        log.add(broker(1, epoch + 1, fenced=-1))
    assert found(log) == []
    for until, cause in ((stopped, "shut down in a controlled way"), (started, "has not finished starting")):
        [finding] = pykraft.open_log(log.path).diagnose(until=until)
        assert cause in finding.text


def test_a_finding_from_a_snapshot_has_no_timestamp():
    findings = pykraft.open_log(recorded("4.4.0")[-1]).diagnose(min_insync_replicas=9)
    assert findings
    assert all(each.timestamp_ms is None and "or earlier" in each.text for each in findings)


@pytest.mark.parametrize("is_follower_running", [True, False])
def test_stopping_the_last_in_sync_replica_is_reported_as_an_outage_only_if_a_follower_was_running(
    is_follower_running, log, capsys
):
    log.add(change("a", 0, isr=[1]), broker(2, fenced=-1 if is_follower_running else 1))
    log.add(broker(1, in_controlled_shutdown=1), change("a", 0, leader=-1), broker(1, fenced=1))
    log.add(register(1, epoch=20), register(2, epoch=21), change("a", 0, leader=1), change("a", 0, isr=[1, 2]))
    findings = objects(capsys, "diagnose", log.path, "--risks")
    advice = ["every ISR is full" in finding["repair"] for finding in findings if finding["kind"] == "past-outage"]
    assert advice == ([True] if is_follower_running else [])


def test_two_topics_with_the_same_name_are_reported_as_a_possible_split_brain(log, capsys):
    log.add(TopicRecord("a", topic_id("again")))
    assert main(["log", "diagnose", str(log.path)]) == 2
    assert "split brain" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("hosts", "sharing"), [("c0 C0 c2 c3", [100, 101]), ("c0 c1 c2 c2", []), ("0.0.0.0 0.0.0.0 c2 c3", [])]
)
def test_voters_that_share_an_address_are_reported(hosts, sharing, log, capsys):
    log.elect(100, voters=(100, 101, 102))
    for key, host in enumerate(hosts.split(), 100):
        log.add(RegisterControllerRecord(key, end_points=[ControllerEndpoint("CONTROLLER", host, 9093)]))
    findings = objects(capsys, "diagnose", log.path, "--risks")
    assert [finding["controller"] for finding in findings if finding["kind"] == "shared-voter-address"] == sharing
