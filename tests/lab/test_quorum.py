"""The lab finds, kills and restarts the leader of a quorum of controller processes."""

from pathlib import Path

import pytest

from pykraft.lab import quorum
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.errors import LabError
from pykraft.lab.quorum import PYKRAFT, Quorum
from pykraft.testing import small_zookeeper
from pykraft.testing.migration.simulated_brokers import cluster_id_in

QUICK = {"controller.quorum.fetch.timeout.ms": 1000, "controller.quorum.election.timeout.ms": 150}


@pytest.mark.integration
def test_another_controller_leads_when_one_is_killed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Lab(tmp_path) as lab:
        controllers = Quorum(lab, (PYKRAFT,) * 3, extra=QUICK).start(new_cluster_id())
        assert [each.partition("@")[0] for each in controllers.voters.split(",")] == ["3000", "3001", "3002"]
        first = controllers.kill_leader()
        second = controllers.wait_leader()
        assert first != second
        controllers.restart(first)
        assert controllers.kill_leader() == second
        for node in controllers.nodes.values():
            node.kill()
        monkeypatch.setattr(quorum, "LEADER_TIMEOUT_S", 0.1)
        with pytest.raises(LabError, match="waiting for an active controller"):
            controllers.wait_leader()


@pytest.mark.integration
def test_a_controller_restarts_without_its_zookeeper_settings(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    zookeeper = small_zookeeper()
    request.addfinalizer(zookeeper.stop_listening)
    with Lab(tmp_path) as lab:
        controllers = Quorum(lab, (PYKRAFT,), zookeeper=zookeeper.address).start(cluster_id_in(zookeeper))
        assert f"--zookeeper={zookeeper.address}" in controllers.nodes[3000].process.command
        controllers.leave_zookeeper()
        assert f"--zookeeper={zookeeper.address}" not in controllers.nodes[3000].process.command
        assert controllers.wait_leader() == 3000
