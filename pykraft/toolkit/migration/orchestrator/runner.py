"""The orchestrator's main loop: polls the cluster, asks for approval, and executes one step after the other."""

import math
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple

import msgspec
import trio

from pykraft.client.quorum import NodeRequestError
from pykraft.common.formats import FormatVersionError
from pykraft.errors import is_expected
from pykraft.toolkit.migration.findings import Finding, Severity, blockers
from pykraft.toolkit.migration.orchestrator.actions.managed_node import CommandError
from pykraft.toolkit.migration.orchestrator.actions.probe_topic import PREFIX as PROBE_PREFIX
from pykraft.toolkit.migration.orchestrator.behaviour_check import Occasion
from pykraft.toolkit.migration.orchestrator.cluster import PlannedCluster
from pykraft.toolkit.migration.orchestrator.decisions.backlog import BacklogTrend
from pykraft.toolkit.migration.orchestrator.decisions.node_change import NodeChange
from pykraft.toolkit.migration.orchestrator.decisions.steps import (
    DISCARD_LOG,
    FINALIZED,
    ROLLBACK,
    STALLED_S,
    URGENT_REMEDY_S,
    Action,
    Phase,
    Step,
    awaited,
    changes_left,
    file_problems_ahead,
    next_step,
    warnings,
)
from pykraft.toolkit.migration.orchestrator.decisions.waits import Wait, listed
from pykraft.toolkit.migration.orchestrator.executor import Executor
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode
from pykraft.toolkit.migration.orchestrator.progress import Progress, Reporter, as_warning
from pykraft.toolkit.migration.progress.slow_reads import reuse_s
from pykraft.toolkit.migration.tasks import background_tasks
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.znodes import ZnodeError

POLL_INTERVAL_S: Final = 1.0
REUSE_AFTER_S: Final = 10.0
"""How long a wait lasts before its polls begin to reuse the results of slow checks."""
TIMEOUT_S: Final = 1800.0
NOTIFY_AFTER_S: Final = 300.0
"""The plan's `notify` command runs after this long without progress. A normal broker restart takes less time."""
REMEDIES_MAX: Final = 3
"""The maximum number of automatic attempts, such as forced elections, to get a stalled migration going."""
NORMAL_RESTART_S: Final = 120.0
"""The time allowed for a normal restart. After it, the restart may be repeated, and waits are shown with advice."""
TRIES_MAX: Final = 2
"""The maximum number of times that one run tries a restart that has no effect."""
REVIEW_FRESH_S: Final = 60.0
"""How long a comparison with the baseline stays valid. It is repeated if an approval takes longer."""
_TEXTS: Final = {
    Action.ELECT: "trigger a controller election, as the active controller does not go on with the migration",
    Action.RELEASE: "delete /controller and /migration, so that a broker becomes the controller",
    Action.RESTORE_LEADERS: "give the restarted broker its preferred leaderships back",
}


class ApprovalScope(StrEnum):
    """How often the operator must approve: before each node's restart, before each stage, or never.

    Finalizing needs approval in every scope.
    """

    EACH = "each"
    STAGE = "stage"
    NEVER = "never"


class ApprovalRequest(NamedTuple):
    """A request to approve the next change: its description, and whether it finalizes the migration for good.

    The reporter has already received the description.
    """

    text: str
    is_irreversible: bool


type Approver = Callable[[ApprovalRequest], Awaitable[bool]]
"""A callback that asks for approval of a change, and returns whether it was given."""


async def approve_all(_request: ApprovalRequest) -> bool:
    """Approve every change, including finalizing. With this approver, the runner sends no approval notifications."""
    return True


class Outcome(StrEnum):
    """How a migration or rollback run ended.

    REFUSED means that the goal is unreachable from the cluster's current state. DIFFERS means that the cluster behaves
    differently than before the migration. UNFIRED_RULE means that a rehearsal has passed without one of its faults.
    """

    REACHED = "reached"
    TIMED_OUT = "timed-out"
    NOT_APPROVED = "not-approved"
    REFUSED = "refused"
    DIFFERS = "differs"
    UNFIRED_RULE = "unfired-rule"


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
    """The changes that a run would make, the reasons why its next step would wait, and the warnings."""

    changes: Sequence[NodeChange]
    waiting_for: Sequence[str]
    warnings: Sequence[str] = ()

    def __str__(self) -> str:
        waits = (f"waiting: {reason}" for reason in self.waiting_for)
        return "\n".join([*map(str, self.changes), *map(as_warning, self.warnings), *waits])


