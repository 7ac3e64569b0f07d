"""Tests the findings of `log diagnose` about disks, addresses, restarts, controllers and risks.

Some of the logs were recorded with Apache Kafka.
"""

import json
from random import Random

import pytest

from pykraft.cli.main import main
from pykraft.client import live_log
from pykraft.core.log.quorum_state import write_quorum_state
from pykraft.protocol.messages.describe_quorum_response import PartitionData, ReplicaState
from pykraft.protocol.messages.quorum_state_data import QuorumStateData
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.register_broker_record import BrokerEndpoint, BrokerFeature
from pykraft.protocol.records.register_controller_record import ControllerFeature, RegisterControllerRecord
from pykraft.protocol.records.unregister_broker_record import UnregisterBrokerRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.testing import quorum
from pykraft.toolkit.log.diagnosis.problems import KINDS, RISK
from pykraft.toolkit.log.diagnosis.report import diagnose
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.timeline.points import Window
from tests.support.waiting import until
from tests.toolkit.log.logs import VERSIONS, Log, broker, change, config, objects, register, topic
from tests.toolkit.log.plain_client import STEADY_QUORUM
from tests.toolkit.log.samples import DATA, dump_text

KAFKAS = DATA / "diagnosis"
OLD, NEW, OTHER = b"o" * 16, b"n" * 16, b"x" * 16


@pytest.fixture
def log(tmp_path):
    log = Log(tmp_path)
    log.add(*topic("a", [1, 2]))
    return log


@pytest.fixture
def diagnosed(capsys):
    """A function that runs `log diagnose --risks`, checks its exit code, and returns the last finding of each kind."""

    def run(path, code, *options):
        found = objects(capsys, "diagnose", path, "--risks", *options, code=code)
        assert objects(capsys, "diagnose", path, *options, code=code) == [each for each in found if "level" not in each]
        return {each["kind"]: each for each in found}

    return run


def release(level):
    return {"features": [BrokerFeature("metadata.version", 1, level)]}


def listeners(*addresses):
    return {"end_points": [BrokerEndpoint(name, host, 9092, 0) for name, host in addresses]}


def controller(key, level=21, incarnation=OLD):
    features = [ControllerFeature("metadata.version", 1, level)]
    return RegisterControllerRecord(key, incarnation, features=features)


def test_routine_operations_give_no_finding_and_the_output_lists_what_was_checked(diagnosed, capsys):
    assert diagnosed(KAFKAS / "routine", 0) == {}
    assert main(["log", "diagnose", str(KAFKAS / "routine")]) == 0
    printed = capsys.readouterr().out
    assert all(
        each in printed for each in ("3 partitions", "quorum-state", "Not checked: whether each controller runs")
    )


def test_a_last_in_sync_replica_that_returns_with_an_empty_disk_is_reported(diagnosed, capsys):
    found = diagnosed(KAFKAS / "empty-disk", 1)
    assert (found["empty-leader"]["topic"], found["empty-leader"]["offset"]) == ("orders", 28)
    assert (found["replaced-directory"]["broker"], found["replaced-directory"]["offset"]) == (2, 23)
    assert "broker 2" in found["empty-leader"]["text"]
    assert "Stop broker 2 now:" in diagnosed(KAFKAS / "empty-disk", 1, "--until", 26)["offline-partition"]["repair"]
    [registered] = objects(capsys, "history", KAFKAS / "empty-disk", "--from", 23, "--until", 23)
    assert "new log directories" in registered["text"]


@pytest.mark.parametrize(
    ("isr", "registrations", "is_lost"),
    [
        ([1], [[NEW, OTHER]], True),
        ([1], [[OLD, NEW]], False),
        ([1], [[OTHER], [OLD, OTHER]], False),
        ([2], [[NEW]], False),
    ],
)
def test_diagnose_reports_data_loss_if_a_replica_on_a_replaced_empty_disk_becomes_leader(
    isr, registrations, is_lost, log, diagnosed
):
    log.add(register(1, epoch=1, log_dirs=[OLD, OTHER]), change("a", 0, directories=[OLD, b"2" * 16]))
    log.add(change("a", 0, isr=isr, leader=-1 if isr == [1] else 2), broker(1, 1, fenced=1))
    for epoch, directories in enumerate(registrations, 2):
        log.add(register(1, fenced=True, epoch=epoch, log_dirs=directories))
    log.add(broker(1, epoch, fenced=-1), change("a", 0, leader=isr[0]), change("a", 0, isr=[1, 2]))
    log.add(change("a", 0, leader=2), change("a", 0, leader=1))
    assert ("empty-leader" in diagnosed(log.path, int(is_lost))) == is_lost


