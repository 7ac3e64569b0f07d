"""A migration of real brokers that pykraft 0.3.0 has taken to dual write is ended by this checkout's code."""

import io
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from pykraft.cli.main import main
from pykraft.lab.clients import require_whole
from pykraft.lab.facts import read_tree

from .orchestrated_cluster import FIRST_CONTROLLER, orchestrated, until

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1200)]

RELEASED_COMMIT = "241e3955"


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    """The command that runs the release. Its source comes from the git history, so a shallow clone fails here."""
    directory = tmp_path_factory.mktemp("released")
    command = ["git", "archive", "--format=zip", RELEASED_COMMIT, "pykraft"]
    zipfile.ZipFile(io.BytesIO(subprocess.check_output(command, cwd=Path(__file__).parents[2]))).extractall(directory)
    python = ["env", f"PYTHONPATH={directory}", sys.executable, "-P"]
    assert str(directory) in subprocess.check_output([*python, "-c", "import pykraft; print(pykraft)"], text=True)
    return [*python, "-m", "pykraft"]


@pytest.fixture
def plan(tmp_path):
    return str(tmp_path / "PLAN.toml")


@pytest.fixture
def cluster(tmp_path, plan, released):
    """A cluster in dual write whose controller has just been upgraded. Its clients count every message."""
    with orchestrated(tmp_path / "lab", Path(plan), pykraft=True) as cluster:
        workload, process = cluster.start_clients(), cluster.nodes.controllers[FIRST_CONTROLLER].process
        todays = process.command
        process.command = [*released, *todays[todays.index("controller") :]]
        subprocess.run([*released, "migration", "run", plan, "--until", "dual-write", "--approve", "never"], check=True)
        cluster.create("before")
        process.command = todays
        cluster.operate("restart", FIRST_CONTROLLER)
        cluster.create("after")
        yield cluster
        cluster.create("last")
        until(lambda: {"before", "after", "last"} <= cluster.admin.list_topics(timeout=30).topics.keys(), "all topics")
        workload.wait_flowing()
        require_whole(workload.finish())


def test_it_is_rolled_back(cluster, plan):
    assert main(["migration", "rollback", plan, "--approve", "never"]) == 0
    tree = read_tree(cluster.zookeeper.address)
    assert tree["/controller"].json()["brokerid"] in cluster.nodes.brokers
    assert not [path for path in tree if "migration" in path]
    assert not any("migration.enable" in (each.folder / "server.properties").read_text() for each in cluster.brokers)


def test_it_is_finalized(cluster, plan, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.StringIO("finalize\n"))
    assert main(["migration", "run", plan, "--until", "finalized", "--approve", "never"]) == 0
    cluster.zookeeper.stop()