async def dry_run(cluster: PlannedCluster, phases: Sequence[Phase]) -> DryRun:
    """Return what a run through `phases` would do. Changes nothing in the cluster and takes no lock."""
    state = await cluster.poll(forward=phases is not ROLLBACK, acquire_lock=False)
    step, found = next_step(state, phases), warnings(state, phases)
    if step.no_effect is not None:
        found.append(step.no_effect)
    reasons = step.all_reasons
    # The preflight's blockers can include the findings about these files.
    later = [each for each in file_problems_ahead(state, phases) if each.values.get("finding") not in state.blockers]
    reasons += [each for each in later if each not in reasons]
    if step.action is Action.UNREGISTER:
        found.append(f"the run will {_unregistering(step)}")
    if step.doubted:
        found.append(f"the run will {_proving(step)}")
    is_first = phases is not ROLLBACK and all(node.mode is Mode.ZOOKEEPER for node in state.nodes)
    if is_first or (phases is not ROLLBACK and _occasion(step, phases) is not None):
        try:
            findings = await cluster.review(Occasion.DRY_RUN)
            reasons += map(str, blockers(findings))
            found += _warnings(findings)
        except NodeRequestError as error:
            reasons.append(str(error))
    if is_first:  # The preflight has run.
        found += map(str, cluster.acceptances.unmatched())
    return DryRun([] if state.without_backup else cluster.changes(state, phases), reasons, found)


def _unregistering(step: Step) -> str:
    return f"unregister broker {', '.join(map(str, step.removed))}, which is not in the plan and has no replicas"


def _proving(step: Step) -> str:
    return (
        f"create an empty topic {PROBE_PREFIX}… and delete it again, to prove that broker {listed(step.doubted)}"
        " follows the controller"
    )


def _occasion(step: Step, phases: Sequence[Phase]) -> Occasion | None:
    """Return why the cluster must be compared with its pre-migration baseline before `step`, or None to skip that."""
    if step.action is Action.DONE:
        return Occasion.ROLLED_BACK if phases is ROLLBACK else Occasion.REACHED
    if step.no_effect is not None and step.node is not None and not step.node.runs:
        return None  # The comparison would wait for the node that this step starts.
    return Occasion.CHANGE if step.action is Action.CHANGE and not step.is_urgent and phases is not ROLLBACK else None


def describe_differences(found: Sequence[Finding]) -> str:
    """Return the report of the blockers that a comparison of the cluster's behaviour has found."""
    return "\n".join(["stopping, so that a rollback stays possible", *map(str, found)])


def _warnings(findings: Sequence[Finding]) -> list[str]:
    return [str(finding) for finding in findings if finding.severity is Severity.WARNING]


class _Restart(NamedTuple):
    """Identifies a node's restart or stop within a run, whatever the number of its attempts."""

    node_id: int
    mode: Mode
    discards_log: bool = False

    @classmethod
    def of(cls, step: Step) -> _Restart:
        assert step.node is not None
        return cls(step.node.node_id, step.mode, step.discards_log)


def _is_plain_wait(step: Step) -> bool:
    """Return whether a step only waits, and cannot turn into a corrective action."""
    return step.action is Action.WAIT and step.remedy is None


def _identity(step: Step) -> _Restart | Action:
    """Return the key that all attempts of a step share."""
    return step.action if step.node is None else _Restart.of(step)


class _StallClock:
    """Measures the time since a run last made progress, by executing a step or by a partition catching up."""

    def __init__(self) -> None:
        self.seconds = 0.0
        self._least_backlog = math.inf

    def count(self, step: Step, seconds: float) -> None:
        if step.backlog and step.backlog < self._least_backlog:
            self._least_backlog = step.backlog
            self.seconds = 0.0
        else:
            self.seconds += seconds


