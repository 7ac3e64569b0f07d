"""A migration without a central machine: one agent runs on each node's host, and all follow one goal in ZooKeeper.

An agent reports the state of its node and applies the changes that the orchestrator records for that node. The agent
that holds the lock is the orchestrator.
"""

import math
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

import trio
from msgspec import UNSET
from msgspec.structs import replace

from pykraft.client.quorum import NodeRequestError
from pykraft.common.polling import async_poll
from pykraft.common.wording import some
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.properties import Properties
from pykraft.config.providers import PROVIDERS
from pykraft.errors import PykraftError
from pykraft.toolkit.migration.orchestrator.actions.managed_node import ChangeError, CommandError, ManagedNode
from pykraft.toolkit.migration.orchestrator.actions.zookeeper_handback import LostChangesError
from pykraft.toolkit.migration.orchestrator.cluster import INTERRUPTED_HANDBACK, PlannedCluster
from pykraft.toolkit.migration.orchestrator.coordination import znodes
from pykraft.toolkit.migration.orchestrator.coordination.lock import (
    DeniedError,
    explaining_denial,
    read_state,
    update_state,
)
from pykraft.toolkit.migration.orchestrator.coordination.tightening import due_acls, tighten
from pykraft.toolkit.migration.orchestrator.coordination.znodes import (
    REPORTS,
    REVISION,
    AgentReport,
    SharedState,
    report_path,
)
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState, NodeState
from pykraft.toolkit.migration.orchestrator.decisions.steps import GOALS, Action, Step, next_step
from pykraft.toolkit.migration.orchestrator.decisions.waits import Wait
from pykraft.toolkit.migration.orchestrator.executor import Executor
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode, NodeProperties, SettingsError
from pykraft.toolkit.migration.orchestrator.progress import Reporter
from pykraft.toolkit.migration.orchestrator.runner import Outcome, Runner, approve_all
from pykraft.toolkit.migration.settings.setting_readers import SECRET
from pykraft.toolkit.migration.tasks import background_tasks
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.ops import ensure_paths, get_data, get_data_many, require_applied
from pykraft.zookeeper.port import ANY_VERSION, Create, DataResult, Delete, Op, ZooKeeperPort

POLL_INTERVAL_S: Final = 1.0
RETRY_S: Final = 60.0
"""The pause after a failed command, in which an operator may fix the cause."""
PUBLISH_TIMEOUT_S: Final = 60.0
STALE_REQUEST: Final = "the agent was away when the change was requested, so the health checks have to be repeated"


class Agent:
    """Reports the state of one node and applies its changes."""

    def __init__(
        self,
        node: ManagedNode,
        zookeeper: str,
        reporter: Reporter = lambda _: None,
        step_failure: Callable[[], str] = str,
    ) -> None:
        """Create the agent of `node`. `zookeeper` is the zookeeper.connect to put into the node's settings.

        `step_failure` returns the error of the last step that this process has tried as the orchestrator, if any.
        """
        self._node, self._zookeeper, self._reporter = node, zookeeper, reporter
        self._step_failure = step_failure
        self._failure: str | None = None
        self._tried_s = 0.0
        self._has_reported = False
        self._connections = -1

    async def serve(self, port: ZooKeeperPort) -> None:
        """Run until cancelled, also while ZooKeeper is down or no command can be started. Raises FormatVersionError."""
        problem = ""
        while True:
            try:
                with suppress(ZooKeeperError), explaining_denial():
                    await self._serve_once(port)
                problem = ""
            except (OSError, DeniedError) as error:
                if str(error) != problem:
                    self._reporter(f"{self._node} cannot be checked: {error}")
                problem = str(error)
            await trio.sleep(POLL_INTERVAL_S)

    async def _serve_once(self, port: ZooKeeperPort) -> None:
        settings, runs = self._node.settings(), await self._node.runs()
        path = report_path(self._node.node_id)
        state, znode = await read_state(port), await get_data(port, path)
        if znode is not None:
            znodes.decode(path, znode.data, AgentReport)  # Rejects a newer format before anything is changed.
        is_requested = state.node_id == self._node.node_id and state.changed_s != self._tried_s
        was_away, self._connections = (
            self._connections != port.session.status.connections,
            port.session.status.connections,
        )
        if is_requested and (settings.is_due or state.is_repeat or settings.mode(runs=runs) is not state.mode):
            self._tried_s = state.changed_s
            self._failure = STALE_REQUEST if was_away and runs else await self._change(settings, state)
            settings, runs, znode = self._node.settings(), await self._node.runs(), await get_data(port, path)
        step_failure = self._step_failure() or UNSET
        report = AgentReport(settings.without_secrets(), runs, self._failure, self._tried_s, REVISION, step_failure)
        if await due_acls(port) is not None:
            report = replace(report, may_write_protected=True)
        content = znodes.encode(report)
        if self._has_reported and znode is not None and znode.data == content:
            return
        # Recreated, not updated: the existing znode may belong to the session of a killed agent and expire with it.
        await ensure_paths(port, [REPORTS])
        ops: list[Op] = [] if znode is None else [Delete(path, ANY_VERSION)]
        ops.append(Create(path, content, ephemeral=True))
        require_applied("reporting", ops, await port.multi(ops))
        self._has_reported = True

    async def _change(self, settings: NodeProperties, state: SharedState) -> str | None:
        try:
            text = settings.text_for(state.mode, state.controller, self._zookeeper)
            await self._node.change(text, state.mode, is_new=state.is_new and not settings.is_due)
        except CommandError as error:
            self._reporter(str(error))
            return error.summary
        except (PykraftError, OSError) as error:  # If the agent exited, the orchestrator would wait.
            return str(error)
        return None