def test_diagnose_reports_no_problem_if_min_isr_exceeds_the_replica_count_because_kafka_caps_it(diagnosed):
    assert [*diagnosed(KAFKAS / "one-replica", 0)] == ["too-few-replicas"]


@pytest.mark.parametrize(("level", "code"), [(14, 1), (19, 0), (99, 0)])
def test_diagnose_caps_min_isr_at_the_replica_count_only_if_the_leaders_kafka_release_does_so(
    level, code, log, diagnosed
):
    log.add(register(1, **release(level)), *topic("b", [1]), config(2, "b", "min.insync.replicas", "2"))
    assert ("under-min-isr" in diagnosed(log.path, code)) == bool(code)


def test_stops_of_a_broker_that_leads_no_partition_are_not_reported_as_crashes(diagnosed):
    found = diagnosed(KAFKAS / "clean-stops", 0)
    assert (found["past-fencing"]["offset"], found["repeated-stops"]["offset"]) == (22, 31)
    assert "stopped or lost its session" in diagnosed(KAFKAS / "clean-stops", 1, "--until", 43)["fenced-broker"]["text"]
    assert "lagging-replica" not in found


def test_two_brokers_with_one_address_are_reported(diagnosed, capsys):
    found = objects(capsys, "diagnose", KAFKAS / "same-address", code=1)
    assert [(each["kind"], each.get("broker")) for each in found] == [
        ("shared-address", 1),
        ("shared-address", 2),
        ("under-replicated", None),
    ]
    assert all("brokers 1 and 2" in each["text"] and "127.0.0.1:" in each["text"] for each in found)
    assert all("advertised.listeners" in each["repair"] for each in found)
    assert "shared-address" in diagnosed(KAFKAS / "same-address", 1, "--until", 37)


def test_localhost_listeners_on_different_hosts_are_not_reported_as_a_shared_address(log, diagnosed):
    log.add(*(register(key, **listeners(("LOCAL", "localhost"), ("ALL", f"b{key}"))) for key in (1, 2, 3)))
    assert diagnosed(log.path, 0) == {}


def test_a_failed_log_directory_is_reported_with_its_replicas(diagnosed, capsys):
    found = diagnosed(KAFKAS / "failed-directory", 1)
    assert (found["failed-directory"]["broker"], found["failed-directory"]["offset"]) == (1, 61)
    assert "EfH1liZzrY2QbIofFsJwfw held its replicas of events-0, events-2" in found["failed-directory"]["text"]
    assert "disk of broker 1" in found["under-replicated"]["repair"]
    assert "EfH1liZzrY2QbIofFsJwfw" in objects(capsys, "history", KAFKAS / "failed-directory")[-1]["text"]


def test_a_directory_failure_before_the_snapshot_is_detected_from_replica_assignments(log, diagnosed):
    log.add(FeatureLevelRecord("metadata.version", 21), register(2, log_dirs=[NEW]))
    log.add(change("a", 0, isr=[1], directories=[OTHER, OLD]))
    log.compact()
    assert diagnosed(log.path, 1)["failed-directory"]["timestamp_ms"] is None


def test_a_crash_loop_is_reported_with_the_number_of_starts(log, diagnosed):
    for epoch in range(17):
        log.add(register(58, fenced=True, epoch=epoch), after_s=30)
    found = diagnosed(log.path, 1)["fenced-broker"]
    assert ("17 times in 8 min" in found["text"], "Wait" in found["repair"]) == (True, False)
    log.add(broker(58, 16, fenced=-1))
    assert [*diagnosed(log.path, 0)] == ["failed-starts"]


