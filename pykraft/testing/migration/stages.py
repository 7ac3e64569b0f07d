"""Takes local nodes through the stages of a migration, with the orchestrator of `pykraft migration run`."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final

import msgspec
import trio

from pykraft.client.quorum import NodeRequestError
from pykraft.common.blocking import run_blocking
from pykraft.common.polling import async_poll
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration.operations import ZkOperation
from pykraft.testing.errors import ControllerError, WaitTimeoutError
from pykraft.testing.migration.advice import reason_for_test
from pykraft.testing.migration.local_cluster import LocalCluster
from pykraft.testing.migration.nodes import LocalNodes
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.orchestrator.cluster import PlannedCluster
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState, NodeState, not_registered
from pykraft.toolkit.migration.orchestrator.decisions.steps import GOALS
from pykraft.toolkit.migration.orchestrator.executor import Executor
from pykraft.toolkit.migration.orchestrator.observation import checks
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode, controller_addresses
from pykraft.toolkit.migration.orchestrator.progress import Reporter
from pykraft.toolkit.migration.orchestrator.runner import Approver, Runner, RunResult, approve_all
from pykraft.toolkit.migration.progress.status_facts import BROKER_TIMEOUT_S, status_facts
from pykraft.toolkit.migration.progress.zk_survey import registration_facts
from pykraft.toolkit.migration.tasks import background_tasks

WATCH_INTERVAL_S: Final = 0.1


class Stages:
    """Runs migration stages and restarts on `nodes`. The methods block, so call them outside trio.

    `accept` has the ids of findings to ignore, as in a migration plan. With `is_compared`, the cluster's behaviour is
    compared between restarts. `adapt` is called with each new `PlannedCluster`, and may change how it reads the
    cluster's state.
    """

    def __init__(
        self,
        nodes: LocalNodes,
        *,
        accept: Sequence[str] = (),
        poll_interval_s: float | None = None,
        is_compared: bool = False,
        adapt: Callable[[PlannedCluster], None] = lambda cluster: None,
    ) -> None:
        self.nodes = nodes
        self.watch: Callable[[], None] = lambda: None
        """Called every `WATCH_INTERVAL_S` during `run`, which ends with any error that it raises."""
        self._accept, self._poll_interval_s = tuple(accept), poll_interval_s
        self._is_compared, self._adapt = is_compared, adapt

    def run(
        self,
        goal: str,
        reporter: Reporter,
        timeout_s: float,
        accept: Sequence[str] = (),
        approver: Approver = approve_all,
        cluster_class: type[LocalCluster] = LocalCluster,
        *,
        is_settled: bool = False,
    ) -> RunResult:
        """Run the orchestrator until the cluster reaches `goal`, a key of GOALS, with `timeout_s` for each step.

        `accept` has further ids of findings to ignore. The default `cluster_class` has the checks of `pykraft migration
        run`. `is_settled` is passed to `Runner`. Raises the error of a node that fails after its restart.
        """

        async def run(cluster: PlannedCluster) -> RunResult:
            runner = Runner(
                cluster,
                Executor(cluster),
                GOALS[goal],
                reporter=reporter,
                approver=approver,
                timeout_s=timeout_s,
                poll_interval_s=self._poll_interval_s,
                is_settled=is_settled,
            )
            async with background_tasks() as nursery:
                nursery.start_soon(self._watch_restarted)
                return await runner.run()

        return self._with_cluster(run, accept, cluster_class)

    def restart(self, node_id: int, mode: Mode, *, is_new: bool = False) -> None:
        """Rewrite a node's server.properties for `mode` and restart the node, without health checks or waiting.

        With `is_new`, a controller's disk is formatted first. Raises SettingsError.
        """

        async def restart(cluster: PlannedCluster) -> None:
            await cluster.nodes[node_id].change(cluster.text_for(node_id, mode), mode, is_new=is_new)

        self._with_cluster(restart)

    def wait_registered(self, node_id: int, timeout_s: float) -> None:
        """Wait until a node has started and has registered in the mode that its server.properties configures.

        Only the registration is read, since a test may have broken other znodes. Raises WaitTimeoutError, or the error
        with which the node has failed.
        """
        self.nodes.group(node_id).wait_started(node_id, timeout_s)
        node = NodeState(node_id, self.nodes.kind(node_id), self.nodes.mode(node_id))

        async def problem(cluster: PlannedCluster, log: LeadersLog) -> str | None:
            self.nodes.group(node_id).check(node_id)
            try:
                state = ClusterState(nodes=[node], status=await status_facts(log, None))
            except NodeRequestError as error:
                state = ClusterState(nodes=[node], no_leader=str(error))
            if node.mode is not Mode.KRAFT:
                query_timeout_s = BROKER_TIMEOUT_S if node.mode is Mode.ZOOKEEPER else None
                zookeeper = await registration_facts(await cluster.connected(), node_id, query_timeout_s)
                state = msgspec.structs.replace(state, zookeeper=zookeeper)
            reason = not_registered(state, node)
            return None if reason is None else reason_for_test(reason)

        async def wait(cluster: PlannedCluster) -> str | None:
            read = partial(problem, cluster, LeadersLog(controller_addresses(cluster.controller), cluster.security))
            return await async_poll(read, timeout_s, until=lambda found: found is None, interval_s=WATCH_INTERVAL_S)

        if (reason := self._with_cluster(wait)) is not None:
            raise WaitTimeoutError(f"after {timeout_s:g} s, {reason}")

    def missing(self, settle_s: float) -> list[ZkOperation]:
        """Compare ZooKeeper with the metadata log, and return the writes that it still lacks after `settle_s`.

        Raises ControllerError, ZooKeeperError.
        """

        async def missing(cluster: PlannedCluster) -> list[ZkOperation]:
            port, controller = await cluster.connected(), cluster.controller
            leaders_log = LeadersLog(controller_addresses(controller), cluster.security)
            try:
                if (await leaders_log.image()).zk_migration_state is ZkMigrationState.PRE_MIGRATION:
                    raise ControllerError("the metadata has not been copied yet, so there is nothing to compare")
                return (await checks.missing_writes(port, leaders_log.image, controller, settle_s))[0]
            except NodeRequestError as error:
                raise ControllerError(f"there is no metadata log to compare ZooKeeper with: {error}") from error

        return self._with_cluster(missing)

    async def _watch_restarted(self) -> None:
        before = self.nodes.restarts.copy()
        while True:
            await trio.sleep(WATCH_INTERVAL_S)
            self.watch()
            for node_id in self.nodes.restarts.copy() - before:
                self.nodes.group(node_id).check(node_id)

    def _with_cluster[T](
        self,
        use: Callable[[PlannedCluster], Awaitable[T]],
        accept: Sequence[str] = (),
        cluster_class: type[LocalCluster] = LocalCluster,
    ) -> T:
        cluster = cluster_class(self.nodes, (*self._accept, *accept))
        cluster.is_compared = self._is_compared
        self._adapt(cluster)
        cluster.check_files()

        async def run() -> T:
            async with background_tasks() as nursery:
                nursery.start_soon(_abort_restarts_when_cancelled, cluster)
                async with cluster.opened():
                    return await use(cluster)

        return run_blocking(run)


async def _abort_restarts_when_cancelled(cluster: PlannedCluster) -> None:
    """Let Ctrl-C or a test's timeout end a running restart, which the orchestrator would finish on a real cluster."""
    try:
        await trio.sleep_forever()
    finally:
        for node in cluster.nodes.values():
            if node.changing is not None:
                node.changing.shield = False
