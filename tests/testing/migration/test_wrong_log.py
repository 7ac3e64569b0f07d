"""A migration does not advance if the controllers belong to another cluster or their log is behind ZooKeeper."""

import json
from contextlib import asynccontextmanager
from itertools import permutations

import pytest
import trio

from pykraft.cli.main import main
from pykraft.client import zk_connection
from pykraft.core.log.metadata_log import MetadataLog
from pykraft.core.migration import claim_record, refused_logs
from pykraft.core.migration.states import EMPTY
from pykraft.testing import WaitTimeoutError
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.orchestrator.observation import checks
from pykraft.toolkit.migration.progress.status import has_older_log
from pykraft.toolkit.migration.progress.status_facts import status_facts
from pykraft.zookeeper.errors import ConnectTimeoutError
from pykraft.zookeeper.fake.server import Fault, FaultKind, On
from tests.support.waiting import until
from tests.testing.migration.backups import (
    accept_the_loss,
    copy_directories,
    create_and_store_topic,
    grow_past_the_stored_offset,
    replace_directories,
    restore_a_backup,
    start_and_see_the_refusal,
)
from tests.testing.migration.twins import TIMEOUT_S

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kafka_migration(simulated=True, like_kafka=False, topics={"orders": 1}),
]
OTHER_ID = "QW5vdGhlckNsdXN0ZXJJZA"
WITH_SNAPSHOTS = pytest.mark.kafka_migration(
    simulated=True,
    like_kafka=False,
    topics={"orders": 1},
    controller_settings={"metadata.log.max.record.bytes.between.snapshots": "1000"},
)


@pytest.fixture
def command(kafka_migration, monkeypatch, capsys):
    @asynccontextmanager
    async def connect(*_, **__):
        yield (port := kafka_migration.zookeeper.connect())
        port.close()

    def run(*words, data=None):
        log = ["--data", str(data)] if data else ["--bootstrap-controller", kafka_migration.controller.address]
        nodes = [*log, "--zookeeper", "zk"]
        with monkeypatch.context() as patch:
            patch.setattr(zk_connection, "zookeeper", connect)
            return main(["migration", *words, *nodes]), capsys.readouterr().out

    return run


def test_no_broker_is_restarted_if_the_controllers_have_a_different_cluster_id(kafka_migration, command):
    m = kafka_migration
    m.advance("quorum")
    m.controller.migration.wait("WAIT_FOR_BROKERS", TIMEOUT_S)
    m.zookeeper.set("/cluster/id", json.dumps({"version": "1", "id": OTHER_ID}))
    with pytest.raises(WaitTimeoutError, match=f"{m.controller.cluster_id}.*{OTHER_ID}"):
        m.advance("dual-write", timeout_s=1)
    assert {broker.mode for broker in m.brokers} == {"zookeeper"}
    code, printed = command("status", "--json")
    stages = json.loads(printed)["stages"]
    assert (code, [each["stage"] for each in stages if each["state"] == "blocked" or each["steps"]]) == (
        1,
        ["controllers"],
    )


def test_an_outdated_log_blocks_migration_and_rollback_but_only_the_rollback_offers_an_override(
    kafka_migration, command, tmp_path, monkeypatch
):
    monkeypatch.setattr(checks, "MISSING_SETTLE_S", 0)
    m = kafka_migration
    restore_a_backup(m, tmp_path)
    start_and_see_the_refusal(m)
    grow_past_the_stored_offset(m)
    m.zookeeper.set("/controller", json.dumps(json.loads(m.zookeeper.get("/controller")) | {"timestamp": "0"}))
    for broker in m.brokers:
        broker.start()
    for accepted in [], ["zookeeper-lacks", "not-following", "under-replicated"]:
        with pytest.raises(WaitTimeoutError, match="older-log") as error:
            m.advance("kraft-brokers", accept=accepted, timeout_s=0.5)
        assert "accept" not in str(error.value)
    assert {broker.mode for broker in m.brokers} == {"migration"}
    for name in "status", "finalize":
        code, printed = command(name)
        assert (code, "older-log" in printed, "process.roles" in printed) == (1, True, False)
    with pytest.raises(WaitTimeoutError, match=r"older-log.*accept this finding"):
        m.rollback(timeout_s=0.5)


