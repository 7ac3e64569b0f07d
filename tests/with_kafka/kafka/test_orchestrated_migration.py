"""Tests `pykraft migration run` and `rollback` on real nodes, while clients check for lost messages."""

import io
from pathlib import Path

import pytest

from pykraft.cli.main import main
from pykraft.lab.facts import read_tree
from pykraft.lab.ports import HOST
from pykraft.toolkit.migration.orchestrator.plans.plan import parse_plan
from tests.docs.checkout import migration_commands
from tests.lab.helpers import require_whole

from .orchestrated_cluster import TOPIC, orchestrated

STAGES = ("quorum", "dual-write", "kraft-brokers")


def answer(monkeypatch: pytest.MonkeyPatch, *words: str) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("".join(f"{word}\n" for word in words)))


@pytest.mark.nightly
def test_the_documented_commands_migrate_a_cluster_from_zookeeper_to_kraft(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The commands are those of docs/migration.md, and the controller is Apache Kafka's."""
    path = tmp_path / "written.toml"
    with orchestrated(tmp_path / "lab", path) as cluster:
        workload = cluster.start_clients()
        monkeypatch.chdir(tmp_path)
        plan, dry, rehearse, dual_write, kraft, finalize, *_ = migration_commands()
        assert plan.pop() == "brokers/*.properties"
        plan += [str(node.folder / "server.properties") for node in cluster.brokers]
        assert main([word.replace("zk:2181", cluster.zookeeper.address) for word in plan]) == 0
        assert parse_plan(Path("PLAN.toml").read_text()).brokers.hosts == {0: HOST, 1: HOST}
        path.rename("PLAN.toml")
        assert main(dry) == 0
        assert main(rehearse) == 0
        answer(monkeypatch, *["yes"] * 3)
        assert main(dual_write) == 0
        answer(monkeypatch, *["yes"] * 2)
        assert main(kraft) == 0
        answer(monkeypatch, "finalize")
        assert main(finalize) == 0
        cluster.zookeeper.stop()
        assert main(finalize) == 0, "there is nothing left to do"
        require_whole(workload.finish())


def test_a_rollback_with_a_broker_in_kraft_mode_restores_zookeeper_mode(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The controller is pykraft's. A topic that was created during the migration survives the rollback."""
    plan = tmp_path / "PLAN.toml"
    with orchestrated(tmp_path / "lab", plan, pykraft=True) as cluster:
        files = [node.folder / "server.properties" for node in cluster.brokers]
        before = [path.read_text() for path in files]
        workload = cluster.start_clients()
        answer(monkeypatch, *["yes"] * 4, "no")
        assert main(["migration", "run", str(plan)]) == 1
        assert sorted("process.roles=broker" in path.read_text() for path in files) == [False, True]
        cluster.create("new")

        assert main(["migration", "rollback", str(plan), "--approve", "never"]) == 0
        assert [path.read_text() for path in files] == before
        tree = read_tree(cluster.zookeeper.address)
        assert tree["/controller"].json()["brokerid"] in (0, 1)
        assert not [path for path in tree if "migration" in path]
        assert {"/brokers/topics/new", f"/brokers/topics/{TOPIC}"} <= tree.keys()
        cluster.create("newer")
        workload.wait_flowing()
        require_whole(workload.finish())


@pytest.mark.nightly
@pytest.mark.timeout(7200)
@pytest.mark.parametrize(
    ("version", "pykraft"),
    [
        pytest.param("3.9.1", False, id="3.9.1-kafka"),
        pytest.param("3.6.2", False, id="3.6.2-kafka"),
        pytest.param("3.9.1", True, id="3.9.1-pykraft"),
    ],
)
def test_five_brokers_are_rolled_back_from_every_stage_and_then_finalized(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: str, pykraft: bool
) -> None:
    plan = tmp_path / "PLAN.toml"
    with orchestrated(
        tmp_path / "lab", plan, version, brokers=5, replication=3, controllers=3, pykraft=pykraft
    ) as cluster:
        workload = cluster.start_clients()
        with cluster.watched():
            for stage in STAGES:
                assert main(["migration", "run", str(plan), "--until", stage, "--approve", "never"]) == 0
                workload.wait_flowing()
                assert main(["migration", "rollback", str(plan), "--approve", "never"]) == 0
                workload.wait_flowing()
            answer(monkeypatch, "finalize")
            assert main(["migration", "run", str(plan), "--until", "finalized", "--approve", "never"]) == 0
            cluster.zookeeper.stop()
            workload.wait_flowing()
        require_whole(workload.finish())
