"""Runs `pykraft migration run` and `agent` as processes against real brokers and controllers, and injects failures.

Each kind of failure gets a whole migration. No message may be lost, and no partition may fall below
min.insync.replicas. Every build runs the same cases with simulated nodes in
tests/toolkit/migration/orchestrator/test_simulated_nodes.py.
"""

import io
import shutil
import threading
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from pykraft.cli.main import main
from pykraft.cli.migration.run import FINALIZE_CONFIRMATION
from pykraft.lab import releases
from pykraft.lab.cluster import Node
from pykraft.lab.facts import read_tree
from pykraft.lab.process import Process
from pykraft.toolkit.migration.orchestrator.coordination.znodes import LOCK, ROOT
from pykraft.toolkit.migration.orchestrator.decisions.steps import FINALIZED, STAGES
from tests.lab.helpers import require_whole
from tests.support.command import PYKRAFT
from tests.support.relays import relayed

from .orchestrated_cluster import DEADLINE_S, FIRST_CONTROLLER, Cluster, orchestrated, until

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.timeout(3600),
]

NODES: Final = (0, 1, 2, FIRST_CONTROLLER)
ONCE: Final = Counter(dict.fromkeys(NODES, 2))
"""The number of restarts of each node in a whole migration: one into migration mode and one into KRaft mode."""
RUN_TIMEOUT_S: Final = 900.0


@pytest.fixture
def plan(tmp_path: Path) -> Path:
    return tmp_path / "PLAN.toml"


@pytest.fixture
def pykraft() -> bool:
    """Whether the cluster uses pykraft instead of Kafka's controller. A test overrides this by parametrizing it."""
    return False


@pytest.fixture
def cluster(tmp_path: Path, plan: Path, pykraft: bool) -> Iterator[Cluster]:
    with orchestrated(tmp_path / "lab", plan, brokers=3, replication=3, pykraft=pykraft) as cluster:
        workload = cluster.start_clients()
        with cluster.watched():
            yield cluster
            cluster.zookeeper.stop()
            workload.wait_flowing()
        require_whole(workload.finish())


def command(cluster: Cluster, name: str, *arguments: object) -> Process:
    """Return an unstarted `pykraft migration` process whose stdin confirms the finalization."""
    words = [*PYKRAFT, "migration", *map(str, arguments)]
    process = Process(name, ["bash", "-c", f'exec "$@" <<< {FINALIZE_CONFIRMATION}', name, *words], cluster.lab.folder)
    cluster.lab.own(process)
    return process


def orchestrator(cluster: Cluster, plan: Path, stage: str = FINALIZED, name: str = "orchestrator") -> Process:
    return command(cluster, name, "run", plan, "--until", stage, "--approve", "never")


def require_success(process: Process) -> None:
    assert process.wait_exit(RUN_TIMEOUT_S) == 0, process.log.read_text()


def lock_owner(cluster: Cluster) -> int | None:
    """Return the process id of the active orchestrator, from the migration's lock znode, or None if there is none."""
    found = read_tree(cluster.zookeeper.address, ROOT).get(LOCK)
    return None if found is None else int(found.json()["who"].rpartition(" ")[2])


def settings(cluster: Cluster, node_id: int) -> str:
    node = (cluster.nodes.brokers | cluster.nodes.controllers)[node_id]
    return (node.folder / "server.properties").read_text()


def test_a_migration_finishes_if_the_orchestrator_is_killed_at_each_step(cluster: Cluster, plan: Path) -> None:
    """The orchestrator dies between restarting a node and recording that, so its successor repeats the restart."""
    process, steps = orchestrator(cluster, plan), set[str]()

    def kill(node_id: int) -> None:
        if (step := settings(cluster, node_id)) not in steps:
            steps.add(step)
            process.kill()

    cluster.on_restart = kill
    for _ in range(ONCE.total()):
        assert process.start().wait_exit(RUN_TIMEOUT_S) < 0, process.log.read_text()
    require_success(process.start())
    assert cluster.nodes.restarts == ONCE + ONCE
    assert cluster.formats == [FIRST_CONTROLLER]