def test_resolved_faults_are_reported_as_past_problems_with_exit_code_0(log, diagnosed):
    log.add(change("a", 0, isr=[1]))
    log.add(change("a", 0, leader=-1), broker(1, fenced=1), after_s=5)
    log.add(broker(1, fenced=-1), change("a", 0, leader=1), change("a", 0, isr=[1, 2]), after_s=30)
    found = {kind: each.get("broker", each.get("topic")) for kind, each in diagnosed(log.path, 0).items()}
    assert found == {"past-outage": "a", "past-fencing": 1, "lagging-replica": 2}
    assert diagnosed(log.path, 0, "--from", log.add(change("a", 0, leader=2))) == {}


@pytest.mark.parametrize(
    ("leader", "epoch", "kinds"), [(-1, 5, ["no-quorum-leader"]), (7, 5, ["outdated-copy"]), (-1, 1, [])]
)
def test_diagnose_detects_a_leaderless_quorum_or_an_outdated_log_from_the_quorum_state_file(
    leader, epoch, kinds, log, diagnosed
):
    write_quorum_state(log.path, QuorumStateData(leader_id=leader, leader_epoch=epoch))
    assert [*diagnosed(log.path, int(kinds == ["no-quorum-leader"]))] == kinds
    assert diagnosed(log.path, 0, "--until", 3) == {}


@pytest.mark.parametrize(("elections", "gap_s", "code"), [(20, 3, 1), (9, 3, 0), (20, 3600, 0)])
def test_many_elections_in_a_short_time_are_reported_as_a_storm(elections, gap_s, code, log, diagnosed):
    for number in range(elections):
        log.elect(100 + number % 3, after_s=gap_s)
    found = diagnosed(log.path, code)
    assert [*found] == ["election-storm"] * code
    assert not code or "20 leaders in 57 s" in found["election-storm"]["text"]


def test_a_removed_controller_that_limits_the_metadata_version_is_reported_as_a_risk(log, diagnosed):
    log.elect(100, voters=[100])
    log.add(FeatureLevelRecord("metadata.version", 19), controller(100), controller(57, 19))
    found = diagnosed(log.path, 0)["stale-controller"]
    assert (found["controller"], found["level"], "back at 3.7-IV4" in found["text"]) == (57, "risk", True)


def test_a_registered_controller_that_is_not_a_voter_gets_the_advice_to_add_it(log, diagnosed):
    log.elect(100, voters=[100])
    log.add(FeatureLevelRecord("metadata.version", 21), controller(100), controller(57), controller(58))
    assert "add-controller" in diagnosed(log.path, 0)["stale-controller"]["repair"]

    def fetching(key, time_ms):
        return ReplicaState(key, log_end_offset=1, last_fetch_timestamp=time_ms, last_caught_up_timestamp=time_ms)

    observers = [fetching(57, 60_000), fetching(58, 1_000)]
    described = PartitionData(current_voters=[fetching(100, 60_000)], observers=observers)
    found = diagnose(StoredLog.at(log.path), Window(), None, 1, described=described).findings(with_risks=True)
    assert [(each.controller, "metadata.version" in each.text, "gone" in each.repair) for each in found] == [
        (57, False, False),
        (58, True, True),
    ]


@pytest.mark.parametrize(
    ("fenced", "kind", "code"), [(False, "zookeeper-mode-broker", 1), (True, "leftover-broker", 0)]
)
def test_a_zookeeper_mode_broker_left_after_a_migration_is_reported_as_a_problem_unless_fenced(
    fenced, kind, code, log, diagnosed
):
    log.add(ZkMigrationStateRecord(1), register(3, fenced=fenced, is_migrating_zk_broker=True))
    log.add(ZkMigrationStateRecord(3))
    assert [(each["kind"], each["broker"]) for each in diagnosed(log.path, code).values()] == [(kind, 3)]


