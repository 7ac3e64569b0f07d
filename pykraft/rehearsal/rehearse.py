"""Starts a lab from the files and znodes of a real cluster, and migrates the lab."""

from __future__ import annotations

import logging
import sys
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
import trio

from pykraft.faults.plan import load_plan
from pykraft.lab.cluster import Lab
from pykraft.migration.preconditions import RESTART_BROKERS
from pykraft.migration_tools.findings import blockers
from pykraft.migration_tools.orchestrator.cluster import PlannedCluster
from pykraft.migration_tools.orchestrator.executor import Executor
from pykraft.migration_tools.orchestrator.runner import Outcome, PhaseTotals, Reporter, Runner, RunResult, approve_all
from pykraft.migration_tools.orchestrator.steps import GOALS
from pykraft.migration_tools.status import StatusFacts
from pykraft.rehearsal import simulated_behaviour
from pykraft.rehearsal.commands import execute
from pykraft.rehearsal.local_copy import EXPLANATIONS
from pykraft.rehearsal.real_nodes import RealNodes
from pykraft.rehearsal.simulated_nodes import SimulatedNodes
from pykraft.rehearsal.source import Source
from pykraft.server.migration import runner as migration_runner
from pykraft.testing.real_kafka import require_kafka
from pykraft.testing.zookeeper_access import ZooKeeper, connected
from pykraft.zookeeper import paths
from pykraft.zookeeper.dump import TreeDump, ZnodeDump, load_tree
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.port import ZooKeeperPort

NOT_COMPARED: Final = (
    "simulated brokers hold no messages and serve no clients, so end offsets, advertised addresses and the responses to"
    " requests are not compared; --release runs real brokers"
)


class _LabCluster(PlannedCluster):
    """A cluster whose source has passed the preflight. A second preflight would judge only the replaced settings."""

    async def _preflight(self, port: ZooKeeperPort, status: StatusFacts | None) -> tuple[list[str], list[str]]:
        return [], []


def rehearse(
    source: Source, lab: AbstractContextManager[PlannedCluster], goal: str, reporter: Reporter, timeout_s: float
) -> RunResult:
    """Start a `simulated_lab` or a `real_lab`, and migrate it to the stage `goal` without asking for approval. A source
    with blockers is REFUSED, as `run` would not begin either."""
    for finding in source.findings:
        reporter(str(finding))
    if blockers(source.findings):
        return RunResult(Outcome.REFUSED, {phase.name: PhaseTotals() for phase in GOALS[goal]})

    async def run(cluster: PlannedCluster) -> RunResult:
        async with cluster.opened():
            return await Runner(
                cluster, Executor(cluster), GOALS[goal], reporter=reporter, approver=approve_all, timeout_s=timeout_s
            ).run()

    copy = source.copy
    reporter(f"{len(source.tree)} znodes; starting {len(copy.brokers)} brokers and {len(copy.controllers)} controllers")
    with lab as cluster:
        for reason, keys in copy.replaced.items():
            reporter(f"replaced {EXPLANATIONS[reason]}: {', '.join(keys)}")
        return trio.run(run, cluster)


@contextmanager
def simulated_lab(source: Source, faults: Path | None = None) -> Iterator[PlannedCluster]:
    """Run simulated brokers and pykraft controllers. `faults` is the controllers' fault plan."""
    zookeeper, copy = FakeZooKeeper(), source.copy
    with closing(zookeeper.connect(request_bytes_max=sys.maxsize)) as port:
        trio.run(load_tree, port, copy.znodes(source.tree))
    with tempfile.TemporaryDirectory(prefix="pykraft-rehearsal-") as name:
        nodes = SimulatedNodes(zookeeper, Path(name), copy.brokers, copy.controllers, copy, source.chroot)
        if faults is not None:
            nodes.on_start = lambda controller: load_plan(faults, controller.rules)
        with nodes, _without_advice_to_restart():
            cluster = _cluster(source, nodes, name, zookeeper)
            cluster.behaviour.observe = partial(simulated_behaviour.observe, zookeeper, nodes)
            yield cluster


@contextmanager
def real_lab(source: Source, release: str, *, pykraft: bool = False) -> Iterator[PlannedCluster]:
    """Run Apache Kafka's brokers, with its controllers or with `pykraft` controllers. Raises LabError, NoKafkaError."""
    version, copy = require_kafka(release), source.copy
    with tempfile.TemporaryDirectory(prefix="pykraft-rehearsal-") as name, Lab(name, version) as lab:
        address = lab.zookeeper().address
        trio.run(_load, address, source.chroot, copy.znodes(source.tree))
        nodes = RealNodes(lab, address + source.chroot, copy.brokers, copy.controllers, pykraft=pykraft, copy=copy)
        with closing(nodes.ports):
            yield _cluster(source, nodes, name, address + source.chroot)


@contextmanager
def _without_advice_to_restart() -> Iterator[None]:
    """Drop the controllers' warnings that brokers have not restarted yet: the rehearsal is about to restart them."""

    def is_news(record: logging.LogRecord) -> bool:
        return RESTART_BROKERS not in record.getMessage()

    migration_runner.log.addFilter(is_news)
    try:
        yield
    finally:
        migration_runner.log.removeFilter(is_news)


def _cluster(source: Source, nodes: RealNodes | SimulatedNodes, directory: str, zookeeper: ZooKeeper) -> PlannedCluster:
    plan = msgspec.structs.replace(nodes.plan, accept=source.plan.accept)
    return _LabCluster(plan, Path(directory), partial(connected, zookeeper), execute=partial(execute, nodes.operate))


async def _load(address: str, chroot: str, tree: TreeDump) -> None:
    parents = dict.fromkeys([*paths.ancestors(chroot), chroot] if chroot else [], ZnodeDump(None, 0, ephemeral=False))
    async with connected(address) as port:
        await load_tree(port, parents | {chroot + path: node for path, node in tree.items()})