def test_finalize_accepts_the_newest_log_but_refuses_an_outdated_backup_even_with_force(
    kafka_migration, command, tmp_path
):
    m = kafka_migration
    restore_a_backup(m, tmp_path)
    start_and_see_the_refusal(m)
    m.controllers.stop()
    (refused,) = m.controllers.log_dirs
    code, printed = command("finalize", "--force", "--accept", "not-compared", "older-log", data=refused)
    assert (code, "refused: older-log" in printed, "ready" in printed) == (1, True, False)
    code, printed = command("finalize", "--force", data=tmp_path / "newest" / "0")
    assert (code, "older-log" in printed) == (0, False)


def test_status_and_finalize_report_the_log_of_a_rolled_back_migration_as_outdated(kafka_migration, command, tmp_path):
    m = kafka_migration
    m.advance("dual-write")
    for number in range(100):
        m.controller.alter_configs({"retention.ms": 1000 + number}, topic="orders")
    m.rollback()
    copy_directories(m, tmp_path / "earlier")
    m.advance("dual-write")
    create_and_store_topic(m, "recent")
    m.controllers.stop()
    assert "older-log" in command("finalize", data=tmp_path / "earlier" / "0")[1]
    replace_directories(m, tmp_path / "earlier")
    m.controller.migration.hold(before="WAIT_FOR_CONTROLLER_QUORUM")
    m.controllers.start()
    assert "older-log" in command("status")[1]


def grow_until_a_snapshot(m, changes):
    (directory,) = m.controllers.log_dirs
    before = set(directory.glob("*/*.checkpoint"))
    for number in range(changes):
        m.controller.alter_configs({"retention.ms": 1000 + number}, topic="orders")
    until(lambda: set(directory.glob("*/*.checkpoint")) - before, "there is a later snapshot", deadline_s=TIMEOUT_S)


@WITH_SNAPSHOTS
def test_a_log_is_not_reported_as_outdated_after_retention_deletes_its_old_segments(kafka_migration):
    async def is_older():
        return has_older_log(await status_facts(log, m.zookeeper.connect()))

    m = kafka_migration
    m.advance("quorum")
    log = LeadersLog([m.controller.address])
    trio.run(log.read)
    m.controllers.restart()
    m.advance("dual-write")
    grow_until_a_snapshot(m, 100)
    m.controllers.stop()
    (directory,) = m.controllers.log_dirs
    with MetadataLog.open(directory) as stored:
        stored.clean(retention_bytes=0, retention_ms=-1, now_ms=0)
    m.controller.migration.hold(before="WAIT_FOR_CONTROLLER_QUORUM")
    m.controllers.start()
    assert not trio.run(is_older)


@WITH_SNAPSHOTS
def test_status_reports_a_previously_refused_log_as_outdated_even_after_a_snapshot(
    kafka_migration, command, tmp_path, monkeypatch
):
    def verdict():
        code, printed = command("status")
        return code, "older-log" in printed

    monkeypatch.setattr("pykraft.toolkit.migration.progress.status_facts.READ_AGAIN_AFTER_S", 0)
    m = kafka_migration
    restore_a_backup(m, tmp_path)
    start_and_see_the_refusal(m)
    m.controllers.stop()
    copy_directories(m, tmp_path / "refused")
    replace_directories(m, tmp_path / "newest")
    m.controllers.start()
    m.controller.migration.wait("DUAL_WRITE", TIMEOUT_S)
    grow_until_a_snapshot(m, 12)
    assert verdict() == (0, False)

    m.controllers.stop()
    replace_directories(m, tmp_path / "refused")
    start_and_see_the_refusal(m)
    grow_past_the_stored_offset(m)
    grow_until_a_snapshot(m, 12)
    assert verdict() == (1, True)
    assert "refused: older-log" in command("finalize", "--force")[1]
    for kept, lost in permutations([refused_logs.PATH, claim_record.PATH]):
        content = m.zookeeper.get(lost)
        m.zookeeper.set(lost, "{")
        assert verdict() == (1, True), f"{kept} alone exposes the log"
        m.zookeeper.set(lost, content)


