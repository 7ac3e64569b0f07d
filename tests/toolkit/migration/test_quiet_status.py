"""Tests that `pykraft migration status` and `run` detect faults that have no visible symptoms."""

import json
import socket
from itertools import count
from unittest import mock

import pytest
import trio

from pykraft import testing
from pykraft.cli.main import main
from pykraft.client import leader_proof, live_log
from pykraft.core.migration.states import EMPTY
from pykraft.core.raft.requests import end_quorum_epoch
from pykraft.core.raft.voter_set import ReplicaKey
from pykraft.toolkit.migration.comparison import zk_comparison
from pykraft.toolkit.migration.log_history import leaders_log
from pykraft.toolkit.migration.log_history.idle_writes import is_written_by_pykraft
from pykraft.toolkit.migration.orchestrator.decisions import following_gates
from pykraft.toolkit.migration.orchestrator.observation import checks
from pykraft.toolkit.migration.progress import status_facts, waiting
from pykraft.zookeeper.fake.server import Fault, FaultKind, On
from tests.core.migration.procedures.hidden_faults import as_kafka_writes
from tests.support.raw_request import send_request
from tests.support.waiting import eventually, until
from tests.toolkit.migration.dual_write import DEADLINE_S, SNAPSHOTS, drop_a_write, dry_run_of, idle_until_a_snapshot

pytestmark = pytest.mark.integration
OFTEN_IDLE = {"metadata.max.idle.interval.ms": 20}
LAG_ALLOWED = "--max-lag", "1000"
UNREADABLE_ACCEPTED = "--accept", "not-compared:znodes"
UNPROVEN = "nothing shows that dual write works"


def stop_dual_write(m):
    """Stall a `like_kafka` controller's dual write by bumping /migration's version, as a lost response would."""
    m.zookeeper.set("/migration", m.zookeeper.get("/migration"))


def restart_a_standby(m, mode):
    standby = max(set(m.controllers.node_ids) - {m.controller.leader.node_id})
    m.controllers[standby].restart(mode)
    m.controller.wait(lambda image: image.controllers[standby].zk_migration_ready == (mode == "migration"), DEADLINE_S)
    return standby


@pytest.mark.parametrize("records_max", [leaders_log.HIDDEN_RECORDS_MAX, 0])
def test_a_snapshot_neither_adds_nor_hides_dual_write_lag(records_max, migrated, status, monkeypatch):
    monkeypatch.setattr(leaders_log, "HIDDEN_RECORDS_MAX", records_max)
    m = migrated("dual-write", like_kafka=True, controller_settings=SNAPSHOTS, password_encoder_secret="s")
    m.controller.alter_configs({"listener.name.tls.ssl.key.password": "changeit"}, broker=1)
    assert m.zk_diff(timeout_s=DEADLINE_S) == []
    idle_until_a_snapshot(m)
    found = status(m)
    assert (found["verdict"], found["dual_write_lag"]) == ("on track", 0)
    stop_dual_write(m)
    m.controller.alter_configs({"retention.ms": 5}, topic="orders")
    idle_until_a_snapshot(m)
    found = status(m)
    assert (found["verdict"], found["dual_write_lag"]) == ("blocked", 1)


def test_a_migration_finalizes_after_an_idle_period_with_a_snapshot(migrated):
    m = migrated("kraft-brokers", controller_settings=SNAPSHOTS)
    m.controller.create_topic("large", partitions=1100)
    assert m.zk_diff(timeout_s=DEADLINE_S) == []
    idle_until_a_snapshot(m)
    m.advance("finalized", timeout_s=DEADLINE_S)


