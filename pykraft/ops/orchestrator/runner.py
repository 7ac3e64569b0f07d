"""The orchestrator's main loop: polls the cluster, asks for approval, and executes one step after the other."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple, TypeAlias

import trio

from pykraft.client.quorum import NodeRequestError
from pykraft.errors import is_expected
from pykraft.formats import FormatVersionError
from pykraft.ops.orchestrator.cluster import NodeChange, PlannedCluster
from pykraft.ops.orchestrator.managed_node import CommandError
from pykraft.ops.orchestrator.steps import FINALIZED, ROLLBACK, STALLED_S, Action, Phase, Step, next_step
from pykraft.zookeeper.errors import ZooKeeperError

POLL_INTERVAL_S: Final = 1.0
TIMEOUT_S: Final = 1800.0
NOTIFY_AFTER_S: Final = 300.0
"""A longer wait triggers the plan's `notify` command: a broker restarts and rejoins the ISRs in less time."""
REMEDIES_MAX: Final = 3
"""If this many remedies have not helped, the stall has another cause."""


class ApprovalScope(StrEnum):
    """When the approver is asked: before each node, before each stage, or never. Finalizing always needs approval."""

    EACH = "each"
    STAGE = "stage"
    NEVER = "never"


class ApprovalRequest(NamedTuple):
    """The description of the next change, which the reporter has received too, and whether the change finalizes."""

    text: str
    is_irreversible: bool


Reporter: TypeAlias = Callable[[str], None]
"""Receives progress messages."""
Approver: TypeAlias = Callable[[ApprovalRequest], Awaitable[bool]]
"""Returns whether the change may be made."""


async def approve_all(_request: ApprovalRequest) -> bool:
    """Approve every change, finalizing included. The runner does not send `notify` messages for this approver."""
    return True


class Outcome(StrEnum):
    """How a run ended. REFUSED means that a finalized migration cannot be rolled back."""

    REACHED = "reached"
    TIMED_OUT = "timed-out"
    NOT_APPROVED = "not-approved"
    REFUSED = "refused"


@dataclass
class PhaseTotals:
    """The number of node restarts in a phase, and its duration."""

    restarts: int = 0
    seconds: float = 0.0


@dataclass(frozen=True)
class RunResult:
    """The outcome of a run, and the totals by phase name. There are no totals if agents made the changes."""

    outcome: Outcome
    phases: Mapping[str, PhaseTotals] = field(default_factory=dict)

    @property
    def reached(self) -> bool:
        return self.outcome is Outcome.REACHED


class DryRun(NamedTuple):
    """The changes that a run would make, and the reasons why its next step would wait."""

    changes: Sequence[NodeChange]
    waiting_for: Sequence[str]

    def __str__(self) -> str:
        return "\n".join([*map(str, self.changes), *(f"waiting: {reason}" for reason in self.waiting_for)])


async def dry_run(cluster: PlannedCluster, phases: Sequence[Phase]) -> DryRun:
    """Return what a run through `phases` would do. Changes nothing and takes no lock."""
    state = await cluster.poll(forward=phases is not ROLLBACK, acquire_lock=False)
    return DryRun(cluster.changes(state, phases), next_step(state, phases).reasons)