def test_finalize_refuses_a_log_that_it_has_not_compared_with_zookeeper(kafka_migration, command, monkeypatch, capsys):
    def connect(*_, **__):
        raise ConnectTimeoutError("no server responds")

    m = kafka_migration
    m.advance("kraft-brokers")
    other_cluster = json.dumps({"version": "1", "id": OTHER_ID})
    changes = [
        ("/cluster/id", other_cluster),
        ("/migration", EMPTY.encode()),
        ("/controller", json.dumps({"version": 1, "brokerid": 1, "timestamp": "1"})),
        (claim_record.PATH, "{"),
    ]
    assert command("finalize")[0] == 0
    own_cluster = m.zookeeper.get("/cluster/id")
    m.zookeeper.set("/cluster/id", other_cluster)
    assert command("finalize")[0] == 1
    m.zookeeper.set("/cluster/id", own_cluster)
    m.controllers.stop()
    (directory,) = m.controllers.log_dirs
    for path, wrong in changes:
        content = m.zookeeper.get(path)
        m.zookeeper.set(path, wrong)
        code, printed = command("finalize", "--force", data=directory)
        assert (code, "--accept not-compared:zookeeper" in printed) == (1, True), path
        m.zookeeper.set(path, content)
    monkeypatch.setattr(zk_connection, "zookeeper", connect)
    finalize = ["migration", "finalize", "--data", str(directory), "--json"]
    for options, is_finalized in (
        ([], False),
        (["--zookeeper", "zk", "--force"], False),
        (["--zookeeper", "zk", "--accept", "not-compared:zookeeper"], True),
        ([], True),
    ):
        code = main([*finalize, *options])
        assert (code == 0, json.loads(capsys.readouterr().out)["finalized"]) == (is_finalized, is_finalized)


def test_migration_wait_and_advance_succeed_after_a_controller_failover(kafka_migration, command):
    m = kafka_migration
    m.advance("dual-write")
    m.controller.migration.hold(before="WAIT_FOR_CONTROLLER_QUORUM")
    m.controllers.restart()
    assert command("status")[0] == 1
    m.controller.migration.go()
    assert command("wait", "--until", "dual-write")[0] == 0
    m.controllers.restart()
    m.advance("kraft-brokers")
    assert command("status")[0] == 0


@pytest.mark.parametrize("way_out", ["newest-log", "accepted-loss"])
def test_a_backup_from_the_time_of_a_rejected_write_deletes_no_topic(kafka_migration, command, tmp_path, way_out):
    m = kafka_migration
    m.advance("kraft-brokers")
    fault = m.zookeeper.inject(Fault(FaultKind.NO_AUTH, On.WRITE, "/config/topics/orders", times=10**6))
    m.controller.alter_configs({"retention.ms": 5}, topic="orders")
    until(lambda: fault.times < 10**6, "ZooKeeper rejects the config", deadline_s=TIMEOUT_S)
    copy_directories(m, tmp_path / "backup")
    m.controller.create_topic("recent")
    m.zookeeper.wait(lambda zk: "recent" in zk.get_children("/brokers/topics"), TIMEOUT_S)
    m.controllers.stop()
    fault.times = 0
    copy_directories(m, tmp_path / "newest")
    assert "refused: older-log" in command("finalize", data=tmp_path / "backup" / "0")[1]
    replace_directories(m, tmp_path / "backup")
    start_and_see_the_refusal(m)
    assert "older-log" in command("status")[1]
    if way_out == "accepted-loss":
        accept_the_loss(m)
    m.controllers.stop()
    if way_out == "newest-log":
        replace_directories(m, tmp_path / "newest")
    m.controllers.start()
    m.controller.migration.wait("DUAL_WRITE", TIMEOUT_S)
    assert ("recent" in m.zookeeper.get_children("/brokers/topics")) == (way_out == "newest-log")
