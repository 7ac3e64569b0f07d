"""Migrations and rollbacks of simulated nodes, while the orchestrator, ZooKeeper and nodes fail."""

from __future__ import annotations

import shutil
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

import pytest
import trio

from pykraft.fakes.zookeeper.fake import Fault, FaultKind, On
from pykraft.fakes.zookeeper.small_cluster import small_zookeeper
from pykraft.log.files import replace_file
from pykraft.ops.orchestrator import agents, node_files, runner
from pykraft.ops.orchestrator.agents import Agent, AgentsCluster
from pykraft.ops.orchestrator.cluster import Connect, PlannedCluster
from pykraft.ops.orchestrator.lock import read_state, update_state
from pykraft.ops.orchestrator.managed_node import Execute, ManagedNode
from pykraft.ops.orchestrator.migrate import migrate
from pykraft.ops.orchestrator.node_properties import Kind
from pykraft.ops.orchestrator.runner import ApprovalScope, Outcome, Runner, approve_all
from pykraft.ops.orchestrator.steps import FORWARD, ROLLBACK, ROLLBACK_GOAL, Phase
from pykraft.ops.orchestrator.znodes import LOCK, REPORTS, ROOT
from pykraft.rehearsal import commands
from pykraft.rehearsal.simulated_nodes import SimulatedNodes
from pykraft.zookeeper.port import ANY_VERSION, Delete, Op, OpResult, ZooKeeperPort

pytestmark = pytest.mark.integration

BROKERS: Final = (0, 1)
CONTROLLER: Final = 3000
TIMEOUT_S: Final = 60.0
ONCE: Final = Counter({0: 2, 1: 2, CONTROLLER: 2})
"""The restarts of a whole migration: one into each mode."""


class KilledError(BaseException):
    """The orchestrator is gone, without a last word."""


