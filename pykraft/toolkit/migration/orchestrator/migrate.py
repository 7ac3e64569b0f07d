"""Runs a planned migration or rollback, either in this process or through the agents on the nodes' hosts."""

import math
import secrets
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import trio

from pykraft.client.quorum import NodeRequestError
from pykraft.toolkit.migration.findings import Finding, blockers
from pykraft.toolkit.migration.orchestrator.agents import POLL_INTERVAL_S, AgentsCluster, upgrade_demand
from pykraft.toolkit.migration.orchestrator.behaviour_check import Occasion
from pykraft.toolkit.migration.orchestrator.cluster import PlannedCluster
from pykraft.toolkit.migration.orchestrator.coordination.lock import read_state, update_state
from pykraft.toolkit.migration.orchestrator.coordination.znodes import SharedState
from pykraft.toolkit.migration.orchestrator.decisions.backlog import BacklogTrend
from pykraft.toolkit.migration.orchestrator.decisions.steps import (
    FINALIZED,
    GOALS,
    ROLLBACK,
    ROLLBACK_GOAL,
    Action,
    Phase,
    Step,
    awaited,
    changes_left,
    next_step,
    warnings,
)
from pykraft.toolkit.migration.orchestrator.decisions.waits import Wait
from pykraft.toolkit.migration.orchestrator.executor import Executor
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode, SettingsError
from pykraft.toolkit.migration.orchestrator.plans.plan import read_plan
from pykraft.toolkit.migration.orchestrator.progress import Progress, Reporter
from pykraft.toolkit.migration.orchestrator.runner import (
    NORMAL_RESTART_S,
    TIMEOUT_S,
    ApprovalRequest,
    ApprovalScope,
    Approver,
    Outcome,
    Runner,
    RunResult,
    describe_differences,
    dry_run,
)
from pykraft.toolkit.migration.tasks import background_tasks
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.port import ZooKeeperPort

LOOK_INTERVAL_S: Final = 15.0
"""The interval at which the CLI polls the cluster while agents do the work, to show what they are waiting for."""
REFUSED_BY_AGENTS: Final = (
    "the agents have refused the goal: check their output, and restart them if you have edited the plan"
)
_ABOUT_TO_STEP: Final = "the agents are about to take the next step"


def load_cluster(path: Path) -> PlannedCluster:
    """Load the cluster of a plan file. Raises FormatVersionError, PlanError, SecurityError, UserFileError."""
    plan = read_plan(path)
    return (AgentsCluster if plan.agents else PlannedCluster)(plan, path.parent)


async def load_files(cluster: PlannedCluster) -> None:
    """Fetch and check the nodes' files, unless agents have them. Raises CommandError, PlanError, SettingsError."""
    if not cluster.plan.agents:
        await cluster.fetch_files()
        cluster.check_files()


async def migrate(
    cluster: PlannedCluster,
    goal: str,
    *,
    reporter: Reporter,
    approver: Approver,
    scope: ApprovalScope = ApprovalScope.EACH,
    timeout_s: float = TIMEOUT_S,
) -> RunResult:
    """Bring an opened cluster to a `goal`, which is a key of GOALS. The other arguments are those of `Runner`.

    If the nodes have agents, one approval covers all changes, and the agents continue after this function returns.
    """
    phases = GOALS[goal]
    if not isinstance(cluster, AgentsCluster):
        runner = Runner(
            cluster, Executor(cluster), phases, reporter=reporter, approver=approver, scope=scope, timeout_s=timeout_s
        )
        return await runner.run()
    if demand := upgrade_demand(await cluster.present_reports()):
        reporter(f"{demand}. Then run this command again")
        if goal == ROLLBACK_GOAL:
            await _cancel_forward_goal(await cluster.connected(), reporter)
        return RunResult(Outcome.REFUSED)
    if scope is not ApprovalScope.NEVER or goal == FINALIZED:
        reporter(text := str(await dry_run(cluster, phases)))
        if not await approver(ApprovalRequest(text, goal == FINALIZED)):
            return RunResult(Outcome.NOT_APPROVED)
    async with background_tasks() as nursery:
        nursery.start_soon((progress := Progress(reporter)).tick)
        outcome = await _delegate(cluster, goal, progress, timeout_s)
    return RunResult(outcome)


async def _cancel_forward_goal(port: ZooKeeperPort, reporter: Reporter) -> None:
    """Keep the agents from migrating further after a refused rollback.

    A rollback that is under way goes on, because the cluster may have no controller in the middle of it.
    """
    state = await read_state(port)
    if state.goal not in ("", state.reached, ROLLBACK_GOAL):
        await update_state(port, goal=ROLLBACK_GOAL, reached=ROLLBACK_GOAL, request=secrets.token_hex(8))
        reporter(f"the agents no longer work towards {state.goal}")