@pytest.mark.parametrize("as_text", [False, True])
def test_diagnose_does_not_advise_a_metadata_version_that_a_registered_controller_cannot_support(
    as_text, log, diagnosed, tmp_path
):
    log.elect(100, voters=[100])
    log.add(FeatureLevelRecord("metadata.version", 20), register(1, **release(21)), controller(100), controller(5, 20))
    (tmp_path / "dump.txt").write_text(dump_text(next(log.path.rglob("*.log")), "3.9"))
    found = diagnosed(tmp_path / "dump.txt" if as_text else log.path, 0)
    assert [each["controller"] for each in found.values()] == [5]
    assert not any("kafka-features" in each["repair"] for each in found.values())
    assert any("voter" in each["text"] for each in found.values()) != as_text


def test_no_upgrade_is_advised_before_every_voter_has_registered(log, diagnosed):
    log.elect(100, voters=[100, 101, 102])
    log.add(FeatureLevelRecord("metadata.version", 20), controller(100), controller(101))
    repair = diagnosed(log.path, 0)["unfinalized-upgrade"]["repair"]
    assert ("102" in repair, "kafka-features" in repair) == (True, False)


@pytest.mark.integration
def test_diagnosing_a_live_quorum_reports_a_killed_voter_and_then_the_loss_of_the_leader(capsys, monkeypatch):
    with quorum(3, **STEADY_QUORUM) as q:
        words = "diagnose", "--bootstrap-controller", ",".join(each.address for each in q.controllers.values())
        leader = q.leader
        first, second = (each for each in q.controllers.values() if each is not leader)
        first.kill()
        until(lambda: main(["log", *words, "--json"]) == 1, "a finding", deadline_s=120)
        assert {
            (each["kind"], each["controller"]) for each in map(json.loads, capsys.readouterr().out.splitlines())
        } >= {("lost-voter", first.node_id)}
        second.kill()
        until(lambda: not leader.is_active, "the leader resigns", deadline_s=120)
        monkeypatch.setattr(live_log, "LEADER_WAIT_S_MAX", 0.5)
        assert [each["kind"] for each in objects(capsys, *words, code=1)] == ["no-quorum-leader"]


RISKS = {
    "open-transaction": [BeginTransactionRecord(), change("a", 0, leader=-1)],
    "unfinished-migration": [ZkMigrationStateRecord(1)],
    "stuck-shutdown": [broker(3, in_controlled_shutdown=1)],
    "listener-mismatch": [register(1, **listeners(("A", "b1"), ("B", "c1"))), register(2, **listeners(("A", "b2")))],
    "loopback-address": [register(1, **listeners(("A", "b1"))), register(2, **listeners(("A", "localhost")))],
    "mixed-releases": [
        FeatureLevelRecord("metadata.version", 14),
        register(1, **release(14)),
        register(2, **release(21)),
    ],
    "unfinalized-upgrade": [FeatureLevelRecord("metadata.version", 14), register(1, **release(21))],
    "cordoned-broker": [register(3, log_dirs=[OLD]), broker(3, cordoned_log_dirs=[OLD])],
    "missing-rack": [register(1, rack="x", **listeners(("A", "b1"))), register(2, **listeners(("A", "b2")))],
    "single-rack": [register(1, rack="x"), register(2, rack="x"), register(3, rack="y")],
    "no-spare-replica": [config(2, "a", "min.insync.replicas", "2")],
    "unclean-election-enabled": [config(4, "", "unclean.leader.election.enable", "true")],
    "leftover-throttle": [config(4, "2", "follower.replication.throttled.rate", "1000")],
    "leftover-config": [config(4, "3", "log.cleaner.threads", "2"), UnregisterBrokerRecord(3, 0)],
}


@pytest.mark.parametrize("kind", RISKS)
def test_diagnose_exits_0_if_it_finds_only_a_risk_and_no_current_problem(kind, log, diagnosed, monkeypatch):
    monkeypatch.setitem(VERSIONS, BrokerRegistrationChangeRecord, 3)
    log.add(*RISKS[kind])
    log.add(NoOpRecord(), after_s=600)
    assert ([*diagnosed(log.path, 0)], KINDS[kind].level) == ([kind], RISK)


