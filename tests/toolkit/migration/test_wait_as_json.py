"""`pykraft migration wait --json` prints the full status, but its exit code depends only on the awaited stage."""

import json

import pytest

from pykraft.cli.main import main
from pykraft.toolkit.migration.log_history import leaders_log
from pykraft.toolkit.migration.progress import status_facts

pytestmark = [pytest.mark.integration, pytest.mark.kafka_migration(simulated=True, like_kafka=True, topics={"a": 1})]


def test_waiting_for_the_copy_stage_exits_with_0_even_if_dual_write_is_stalled(kafka_migration, monkeypatch, capsys):
    m = kafka_migration
    m.advance("dual-write")
    m.zookeeper.set("/migration", m.zookeeper.get("/migration"))  # Kafka's controller never learns the new version.
    m.controller.alter_configs({"retention.ms": 5}, topic="a")

    def wait(standstill_s, timeout_s):
        monkeypatch.setattr(status_facts, "STANDSTILL_S", standstill_s)
        capsys.readouterr()
        nodes = "--bootstrap-controller", m.controller.address, "--zookeeper", m.zookeeper.address, "--max-lag", "1000"
        assert main(["migration", "wait", *nodes, "--until", "copy", "--json", "--timeout", str(timeout_s)]) == 0
        return capsys.readouterr()

    monkeypatch.setattr(leaders_log.LeadersLog, "oldest_change_age_s", lambda _: 3600)
    assert json.loads(wait(standstill_s=1, timeout_s=60).out)["verdict"] == "blocked"
    cut_short = wait(standstill_s=3600, timeout_s=5)
    assert ("Not checked" in cut_short.err, json.loads(cut_short.out)["verdict"]) == (True, "unknown")