async def _delegate(cluster: AgentsCluster, goal: str, progress: Progress, timeout_s: float) -> Outcome:
    """Give the agents a goal, and wait until they have reached it. Retrying a failed change is no progress."""
    port, phases = await cluster.connected(), GOALS[goal]
    progress.phase = phases[0].name
    await update_state(port, goal=goal, reached="", request=secrets.token_hex(8))
    changed_s, since_s, looked_s = None, trio.current_time(), -math.inf
    errors: Sequence[str] = ()
    is_urgent = False
    trend = BacklogTrend(timeout_s)
    failing: tuple[int, Mode] | None = None
    while trio.current_time() - since_s < timeout_s:
        state = await read_state(port)
        if state.reached == goal:
            polled = await cluster.poll(forward=goal != ROLLBACK_GOAL, acquire_lock=False)
            step = next_step(polled, phases)
            if step.action is Action.REFUSE or changes_left(polled, phases):  # The agents record a refusal as reached.
                progress.report("\n".join(cluster.step_failures() or step.reasons) or REFUSED_BY_AGENTS)
                return Outcome.REFUSED
            progress.warn(warnings(polled, phases))
            return Outcome.REACHED
        is_retry = failing is not None and failing == (state.node_id, state.mode)
        is_news = state.changed_s != changed_s and not is_retry
        if is_news:
            changed_s, since_s, failing = state.changed_s, trio.current_time(), None
            trend = BacklogTrend(timeout_s)
            progress.begin()
        if is_news or is_urgent or trio.current_time() - looked_s >= LOOK_INTERVAL_S:
            step, looked_s = await _look(cluster, phases, progress), trio.current_time()
            step, is_urgent = trend.advised(step, looked_s), step.is_urgent
            if failing is None and state.node_id is not None and cluster.failures():
                failing, since_s = (state.node_id, state.mode), looked_s
            if step.wait_s > timeout_s:
                progress.report(f"{step.reasons[0]}: the agents finalize after that, unless you set another goal")
                return Outcome.TIMED_OUT
            is_late = looked_s - since_s >= NORMAL_RESTART_S
            is_held = is_late and state.node_id is None and phases is not ROLLBACK
            if is_held and step.action in (Action.CHANGE, Action.DONE) and (changed := await _differences(cluster)):
                progress.report(describe_differences(changed))
                return Outcome.DIFFERS
            progress.wait(_reasons(cluster, state, step, is_late=is_late))
            errors = _reasons(cluster, state, step, is_late=True)
        await trio.sleep(POLL_INTERVAL_S)
    if not errors or errors == [_ABOUT_TO_STEP]:
        errors = ["this command sees no reason why the agents wait: check their output"]
    for error in errors:
        progress.report(f"ERROR: {error}")
    progress.report(f"the agents made no progress for {timeout_s:g} s: resolve each ERROR above. They keep trying")
    return Outcome.TIMED_OUT


async def _look(cluster: AgentsCluster, phases: Sequence[Phase], progress: Progress) -> Step:
    """Poll the cluster without the lock, update `progress`, and return the step that the agents should take next."""
    try:
        state = await cluster.poll(forward=phases is not ROLLBACK, acquire_lock=False)
    except (NodeRequestError, SettingsError, ZooKeeperError) as error:
        return Step(Action.WAIT, progress.phase, reasons=(Wait.ERROR(error=error),))
    step, left = next_step(state, phases), len(changes_left(state, phases))
    progress.warn(warnings(state, phases))
    progress.total = max(progress.total, left)
    # A further restart stays among the changes that are left until its broker is back.
    progress.number = max(progress.number, progress.total - left + (step.node is not None))
    progress.phase = step.phase
    return step


async def _differences(cluster: AgentsCluster) -> list[Finding]:
    """Return the blocking differences from the cluster's baseline, or none if this host cannot query the cluster."""
    try:
        return blockers(await cluster.review(Occasion.DRY_RUN))
    except NodeRequestError, ZooKeeperError:
        return []


def _reasons(cluster: AgentsCluster, shared: SharedState, step: Step, *, is_late: bool) -> Sequence[str]:
    """Return what the agents are doing or waiting for. If that `is_late`, the reasons come with their advice."""
    if shared.node_id is not None:
        changing = f"the agent of node {shared.node_id} is changing it to {shared.mode.label} mode"
        return cluster.failures() or [*(step.reasons if is_late else ()), changing]
    if step.no_effect is not None and step.node is not None:
        return [step.no_effect if is_late else awaited(step.node)]
    return (step.all_reasons if is_late else step.reasons) or cluster.step_failures() or [_ABOUT_TO_STEP]
