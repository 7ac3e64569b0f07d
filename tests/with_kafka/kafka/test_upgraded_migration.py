"""The current code finalizes or rolls back a real migration that an earlier pykraft release took to dual write."""

import io
import subprocess
import sys
from pathlib import Path

import pytest

from pykraft.cli.main import main
from pykraft.lab.facts import read_tree
from pykraft.migration_tools.links import Link
from pykraft.testing.migration.nodes import edit_config
from tests.lab.helpers import require_whole
from tools.release_history.commits import unpack
from tools.release_history.releases import since

from .manual_migration import manual_migration
from .orchestrated_cluster import FIRST_CONTROLLER, orchestrated, until
from .sites.designs import Design
from .sites.site import running_site

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1200)]

VERSIONS = [release.version for release in since("0.3.0")]


def extract(release, directory):
    """Extract a pykraft release's source from git, and return the command that runs it. Fails in a shallow clone."""
    unpack(since(release)[0].commit, directory, "pykraft")
    python = ["env", f"PYTHONPATH={directory}", sys.executable, "-P"]
    assert str(directory) in subprocess.check_output([*python, "-c", "import pykraft; print(pykraft)"], text=True)
    return [*python, "-m", "pykraft"]


@pytest.fixture(params=VERSIONS)
def released(request, tmp_path):
    return extract(request.param, tmp_path / "released")


@pytest.fixture
def plan(tmp_path):
    return str(tmp_path / "PLAN.toml")


@pytest.fixture
def cluster(tmp_path, plan, released):
    """Yield a cluster that an earlier pykraft release took to dual write, and whose controller now runs this code.

    After the test, assert that no message was lost.
    """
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


def test_a_migration_begun_by_an_earlier_release_is_rolled_back(cluster, plan):
    assert main(["migration", "rollback", plan, "--approve", "never"]) == 0
    tree = read_tree(cluster.zookeeper.address)
    assert tree["/controller"].json()["brokerid"] in cluster.nodes.brokers
    assert not [path for path in tree if "migration" in path]
    assert not any("migration.enable" in (each.folder / "server.properties").read_text() for each in cluster.brokers)


def test_a_migration_begun_by_an_earlier_release_is_finalized(cluster, plan, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.StringIO("finalize\n"))
    assert main(["migration", "run", plan, "--until", "finalized", "--approve", "never"]) == 0
    cluster.zookeeper.stop()


@pytest.mark.parametrize("is_late", [False, True], ids=["at the copy", "after a failover"])
def test_a_rollback_succeeds_where_0_4_0_stalls_because_brokers_reject_the_controller(tmp_path, is_late):
    extract("0.4.0", source := tmp_path / "released")
    design = Design("certificates", True, Link.CONTROLLER_TO_BROKER, "missing-right", is_late=is_late)
    with running_site(design, tmp_path) as site:
        if is_late:
            assert site.run("dual-write", source=source), site.output
            site.change_identities(with_mistake=True)
        assert not site.run("kraft-brokers", 15, source)
        assert not site.run("rollback", 5, source)
        assert site.outages or not is_late
        site.expect_outage()
        assert site.run("rollback"), site.output
        site.require_healthy("afterwards")


def test_a_rollback_names_the_setting_without_which_0_14_0_has_left_a_broker_down(tmp_path, capsys):
    released = extract("0.14.0", tmp_path / "released")
    with manual_migration(tmp_path / "lab") as migration:
        migration.migrate(keeps_zookeeper_settings=False)
        rollback = ["migration", "rollback", migration.plan, "--approve", "never", "--timeout"]
        assert subprocess.run([*released, *rollback, "45"], check=False).returncode == 1
        (down,) = [broker for broker in migration.nodes.brokers if not migration.nodes.runs(broker)]
        path, restarts = migration.nodes.path(down), migration.nodes.restarts.total()
        capsys.readouterr()
        assert main([*rollback, "15"]) == 1
        assert f"{path} has no zookeeper.connect" in capsys.readouterr().err
        assert migration.nodes.restarts.total() == restarts
        edit_config(path, migration.originals[down])
        assert main([*rollback, "180"]) == 0
        assert migration.zookeeper_settings() == migration.originals
        migration.require_writes()
