"""Checks what the migration commands report about a real ZooKeeper, Kafka controller and Kafka brokers."""

import json

import pytest
from kazoo.security import OPEN_ACL_UNSAFE, READ_ACL_UNSAFE, make_digest_acl

from pykraft.cli.main import main
from pykraft.lab.cluster import new_cluster_id
from pykraft.lab.facts import zookeeper_session
from pykraft.testing import WaitTimeoutError, kafka_migration
from pykraft.toolkit.migration.progress import status_facts
from tests.support.waiting import until

DEADLINE_S = 120


@pytest.mark.nightly
def test_migration_status_reports_stalled_dual_writes_until_kafkas_controller_is_restarted(
    tmp_path, capsys, monkeypatch
):
    def run(*words):
        capsys.readouterr()
        nodes = "--bootstrap-controller", m.controller.address, "--zookeeper", m.zookeeper.address
        return main(["migration", *words, *nodes]), capsys.readouterr().out

    def stored_offset():
        return json.loads(m.zookeeper.get("/migration"))["kraft_metadata_offset"]

    with kafka_migration(tmp_path, controller="kafka", brokers=1) as m:
        m.advance("dual-write")
        after_copy = stored_offset()
        until(lambda: stored_offset() > after_copy, "the idle controller moves /migration", deadline_s=DEADLINE_S)
        assert run("status")[0] == 0

        m.zookeeper.set("/migration", m.zookeeper.get("/migration"))  # As a write whose response is lost.
        with monkeypatch.context() as impatient:
            impatient.setattr(status_facts, "STANDSTILL_S", 2)
            until(lambda: "/migration has not moved" in run("status")[1], "the status blocks", deadline_s=DEADLINE_S)
            with pytest.raises(WaitTimeoutError, match="dual-write-stopped:3000"):
                m.advance("kraft-brokers", timeout_s=1)
        assert m.broker(1).mode == "migration"

        m.controllers.restart()
        assert run("wait", "--until", "dual-write")[0] == 0


@pytest.mark.nightly
def test_the_tools_report_a_protected_znode_a_wrong_cluster_id_and_an_unmigrated_broker(tmp_path, capsys):
    def run(*words):
        capsys.readouterr()
        return main([*words, "--json"]), capsys.readouterr().out

    def blockers():
        findings = json.loads(
            run("migration", "preflight", "--zookeeper", m.zookeeper.address, "--accept", "no-properties")[1]
        )["findings"]
        return [each["id"] for each in findings if each["severity"] == "blocker"]

    def status():
        code, printed = run("migration", "status", *quorum, "--zookeeper", m.zookeeper.address)
        stages = json.loads(printed)["stages"] if printed else []
        return code, {each["stage"]: each["detail"] for each in stages if each["state"] == "blocked"}

    def format_controller(cluster_id):
        m.controllers.stop()
        m.lab.format(m.lab.nodes["controller-3000"], cluster_id, "3.9-IV0")
        m.controllers.start()

    with kafka_migration(tmp_path, controller="kafka", topics={"orders": 2}) as m:
        with zookeeper_session(m.zookeeper.address) as client:
            client.add_auth("digest", "kafka:secret")
            state = "/brokers/topics/orders/partitions/1/state"
            client.set_acls(state, [make_digest_acl("kafka", "secret", all=True), *READ_ACL_UNSAFE])
            assert blockers() == ["zookeeper-acl:/brokers/topics"]
            client.set_acls(state, OPEN_ACL_UNSAFE)
        assert blockers() == []

        m.advance("quorum")
        quorum = "--bootstrap-controller", m.controller.address
        own_id, other_id = json.loads(m.zookeeper.get("/cluster/id"))["id"], new_cluster_id()
        format_controller(other_id)
        until(lambda: other_id in status()[1].get("controllers", ""), "the status names the id", deadline_s=DEADLINE_S)
        code, blocked = status()
        assert (code, list(blocked), own_id in blocked["controllers"]) == (1, ["controllers"], True)
        with pytest.raises(WaitTimeoutError, match=own_id):
            m.advance("dual-write", timeout_s=3)
        assert {broker.mode for broker in m.brokers} == {"zookeeper"}

        format_controller(own_id)
        m.advance("dual-write")
        assert status() == (0, {})
        m.controllers.restart()
        assert run("migration", "wait", "--until", "dual-write", *quorum, "--zookeeper", m.zookeeper.address)[0] == 0

        m.broker(1).restart("kraft")
        m.controllers.restart("kraft")
        m.controller.wait(lambda image: image.zk_migration_state.name == "POST_MIGRATION", DEADLINE_S)
        code, blocked = status()
        assert (code, list(blocked)) == (1, ["kraft-brokers"])
        code, printed = run("log", "diagnose", *quorum)
        findings = [(each["kind"], each.get("broker")) for each in map(json.loads, printed.splitlines())]
        assert (code, ("zookeeper-mode-broker", 2) in findings) == (1, True)

        m.broker(2).restart("kraft")
        assert status() == (0, {})
