"""Starts a lab from the files and znodes of a real cluster, and migrates the lab."""

import logging
import sys
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from pykraft.common.blocking import run_blocking
from pykraft.core.migration.preconditions import RESTART_BROKERS
from pykraft.faults.errors import UnmetRuleError
from pykraft.faults.plan import load_plan
from pykraft.lab.cluster import Lab
from pykraft.rehearsal import simulated_behaviour
from pykraft.rehearsal.source import Source
from pykraft.server.migration import runner as migration_runner
from pykraft.testing.controllers.zookeeper_access import connected
from pykraft.testing.migration.local_copy import EXPLANATIONS
from pykraft.testing.migration.real_nodes import RealNodes
from pykraft.testing.migration.simulated_nodes import SimulatedNodes
from pykraft.testing.migration.stages import Stages
from pykraft.testing.real_kafka import require_kafka
from pykraft.toolkit.migration.findings import blockers
from pykraft.toolkit.migration.orchestrator.cluster import PlannedCluster
from pykraft.toolkit.migration.orchestrator.decisions.steps import GOALS
from pykraft.toolkit.migration.orchestrator.progress import Reporter
from pykraft.toolkit.migration.orchestrator.runner import Outcome, PhaseTotals, RunResult
from pykraft.zookeeper import paths
from pykraft.zookeeper.dump import TreeDump, ZnodeDump, load_tree
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.znodes import ZnodeError, decode_controller

NOT_COMPARED: Final = (
    "simulated brokers hold no messages and serve no clients, so end offsets, advertised addresses and the responses to"
    " requests are not compared; --release runs real brokers"
)


SIMULATED_POLL_INTERVAL_S: Final = 0.05
LONG_TIMEOUTS: Final = {"controller_quorum_fetch_timeout_ms": 20_000, "controller_quorum_request_timeout_ms": 20_000}
"""Quorum timeouts for simulated nodes, which all share one interpreter.

With 100 000 partitions one node blocks the others for seconds, and each resulting election adds to the load.
"""


def rehearse(
    source: Source, lab: AbstractContextManager[Stages], goal: str, reporter: Reporter, timeout_s: float
) -> RunResult:
    """Start a lab copy of the `source` cluster, and migrate it to the stage `goal` without asking for approval.

    `lab` comes from `simulated_lab` or `real_lab`. If the preflight found blockers, the outcome is REFUSED, since a
    real migration would not start either. A run that reaches the goal without one of its faults has not tested that
    fault, so its outcome is UNFIRED_RULE.
    """
    for finding in source.findings:
        reporter(str(finding))
    if blockers(source.findings):
        return RunResult(Outcome.REFUSED, {phase.name: PhaseTotals() for phase in GOALS[goal]})

    copy = source.copy
    reporter(f"{len(source.tree)} znodes; starting {len(copy.brokers)} brokers and {len(copy.controllers)} controllers")
    try:
        with lab as stages:
            for reason, keys in copy.replaced.items():
                reporter(f"replaced {EXPLANATIONS[reason]}: {', '.join(keys)}")
            result = stages.run(goal, reporter, timeout_s)
    except UnmetRuleError as error:
        reporter(f"rules that never fired: {error}")
        return replace(result, outcome=Outcome.UNFIRED_RULE) if result.reached else result
    return result


