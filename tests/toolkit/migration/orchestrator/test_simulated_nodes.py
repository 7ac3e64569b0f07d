"""Migrations and rollbacks of simulated nodes, while the orchestrator, ZooKeeper and nodes fail."""

import shutil
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import pytest
import trio
import trio.testing
from msgspec.structs import replace

from pykraft.common.polling import async_poll
from pykraft.core.log.files import replace_file
from pykraft.testing.migration.simulated_nodes import SimulatedNodes
from pykraft.toolkit.migration.behaviour import baseline
from pykraft.toolkit.migration.orchestrator import agents, runner
from pykraft.toolkit.migration.orchestrator.actions.managed_node import Execute, ManagedNode
from pykraft.toolkit.migration.orchestrator.agents import Agent, AgentsCluster
from pykraft.toolkit.migration.orchestrator.cluster import Connect, PlannedCluster
from pykraft.toolkit.migration.orchestrator.coordination.lock import MigrationLock, read_state, update_state
from pykraft.toolkit.migration.orchestrator.coordination.znodes import LOCK, REPORTS, ROOT
from pykraft.toolkit.migration.orchestrator.decisions.steps import FORWARD, ROLLBACK, ROLLBACK_GOAL, Phase
from pykraft.toolkit.migration.orchestrator.executor import Executor
from pykraft.toolkit.migration.orchestrator.migrate import migrate
from pykraft.toolkit.migration.orchestrator.observation.partitions import partitions_in_log
from pykraft.toolkit.migration.orchestrator.plans import node_files
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode, mode_of, parse
from pykraft.toolkit.migration.orchestrator.runner import ApprovalScope, Outcome, Runner, approve_all
from pykraft.toolkit.migration.tasks import background_tasks
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.fake.server import Fault, FaultKind, On
from pykraft.zookeeper.fake.small_cluster import small_zookeeper
from pykraft.zookeeper.port import ANY_VERSION, Delete, Op, OpResult, SessionState, ZooKeeperPort

pytestmark = pytest.mark.integration

BROKERS: Final = (0, 1)
CONTROLLER: Final = 3000
TIMEOUT_S: Final = 60.0
ONCE: Final = Counter({0: 2, 1: 2, CONTROLLER: 2})
"""The restart count by node id in a migration without failures: one into migration mode, one into KRaft mode."""


class KilledError(BaseException):
    """Simulates an orchestrator that is killed abruptly."""


class Cluster:
    """Simulated nodes that fail the test if one restarts while another broker is down."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.zookeeper = directory, small_zookeeper()
        self.nodes = SimulatedNodes(self.zookeeper, directory, BROKERS, [CONTROLLER])
        # These brokers have no listener, so nothing can prove that they follow the controller.
        self.nodes.plan = replace(self.nodes.plan, accept=("not-compared:following",))
        self.execute = self.nodes.execute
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
        reporter: Callable[[str], None] = print,
    ) -> Outcome:
        planned = PlannedCluster(
            self.nodes.plan, directory or self.directory, connect or self.connect, execute=execute or self.execute
        )
        async with planned.opened() as cluster:
            run = Runner(
                cluster, Executor(cluster), phases, reporter=reporter, approver=approve_all, timeout_s=timeout_s
            )
            return (await run.run()).outcome


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    monkeypatch.setattr(runner, "POLL_INTERVAL_S", 0.01)
    cluster = Cluster(tmp_path)
    with cluster.nodes:
        yield cluster
    assert not cluster.broken


class Deaths:
    """Kills the orchestrator once after each node command, file write and ZooKeeper write."""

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
        """Restart the orchestrator each time it is killed, and return the outcome of the run that finishes."""
        code: Outcome | None = None
        while code is None:
            with suppress(KilledError):
                code = trio.run(lambda: self._cluster.orchestrate(phases, execute=self.execute, connect=self.connect))
        return code


@pytest.mark.parametrize("ways", [[FORWARD], [FORWARD[:3], ROLLBACK]], ids=["forward", "back"])
def test_an_orchestrator_that_is_killed_and_restarted_at_every_point_still_finishes(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, ways: Sequence[Sequence[Phase]]
) -> None:
    deaths = Deaths(cluster, monkeypatch)
    assert [deaths.orchestrate(phases) for phases in ways] == [Outcome.REACHED] * len(ways)
    assert len(deaths.died) > 30
    # Only one that died between a restart and its entry is in doubt, and restarts that node again.
    assert all(count <= 2 * 4 for count in cluster.nodes.restarts.values()), cluster.nodes.restarts


def test_the_orchestrator_finishes_despite_zookeeper_disconnects_and_session_expiries(cluster: Cluster) -> None:
    """ZooKeeper writes fail in rotation: by a disconnect before or after they are applied, or by a session expiry."""
    kinds = (FaultKind.LOSE_BEFORE_APPLY, FaultKind.LOSE_AFTER_APPLY, FaultKind.EXPIRE)
    faults = [cluster.zookeeper.inject(Fault(kinds[n % 3], On.WRITE, ROOT, skip=2 * n)) for n in range(8)]
    assert trio.run(cluster.orchestrate, FORWARD) is Outcome.REACHED
    assert not any(fault.times for fault in faults)
    assert cluster.nodes.restarts == ONCE


def test_the_migration_completes_even_if_a_broker_goes_down_temporarily_in_every_stage(cluster: Cluster) -> None:
    """A broker goes down after each stage's first restart, and is replaced after three health checks."""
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