def upgrade_demand(reports: Mapping[int, AgentReport]) -> str | None:
    """Return a message that names the outdated agents, if there are any.

    They could give a node a wrong file, or lead a rollback that loses the last changes.
    """
    if outdated := [node_id for node_id, report in reports.items() if report.revision < REVISION]:
        return f"the agent of node {some(outdated)} is too old: upgrade pykraft there, and restart the agent"
    return None


class AgentsCluster(PlannedCluster):
    """A cluster whose nodes are managed by pykraft agents on their hosts, which report through ZooKeeper.

    If this process is an agent, `own` is the node that it manages.
    """

    own: ManagedNode | None = None
    step_failure = ""
    """The error of the last step that this process has tried as the orchestrator, or an empty string."""
    proof_failure = ""
    """Why this process, as the orchestrator, lacks a proof that the brokers follow. No other process can see that."""
    _last_reports: Mapping[int, AgentReport] = frozendict()

    async def poll(self, *, forward: bool, acquire_lock: bool = True) -> ClusterState:
        """Read the cluster's state, and forget this process's failed step if another process is the orchestrator."""
        state = await super().poll(forward=forward, acquire_lock=acquire_lock)
        if state.lock_owner is not None:
            self.step_failure = self.proof_failure = ""
        elif self.own is not None and (phases := GOALS.get(self.lock.state.goal)) is not None:
            step = next_step(state, phases)
            failed = tuple(each for each in step.reasons if each.kind in (Wait.UNPROVEN, Wait.NOT_FOLLOWING))
            if failed or not step.doubted:  # A failure stands while the proof is repeated.
                self.proof_failure = "\n".join(Step(Action.WAIT, step.phase, reasons=failed).all_reasons)
        if state.may_restart_quorum and not acquire_lock:  # Only the leading agent knows whether it has read the log.
            warnings = [each for each in state.warnings if each != INTERRUPTED_HANDBACK]
            return replace(state, warnings=warnings, is_log_unread=False, may_restart_quorum=False)
        return state

    async def _poll_nodes(self) -> dict[int, bool]:
        reports = self._last_reports = await self.reports()
        self.settings = {node_id: report.settings for node_id, report in reports.items()}
        return {node_id: report.runs for node_id, report in reports.items()}

    async def reports(self) -> dict[int, AgentReport]:
        """Read the report of every agent. Raises NodeRequestError if a node has no agent, or an outdated one."""
        reports = await self.present_reports()
        if demand := upgrade_demand(reports):
            raise NodeRequestError(demand)
        if missing := [node_id for node_id in self.nodes if node_id not in reports]:
            raise NodeRequestError(f"node {missing[0]} has no agent: start `pykraft migration agent` on its host")
        return reports

    async def present_reports(self) -> dict[int, AgentReport]:
        """Read the reports of the agents that run, by node id."""
        found = await get_data_many(await self.connected(), [report_path(node_id) for node_id in self.nodes])
        return {
            node_id: znodes.decode(report_path(node_id), result.data, AgentReport)
            for node_id, result in zip(self.nodes, found, strict=True)
            if isinstance(result, DataResult)
        }

    @property
    def controller(self) -> KafkaConfig:
        """A controller's config, with password.encoder.secret taken from the local node.

        The agents' reports omit secrets, and all nodes share this one. It stays hidden if the local node lacks it.
        """
        own = Properties() if self.own is None else Properties(self.own.settings().text)
        needed = {key: own[key] for key in own if key == SECRET or key.startswith(PROVIDERS)}
        return super().controller | KafkaConfig.of(needed)

    @property
    def _copying_controller(self) -> None:
        """Always None: the controller's full config is unknown, because the agents' reports omit secrets."""

    def failures(self) -> list[str]:
        """Return the error, if any, that the agent of the node being restarted or stopped reported at the last poll."""
        return [
            f"node {node_id}: {report.failure}"
            for node_id, report in self._last_reports.items()
            if report.failure is not None and node_id == self.lock.state.node_id
        ]

    def step_failures(self) -> list[str]:
        """Return the error, if any, that the leading agent reported for its last step at the last poll."""
        return [
            f"the agent of node {node_id} leads, and its last step failed: {report.step_failure}"
            for node_id, report in self._last_reports.items()
            if report.step_failure
        ]


