"""Brings the cluster of a plan to a goal, in this process or through the agents of its nodes."""

from __future__ import annotations

from pathlib import Path

import trio

from pykraft.ops.orchestrator.agents import POLL_INTERVAL_S, AgentsCluster
from pykraft.ops.orchestrator.cluster import PlannedCluster
from pykraft.ops.orchestrator.lock import read_state, update_state
from pykraft.ops.orchestrator.plan import read_plan
from pykraft.ops.orchestrator.runner import (
    TIMEOUT_S,
    ApprovalRequest,
    ApprovalScope,
    Approver,
    Outcome,
    Reporter,
    Runner,
    RunResult,
    dry_run,
)
from pykraft.ops.orchestrator.steps import FINALIZED, GOALS, ROLLBACK_GOAL, Action, next_step


def load_cluster(path: Path) -> PlannedCluster:
    """Load the cluster of a plan file. Raises FormatVersionError, OSError, PlanError, SecurityError, SettingsError."""
    plan = read_plan(path)
    if plan.agents:
        return AgentsCluster(plan, path.parent)
    cluster = PlannedCluster(plan, path.parent)
    cluster.check_files()
    return cluster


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
        runner = Runner(cluster, phases, reporter=reporter, approver=approver, scope=scope, timeout_s=timeout_s)
        return await runner.run()
    if scope is not ApprovalScope.NEVER or goal == FINALIZED:
        reporter(text := str(await dry_run(cluster, phases)))
        if not await approver(ApprovalRequest(text, goal == FINALIZED)):
            return RunResult(Outcome.NOT_APPROVED)
    return RunResult(await _delegate(cluster, goal, reporter, timeout_s))


async def _delegate(cluster: AgentsCluster, goal: str, reporter: Reporter, timeout_s: float) -> Outcome:
    """Give the agents a goal and wait until they have reached it."""
    port = await cluster.connected()
    await update_state(port, goal=goal, reached="")
    seen, since_s = None, trio.current_time()
    while trio.current_time() - since_s < timeout_s:
        state = await read_state(port)
        if state.reached == goal:
            step = next_step(await cluster.poll(forward=goal != ROLLBACK_GOAL, acquire_lock=False), GOALS[goal])
            if step.action is Action.REFUSE:  # The agents record a refused rollback as reached.
                reporter("\n".join(step.reasons))
                return Outcome.REFUSED
            return Outcome.REACHED
        if state != seen:
            seen, since_s = state, trio.current_time()
            if state.node_id is not None:
                reporter(f"node {state.node_id} is changing to {state.mode.label} mode")
        await trio.sleep(POLL_INTERVAL_S)
    reporter(f"the agents made no progress for {timeout_s:g} s: check their output. They keep trying")
    return Outcome.TIMED_OUT