def test_stalled_dual_write_is_reported_as_blocked_until_the_controller_restarts(migrated, status, monkeypatch):
    m = migrated("dual-write", like_kafka=True)
    stop_dual_write(m)
    m.controller.alter_configs({"retention.ms": 5}, topic="orders")
    monkeypatch.setattr(status_facts, "STANDSTILL_S", 3600)
    assert (status(m, *LAG_ALLOWED)["verdict"], status(m)["verdict"]) == ("on track", "blocked")
    monkeypatch.setattr(status_facts, "STANDSTILL_S", 0.3)
    found = status(m, *LAG_ALLOWED)
    assert (found["dual-write"]["state"], found["kraft-brokers"]["steps"]) == ("blocked", [])
    nodes = "--bootstrap-controller", m.controller.address, "--zookeeper", "zk"
    assert main(["migration", "wait", "--until", "dual-write", "--timeout", "2", *nodes]) == 1
    m.controllers.restart()
    assert main(["migration", "wait", "--until", "dual-write", "--timeout", str(DEADLINE_S), *nodes]) == 0


def idle_beyond_the_limit(m):
    offset = m.controller.read(lambda image: image.offset)
    m.controller.wait(lambda image: image.offset > offset + following_gates.IDLE_RECORDS_MAX, DEADLINE_S)


@pytest.mark.parametrize("like_kafka", [True, False])
def test_the_orchestrator_warns_before_restarting_brokers_if_dual_write_is_unverified(like_kafka, migrated, caplog):
    m = migrated("dual-write", like_kafka=like_kafka, controller_settings=OFTEN_IDLE)
    idle_beyond_the_limit(m)
    with caplog.at_level("INFO"):
        m.advance("kraft-brokers", timeout_s=DEADLINE_S)
    before, _, after = caplog.text.partition("restart broker 1 in KRaft mode")
    assert (UNPROVEN in before, UNPROVEN in after, bool(after)) == (like_kafka, False, True)


def test_the_orchestrator_restarts_no_broker_while_zookeeper_lacks_a_metadata_change(migrated):
    m = migrated("dual-write", like_kafka=True)
    stop_dual_write(m)
    m.controller.alter_configs({"retention.ms": 5}, topic="orders")

    def has_named_the_change():
        with pytest.raises(testing.WaitTimeoutError) as raised:
            m.advance("kraft-brokers", timeout_s=1)
        assert {broker.mode for broker in m.brokers} == {"migration"}
        return "ZooKeeper lacks 1 change from" in str(raised.value)

    until(has_named_the_change, "the timeout names the change", deadline_s=DEADLINE_S)


def test_the_wait_command_times_out_for_the_dual_write_stage_if_zookeeper_writes_are_stalled(
    migrated, monkeypatch, capsys
):
    m = migrated("dual-write", like_kafka=True)
    stop_dual_write(m)
    m.controller.alter_configs({"retention.ms": 5}, topic="orders")
    monkeypatch.setattr(status_facts, "STANDSTILL_S", 3600)
    monkeypatch.setattr(leaders_log.LeadersLog, "oldest_change_age_s", lambda _: 3600)
    wait = "migration", "wait", "--bootstrap-controller", m.controller.address, "--zookeeper", "zk", "--until"
    assert main([*wait, "copy", "--timeout", "20"]) == 0

    def has_timed_out_in_the_watch():
        assert main([*wait, "dual-write", "--timeout", "2", *LAG_ALLOWED]) == 1
        return "within 2 s: ZooKeeper lacks a change" in capsys.readouterr().err

    until(has_timed_out_in_the_watch, "the timeout names the watch", deadline_s=DEADLINE_S)


def test_dual_write_is_not_stalled_while_the_migration_znode_advances(migrated, status, monkeypatch):
    m = migrated("dual-write", like_kafka=True)
    stop_dual_write(m)
    for value in range(3):
        m.controller.alter_configs({"retention.ms": value}, topic="orders")
    monkeypatch.setattr(leaders_log.LeadersLog, "oldest_change_age_s", lambda _: 3600)

    def move(_notice):
        stored = json.loads(m.zookeeper.get("/migration"))
        m.zookeeper.set(
            "/migration", json.dumps(stored | {"kraft_metadata_offset": stored["kraft_metadata_offset"] + 1})
        )

    monkeypatch.setattr("pykraft.cli.migration.status.say", move)
    found = status(m, *LAG_ALLOWED)
    assert (found["verdict"], found["dual_write_lag"] > 0) == ("on track", True)