class Cluster:
    """Simulated nodes, which fail a test when one is down that its partitions could not spare."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.zookeeper = directory, small_zookeeper()
        self.nodes = SimulatedNodes(self.zookeeper, directory, BROKERS, [CONTROLLER])
        self.execute = partial(commands.execute, self.nodes.operate)
        self.nodes.on_restart = self._require_others
        self.broken: list[str] = []

    def _require_others(self, node_id: int) -> None:
        down = [each for each in BROKERS if each != node_id and not self.nodes.runs(each)]
        if down:
            self.broken.append(f"{node_id} was restarted while {down} were down")

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[ZooKeeperPort]:
        port = self.zookeeper.connect()
        try:
            yield port
        finally:
            port.close()

    async def orchestrate(
        self,
        phases: Sequence[Phase],
        directory: Path | None = None,
        execute: Execute | None = None,
        connect: Connect | None = None,
        timeout_s: float = TIMEOUT_S,
    ) -> Outcome:
        planned = PlannedCluster(
            self.nodes.plan, directory or self.directory, connect or self.connect, execute=execute or self.execute
        )
        async with planned.opened() as cluster:
            return (
                await Runner(cluster, phases, reporter=print, approver=approve_all, timeout_s=timeout_s).run()
            ).outcome


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    monkeypatch.setattr(runner, "POLL_INTERVAL_S", 0.01)
    cluster = Cluster(tmp_path)
    with cluster.nodes:
        yield cluster
    assert not cluster.broken


class Deaths:
    """Kills the orchestrator once after each command and each write: before one is after another."""

    def __init__(self, cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
        self._cluster, self.died = cluster, set[tuple[str, int]]()

        def write(path: Path, text: str, encoding: str) -> None:
            replace_file(path, text, encoding)
            self._point(path.name)

        monkeypatch.setattr(node_files, "replace_file", write)

    def _point(self, name: str) -> None:
        files = sorted(self._cluster.directory.glob("*.properties*"))
        point = name, hash(tuple((path.name, path.read_text()) for path in files))
        if point not in self.died:
            self.died.add(point)
            raise KilledError

    async def execute(self, command: str) -> int:
        code = await self._cluster.execute(command)
        if not command.startswith("check"):
            self._point(command)
        return code

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[ZooKeeperPort]:
        async with self._cluster.connect() as port:
            multi: Callable[[Sequence[Op]], Any] = port.multi

            async def deadly(ops: Sequence[Op]) -> list[OpResult]:
                results: list[OpResult] = await multi(ops)
                self._point(f"{len(ops)} operations")
                return results

            port.multi = deadly  # type: ignore[method-assign]
            yield port

    def orchestrate(self, phases: Sequence[Phase]) -> Outcome:
        """Start an orchestrator again and again, until one gets to the end."""
        code: Outcome | None = None
        while code is None:
            try:
                code = trio.run(lambda: self._cluster.orchestrate(phases, execute=self.execute, connect=self.connect))
            except* KilledError:
                pass
        return code


@pytest.mark.parametrize("ways", [[FORWARD], [FORWARD[:3], ROLLBACK]], ids=["forward", "back"])
def test_an_orchestrator_that_dies_at_every_point_gets_to_the_end(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, ways: Sequence[Sequence[Phase]]
) -> None:
    deaths = Deaths(cluster, monkeypatch)
    assert [deaths.orchestrate(phases) for phases in ways] == [Outcome.REACHED] * len(ways)
    assert len(deaths.died) > 30
    # Only one that died between a restart and its entry is in doubt, and restarts that node again.
    assert all(count <= 2 * 4 for count in cluster.nodes.restarts.values()), cluster.nodes.restarts


def test_an_orchestrator_that_loses_zookeeper_goes_on(cluster: Cluster) -> None:
    """The connection breaks at every second write, before or after it is made, and now and then the session ends."""
    kinds = (FaultKind.LOSE_BEFORE_APPLY, FaultKind.LOSE_AFTER_APPLY, FaultKind.EXPIRE)
    faults = [cluster.zookeeper.inject(Fault(kinds[n % 3], On.WRITE, ROOT, skip=2 * n)) for n in range(8)]
    assert trio.run(cluster.orchestrate, FORWARD) is Outcome.REACHED
    assert not any(fault.times for fault in faults)
    assert cluster.nodes.restarts == ONCE


def test_a_broker_that_is_replaced_in_each_stage_delays_it(cluster: Cluster) -> None:
    """One goes down after the first restart of the stage, and a new one takes its place after three looks."""
    replaced, looks = set[tuple[bool, str]](), Counter[int]()

    async def execute(command: str) -> int:
        action, _, node_id = command.partition(" ")
        code = await cluster.execute(command)
        if action == "restart":
            victim = 0 if node_id == "1" else 1
            stage = int(node_id) == CONTROLLER, cluster.nodes.mode(int(node_id)).name
            if stage not in replaced:
                replaced.add(stage)
                await trio.to_thread.run_sync(cluster.nodes.operate, "stop", victim)
        elif action == "check" and code:
            looks[int(node_id)] += 1
            if looks[int(node_id)] % 3 == 0:
                await cluster.execute(f"restart {node_id}")
        return code

    assert trio.run(lambda: cluster.orchestrate(FORWARD, execute=execute)) is Outcome.REACHED
    assert len(replaced) == len(FORWARD)


def test_of_two_orchestrators_one_works(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> None:
    """Each has a plan and files of its own. The second one then finds that its files are old, and changes nothing."""
    other = tmp_path_factory.mktemp("other")
    for path in cluster.directory.glob("*.properties"):
        shutil.copy(path, other)
    codes, begun = dict[Path, Outcome](), trio.Event()

    async def execute(command: str) -> int:
        if command.startswith("restart"):
            begun.set()
        return await cluster.execute(command)

    async def first() -> None:
        codes[cluster.directory] = await cluster.orchestrate(FORWARD[:3], execute=execute)

    async def both() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(first)
            await begun.wait()
            codes[other] = await cluster.orchestrate(FORWARD[:3], other, timeout_s=1)

    trio.run(both)
    assert codes == {cluster.directory: Outcome.REACHED, other: Outcome.TIMED_OUT}
    assert cluster.nodes.restarts == Counter({0: 2, 1: 2, CONTROLLER: 1})


def test_a_second_orchestrator_waits_during_the_last_restart_too(cluster: Cluster) -> None:
    """All files are those of KRaft mode then, as when ZooKeeper is not needed any more."""
    codes = []

    async def execute(command: str) -> int:
        if command.startswith("restart") and cluster.nodes.restarts.total() == ONCE.total() - 1:
            codes.append(await cluster.orchestrate(FORWARD, timeout_s=0))
        return await cluster.execute(command)

    assert trio.run(lambda: cluster.orchestrate(FORWARD, execute=execute)) is Outcome.REACHED
    assert (codes, cluster.nodes.restarts) == ([Outcome.TIMED_OUT], ONCE)


# -- without a central machine -----------------------------------------------------------------------------------


def test_agents_reach_a_goal_although_they_are_killed(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """After each restart of a node the agent that orchestrates is ended, and started again."""
    for module in ("agents", "migrate"):
        monkeypatch.setattr(f"pykraft.ops.orchestrator.{module}.POLL_INTERVAL_S", 0.01)
    plan, lives, deaths = cluster.nodes.plan, dict[str, trio.CancelScope](), list[str]()

    async def execute(command: str) -> int:
        code = await cluster.execute(command)
        if command.startswith("restart"):
            leader = cluster.zookeeper.tree.nodes[LOCK].data or b""
            [name] = [name for name in lives if name.encode() in leader]
            deaths.append(name)
            lives.pop(name).cancel()
        return code

    async def run_agent(node_id: int) -> None:
        own = ManagedNode(
            plan, cluster.directory, Kind.CONTROLLER if node_id == CONTROLLER else Kind.BROKER, node_id, execute
        )
        while True:
            planned = AgentsCluster(plan, cluster.directory, cluster.connect)
            with trio.CancelScope() as life:
                lives[planned.lock.owner.token] = life
                await agents.run_agent(planned, own, print)

    async def until_reached() -> None:
        async with cluster.connect() as port, trio.open_nursery() as nursery:
            for node_id in (*BROKERS, CONTROLLER):
                nursery.start_soon(run_agent, node_id)
            await update_state(port, goal="finalized", reached="")
            while (await read_state(port)).reached != "finalized":  # noqa: ASYNC110  it is in ZooKeeper
                await trio.sleep(0.01)
            async with AgentsCluster(plan, cluster.directory, cluster.connect).opened() as asked:
                result = await migrate(
                    asked, ROLLBACK_GOAL, reporter=print, approver=approve_all, scope=ApprovalScope.NEVER,
                    timeout_s=TIMEOUT_S,
                )  # fmt: skip
                assert result.outcome is Outcome.REFUSED
            nursery.cancel_scope.cancel()

    trio.run(until_reached)
    assert len(deaths) >= ONCE.total()
    assert all(count <= 2 * ONCE[node_id] for node_id, count in cluster.nodes.restarts.items())


async def test_the_report_of_an_agent_outlives_the_session_of_the_one_before(
    cluster: Cluster, autojump_clock: trio.abc.Clock
) -> None:
    """A service is started again at once, and the session of a killed process ends seconds later."""

    async def runs(_command: str) -> int:
        return 0

    node, report = ManagedNode(cluster.nodes.plan, cluster.directory, Kind.BROKER, 0, runs), f"{REPORTS}/0"
    async with cluster.connect() as port, trio.open_nursery() as nursery:
        async with cluster.connect() as of_killed:
            with trio.move_on_after(2 * agents.POLL_INTERVAL_S):
                await Agent(node, "zk:2181").serve(of_killed)
            nursery.start_soon(Agent(node, "zk:2181").serve, port)
            await trio.sleep(2 * agents.POLL_INTERVAL_S)
        assert report in cluster.zookeeper.tree.nodes
        await port.multi([Delete(report, ANY_VERSION)])  # As when its own session ends between two of its requests.
        await trio.sleep(2 * agents.POLL_INTERVAL_S)
        assert report in cluster.zookeeper.tree.nodes
        nursery.cancel_scope.cancel()
