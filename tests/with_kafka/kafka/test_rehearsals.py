"""Tests that `pykraft migration rehearse` completes on the ZooKeeper dumps of large clusters."""

import json
from pathlib import Path

import pytest

from pykraft.cli.main import main
from pykraft.lab.cluster import new_cluster_id
from pykraft.lab.ports import HOST
from pykraft.toolkit.migration.orchestrator.plans.first_plan import first_plan
from pykraft.zookeeper.dump import ZnodeDump, tree_to_json
from tools.benchmarks import tree

STEP_TIMEOUT = "--timeout", "900"
"""All simulated nodes share one interpreter. On a loaded machine, one broker takes five minutes to catch up."""


@pytest.mark.nightly  # minutes for each
@pytest.mark.timeout(3600)
@pytest.mark.parametrize(
    ("partitions", "options"),
    [
        pytest.param(100_000, (), id="simulated"),
        pytest.param(2_000, ("--release", "3.9.1"), id="real"),
    ],
)
def test_the_rehearsal_of_a_large_cluster_reaches_the_last_stage(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], partitions: int, options: tuple[str, ...]
) -> None:
    plan, dump, cluster_id = tmp_path / "PLAN.toml", tmp_path / "cluster.json", new_cluster_id()
    controllers, brokers = dict.fromkeys((3000, 3001, 3002), HOST), dict.fromkeys(range(tree.BROKERS), HOST)
    plan.write_text(first_plan("zk:2181", cluster_id, controllers, brokers))
    znodes = {path: ZnodeDump(data, 0, ephemeral=False) for path, data in tree.nodes(partitions, cluster_id)}
    dump.write_bytes(tree_to_json(znodes))
    assert main(["migration", "rehearse", str(plan), "--dump", str(dump), "--json", *STEP_TIMEOUT, *options]) == 0
    report = json.loads(capsys.readouterr().out)
    assert report["reached"]
    assert [stage["restarts"] for stage in report["stages"]] == [3, 3, 3, 3]