def test_records_that_need_no_zookeeper_write_do_not_count_as_dual_write_lag(migrated, status, monkeypatch):
    monkeypatch.setattr(status_facts, "STANDSTILL_S", 0)
    m = migrated("dual-write")

    def stored_offset():
        return json.loads(m.zookeeper.get("/migration"))["kraft_metadata_offset"]

    def lag():
        found = status(m, "--accept", "zookeeper-lacks:clients/by-another-program")
        return found["verdict"], found["dual_write_lag"], found["zookeeper_offset"]

    m.zookeeper.create("/config/clients/by-another-program", '{"version":1,"config":{"producer_byte_rate":"5"}}')
    other_write = m.controller.on_zookeeper("set", "/config/topics/orders", hold=True)
    m.controller.alter_configs({"retention.ms": 5}, topic="orders")
    other_write.wait(timeout_s=DEADLINE_S)
    altered_at = m.controller.read(lambda image: image.offset)
    m.controller.create_topic("brief")
    m.controller.delete_topic("brief")
    other_write.release()

    @eventually
    def _():
        assert stored_offset() == altered_at
        assert lag() == ("on track", 0, altered_at)

    m.controller.alter_configs({"retention.ms": 5}, topic="orders")
    assert lag() == ("on track", 0, altered_at)
    assert "by-another-program" in status(m)["dual-write"]["detail"]
    m.zookeeper.delete("/config/clients/by-another-program")
    assert status(m)["verdict"] == "on track"


def test_migration_status_detects_an_unwritten_topic_config_even_if_user_znodes_are_unreadable(migrated, status):
    m = migrated("dual-write")
    m.controller.alter_configs({"retention.ms": 5}, topic="orders")
    assert m.zk_diff(timeout_s=DEADLINE_S) == []
    closed = m.zookeeper.inject(Fault(FaultKind.NO_AUTH, On.READ, "/config/users", times=100))
    m.controller.alter_configs({"retention.ms": 5}, topic="orders")
    found = status(m)
    assert (found["verdict"], found["dual_write_lag"]) == ("unknown", 0)
    assert status(m, *UNREADABLE_ACCEPTED)["verdict"] == "on track"
    write = m.controller.on_zookeeper("set", "/config/topics/orders", hold=True)
    m.controller.alter_configs({"retention.ms": 6}, topic="orders")
    assert status(m)["verdict"] == "blocked"
    write.release()
    assert "Not compared: /config/users" in found["dual-write"]["detail"]
    closed.times = 0


def test_status_checks_only_the_dual_write_lag_if_the_changed_znodes_are_unreadable(
    migrated, status, monkeypatch, caplog
):
    monkeypatch.setattr(status_facts, "STANDSTILL_S", 0)
    m = migrated("dual-write")
    write = m.controller.on_zookeeper("create", "/config/brokers/1", hold=True)
    m.controller.alter_configs({"log.retention.ms": 6}, broker=1)
    closed = m.zookeeper.inject(Fault(FaultKind.NO_AUTH, On.READ, "/config/brokers", times=100))
    assert status(m, *LAG_ALLOWED, *UNREADABLE_ACCEPTED)["verdict"] == "on track"
    assert caplog.text.count("Not checked: whether dual write stands still") == 1
    assert status(m)["verdict"] == "blocked"
    closed.times = 0
    write.release()


@pytest.mark.parametrize("is_deleted", [False, True])
def test_status_detects_a_stalled_topic_write_even_if_user_znodes_are_unreadable(
    is_deleted, migrated, status, monkeypatch
):
    monkeypatch.setattr(status_facts, "STANDSTILL_S", 0)
    m = migrated("dual-write", like_kafka=True)
    stop_dual_write(m)
    if is_deleted:
        m.controller.delete_topic("orders")
    else:
        m.controller.alter_configs({"retention.ms": 5}, topic="orders")
    m.controller.alter_configs({"log.retention.ms": 6}, broker=1)
    closed = m.zookeeper.inject(Fault(FaultKind.NO_AUTH, On.READ, "/config/users", times=100))
    assert status(m, *LAG_ALLOWED)["verdict"] == "blocked"
    closed.times = 0