def test_only_one_of_two_concurrent_orchestrators_restarts_nodes(
    cluster: Cluster, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """Each orchestrator has its own copy of the properties files. The second finds its copy outdated and times out."""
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


def test_the_lock_blocks_a_second_orchestrator_even_during_the_migrations_last_node_restart(cluster: Cluster) -> None:
    """During the last restart all files are in KRaft mode, but the lock in ZooKeeper must still hold."""
    codes = []

    async def execute(command: str) -> int:
        if command.startswith("restart") and cluster.nodes.restarts.total() == ONCE.total() - 1:
            codes.append(await cluster.orchestrate(FORWARD, timeout_s=0))
        return await cluster.execute(command)

    assert trio.run(lambda: cluster.orchestrate(FORWARD, execute=execute)) is Outcome.REACHED
    assert (codes, cluster.nodes.restarts) == ([Outcome.TIMED_OUT], ONCE)


# -- without a central machine -----------------------------------------------------------------------------------


def test_agents_reach_the_target_stage_although_the_leading_agent_is_killed_repeatedly(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After each node restart, the agent that holds the migration lock is killed and started again."""
    for module in ("agents", "migrate"):
        monkeypatch.setattr(f"pykraft.toolkit.migration.orchestrator.{module}.POLL_INTERVAL_S", 0.01)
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
            async with AgentsCluster(plan, cluster.directory, cluster.connect).opened() as agents_cluster:
                result = await migrate(
                    agents_cluster,
                    ROLLBACK_GOAL,
                    reporter=print,
                    approver=approve_all,
                    scope=ApprovalScope.NEVER,
                    timeout_s=TIMEOUT_S,
                )
                assert result.outcome is Outcome.REFUSED
            nursery.cancel_scope.cancel()

    trio.run(until_reached)
    assert len(deaths) >= ONCE.total()
    assert all(count <= 2 * ONCE[node_id] for node_id, count in cluster.nodes.restarts.items())


async def test_a_restarted_agent_recreates_its_status_znode_when_the_old_zookeeper_session_expires(
    cluster: Cluster, autojump_clock: trio.abc.Clock
) -> None:
    """A killed agent restarts at once, while its old ZooKeeper session expires only seconds later."""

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


# -- safe steps --------------------------------------------------------------------------------------------------

STATE: Final = paths.topic_partition_state("orders", 1)


def dual_write_with_epoch_9_and_version_7(cluster: Cluster) -> bytes | None:
    """Reach dual write with a state znode whose version lags its partition epoch, and return its content.

    This happens when Kafka's controller writes three changes of a partition at once.
    """
    nodes = cluster.zookeeper.tree.nodes
    nodes[STATE].version = 9
    assert trio.run(cluster.orchestrate, FORWARD[:2]) is Outcome.REACHED
    epoch = cluster.nodes.leader.read(lambda image: image.topics_by_name["orders"].partitions[1].partition_epoch)
    assert (epoch, nodes[STATE].version) == (9, 9)
    nodes[STATE].version = 7
    return nodes[STATE].data


@pytest.mark.parametrize("is_resumed", [False, True])
def test_no_state_znode_is_behind_its_partition_epoch_after_a_rollback(cluster: Cluster, is_resumed: bool) -> None:
    content = dual_write_with_epoch_9_and_version_7(cluster)

    async def die_after_the_stop(command: str) -> int:
        code = await cluster.execute(command)
        if command.startswith("stop"):
            raise KilledError
        return code

    if is_resumed:
        with pytest.raises(BaseExceptionGroup) as error:
            trio.run(lambda: cluster.orchestrate(ROLLBACK, execute=die_after_the_stop))
        assert error.group_contains(KilledError)
    assert trio.run(cluster.orchestrate, ROLLBACK) is Outcome.REACHED
    state = cluster.zookeeper.tree.nodes[STATE]
    assert (state.version, state.data) == (9, content)


def test_a_rollback_warns_if_the_metadata_log_could_not_be_read(
    cluster: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    assert trio.run(cluster.orchestrate, FORWARD[:2]) is Outcome.REACHED
    cluster.nodes.operate("stop", CONTROLLER)
    assert trio.run(partial(cluster.orchestrate, ROLLBACK, timeout_s=0)) is Outcome.TIMED_OUT
    cluster.nodes.plan = replace(cluster.nodes.plan, accept=(*cluster.nodes.plan.accept, "log-unreadable"))
    assert trio.run(cluster.orchestrate, ROLLBACK) is Outcome.REACHED
    assert "WARNING: the metadata log could not be read before the controllers stopped" in capsys.readouterr().out


def test_a_running_restart_command_is_not_cancelled_by_a_zookeeper_disconnect(cluster: Cluster) -> None:
    clock, ports, log = trio.testing.MockClock(rate=1), [], []

    @asynccontextmanager
    async def connect() -> AsyncIterator[ZooKeeperPort]:
        async with cluster.connect() as port:
            ports.append(port)
            yield port

    async def execute(command: str) -> int:
        if command.startswith("restart"):
            ports[0].session.update(SessionState.SUSPENDED)
            await trio.sleep(0.01)
            clock.jump(60)
            await trio.sleep(0.01)
            log.append("started")
            ports[0].session.update(SessionState.CONNECTED)
        return await cluster.execute(command)

    outcome = trio.run(lambda: cluster.orchestrate(FORWARD[:1], execute=execute, connect=connect), clock=clock)
    assert (outcome, log) == (Outcome.REACHED, ["started"])


@pytest.mark.sample(every=2)
@pytest.mark.parametrize(
    ("done", "phases", "command", "text"),
    [
        (1, FORWARD[:2], "restart 1", "broker 1 still runs in ZooKeeper mode: its `restart` command has not given it"),
        (2, FORWARD[:3], "restart 0", "broker 0 still runs in migration mode"),
        (3, FORWARD, "restart 3000", "controller 3000 still runs in migration mode"),
        (2, ROLLBACK, "stop 3000", "controller 3000 still runs: its `stop` command has not stopped it"),
        (2, ROLLBACK, "restart 1", "broker 1 still runs in migration mode"),
    ],
)
def test_a_restart_or_stop_command_that_has_no_effect_is_retried_and_reported(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, done, phases, command, text
) -> None:
    """The orchestrator retries the command once and gives up, and its next run tries again.

    It cannot query the brokers in this test, as if they required TLS.
    """
    assert trio.run(cluster.orchestrate, FORWARD[:done]) is Outcome.REACHED
    skipped, lines = [], []

    async def execute(given: str) -> int:
        return (skipped.append(given) or 0) if given == command else await cluster.execute(given)

    async def until_it_gives_up() -> None:
        async with background_tasks() as nursery:
            nursery.start_soon(partial(cluster.orchestrate, phases, execute=execute, reporter=lines.append))
            await async_poll(has_given_up, TIMEOUT_S)

    async def has_given_up() -> bool:
        return any(text in line and line.endswith("The next run repeats the change") for line in lines)

    with monkeypatch.context() as patch:
        patch.setattr(runner, "NORMAL_RESTART_S", 0)
        trio.run(until_it_gives_up)
    assert (skipped, trio.run(has_given_up)) == ([command] * 2, True)
    assert trio.run(cluster.orchestrate, phases) is Outcome.REACHED


def test_rerunning_the_orchestrator_starts_a_broker_that_died_after_being_restarted(cluster: Cluster) -> None:
    assert trio.run(cluster.orchestrate, FORWARD[:2]) is Outcome.REACHED
    lines = []

    async def execute(command: str) -> int:
        return await cluster.execute("stop 0" if command == "restart 0" else command)

    failing = partial(cluster.orchestrate, FORWARD[:3], execute=execute, timeout_s=0, reporter=lines.append)
    assert trio.run(failing) is Outcome.TIMED_OUT
    assert "broker 0 is not running after its restart in KRaft mode" in "".join(lines)
    assert trio.run(cluster.orchestrate, FORWARD[:3]) is Outcome.REACHED


def test_a_restarted_broker_regains_its_partition_leaderships_before_the_next_broker_restarts(cluster: Cluster) -> None:
    """Broker 0 is the preferred replica of all partitions, and broker 1 leads payments-0."""
    state = znodes.PartitionState(1, 1, 4, [0, 1])
    cluster.zookeeper.tree.nodes[paths.topic_partition_state("payments", 0)].data = znodes.encode_partition_state(state)
    leaders = {}

    async def execute(command: str) -> int:
        if command == "restart 1" and cluster.nodes.mode(1) is Mode.KRAFT:
            found = await trio.to_thread.run_sync(cluster.nodes.leader.read, lambda image: partitions_in_log(image, {}))
            leaders.update({str(each): each.leader for each in found})
        return await cluster.execute(command)

    assert trio.run(lambda: cluster.orchestrate(FORWARD[:3], execute=execute)) is Outcome.REACHED
    assert leaders == {"orders-0": 0, "orders-1": 0, "orders-2": 0, "payments-0": 1, "payments-1": 0}


def test_properties_edited_on_a_node_during_a_migration_are_fetched_and_preserved(cluster: Cluster) -> None:
    plan = cluster.nodes.plan
    cluster.nodes.plan = replace(plan, brokers=replace(plan.brokers, fetch="fetch {id} {properties}"))
    paths_ = {each: cluster.directory / plan.brokers.path(each) for each in BROKERS}
    on_node = {each: path.read_text() for each, path in paths_.items()}

    async def execute(command: str) -> int:
        action, node_id, *target = command.split()
        if action == "fetch":
            (cluster.directory / target[0]).write_text(on_node[int(node_id)])
            return 0
        if action == "restart" and int(node_id) in BROKERS:
            on_node[int(node_id)] = f"{paths_[int(node_id)].read_text()}edit.{cluster.nodes.mode(int(node_id))}=1\n"
        return await cluster.execute(command)

    for phases in (FORWARD[:3], ROLLBACK):
        assert trio.run(partial(cluster.orchestrate, phases, execute=execute)) is Outcome.REACHED
    assert [(parse(text).keys() >= {"edit.1", "edit.2"}, mode_of(parse(text))) for text in on_node.values()] == [
        (True, Mode.ZOOKEEPER)
    ] * 2


@pytest.mark.parametrize(("runs", "restarts"), [(True, 0), (False, 1)])
async def test_a_returning_agent_does_not_restart_a_running_node_for_a_stale_request(
    cluster: Cluster, autojump_clock: trio.abc.Clock, runs: bool, restarts: int
) -> None:
    """An old restart request is unsafe, because the health checks that allowed it may be hours old."""
    commands_ = []

    async def execute(command: str) -> int:
        commands_.append(command)
        return int(command.startswith("check") and not runs)

    async with cluster.connect() as port:
        await (lock := MigrationLock()).acquire(port)
        await lock.begin_change(port, 0, Mode.MIGRATION, {}, is_new=False)
        with trio.move_on_after(5 * agents.POLL_INTERVAL_S):
            await Agent(ManagedNode(cluster.nodes.plan, cluster.directory, Kind.BROKER, 0, execute), "zk").serve(port)
    assert commands_.count("restart 0") == restarts


def test_a_rollback_through_node_agents_retries_a_restart_command_that_had_no_effect(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    dual_write_with_epoch_9_and_version_7(cluster)
    for name in ("agents.POLL_INTERVAL_S", "migrate.POLL_INTERVAL_S", "runner.NORMAL_RESTART_S"):
        monkeypatch.setattr(f"pykraft.toolkit.migration.orchestrator.{name}", 0.01)
    plan, skipped = cluster.nodes.plan, ["restart 1"]

    async def execute(command: str) -> int:
        return (skipped.clear() or 0) if command in skipped else await cluster.execute(command)

    async def roll_back() -> Outcome:
        async with (
            background_tasks() as nursery,
            AgentsCluster(plan, cluster.directory, cluster.connect).opened() as agents_cluster,
        ):
            for node_id in (*BROKERS, CONTROLLER):
                planned = AgentsCluster(plan, cluster.directory, cluster.connect, execute=execute)
                nursery.start_soon(agents.run_agent, planned, planned.nodes[node_id], print)
            result = await migrate(
                agents_cluster,
                ROLLBACK_GOAL,
                reporter=print,
                approver=approve_all,
                scope=ApprovalScope.NEVER,
                timeout_s=TIMEOUT_S,
            )
        return result.outcome

    assert baseline.ROOT in cluster.zookeeper.tree.nodes
    assert trio.run(roll_back) is Outcome.REACHED
    assert baseline.ROOT not in cluster.zookeeper.tree.nodes
    assert (skipped, cluster.zookeeper.tree.nodes[STATE].version) == ([], 9)
    assert cluster.nodes.restarts[1] >= 2
