"""The status makes the check of `migration run` whether the brokers follow the controller, and changes nothing."""

import pytest

from pykraft.toolkit.migration.orchestrator import following_check
from tests.toolkit.migration.dual_write import DEADLINE_S

pytestmark = pytest.mark.integration


def test_brokers_that_reject_the_controller_block_the_status(migrated, status, monkeypatch):
    m = migrated("dual-write")
    assert (status(m)["verdict"], "Not checked" in status(m)["dual-write"]["detail"]) == ("on track", False)
    limits = following_check.LagLimits(in_flight_s=0, cut_off_s=0.5)
    monkeypatch.setattr(following_check, "LagLimits", lambda: limits)
    for api in "LeaderAndIsr", "UpdateMetadata":
        m.controller.on(api, broker=2, error="CLUSTER_AUTHORIZATION_FAILED", times=None)
    m.controller.create_topic("fresh", assignments=[[1, 2]])
    assert m.zk_diff(timeout_s=DEADLINE_S) == []
    stage = status(m)["dual-write"]
    assert stage["state"] == "blocked"
    assert all(word in stage["detail"] for word in ("broker 2", "fresh-0", "not-following:3000"))
    assert status(m, "--accept", "not-following:3000")["verdict"] == "on track"


def test_a_broker_that_catches_up_does_not_block_the_status(migrated, status):
    m = migrated("dual-write")
    m.controller.on("UpdateMetadata", broker=2, delay_s=2)
    m.controller.create_topic("fresh")
    assert status(m)["verdict"] == "on track"


def test_after_a_failover_the_status_names_the_doubt_until_its_advice_is_followed(migrated, status):
    m = migrated("dual-write")
    m.controller.restart()
    m.controller.migration.wait("DUAL_WRITE", timeout_s=DEADLINE_S)
    found = status(m)
    assert (found["verdict"], "Not checked" in found["dual-write"]["detail"]) == ("on track", True)
    assert m.controller.requests("CreateTopics") == []
    m.controller.create_topic("fresh")
    assert "Not checked" not in status(m)["dual-write"]["detail"]