def test_a_migration_finishes_if_the_leading_agent_is_killed_at_each_step(cluster: Cluster, plan: Path) -> None:
    plan.write_text(f"agents = true\n{plan.read_text()}")
    agents = [command(cluster, f"agent-{each}", "agent", plan, "--node", each).start() for each in NODES]
    steps = set[str]()

    def kill(node_id: int) -> None:
        if (step := settings(cluster, node_id)) not in steps:
            pid = lock_owner(cluster)
            [leader] = [agent for agent in agents if agent.pid == pid]
            leader.kill()
            leader.start()
            steps.add(step)

    cluster.on_restart = kill
    reports = {f"{ROOT}/nodes/{each}" for each in NODES}
    until(lambda: reports <= read_tree(cluster.zookeeper.address).keys(), "all agents have reported")
    require_success(orchestrator(cluster, plan).start())
    assert len(steps) == ONCE.total()
    assert ONCE <= cluster.nodes.restarts <= ONCE + ONCE
    assert cluster.formats == [FIRST_CONTROLLER]


@pytest.mark.parametrize("pykraft", [True])
def test_a_migration_finishes_if_zookeeper_is_cut_off_in_each_stage(cluster: Cluster, plan: Path) -> None:
    """Cut the orchestrator and the controller off from ZooKeeper at each stage's first node restart.

    The outage lasts until the orchestrator's session expires, which removes the lock znode that keeps other
    orchestrators out. No further node may restart meanwhile. The controller is pykraft, because Kafka's may stall after
    such an outage: see "Resume after an interruption" in docs/migration.md.
    """
    is_cut = threading.Event()

    def cut(_node_id: int) -> None:
        cluster.on_restart = lambda _: None
        controller = cluster.nodes.controllers[FIRST_CONTROLLER]
        controller.process.wait_port(controller.port)
        is_cut.set()

    with relayed(cluster.zookeeper.port, is_cut) as address:
        plan.write_text(plan.read_text().replace(cluster.zookeeper.address, address))
        for stage in STAGES:
            cluster.on_restart, before = cut, cluster.nodes.restarts.total()
            process = orchestrator(cluster, plan, stage).start()
            process.wait_for(is_cut.is_set, "restarted a node", RUN_TIMEOUT_S)
            until(lambda: lock_owner(cluster) is None, "the session of the orchestrator has ended")
            assert cluster.nodes.restarts.total() == before + 1
            is_cut.clear()
            require_success(process)
    assert cluster.nodes.restarts == ONCE


def test_a_migration_finishes_if_a_broker_is_replaced_in_each_stage(
    cluster: Cluster, plan: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The new broker has an empty disk. The orchestrator restarts no node while the broker is missing."""
    for stage, node_id in zip(STAGES, (0, 1, 2, 0), strict=True):
        if stage in ("dual-write", "kraft-brokers"):
            monkeypatch.setattr("sys.stdin", io.StringIO("yes\nno\n"))
            assert main(["migration", "run", str(plan), "--until", stage]) == 1
        victim, before = cluster.nodes.brokers[node_id], cluster.nodes.restarts.total()
        victim.kill()
        process = orchestrator(cluster, plan, stage).start()
        process.wait_log(f"broker {node_id} is fenced" if stage == FINALIZED else "under-replicated", DEADLINE_S)
        assert cluster.nodes.restarts.total() == before
        replace(cluster, victim, is_kraft="process.roles=broker" in settings(cluster, node_id))
        require_success(process)
    assert cluster.nodes.restarts == ONCE


def replace(cluster: Cluster, broker: Node, *, is_kraft: bool) -> None:
    shutil.rmtree(broker.folder / "data")
    if is_kraft:
        cluster.lab.format(broker, cluster.nodes.cluster_id, releases.metadata_version([cluster.lab.version]))
    broker.start()


def test_a_second_orchestrator_waits_and_repeats_no_restart(cluster: Cluster, plan: Path) -> None:
    both = [orchestrator(cluster, plan, name=name).start() for name in ("first", "second")]
    for process in both:
        require_success(process)
    assert sorted(process.has_logged("another orchestrator is running") for process in both) == [False, True]
    assert cluster.nodes.restarts == ONCE
