"""No step leads forward with controllers of another cluster, or with a log that is older than ZooKeeper."""

import json
from contextlib import asynccontextmanager

import pytest

from pykraft.cli.main import main
from pykraft.migration_tools import zk_survey
from pykraft.migration_tools.orchestrator import checks
from pykraft.testing import WaitTimeoutError
from tests.testing.migration.backups import grow_past_the_stored_offset, restore_a_backup, start_and_see_the_refusal
from tests.testing.migration.twins import TIMEOUT_S

pytestmark = [pytest.mark.integration, pytest.mark.kafka_migration(simulated=True, topics={"orders": 1})]
OTHER_ID = "QW5vdGhlckNsdXN0ZXJJZA"


@pytest.fixture
def command(kafka_migration, monkeypatch, capsys):
    @asynccontextmanager
    async def connect(*_, **__):
        yield (port := kafka_migration.zookeeper.connect())
        port.close()

    def run(*words):
        nodes = ["--bootstrap-controller", kafka_migration.controller.address, "--zookeeper", "zk"]
        with monkeypatch.context() as patch:
            patch.setattr(zk_survey, "zookeeper", connect)
            return main(["migration", *words, *nodes]), capsys.readouterr().out

    return run


def test_no_broker_restarts_for_controllers_of_another_cluster(kafka_migration, command):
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


def test_only_a_rollback_accepts_a_refused_log(kafka_migration, command, tmp_path, monkeypatch):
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


def test_a_failover_fails_no_wait_and_no_run(kafka_migration, command):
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
