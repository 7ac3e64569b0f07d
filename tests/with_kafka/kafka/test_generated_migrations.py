"""Migrates randomly generated clusters of real Kafka brokers.

The dry run must report the expected blockers. Once they are fixed, the cluster must migrate, roll back and finalize
without a change in behaviour. `pykraft migration run` itself compares settings, ACLs, quotas and offsets.
"""

import io
import os
import re
import time
from pathlib import Path

import pytest

from pykraft.cli.main import main
from pykraft.config.properties import Properties
from pykraft.lab import prepare
from pykraft.lab.cluster import Lab
from tests.support import operating
from tests.support.profile import seeds
from tests.support.waiting import until
from tests.toolkit.migration.blueprints import BROKERS, CONTROLLER, OLD_CONTROLLERS, VERSIONS, generate

from .built_cluster import BuiltCluster

SEEDS = [int(each) for each in os.environ.get("PYKRAFT_SEEDS", "").split()] or seeds(1, nightly=16)
FAILOVER_SLACK_S = 5.0
"""Extra time allowed for a failover: ZooKeeper ends a session up to a tick late, and a controller has to start."""

pytestmark = pytest.mark.nightly


class Operator:
    def __init__(self, capfd):
        self._capfd, self.output = capfd, ""

    def __call__(self, *arguments):
        """Run `pykraft migration`, and return its exit code and the ids of the blockers that it has printed."""
        code = main(["migration", *arguments])
        self.output = "".join(self._capfd.readouterr())
        with self._capfd.disabled(), Path("output.txt").open("a") as log:
            log.write(f"{time.strftime('%T')} $ {' '.join(arguments)}\n{self.output}exit code {code}\n")
        return code, set(re.findall(r"(?s)BLOCKER .*? id: (\S+)", self.output))

    def run(self, stage, timeout_s=150):
        return self("run", "PLAN.toml", "--until", stage, "--approve", "never", "--timeout", str(timeout_s))

    def reach(self, stage):
        assert self.run(stage) == (0, set()), self.output


def happen(cluster):
    """Apply the cluster's randomly chosen mid-migration event, if any: a new topic, replaced broker or quota change."""
    event = cluster.blueprint.event
    if event == "new-topic":
        cluster.create("later")
    elif event == "replaced-broker":
        cluster.replace_broker(BROKERS[-1])
    elif event != "none":
        cluster.set_quota(None if event == "removed-quota" else 2_000_000)


def begin(cluster, operator):
    """Assert that the migration's dry run reports the expected blockers, and fix them.

    Return False if a blocker has no quick fix.
    """
    blueprint, dry_run = cluster.blueprint, ("run", "PLAN.toml", "--until", "finalized", "--dry-run")
    assert operator(*dry_run)[1] == blueprint.hazards(), operator.output
    if blueprint.repaired().hazards():
        return False
    if blueprint.hazards():
        cluster.repair()
    assert operator(*dry_run) == (0, set()), operator.output
    if blueprint.has_old_controllers:
        operator.reach("quorum")
        assert operator(*dry_run) == (1, {OLD_CONTROLLERS}), operator.output
        cluster.nodes[CONTROLLER].stop()
        cluster.versions[CONTROLLER] = VERSIONS[-1]
        cluster.install(CONTROLLER)
        cluster.nodes[CONTROLLER].start()
    return True


def roll_back(cluster, operator):
    """Roll the migration back, unless pykraft refuses because a KRaft broker was replaced.

    If a client's last quota was removed, Kafka's controller does not write that to ZooKeeper. The controller is then
    restarted first, as the dry run advises.
    """
    blueprint, dry_run = cluster.blueprint, ("rollback", "PLAN.toml", "--dry-run")
    files = [blueprint.file(id_, cluster.places) for id_ in BROKERS]
    if blueprint.event == "removed-quota" and operator(*dry_run)[0]:
        assert "zookeeper-lacks:clients/" in operator.output, operator.output
        cluster.operate("restart", CONTROLLER)
        until(lambda: not operator(*dry_run)[0], "a rollback is possible", lambda: operator.output, deadline_s=150)
    elif operator(*dry_run)[0]:
        assert (blueprint.event, blueprint.turn) == ("replaced-broker", "kraft-brokers"), operator.output
        return
    assert operator("rollback", "PLAN.toml", "--approve", "never", "--timeout", "150")[0] == 0, operator.output
    assert [Properties.read(cluster.file(id_)) for id_ in BROKERS] == files


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", SEEDS)
def test_a_random_cluster_either_fails_the_dry_run_or_behaves_the_same_after_migration(
    seed, tmp_path, monkeypatch, capfd
):
    blueprint, operator = generate(seed), Operator(capfd)
    prepare.prepare_all([blueprint.brokers_version, blueprint.controllers_version, VERSIONS[-1]], lambda _: None)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("sys.stdin", io.StringIO("finalize\n"))
    with Lab(tmp_path / "lab") as lab:
        cluster = BuiltCluster(lab, blueprint)
        before = cluster.under_faults(kills=False)
        assert before.elects_unclean is blueprint.elects_unclean
        cluster.write_and_count()
        cluster.add_stray_znodes()
        with operating.operated(cluster.operate) as address:
            assert operator("plan", "PLAN.toml", *cluster.plan_options)[0] == 0, operator.output
            cluster.adopt(Path("PLAN.toml"), address)
            if not begin(cluster, operator):
                return
            operator.reach(blueprint.turn)
            happen(cluster)
            cluster.write_and_count()
            roll_back(cluster, operator)
            cluster.write_and_count()
            operator.reach("finalized")
        cluster.zookeeper.kill()
        cluster.write_and_count()
        after = cluster.under_faults(kills=True)
    Path("result.txt").write_text(f"{blueprint}\nbefore: {before}\nafter: {after}\n")
    assert after.elects_unclean is before.elects_unclean
    for each in (before, after):
        assert blueprint.session_ms / 2000 < each.failover_s < blueprint.session_ms / 1000 + FAILOVER_SLACK_S