class Runner:
    """One run through `phases`. Every step is decided from a new poll of the cluster, so a later run can resume."""

    def __init__(
        self,
        cluster: PlannedCluster,
        phases: Sequence[Phase],
        *,
        reporter: Reporter,
        approver: Approver,
        scope: ApprovalScope = ApprovalScope.EACH,
        timeout_s: float = TIMEOUT_S,
    ) -> None:
        """The `cluster` must be opened. It has `timeout_s` to become ready for each step."""
        self._cluster, self._phases, self._timeout_s = cluster, phases, timeout_s
        self._reporter, self._approver, self._scope = reporter, approver, scope
        self._approved: set[tuple[str, int | None]] = set()
        self._reported = self._notified = ""
        self._stalled_since_s = math.inf
        self._remedies = 0
        self._phase = phases[0].name
        self._totals = {phase.name: PhaseTotals() for phase in phases}

    async def run(self) -> RunResult:
        """Run to the end of the last phase. Raises CommandError, FormatVersionError, SettingsError."""
        return RunResult(await self._loop(), self._totals)

    async def _loop(self) -> Outcome:
        totals, counted_s = self._totals[self._phase], trio.current_time()
        progress_s, ready_s = counted_s, None
        while True:
            begun_s = trio.current_time()
            step, now_s = self._or_remedy(await self._next(), begun_s), trio.current_time()
            totals = self._totals.get(step.phase, totals)
            totals.seconds += now_s - counted_s
            counted_s = now_s
            pause_s = max(POLL_INTERVAL_S, now_s - begun_s)  # A large cluster is polled at most half of the time.
            if step.action is Action.REFUSE:
                self._report("\n".join(step.reasons))
                return Outcome.REFUSED
            if step.action is Action.WAIT:
                ready_s = None
                self._report(text := self._describe(step))
                if now_s - progress_s >= min(NOTIFY_AFTER_S, self._timeout_s):
                    await self._notify(text)
                if now_s - progress_s >= self._timeout_s:
                    self._reporter(f"timed out after {self._timeout_s:g} s: fix the cause, then run again to resume")
                    return Outcome.TIMED_OUT
                await trio.sleep(pause_s)
                continue
            ready_s = now_s if ready_s is None else ready_s
            if not step.is_urgent and now_s - ready_s < self._cluster.plan.settle_s:
                await trio.sleep(pause_s)  # Registrations and ISRs may still be those from before the last restart.
            elif step.action is Action.DONE:
                if self._phases is ROLLBACK:
                    await self._cluster.clean_up()
                return Outcome.REACHED
            elif self._needs_approval(step):
                if not await self._get_approval(step):
                    return Outcome.NOT_APPROVED
                progress_s = trio.current_time()  # The approval may have taken a long time: poll again.
            else:
                self._report(self._describe(step))
                totals.restarts += step.action is Action.CHANGE
                self._notified = ""
                await self._execute(step)
                progress_s, ready_s = trio.current_time(), None

    async def _next(self) -> Step:
        """Return the next step. An expected error, such as an unreachable node, may pass, so it becomes a WAIT."""
        try:
            state = await self._cluster.poll(forward=self._phases is not ROLLBACK)
            step = next_step(state, self._phases)
            if step.action is Action.CHANGE and not step.is_urgent:
                self._cluster.changes(state, self._phases)  # Raises now if a later change is impossible.
            self._phase = step.phase
            return step
        except Exception as error:
            if not is_expected(error) or isinstance(error, FormatVersionError):
                raise
            return Step(Action.WAIT, self._phase, reasons=(str(error),))

    def _or_remedy(self, step: Step, now_s: float) -> Step:
        """Return the step, or its remedy once the step has waited for STALLED_S."""
        if step.remedy is None or self._remedies == REMEDIES_MAX:
            self._stalled_since_s = math.inf
            return step
        self._stalled_since_s = min(self._stalled_since_s, now_s)
        return Step(step.remedy, step.phase) if now_s - self._stalled_since_s >= STALLED_S else step

    async def _execute(self, step: Step) -> None:
        """Execute a step. If ZooKeeper or the quorum fails meanwhile, the next poll shows how far the step got."""
        if self._stalled_since_s < math.inf:
            self._stalled_since_s, self._remedies = math.inf, self._remedies + 1
        try:
            await self._cluster.execute(step)
        except (NodeRequestError, ZooKeeperError) as error:
            self._report(self._describe(Step(Action.WAIT, step.phase, reasons=(str(error),))))

    def _report(self, text: str) -> None:
        if text != self._reported:
            self._reported = text
            self._reporter(text)

    async def _notify(self, text: str) -> None:
        """Send a text once with the plan's `notify` command. A failure does not stop the migration."""
        if text == self._notified:
            return
        self._notified = text
        try:
            await self._cluster.notify(text)
        except CommandError as error:
            self._reporter(f"the notification failed: {error}")

    def _describe(self, step: Step) -> str:
        if step.action is Action.WAIT:
            return "\n    ".join([f"{step.phase}: waiting", *step.reasons])
        if step.action is Action.ELECT:
            return f"{step.phase}: trigger a controller election, as the active controller does not begin the copy"
        if step.node is None:
            return f"{step.phase}: delete /controller and /migration, so that a broker becomes the controller"
        return str(
            NodeChange(step.phase, step.node, step.mode, self._cluster.differences(step.node.node_id, step.mode))
        )

    def _approval_key(self, step: Step) -> tuple[str, int | None]:
        """Return what one approval covers: a whole phase, or one node in a phase."""
        if self._scope is not ApprovalScope.EACH or step.phase == FINALIZED or step.node is None:
            return step.phase, None
        return step.phase, step.node.node_id

    def _needs_approval(self, step: Step) -> bool:
        if step.is_urgent or self._approver is approve_all or self._approval_key(step) in self._approved:
            return False
        return self._scope is not ApprovalScope.NEVER or step.phase == FINALIZED

    async def _get_approval(self, step: Step) -> bool:
        self._report(text := self._describe(step))
        await self._notify(f"{text}\nWaiting for your approval.")
        if not await self._approver(ApprovalRequest(text, step.phase == FINALIZED)):
            self._reporter("not approved: this change was not made")
            return False
        self._approved.add(self._approval_key(step))
        return True