class AgentsExecutor(Executor):
    """Changes a node by writing a request to ZooKeeper, which the agent on that node's host reads and applies."""

    _cluster: AgentsCluster

    async def execute(self, step: Step) -> None:
        """Execute a step, and keep its error for the report that the operator's command reads."""
        try:
            await super().execute(step)
        except PykraftError as error:
            self._cluster.step_failure = str(error)
            raise
        self._cluster.step_failure = ""

    async def _change(self, step: Step, node: NodeState) -> None:
        """Wait until the node's agent has applied the change.

        Raises ChangeError if the agent reports a failure, or NodeRequestError if it declines the request as stale.
        """
        while True:
            try:
                report = (await self._cluster.reports())[node.node_id]
            except NodeRequestError:  # A restarted agent resumes the change.
                await trio.sleep(POLL_INTERVAL_S)
                continue
            has_tried = report.tried_s == self._cluster.lock.state.changed_s
            if has_tried and report.failure is not None:
                raise (NodeRequestError if report.failure == STALE_REQUEST else ChangeError)(
                    f"{node}: {report.failure}"
                )
            is_stopped = has_tried and node.kind is Kind.CONTROLLER and step.mode is Mode.ZOOKEEPER
            is_changed = not report.settings.is_due and report.settings.mode(runs=report.runs) is step.mode
            if is_stopped or (is_changed and (has_tried or not step.is_repeat)):
                return
            await trio.sleep(POLL_INTERVAL_S)

    async def clean_up(self) -> None:
        """Delete the behaviour baseline after a rollback, but keep the znodes from which the agents read their goal."""
        with suppress(ZooKeeperError):  # The next migration replaces it.
            await self._cluster.behaviour.forget(await self._cluster.connected())


async def run_agent(cluster: AgentsCluster, own: ManagedNode, reporter: Reporter) -> None:
    """Serve as the agent of the node `own` until cancelled, and orchestrate whenever the lock is free.

    Opens the `cluster`. Raises FormatVersionError, PlanError, and ZooKeeperError if the first connection fails.
    """
    own.settings()  # A missing file is reported before ZooKeeper is contacted.
    cluster.own = own
    executor = AgentsExecutor(cluster)
    async with cluster.opened(), background_tasks() as nursery:
        port = await cluster.connected()
        agent = Agent(own, cluster.plan.zookeeper, reporter, lambda: cluster.step_failure or cluster.proof_failure)
        nursery.start_soon(agent.serve, port)
        while True:
            try:
                await tighten(port, cluster.nodes)
                await _follow_goal(cluster, executor, port, reporter)
            except ZooKeeperError as error:
                reporter(str(error))
            await trio.sleep(POLL_INTERVAL_S)


async def _follow_goal(
    cluster: AgentsCluster, executor: AgentsExecutor, port: ZooKeeperPort, reporter: Reporter
) -> None:
    """Run the migration towards the target stage stored in ZooKeeper, until it is reached or the target changes."""
    state = await read_state(port)
    if state.goal in ("", state.reached):
        return
    result, lost, cluster.step_failure = None, "", ""
    async with background_tasks() as nursery:
        nursery.start_soon(_cancel_when_changed, port, state, nursery.cancel_scope)
        # The operator approved the changes when setting the goal.
        runner = Runner(
            cluster,
            executor,
            GOALS[state.goal],
            reporter=reporter,
            approver=approve_all,
            timeout_s=math.inf,
            may_stand_by=True,
        )
        try:
            result = await runner.run()
            if result.outcome is Outcome.DIFFERS:
                result = None
                reporter(f"comparing again in {RETRY_S:g} s; restart the agents if you change `accept` in their plans")
                await trio.sleep(RETRY_S)
        except LostChangesError as error:  # A retry would go on, and the operator's command would report a success.
            reporter(lost := str(error))
            await _until_published(cluster, lost)
        except (ChangeError, SettingsError) as error:
            reporter(f"{error}; retrying in {RETRY_S:g} s")
            await trio.sleep(RETRY_S)
    cluster.step_failure, cluster.proof_failure = lost, ""
    if result is not None or lost:  # A refused rollback ends the goal too.
        await update_state(port, reached=state.goal)


async def _until_published(cluster: AgentsCluster, failure: str) -> None:
    """Wait until this agent's report has the failure of its step, where the operator's command finds it."""

    async def is_published() -> bool:
        with suppress(ZooKeeperError):
            return any(report.step_failure == failure for report in (await cluster.present_reports()).values())
        return False

    await async_poll(is_published, PUBLISH_TIMEOUT_S)


async def _cancel_when_changed(port: ZooKeeperPort, followed: SharedState, scope: trio.CancelScope) -> None:
    """Cancel `scope` once the migration goal in ZooKeeper is reached, replaced, or requested again by an operator."""
    while not scope.cancel_called:
        await trio.sleep(POLL_INTERVAL_S)
        with suppress(ZooKeeperError):
            state = await read_state(port)
            if (state.goal, state.request) != (followed.goal, followed.request) or state.reached == state.goal:
                scope.cancel()
