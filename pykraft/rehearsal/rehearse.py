"""Copies the metadata of a real cluster into a lab, and migrates the lab."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

import trio

from pykraft.fakes.zookeeper.fake import FakeZooKeeper
from pykraft.faults.plan import load_plan
from pykraft.lab.cluster import Lab
from pykraft.ops import zk_survey as survey
from pykraft.ops.orchestrator.cluster import PlannedCluster, zookeeper_security
from pykraft.ops.orchestrator.plan import Plan
from pykraft.ops.orchestrator.runner import Reporter, Runner, RunResult, approve_all
from pykraft.ops.orchestrator.steps import GOALS
from pykraft.rehearsal.commands import Operate, execute
from pykraft.rehearsal.real_nodes import RealNodes
from pykraft.rehearsal.simulated_nodes import SimulatedNodes
from pykraft.testing.real_kafka import require_kafka
from pykraft.testing.zookeeper_access import ZooKeeper, connected
from pykraft.zookeeper.dump import TreeDump, ZnodeDump, dump_tree, load_tree

_NOT_COPIED: Final = re.compile(
    r"/(controller|pykraft-migration.*|brokers/(ids|seqid)/.+|config/brokers/.+|consumers/.+)"
)
"""Registrations, locks, and per-broker settings such as listeners and key stores."""


async def read_znodes(plan: Plan, directory: Path) -> TreeDump:
    """Read all znodes of the plan's cluster. Raises PlanError, SecurityError, ZooKeeperError."""
    async with survey.zookeeper(plan.zookeeper, zookeeper_security(plan, directory)) as port:
        return await dump_tree(port)


def rehearse(lab: AbstractContextManager[PlannedCluster], goal: str, reporter: Reporter, timeout_s: float) -> RunResult:
    """Start a `simulated_lab` or a `real_lab`, and migrate it to the stage `goal` without asking for approval."""

    async def run(cluster: PlannedCluster) -> RunResult:
        async with cluster.opened():
            return await Runner(
                cluster, GOALS[goal], reporter=reporter, approver=approve_all, timeout_s=timeout_s
            ).run()

    with lab as cluster:
        return trio.run(run, cluster)


@contextmanager
def simulated_lab(tree: TreeDump, plan: Plan, faults: Path | None = None) -> Iterator[PlannedCluster]:
    """Run simulated brokers and pykraft controllers with the plan's ids. `faults` is the controllers' fault plan."""
    trio.run(_load, zookeeper := FakeZooKeeper(), tree)
    with tempfile.TemporaryDirectory(prefix="pykraft-rehearsal-") as name:
        nodes = SimulatedNodes(zookeeper, Path(name), plan.brokers.hosts, plan.controllers.hosts)
        if faults is not None:
            nodes.on_start = lambda controller: load_plan(faults, controller.rules)
        with nodes:
            yield _cluster(nodes.plan, name, zookeeper, nodes.operate)


@contextmanager
def real_lab(tree: TreeDump, plan: Plan, release: str, *, pykraft: bool = False) -> Iterator[PlannedCluster]:
    """Run Apache Kafka's brokers, with its controllers or with `pykraft` controllers. Raises LabError, NoKafkaError."""
    version = require_kafka(release)
    with tempfile.TemporaryDirectory(prefix="pykraft-rehearsal-") as name, Lab(name, version) as lab:
        trio.run(_load, address := lab.zookeeper().address, tree)
        nodes = RealNodes(lab, address, plan.brokers.hosts, plan.controllers.hosts, pykraft=pykraft)
        yield _cluster(nodes.plan, name, address, nodes.operate)


def _cluster(plan: Plan, directory: str, zookeeper: ZooKeeper, operate: Operate) -> PlannedCluster:
    return PlannedCluster(plan, Path(directory), partial(connected, zookeeper), execute=partial(execute, operate))


async def _load(zookeeper: ZooKeeper, tree: TreeDump) -> None:
    copied = {
        path: ZnodeDump(node.data, 0, ephemeral=False) for path, node in tree.items() if not _NOT_COPIED.fullmatch(path)
    }
    async with connected(zookeeper) as port:
        await load_tree(port, copied)
