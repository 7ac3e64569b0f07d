"""Takes local nodes through the stages of a migration, with the orchestrator of `pykraft migration run`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, TypeVar

import msgspec
import trio

from pykraft.client.quorum import NodeRequestError
from pykraft.common.blocking import run_blocking
from pykraft.common.polling import async_poll
from pykraft.image.model import ZkMigrationState
from pykraft.migration.operations import ZkOperation
from pykraft.migration_tools.behaviour.observation import Observation
from pykraft.migration_tools.behaviour.observer import Target
from pykraft.migration_tools.findings import Finding
from pykraft.migration_tools.orchestrator import checks
from pykraft.migration_tools.orchestrator.behaviour_check import Occasion
from pykraft.migration_tools.orchestrator.cluster import PlannedCluster
from pykraft.migration_tools.orchestrator.executor import Executor
from pykraft.migration_tools.orchestrator.node_properties import Mode, controller_addresses
from pykraft.migration_tools.orchestrator.runner import Approver, Reporter, Runner, RunResult, approve_all
from pykraft.migration_tools.orchestrator.state import not_registered
from pykraft.migration_tools.orchestrator.steps import GOALS
from pykraft.migration_tools.status import StatusFacts
from pykraft.migration_tools.status_facts import LeadersLog
from pykraft.migration_tools.tasks import background_tasks
from pykraft.testing.errors import ControllerError, WaitTimeoutError
from pykraft.testing.migration.nodes import LocalNodes
from pykraft.testing.migration.simulated_nodes import SimulatedNodes
from pykraft.testing.zookeeper_access import connected
from pykraft.zookeeper.port import ZooKeeperPort

T = TypeVar("T")
WATCH_INTERVAL_S: Final = 0.1


class _LocalCluster(PlannedCluster):
    """A cluster without a preflight, which would validate only the settings that make it local."""

    is_compared = False

    async def _preflight(self, port: ZooKeeperPort, status: StatusFacts | None) -> tuple[list[str], list[str]]:
        return [], []

    async def _recheck(self, status: StatusFacts | None) -> tuple[list[str], list[str]]:
        return [], []

    async def review(self, occasion: Occasion) -> list[Finding]:
        return await super().review(occasion) if self.is_compared else []


class Stages:
    """The changes of mode of `nodes`, for any thread that runs no trio. `accept` is that of a plan.

    The cluster's behaviour is compared between the restarts only if it `is_compared`, by default with requests to the
    brokers, or else with `observe`.
    """

    def __init__(
        self,
        nodes: LocalNodes,
        *,
        accept: Sequence[str] = (),
        poll_interval_s: float | None = None,
        is_compared: bool = False,
        observe: Callable[[Target], Awaitable[Observation]] | None = None,
    ) -> None:
        self.nodes = nodes
        self._accept, self._poll_interval_s = tuple(accept), poll_interval_s
        self._is_compared, self._observe = is_compared, observe

    def run(
        self,
        goal: str,
        reporter: Reporter,
        timeout_s: float,
        accept: Sequence[str] = (),
        approver: Approver = approve_all,
    ) -> RunResult:
        """Bring the cluster to a key of GOALS, each step within `timeout_s`, with further ids to `accept`. Raises the
        error of a node that fails after its restart."""

        async def run(cluster: PlannedCluster) -> RunResult:
            runner = Runner(
                cluster, Executor(cluster), GOALS[goal], reporter=reporter, approver=approver, timeout_s=timeout_s,
                poll_interval_s=self._poll_interval_s,
            )  # fmt: skip
            async with background_tasks() as nursery:
                nursery.start_soon(self._watch_restarted)
                return await runner.run()

        return self._with_cluster(run, accept)

    def restart(self, node_id: int, mode: Mode, *, is_new: bool = False) -> None:
        """Give one node its file for `mode` and restart it, without checks and without waiting for it. A controller
        that `is_new` is formatted first. Raises SettingsError."""

        async def restart(cluster: PlannedCluster) -> None:
            await cluster.nodes[node_id].change(cluster.text_for(node_id, mode), mode, is_new=is_new)

        self._with_cluster(restart)

    def wait_registered(self, node_id: int, timeout_s: float) -> None:
        """Wait until a node has started and is registered in the mode of its file. Raises WaitTimeoutError, or the
        error of the node."""
        self.nodes.group(node_id).wait_started(node_id, timeout_s)

        async def problem(cluster: PlannedCluster) -> str | None:
            self.nodes.group(node_id).check(node_id)
            state = await cluster.poll(forward=False, acquire_lock=False)
            return not_registered(state, next(each for each in state.nodes if each.node_id == node_id))

        async def wait(cluster: PlannedCluster) -> str | None:
            cluster.following = None
            return await async_poll(
                partial(problem, cluster), timeout_s, until=lambda found: found is None, interval_s=WATCH_INTERVAL_S
            )

        if (reason := self._with_cluster(wait)) is not None:
            raise WaitTimeoutError(f"after {timeout_s:g} s, {reason}")

    def missing(self, settle_s: float) -> list[ZkOperation]:
        """Return the writes that ZooKeeper still lacks after `settle_s`. Raises ControllerError, ZooKeeperError."""

        async def missing(cluster: PlannedCluster) -> list[ZkOperation]:
            port, controller = await cluster.connected(), cluster.controller
            leaders_log = LeadersLog(controller_addresses(controller), cluster.security)
            try:
                state = (await leaders_log.read())[1].zk_migration_state
            except NodeRequestError as error:
                raise ControllerError(f"there is no metadata log to compare ZooKeeper with: {error}") from error
            if state is ZkMigrationState.PRE_MIGRATION:
                raise ControllerError("the metadata has not been copied yet, so there is nothing to compare")
            return (await checks.missing_writes(port, leaders_log, controller, settle_s))[0]

        return self._with_cluster(missing)

    async def _watch_restarted(self) -> None:
        before = self.nodes.restarts.copy()
        while True:
            await trio.sleep(WATCH_INTERVAL_S)
            for node_id in self.nodes.restarts.copy() - before:
                self.nodes.group(node_id).check(node_id)

    def _with_cluster(self, use: Callable[[PlannedCluster], Awaitable[T]], accept: Sequence[str] = ()) -> T:
        nodes = self.nodes
        plan = msgspec.structs.replace(nodes.plan, accept=(*self._accept, *accept))
        connect = None if plan.zk_tls_config_file else partial(connected, nodes.zookeeper)
        cluster = _LocalCluster(plan, nodes.directory, connect, execute=nodes.execute)
        cluster.is_compared = self._is_compared
        if self._observe is not None:
            cluster.behaviour.observe = self._observe
        if isinstance(nodes, SimulatedNodes):
            cluster.following = nodes.replication.following_check()
        cluster.check_files()

        async def run() -> T:
            async with cluster.opened():
                return await use(cluster)

        return run_blocking(run)