@contextmanager
def simulated_lab(source: Source, faults: Path | None = None, *, like_kafka: bool = False) -> Iterator[Stages]:
    """Run simulated brokers and pykraft controllers. `faults` is the controllers' fault plan.

    Raises UnmetRuleError at the end of the block for a rule that has fired on no controller.
    """
    zookeeper, copy, quiet = FakeZooKeeper(), source.copy, {"fetches": False, "tap": _ignore}
    with closing(zookeeper.connect(request_bytes_max=sys.maxsize)) as port:
        run_blocking(load_tree, port, copy.znodes(source.tree))
    with tempfile.TemporaryDirectory(prefix="pykraft-rehearsal-") as name:
        nodes = SimulatedNodes(
            zookeeper,
            Path(name),
            copy.brokers,
            copy.controllers,
            copy,
            source.chroot,
            broker_options=dict.fromkeys(copy.brokers, quiet),
            controller_options={**LONG_TIMEOUTS, "like_kafka": like_kafka},
        )
        with nodes, _without_advice_to_restart():
            rule_sets = [controller.rules for controller in nodes.controllers.handle.controllers.values()]
            if faults is not None:
                for rules in rule_sets:
                    load_plan(faults, rules)
            planned = [*zip(*rule_sets, strict=True)]
            yield Stages(
                nodes,
                accept=source.plan.accept,
                poll_interval_s=SIMULATED_POLL_INTERVAL_S,
                is_compared=True,
                adapt=partial(_use_simulated_readers, zookeeper, nodes, has_faults=faults is not None),
            )
            most_used = [max(copies, key=lambda rule: rule.applied) for copies in planned]
            rule_sets[0].check(most_used)


def _use_simulated_readers(
    zookeeper: FakeZooKeeper, nodes: SimulatedNodes, cluster: PlannedCluster, *, has_faults: bool
) -> None:
    """Make the orchestrator read the simulated nodes directly.

    If no faults are injected, also cache its ZooKeeper reads until a KRaft controller takes over ZooKeeper.
    """
    read_znodes = partial(simulated_behaviour.read_zookeeper, zookeeper)
    behaviour = simulated_behaviour.SimulatedBehaviour(
        read_znodes if has_faults else _once_before_claim(zookeeper, read_znodes), nodes
    )
    cluster.behaviour.observe, cluster.behaviour.read_stored = behaviour.observe, behaviour.read_stored
    if has_faults:
        return
    cluster.read_stored = _once_before_claim(zookeeper, cluster.read_stored)
    cluster.read_partitions = _once_before_claim(zookeeper, cluster.read_partitions)


def _once_before_claim[**P, T](zookeeper: FakeZooKeeper, read: Callable[P, Awaitable[T]]) -> Callable[P, Awaitable[T]]:
    """Wrap `read` to cache its first result until a KRaft controller claims ZooKeeper; nothing changes before then."""
    kept: list[T] = []

    async def read_or_repeat(*arguments: P.args, **options: P.kwargs) -> T:
        if _is_claimed(zookeeper):
            kept.clear()
            return await read(*arguments, **options)
        if not kept:
            kept.append(await read(*arguments, **options))
        return kept[0]

    return read_or_repeat


def _is_claimed(zookeeper: FakeZooKeeper) -> bool:
    with suppress(KeyError, ZnodeError):
        return decode_controller(zookeeper.get(paths.CONTROLLER)).is_kraft
    return False


@contextmanager
def real_lab(source: Source, release: str, *, pykraft: bool = False, like_kafka: bool = False) -> Iterator[Stages]:
    """Run a lab copy of the `source` cluster with real Apache Kafka brokers. Raises LabError, NoKafkaError.

    The controllers are Apache Kafka's too, unless `pykraft` is true.
    """
    version, copy = require_kafka(release), source.copy
    with tempfile.TemporaryDirectory(prefix="pykraft-rehearsal-") as name, Lab(name, version) as lab:
        address = lab.zookeeper().address
        run_blocking(_load, address, source.chroot, copy.znodes(source.tree))
        nodes = RealNodes(
            lab,
            address + source.chroot,
            copy.brokers,
            copy.controllers,
            pykraft=pykraft,
            copy=copy,
            like_kafka=like_kafka,
        )
        with closing(nodes.ports):
            yield Stages(nodes, accept=source.plan.accept, is_compared=True)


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


def _ignore(*_: object) -> None:
    """Discard a controller's request without decoding it."""


async def _load(address: str, chroot: str, tree: TreeDump) -> None:
    parents = dict.fromkeys([*paths.ancestors(chroot), chroot] if chroot else [], ZnodeDump(None, 0, ephemeral=False))
    async with connected(address) as port:
        await load_tree(port, parents | {chroot + path: node for path, node in tree.items()})
