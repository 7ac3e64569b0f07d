"""Tests what `pykraft migration status`, `wait` and `run` say about changes in dual write that Kafka gets wrong."""

from unittest import mock

import pytest

from pykraft.cli.main import main
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData
from pykraft.server import snapshots
from pykraft.toolkit.migration.log_history import leaders_log
from pykraft.toolkit.migration.orchestrator.observation import checks
from pykraft.toolkit.migration.progress import status_facts
from pykraft.zookeeper.fake.server import Fault, FaultKind, On
from tests.support.raw_request import send_request
from tests.support.waiting import until
from tests.toolkit.migration.dual_write import DEADLINE_S, SNAPSHOTS, drop_a_write, dry_run_of, idle_until_a_snapshot

pytestmark = pytest.mark.integration
ID = "replayed-log:topic:orders"


def recreate(m):
    m.controller.alter_configs({"retention.ms": 10_000}, topic="orders")
    m.controller.delete_topic("orders")
    assert m.zk_diff(timeout_s=DEADLINE_S) == []
    m.controller.create_topic("orders")
    assert m.zk_diff(timeout_s=DEADLINE_S) == []


def nodes(m):
    return "--bootstrap-controller", m.controller.address, "--zookeeper", "zk"


def test_a_topic_recreated_before_a_snapshot_blocks_until_its_repair_and_run_reads_the_records_once(migrated, status):
    m = migrated("dual-write", controller_settings=SNAPSHOTS)
    recreate(m)
    for _ in range(2):  # The file of a snapshot exists before the controller serves it.
        idle_until_a_snapshot(m)
    stage = status(m)["kraft-brokers"]
    assert (stage["state"], ID in stage["detail"], "retention.ms" in stage["detail"]) == ("blocked", True, True)
    assert status(m, "--accept", ID)["verdict"] == "on track"
    modes_at_repair = []

    def repair(line):
        if "BLOCKER replayed-log: topic orders" in line and not modes_at_repair:
            modes_at_repair.extend(broker.mode for broker in m.brokers)
            for value in 604_800_000, None:
                m.controller.alter_configs({"retention.ms": value}, topic="orders")

    with mock.patch.object(leaders_log, "whole_history", wraps=leaders_log.whole_history) as read:
        assert m._stages.run("kraft-brokers", repair, DEADLINE_S).reached
    assert (modes_at_repair, read.call_count) == (["migration"] * 2, 1)


def test_a_recreated_topic_holds_up_neither_the_advance_of_a_test_nor_a_rollback(migrated, capsys):
    m = migrated("dual-write")
    recreate(m)
    assert main(["migration", "wait", "--until", "dual-write", *nodes(m), "--accept", "misspelled"]) == 0
    printed = capsys.readouterr().err
    assert (ID in printed, "unmatched-accept:misspelled" in printed) == (True, True)
    m.advance("kraft-brokers", timeout_s=DEADLINE_S)
    assert m._stages.run("back", print, DEADLINE_S).reached


def test_the_status_prints_the_repair_of_an_accepted_finding_since_a_failover_still_needs_it(migrated, capsys):
    m = migrated("dual-write")
    recreate(m)
    assert main(["migration", "status", *nodes(m), "--accept", ID]) == 0
    assert "ACCEPTED replayed-log: topic orders" in capsys.readouterr().out


def test_the_status_names_a_rejected_znode_and_warns_of_a_failover_before_its_repair(migrated, status):
    m = migrated("dual-write")
    closed = m.zookeeper.inject(Fault(FaultKind.NO_AUTH, On.WRITE, "/config/topics/orders", times=1_000))
    m.controller.alter_configs({"retention.ms": 777}, topic="orders")
    text = status(m)["dual-write"]["detail"]
    closed.times = 0
    assert text.index("/config/topics/orders") < text.index("rejects") < text.index("restart the active controller")


def test_a_recreated_topic_blocks_under_an_old_controller_unless_the_brokers_are_old_too(migrated, status):
    recreate(m := migrated("dual-write", release="3.7", controller_release="3.7"))
    for are_old, verdict in (False, "blocked"), (True, "on track"):
        with mock.patch.object(status_facts, "are_all_before_3_8", return_value=are_old):
            assert status(m)["verdict"] == verdict


def test_deleted_records_give_a_warning_and_leave_the_verdict_on_track(migrated, status, monkeypatch):
    monkeypatch.setattr(snapshots, "CLEAN_INTERVAL_MS", 20)
    m = migrated("dual-write", controller_settings=SNAPSHOTS | {"metadata.max.retention.bytes": 1})

    def is_unchecked():
        found = status(m)
        assert found["verdict"] == "on track"
        return [each["id"] for each in found["findings"]] == ["not-compared:replayed-log"]

    until(is_unchecked, "the records of the copy are deleted", deadline_s=DEADLINE_S)


def test_the_advice_of_a_failover_names_the_repair_first_in_the_status_and_in_a_rollback(migrated, status, monkeypatch):
    monkeypatch.setattr(checks, "MISSING_SETTLE_S", 0.1)
    m = migrated("dual-write", like_kafka=True)
    m.controller.create_topic("gone", configs={"retention.ms": 5})
    m.controller.delete_topic("gone")
    drop_a_write(m)
    found, rollback = status(m), dry_run_of(m, "back")
    for text, warnings in (
        (found["dual-write"]["detail"], found["findings"]),
        (str(rollback.waiting_for), rollback.warnings),
    ):
        assert text.index("replayed-log") < text.index("restart the active controller")
        assert ("zookeeper-lacks:topics/orders" in text, "deleted-topic:gone" in str(warnings)) == (True, True)
    assert status(m, "--accept", "zookeeper-lacks:topics/orders")["verdict"] == "on track"


def test_unwritten_producer_ids_block_only_if_a_rollback_would_use_one_twice(migrated, status):
    m = migrated("dual-write", like_kafka=True)
    request = AllocateProducerIdsRequestData(1, m.controller.read(lambda image: image.brokers[1].epoch))
    send_request(m.controller.address, request, 0)
    assert m.zk_diff(timeout_s=DEADLINE_S) == []
    for expected in "on track", "blocked":
        rule = m.controller.on_zookeeper("set", "/latest_producer_id_block", error="NoAuth", times=1)
        send_request(m.controller.address, request, 0)
        rule.wait(timeout_s=DEADLINE_S)
        assert status(m)["verdict"] == expected


def test_zk_diff_without_the_secret_does_not_call_encrypted_values_equal(migrated, capsys):
    m = migrated("dual-write", password_encoder_secret="example")
    m.controller.alter_configs({"listener.name.plaintext.ssl.key.password": "example"}, broker=1)
    assert m.zk_diff(timeout_s=DEADLINE_S) == []
    assert (main(["zk", "diff", *nodes(m)]), "--properties" in capsys.readouterr().err) == (2, True)


@pytest.mark.parametrize("nth", [1, 2])
def test_the_status_gives_its_verdict_although_kafka_deletes_a_snapshot_while_it_is_read(migrated, status, nth):
    recreate(m := migrated("dual-write", controller_settings=SNAPSHOTS))
    for _ in range(2):
        idle_until_a_snapshot(m)
    rule = m.controller.on("FetchSnapshot", error="UNKNOWN_SERVER_ERROR", nth=nth)
    assert [each["id"] for each in status(m)["findings"]] == [ID]
    assert rule.requests
