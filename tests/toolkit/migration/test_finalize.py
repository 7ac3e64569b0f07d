"""`migration finalize` does not give up a change that only ZooKeeper has, unless the operator accepts that."""

import json

import pytest

from pykraft.testing.migration.handle import stages_of
from pykraft.toolkit.migration.progress import status_facts
from tests.support.in_process import run

pytestmark = pytest.mark.integration
CHANGE = json.dumps({"version": 1, "config": {"retention.ms": "-1"}})


def finalize(*options):
    return run("migration", "finalize", "--zookeeper", "zk", *options)


def stopped(m):
    m.controllers.stop()
    return "--data", stages_of(m).nodes.config(3000).metadata_log_directory


@pytest.mark.parametrize("is_running", [True, False])
def test_a_znode_that_a_tool_has_changed_is_refused_until_it_is_accepted(migrated, monkeypatch, is_running):
    monkeypatch.setattr(status_facts, "WRITE_IN_FLIGHT_S", 0.5)
    m = migrated("kraft-brokers")
    assert m.zk_diff(timeout_s=60) == []
    m.zookeeper.set("/config/topics/orders", CHANGE)
    source = ("--bootstrap-controller", m.controller.address) if is_running else stopped(m)
    code, printed = finalize(*source)
    assert (code, "--accept zookeeper-lacks:topics/orders`" in printed) == (1, True), printed
    assert finalize(*source, "--accept", "zookeeper-lacks:topics/orders")[0] == 0


def test_a_change_that_the_stopped_controller_had_yet_to_write_is_no_obstacle(migrated):
    m = migrated("kraft-brokers")
    rule = m.controller.on_zookeeper("set", "/config/topics/orders", hold=True)
    m.controller.alter_configs({"retention.ms": "-1"}, topic="orders")
    rule.wait(timeout_s=60)
    source = stopped(m)
    assert b'retention.ms":"-1' not in m.zookeeper.get("/config/topics/orders")
    assert finalize(*source)[0] == 0