def wait_until_a_run_is_held_by(m, id_):
    def has_named_the_id():
        with pytest.raises(testing.WaitTimeoutError) as raised:
            m.advance("kraft-brokers", timeout_s=1)
        return id_ in str(raised.value)

    until(has_named_the_id, f"the timeout names {id_}", deadline_s=DEADLINE_S)


def test_a_lost_zookeeper_write_blocks_further_broker_restarts_until_the_controller_restarts(
    migrated, status, monkeypatch, capsys
):
    monkeypatch.setattr(checks, "MISSING_SETTLE_S", 0.1)
    m = migrated("dual-write", like_kafka=True)
    m.broker(1).restart("kraft")
    drop_a_write(m)
    assert "/config/topics/orders" in status(m, *LAG_ALLOWED)["dual-write"]["detail"]
    assert "/config/topics/orders" in status(m)["dual-write"]["detail"]
    wait = "migration", "wait", "--bootstrap-controller", m.controller.address, "--zookeeper", "zk"
    assert main([*wait, "--until", "dual-write", "--timeout", "1"]) == 1
    assert main([*wait, "--until", "copy", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["verdict"] == "blocked"
    wait_until_a_run_is_held_by(m, "zookeeper-lacks")
    assert m.broker(2).mode == "migration"
    m.controllers.restart()
    assert main([*wait, "--until", "dual-write", "--timeout", str(DEADLINE_S)]) == 0


def test_a_wait_reads_all_znodes_only_when_the_stage_seems_done_and_then_less_and_less_often(migrated, monkeypatch):
    m = migrated("dual-write", like_kafka=True)
    monkeypatch.setattr(status_facts, "WRITE_IN_FLIGHT_S", 0)
    monkeypatch.setattr(waiting, "POLL_INTERVAL_S", 0.05)
    wait = "migration", "wait", "--bootstrap-controller", m.controller.address, "--zookeeper", "zk", "--timeout", "3"
    drop_a_write(m)
    with mock.patch.object(zk_comparison, "read_contents", wraps=zk_comparison.read_contents) as read_all:
        assert (main([*wait, "--until", "kraft-brokers", "--json"]), read_all.call_count) == (1, 0)

        def has_read_in_time():
            assert main([*wait, "--until", "dual-write"]) == 1
            return read_all.called

        until(has_read_in_time, "a wait reads all znodes before its timeout", deadline_s=DEADLINE_S)
    assert 1 <= read_all.call_count <= 5  # The pauses are 0.1, 0.2, 0.4, 0.8 and 1.6 s.


def test_status_lists_unreadable_znodes_as_not_compared_and_still_detects_a_dropped_write(migrated, status):
    m = migrated("dual-write", like_kafka=True)
    m.controller.create_topic("secret", partitions=2, configs={"retention.ms": 5})
    assert m.zk_diff(timeout_s=DEADLINE_S) == []
    topic = "/brokers/topics/secret"
    for expected in "unknown", "blocked":
        for path in "/config/users", "/config/topics/secret", topic, f"{topic}/partitions/1/state":
            closed = m.zookeeper.inject(Fault(FaultKind.NO_AUTH, On.READ, path, times=100))
            found = status(m)
            closed.times = 0
            assert (found["verdict"], f"Not compared: {path}" in found["dual-write"]["detail"]) == (expected, True)
        if expected == "unknown":
            drop_a_write(m)


@pytest.mark.parametrize("is_written", [True, False])
def test_status_distinguishes_working_from_stalled_dual_write_while_a_config_keeps_changing(
    is_written, migrated, status, monkeypatch
):
    m = migrated("dual-write", like_kafka=True)
    read_image, values = leaders_log.LeadersLog.image, count(1)

    async def change_and_read(log):
        m.controller.alter_configs({"retention.ms": next(values)}, topic="orders")
        return await read_image(log)

    if is_written:
        monkeypatch.setattr(status_facts, "WRITE_IN_FLIGHT_S", 30)
    else:
        stop_dual_write(m)
    monkeypatch.setattr(leaders_log.LeadersLog, "image", change_and_read)
    assert status(m)["verdict"] == ("on track" if is_written else "blocked")


def test_the_json_key_order_of_the_migration_znode_shows_whether_pykraft_or_kafka_wrote_it():
    released = (
        b'{"version":0,"kraft_controller_id":-1,"kraft_controller_epoch":-1,"kraft_metadata_offset":-1,'
        b'"kraft_metadata_epoch":-1}'
    )
    assert (EMPTY.encode(), is_written_by_pykraft(released)) == (released, True)
    assert not is_written_by_pykraft(as_kafka_writes(json.loads(released)).encode())


def lose_the_response_to_an_idle_write(m, **fields):
    """Simulate a lost response to the /migration write that Kafka's controller makes after a NoOpRecord.

    The znode is updated without the controller's knowledge, and the cluster then stays idle.
    """
    idle_beyond_the_limit(m)
    fields = {"kraft_metadata_offset": m.controller.read(lambda image: image.offset)} | fields
    m.zookeeper.set("/migration", as_kafka_writes(json.loads(m.zookeeper.get("/migration")) | fields))
    idle_beyond_the_limit(m)


def test_stalled_dual_write_on_an_idle_cluster_blocks_the_migration_but_not_a_rollback(migrated, status, monkeypatch):
    monkeypatch.setattr(status_facts, "STANDSTILL_S", 0)
    m = migrated("dual-write", like_kafka=True, controller_settings=OFTEN_IDLE)
    lose_the_response_to_an_idle_write(m)
    wait_until_a_run_is_held_by(m, "dual-write-stopped:3000")
    assert {broker.mode for broker in m.brokers} == {"migration"}
    m.advance("dual-write", accept=["dual-write-stopped:3000"], timeout_s=DEADLINE_S)
    with monkeypatch.context() as watched:
        watched.setattr(status_facts, "STANDSTILL_S", 1)
        assert status(m)["dual-write"]["state"] == "blocked"
    m.rollback(timeout_s=DEADLINE_S)


def test_status_does_not_report_an_idle_3_4_controller_as_blocked(migrated, status, monkeypatch):
    monkeypatch.setattr(status_facts, "STANDSTILL_S", 0)
    m = migrated("dual-write", like_kafka=True, release="3.4.1", controller_settings=OFTEN_IDLE)
    lose_the_response_to_an_idle_write(m)
    assert status(m)["verdict"] == "on track"


@pytest.mark.parametrize("is_after_failover", [False, True])
def test_a_kafka_controller_in_its_sync_blocks_status_and_run_without_advice_of_a_failover(
    is_after_failover, migrated, status, monkeypatch
):
    m = migrated("dual-write", like_kafka=True, controller_settings=OFTEN_IDLE)
    log = leaders_log.LeadersLog([m.controller.address])
    image = trio.run(log.image)
    offset = image.offset if is_after_failover else log.leaders.copy_offset + 1
    if is_after_failover:
        m.controllers.restart()
        m.controller.migration.wait("DUAL_WRITE", DEADLINE_S)
    lose_the_response_to_an_idle_write(m, kraft_metadata_offset=offset, kraft_metadata_epoch=image.epoch)
    monkeypatch.setattr(status_facts, "STANDSTILL_S", 0)
    for text in status(m)["dual-write"]["detail"], str(dry_run_of(m).waiting_for):
        assert ("in its sync" in text, "dual-write-stopped:3000" in text, "restart the" in text) == (True, True, False)
    assert status(m)["verdict"] == "blocked"
    assert status(m, "--accept", "dual-write-stopped:3000")["verdict"] == "on track"
    assert not dry_run_of(m, "back").waiting_for
    m.advance("dual-write", timeout_s=DEADLINE_S)


def test_run_does_not_blame_the_sync_for_a_kafka_controller_that_has_not_claimed_zookeeper(migrated, monkeypatch):
    m = migrated("dual-write", like_kafka=True)
    m.controller.migration.hold(before="BECOME_CONTROLLER")
    m.controllers.restart()
    m.controller.migration.wait_held(DEADLINE_S)
    m.zookeeper.set("/migration", as_kafka_writes(json.loads(m.zookeeper.get("/migration"))))
    monkeypatch.setattr(status_facts, "STANDSTILL_S", 0)
    text = str(dry_run_of(m).waiting_for)
    assert ("not-following:3000" in text, "in its sync" in text) == (True, False)


def test_commands_succeed_if_the_first_controller_address_never_responds(migrated, monkeypatch):
    monkeypatch.setattr(live_log, "RESPONSE_TIMEOUT_S", 3600)
    m = migrated("dual-write")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        quorum = "--bootstrap-controller", f"127.0.0.1:{silent.getsockname()[1]},{m.controller.address}"
        assert (
            main(["migration", "wait", "--until", "dual-write", "--timeout", "50", *quorum, "--zookeeper", "zk"]) == 0
        )
        assert main(["log", "image", *quorum]) == 0


def test_a_voter_without_migration_settings_is_flagged_by_status_but_the_migration_can_finish(migrated, status, capsys):
    m = migrated("dual-write", controllers=3, like_kafka=True)
    standby = restart_a_standby(m, "kraft")
    found = status(m)
    assert (found["verdict"], f"controller {standby} " in found["controllers"]["detail"]) == ("blocked", True)
    main(["log", "diagnose", "--bootstrap-controller", m.controller.address, "--json", "--risks"])
    findings = map(json.loads, capsys.readouterr().out.splitlines())
    assert [each["controller"] for each in findings if each["kind"] == "voter-without-migration"] == [standby]
    m.advance("kraft-brokers")
    assert status(m)["verdict"] == "on track"
    m.advance("finalized")
    standby = restart_a_standby(m, "migration")
    found = status(m)
    assert (found["verdict"], f"controller {standby} " in found["finalized"]["detail"]) == ("complete", True)


def test_a_voter_without_migration_settings_does_not_stop_a_rollback(migrated):
    m = migrated("dual-write", controllers=3, like_kafka=True)
    restart_a_standby(m, "kraft")
    m.rollback()
    assert {broker.mode for broker in m.brokers} == {"zookeeper"}


def test_status_does_not_mistake_a_deposed_leaders_log_for_a_restored_backup(migrated, status, monkeypatch, capsys):
    # A leader that never resigns also never responds to DescribeConfigs, which the status sends about an authorizer.
    settings = {"controller.quorum.fetch.timeout.ms": 600_000}
    m = migrated("dual-write", controllers=3, controller_settings=settings, authorizer_class_name=None)
    quorum, old = m.controller, m.controller.leader
    successor, third = (each for each in quorum.controllers.values() if each is not old)
    quorum.partition([old.node_id], [successor.node_id, third.node_id])
    monkeypatch.setattr(leaders_log, "VOTER_SILENCE_S_MAX", 1)
    until(
        lambda: f"{third.node_id} has not fetched" in status(m, address=old.address)["quorum"]["detail"],
        "named",
        deadline_s=DEADLINE_S,
    )
    monkeypatch.setattr(leaders_log, "VOTER_SILENCE_S_MAX", 600)
    stored = json.loads(m.zookeeper.get("/migration"))
    resign = end_quorum_epoch(quorum.cluster_id, old.node_id, old.leader_epoch, [ReplicaKey(successor.node_id)], {})
    for each in third, successor:
        send_request(each.address, resign, 1)
    m.zookeeper.wait(
        lambda zk: json.loads(zk.get("/migration"))["kraft_metadata_epoch"] > stored["kraft_metadata_epoch"], DEADLINE_S
    )
    addresses = ",".join(each.address for each in (old, successor, third))
    found = status(m, "--accept", "not-following", address=addresses)  # The brokers still fetch from the old leader.
    assert (found["leader_id"] != old.node_id, found["dual-write"]["state"]) == (True, "done")
    main(["migration", "finalize", "--bootstrap-controller", addresses, "--zookeeper", "zk"])
    assert "older-log" not in capsys.readouterr().out
    monkeypatch.setattr(leader_proof, "TIMEOUT_S", 1)
    successor.kill()
    third.kill()
    assert main(["migration", "status", "--bootstrap-controller", addresses, "--zookeeper", "zk"]) == 2
    assert "may have been replaced" in capsys.readouterr().err