def test_risks_are_reported_for_a_two_voter_quorum_an_unregistered_voter_and_an_empty_cluster(tmp_path, diagnosed):
    log = Log(tmp_path, brokers=())
    log.elect(100, voters=[100, 101])
    log.add(FeatureLevelRecord("metadata.version", 21), controller(100))
    assert [*diagnosed(log.path, 0)] == ["empty-cluster", "two-voters"]
    log.add(NoOpRecord(), after_s=600)
    assert diagnosed(log.path, 0)["unregistered-voter"]["controller"] == 101


def test_a_replication_throttle_is_reported_as_the_cause_of_under_replication(log, diagnosed):
    log.add(config(2, "a", "follower.replication.throttled.replicas", "*"), change("a", 0, isr=[1]))
    log.add(config(4, "2", "follower.replication.throttled.rate", "1000"))
    assert "throttled.rate of broker 2 is 1000" in diagnosed(log.path, 1)["under-replicated"]["text"]


def rebalance(path, *, is_throttled):
    """Write a log in which 200 partitions on 30 brokers each have a reassignment in progress.

    One of the reassignments targets broker 31, which is fenced. Return each partition's replicas.
    """
    log, rng = Log(path, range(1, 32)), Random(1)
    chosen = [rng.sample(range(1, 31), 4) for _ in range(200)]
    chosen[7][3] = 31
    log.add(*topic("orders", *(each[:3] for each in chosen)), broker(31, fenced=1))
    if is_throttled:
        log.add(config(2, "orders", "leader.replication.throttled.replicas", "*"))
        log.add(*(config(4, str(key), "leader.replication.throttled.rate", str(1000 + key)) for key in range(1, 31)))
    moves = enumerate(chosen)
    log.add(
        *(change("orders", n, replicas=ids, adding_replicas=ids[3:], removing_replicas=ids[:1]) for n, ids in moves)
    )
    log.add(NoOpRecord(), after_s=3600)
    return chosen


@pytest.mark.parametrize("is_throttled", [False, True])
def test_many_stuck_reassignments_are_printed_as_one_problem_that_names_the_fenced_broker(
    is_throttled, tmp_path, capsys
):
    chosen = rebalance(tmp_path, is_throttled=is_throttled)
    assert main(["log", "diagnose", str(tmp_path)]) == 1
    (line,) = [line for line in capsys.readouterr().out.splitlines() if "unfinished reassignment" in line]
    assert (line.startswith("200 partitions"), "broker 31 is fenced" in line) == (True, True)
    assert ("throttle" in line) == is_throttled
    entries = [each for each in objects(capsys, "diagnose", tmp_path, code=1) if each["kind"] == "stuck-reassignment"]
    assert len(entries) == 200
    assert all(f": broker {chosen[each['partition']][3]} is " in each["text"] for each in entries)


@pytest.mark.parametrize(("kind", "fields"), [("under-replicated", {}), ("offline-partition", {"leader": -1})])
def test_unhealthy_partitions_of_several_fenced_brokers_are_summarized_as_one_problem(kind, fields, tmp_path):
    log, fenced = Log(tmp_path, range(1, 7)), range(2, 7)
    log.add(*topic("a", *([1, key] for key in fenced)), *(broker(key, fenced=1) for key in fenced))
    log.add(*(change("a", n, isr=[key if fields else 1], **fields) for n, key in enumerate(fenced)))
    found = diagnose(StoredLog.at(tmp_path), Window(), None, 1)
    (problem,) = [each for each in found.summarized() if each.explanation.kind == kind]
    assert (len(problem.subjects), "brokers 2, 3, 4, 5 and 6 are fenced" in problem.explanation.cause) == (5, True)


@pytest.mark.parametrize("command", ["diagnose", "history"])
@pytest.mark.parametrize("content", [b"", bytes(200)], ids=["empty", "zeros"])
def test_whole_segments_replace_a_damaged_snapshot(log, capsys, caplog, command, content):
    expected = objects(capsys, command, log.path)
    snapshot = StoredLog.at(log.path).segments[0].with_name(f"{3:020}-{1:010}.checkpoint")
    snapshot.write_bytes(content)
    assert objects(capsys, command, log.path) == expected
    assert snapshot.name in caplog.text