class Runner:
    """Executes the `phases` of a migration or rollback, step by step.

    Each step is decided from a fresh poll of the cluster, so a new Runner can resume an interrupted migration.
    """

    def __init__(
        self,
        cluster: PlannedCluster,
        executor: Executor,
        phases: Sequence[Phase],
        *,
        reporter: Reporter,
        approver: Approver,
        scope: ApprovalScope = ApprovalScope.EACH,
        timeout_s: float = TIMEOUT_S,
        poll_interval_s: float | None = None,
        may_stand_by: bool = False,
        is_settled: bool = False,
    ) -> None:
        """Set up a migration run on an opened `cluster`.

        `timeout_s` limits the wait for each step to become possible, and the attempts after a step's first failure. It
        never interrupts an attempt.

        With `may_stand_by`, which agents set, waiting for another orchestrator's lock does not count as a stall.
        `is_settled` means that the cluster has already been ready for the plan's `settle_s`, and no node has stopped or
        started since.
        """
        self._is_settled = is_settled
        self._last_poll_s = 0.0
        self._may_stand_by = may_stand_by
        self._stall = _StallClock()
        self._trend = BacklogTrend(timeout_s)
        self._was_held_back = False
        self._cluster, self._executor, self._phases, self._timeout_s = cluster, executor, phases, timeout_s
        self._approver, self._scope = approver, scope
        self._poll_interval_s = poll_interval_s or POLL_INTERVAL_S
        self._approved: set[tuple[str, int | None, bool]] = set()
        self._progress = Progress(reporter)
        executor.report = self._progress.report
        self._notified = self._approval_prompt = ""
        self._tries: Counter[_Restart] = Counter()
        self._restarts_left: set[_Restart] = set()
        self._failures: dict[_Restart | Action, Step] = {}
        """For each step that has failed since the last progress, the WAIT that reports its latest error."""
        self._executed_s = trio.current_time()
        self._stalled_since_s = self._reuses_from_s = math.inf
        self._remedies = 0
        self._is_reviewed = False
        self._progress.phase = phases[0].name
        self._totals = {phase.name: PhaseTotals() for phase in phases}

    async def run(self) -> RunResult:
        """Run to the end of the last phase.

        Raises ChangeError, CommandError, FormatVersionError, PlanError, SettingsError.
        """
        async with background_tasks() as nursery:
            nursery.start_soon(self._progress.tick)
            self._progress.begin("the state of the cluster is being read")
            outcome = await self._loop()
        return RunResult(outcome, self._totals)

    async def _loop(self) -> Outcome:
        totals, counted_s = self._totals[self._progress.phase], trio.current_time()
        progress_s, is_fetched = counted_s, False
        ready_s = -math.inf if self._is_settled else None
        while True:
            begun_s = trio.current_time()
            step, now_s = (
                self._or_remedy(self._defer_repeat(await self._next_or_same_wait()), begun_s),
                trio.current_time(),
            )
            totals = self._totals.get(step.phase, totals)
            totals.seconds += now_s - counted_s
            if self._begins_anew(step):
                progress_s = now_s
            counted_s = now_s
            if step.action is Action.REFUSE:
                self._progress.report("\n".join(self._cluster.worded(step).reasons))
                return Outcome.REFUSED
            step = self._or_lasting_failure(step, now_s - progress_s)
            if step.action is Action.WAIT:
                ready_s, is_fetched, self._is_reviewed = None, False, False
                if not await self._wait(step, now_s - progress_s, begun_s):
                    return Outcome.TIMED_OUT
                continue
            ready_s = now_s if ready_s is None else ready_s
            if not step.is_urgent and now_s - ready_s < self._cluster.plan.settle_s:
                # Registrations and ISRs may still be those from before the last restart.
                await self._settle(step, begun_s)
            elif (occasion := self._due_review(step)) is not None:
                if (outcome := await self._review(occasion, now_s - progress_s)) is not None:
                    return outcome  # Otherwise poll again: the comparison may have taken a long time.
            elif step.action is Action.DONE:
                if self._phases is ROLLBACK:
                    await self._executor.clean_up()
                return Outcome.REACHED
            elif self._needs_approval(step):
                if not await self._get_approval(step):
                    return Outcome.NOT_APPROVED
                progress_s = trio.current_time()  # The approval may have taken a long time: poll again.
                self._is_reviewed &= progress_s - now_s < REVIEW_FRESH_S
            elif step.doubted:
                await self._prove(step)
                ready_s = None  # The brokers get time to delete the topic's replicas.
            elif not is_fetched and not await self._executor.prepare(step):
                is_fetched = True  # The node's file has changed: check it in another poll.
            else:
                progress_s = await self._attempt(step, totals, progress_s)
                ready_s, is_fetched = None, False

    def _begins_anew(self, step: Step) -> bool:
        """Reset the wait timers and return True if the run has advanced without a successful step.

        That is so if the lock was just acquired, the rollback window has just closed, or a step has restarted its node
        before it failed.
        """
        is_held_back = step.is_locked_out or step.wait_s > 0
        has_restarted = any(isinstance(key, _Restart) and key not in self._restarts_left for key in self._failures)
        begins = has_restarted or (self._was_held_back and not is_held_back)
        self._was_held_back = is_held_back
        if begins:
            self._failures.clear()
            self._stall = _StallClock()
            self._progress.begin()
        return begins

    def _or_lasting_failure(self, step: Step, waited_s: float) -> Step:
        """Replace a step that has kept failing until the timeout with the WAIT that reports its error."""
        is_given_up = step.action is not Action.WAIT and waited_s >= self._timeout_s
        return self._failures.get(_identity(step), step) if is_given_up else step

    async def _settle(self, step: Step, begun_s: float) -> None:
        """Sleep until the next poll while the cluster settles. Before a retry, the step's error stays the reason."""
        if _identity(step) not in self._failures:
            self._progress.wait([Wait.SETTLING(seconds=self._cluster.plan.settle_s)])
        await self._pause(begun_s)

    async def _pause(self, begun_s: float) -> None:
        """Sleep between polls, for about as long as a poll takes, and at least for the poll interval.

        The shorter of the last two polls counts, since a single slow one has probably waited for an unresponsive node.
        """
        previous_s, self._last_poll_s = self._last_poll_s, trio.current_time() - begun_s
        await trio.sleep(max(self._poll_interval_s, min(previous_s, self._last_poll_s)))

    async def _next_or_same_wait(self) -> Step:
        """Return the next step. While a wait goes on, the checks that read all of ZooKeeper are made less often.

        Anything but a plain wait is decided from a poll that has made all checks itself.
        """
        if (reusing_s := trio.current_time() - self._reuses_from_s) > 0:
            self._cluster.reuse_s = reuse_s(reusing_s)
            try:
                if _is_plain_wait(step := await self._next()):
                    return step
            finally:
                self._cluster.reuse_s = 0.0
        step = await self._next()
        earliest_s = min(self._reuses_from_s, trio.current_time() + REUSE_AFTER_S)
        self._reuses_from_s = earliest_s if _is_plain_wait(step) else math.inf
        return step

    async def _next(self) -> Step:
        """Poll the cluster and return the next step. A transient error, such as an unreachable node, gives a WAIT."""
        progress = self._progress
        try:
            state = await self._cluster.poll(forward=self._phases is not ROLLBACK)
            step = next_step(state, self._phases)
            if state.lock_owner is None:
                progress.warn(warnings(state, self._phases))
                self._restarts_left = {
                    _Restart(node.node_id, phase.mode, phase is DISCARD_LOG)
                    for phase, node in changes_left(state, self._phases)
                }
                progress.total = len(self._tries.keys() | self._restarts_left)
                if step.node is not None:  # The restart of a joining broker can be outside the phases.
                    self._restarts_left.add(_Restart.of(step))
            if step.action is Action.CHANGE and not step.is_urgent:
                self._cluster.changes(state, self._phases)  # Raises now if a later change is impossible.
            is_restarting = step.action is Action.RESTORE_LEADERS or any(node.is_starting for node in state.nodes)
            if not (self._tries and is_restarting):  # These belong to the step before.
                progress.phase = step.phase
            return step
        except Exception as error:
            if not is_expected(error) or isinstance(error, FormatVersionError):
                raise
            return Step(Action.WAIT, progress.phase, reasons=(Wait.ERROR(error=error),))

    def _due_review(self, step: Step) -> Occasion | None:
        """Return the occasion of the comparison that `step` still needs, if any."""
        return _occasion(step, self._phases) if self._cluster.is_compared and not self._is_reviewed else None

    async def _review(self, occasion: Occasion, waited_s: float) -> Outcome | None:
        """Compare the cluster's behaviour with the baseline. Return DIFFERS or TIMED_OUT to stop, or None to go on."""
        begun_s, phase = trio.current_time(), self._progress.phase
        try:
            with self._progress.meanwhile("the cluster's behaviour is being read"):
                findings = await self._cluster.review(occasion)
        except (NodeRequestError, ZooKeeperError) as error:
            if not await self._wait(Step(Action.WAIT, phase, reasons=(Wait.ERROR(error=error),)), waited_s, begun_s):
                return Outcome.TIMED_OUT
            return None
        self._progress.warn(_warnings(findings))
        if found := blockers(findings):
            self._progress.report(text := describe_differences(found))
            await self._notify(f"{phase}: {text}")
            return Outcome.DIFFERS
        self._is_reviewed = True
        return None

    async def _prove(self, step: Step) -> None:
        """Get the proof that `step` needs. The next poll has the result, or the error that has prevented it."""
        cluster, progress = self._cluster, self._progress
        assert cluster.following is not None
        assert cluster.state is not None
        assert cluster.log is not None
        progress.report(_proving(step))
        with suppress(ZnodeError, ZooKeeperError), progress.meanwhile("the brokers are asked for the new topic"):
            port = await cluster.connected()
            await cluster.following.prove(cluster.state, port, cluster.log, lambda text: progress.warn([text]))

    def _defer_repeat(self, step: Step) -> Step:
        """Turn the retry of a restart into a WAIT if the previous attempt may still succeed, or no attempts are left.

        A node that is down gets only one attempt per orchestrator run, because it may be recovering its logs.
        """
        if step.no_effect is None or step.node is None:
            return step
        tries = self._tries[_Restart.of(step)]
        if step.discards_log and step.node.mode is Mode.KRAFT:  # The broker became unchecked during that restart.
            tries = self._tries[_Restart(step.node.node_id, Mode.KRAFT)]
        if tries and step.node.is_starting and trio.current_time() - self._executed_s < NORMAL_RESTART_S:
            return Step(Action.WAIT, step.phase, reasons=(awaited(step.node),), advice=(step.no_effect, *step.advice))
        if tries >= (TRIES_MAX if step.node.runs else 1):
            return Step(
                Action.WAIT, step.phase, reasons=(Wait.TRIED_ENOUGH(reason=step.no_effect),), advice=step.advice
            )
        if step.action is Action.WAIT:
            return msgspec.structs.replace(step, reasons=(step.no_effect, *step.reasons))
        return step

    async def _wait(self, step: Step, waited_s: float, begun_s: float) -> bool:
        """Report why a step waits, and sleep until the next poll.

        Return False if the run should stop waiting. `begun_s` is the time at which the last poll began.
        """
        step = self._cluster.worded(self._trend.advised(step, trio.current_time()))
        is_over = waited_s >= self._timeout_s
        reasons = step.all_reasons if is_over or self._stall.seconds >= NORMAL_RESTART_S else list(step.reasons)
        if step.wait_s > self._timeout_s:
            self._progress.report(f"{step.reasons[0]}: run the command again after that")
            return False
        if not is_over:
            self._progress.wait(reasons)
        if is_over or self._stall.seconds >= NOTIFY_AFTER_S:
            await self._notify("\n    ".join([f"{step.phase}: waiting", *reasons]))
        if is_over:
            for reason in reasons:
                self._progress.report(f"ERROR: {reason}")
            self._progress.report(f"timed out after {self._timeout_s:g} s: resolve each ERROR above, then run again")
            return False
        await self._pause(begun_s)
        is_expected_to_last = step.wait_s > 0 or (step.is_locked_out and self._may_stand_by)
        if not is_expected_to_last:
            self._stall.count(step, trio.current_time() - begun_s)
        return True

    def _or_remedy(self, step: Step, now_s: float) -> Step:
        """Replace a wait that has lasted STALLED_S with its corrective action, if it has one."""
        if step.remedy is None or self._remedies == REMEDIES_MAX:
            self._stalled_since_s = math.inf
            return step
        self._stalled_since_s = min(self._stalled_since_s, now_s)
        is_due = now_s - self._stalled_since_s >= (URGENT_REMEDY_S if step.is_urgent else STALLED_S)
        return Step(step.remedy, step.phase, is_urgent=step.is_urgent) if is_due else step

    async def _attempt(self, step: Step, totals: PhaseTotals, progress_s: float) -> float:
        """Try a step, and return the time from which the timeout counts. A repeated failure leaves `progress_s`."""
        is_retry = _identity(step) in self._failures
        if not is_retry:
            totals.restarts += step.action is Action.CHANGE
            self._announce(step)
            self._progress.begin()
        await self._execute(step)
        self._trend = BacklogTrend(self._timeout_s)
        ended_s = trio.current_time()
        if (failure := self._failures.get(_identity(step))) is None:
            self._notified, self._stall = "", _StallClock()
            return ended_s
        failing_since_s = progress_s if is_retry else ended_s
        self._stall.seconds = ended_s - failing_since_s
        await self._wait(failure, -math.inf, ended_s)  # The run times out only if a poll shows that the step is due.
        return failing_since_s

    async def _execute(self, step: Step) -> None:
        """Execute a step. If ZooKeeper or the quorum fails meanwhile, the next poll shows how far the step got."""
        if self._stalled_since_s < math.inf:
            self._stalled_since_s, self._remedies = math.inf, self._remedies + 1
        self._is_reviewed = False
        activity = "the step is being made" if step.node is None else f"the command for {step.node} is running"
        try:
            with self._progress.meanwhile(activity):
                await self._executor.execute(step)
        except (NodeRequestError, ZooKeeperError) as error:
            self._failures[_identity(step)] = Step(Action.WAIT, step.phase, reasons=(Wait.ERROR(error=error),))
        else:
            self._failures.clear()
            self._progress.begin("the state of the cluster is being read")
        if step.node is not None:
            self._tries[_Restart.of(step)] += 1
            self._executed_s = trio.current_time()

    def _announce(self, step: Step) -> None:
        """Report the step that is about to run, unless the approval prompt has just shown it."""
        if step.action is not Action.RESTORE_LEADERS:
            self._progress.phase = step.phase
        if step.node is not None:
            self._progress.number = len(self._tries.keys() | {_Restart.of(step)})
        if (text := self._describe(step)) != self._approval_prompt:
            if step.no_effect is not None:
                self._progress.report(step.no_effect)
            self._progress.report(text)
        self._approval_prompt = ""

    async def _notify(self, text: str) -> None:
        """Send a text once with the plan's `notify` command. A failure does not stop the migration."""
        if text == self._notified:
            return
        self._notified = text
        try:
            await self._executor.notify(text)
        except CommandError as error:
            self._progress.report(f"the notification failed: {error}")

    def _describe(self, step: Step) -> str:
        if step.node is None:
            return _unregistering(step) if step.action is Action.UNREGISTER else _TEXTS[step.action]
        settings = self._cluster.differences(step.node.node_id, step.mode)
        return NodeChange(step.phase, step.node, step.mode, settings).description

    def _approval_key(self, step: Step) -> tuple[str, int | None, bool]:
        """Return what one approval covers: a whole phase, or one restart of a node in a phase."""
        if step.action is Action.UNREGISTER and self._scope is ApprovalScope.EACH:
            return step.phase, step.removed[0], False
        if self._scope is not ApprovalScope.EACH or step.phase == FINALIZED or step.node is None:
            return step.phase, None, False
        return step.phase, step.node.node_id, step.discards_log

    def _needs_approval(self, step: Step) -> bool:
        if step.is_urgent or self._approver is approve_all or self._approval_key(step) in self._approved:
            return False
        return self._scope is not ApprovalScope.NEVER or step.phase == FINALIZED

    async def _get_approval(self, step: Step) -> bool:
        self._announce(step)
        if step.doubted:
            self._progress.report(f"before that restart, the run will {_proving(step)}")
        self._approval_prompt = self._describe(step)
        self._progress.begin()
        text = f"{step.phase}: {self._approval_prompt}"
        await self._notify(f"{text}\nWaiting for your approval.")
        if not await self._approver(ApprovalRequest(text, step.phase == FINALIZED)):
            self._progress.report("not approved: this change was not made")
            return False
        self._approved.add(self._approval_key(step))
        return True
