"""Decides the next step of an orchestrated migration, from a table of phases and their preconditions. Pure.

A phase is a rolling restart that brings all nodes of one kind into one mode. The next step depends only on the state of
the cluster, so an interrupted run resumes where the cluster is. Source: docs/ops.html (kraft_zk_migration).
"""

from collections.abc import Iterator, Sequence
from enum import StrEnum
from typing import Final, NamedTuple

import msgspec

from pykraft.common.terminal import one_line
from pykraft.common.wording import some
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Severity, finding_id, shortened
from pykraft.toolkit.migration.orchestrator.decisions import membership
from pykraft.toolkit.migration.orchestrator.decisions.advice import advice
from pykraft.toolkit.migration.orchestrator.decisions.following_gates import (
    doubt_problems,
    idle_problems,
    idle_warnings,
    lag_problems,
    provable_doubts,
    rollback_problems,
    unchecked_warnings,
)
from pykraft.toolkit.migration.orchestrator.decisions.gates import (
    SMALL_QUORUM_MAX,
    hazard_problems,
    health_problems,
    missing_problems,
    spare_replica_problems,
    stop_problems,
    wrong_log_problems,
)
from pykraft.toolkit.migration.orchestrator.decisions.state import (
    ClusterState,
    NodeState,
    died,
    is_down,
    without_effect,
)
from pykraft.toolkit.migration.orchestrator.decisions.waits import Reason, Wait
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.progress.status import (
    UNKNOWN_EPOCH,
    StageName,
    StageState,
    may_miss_a_voter,
    reassigning,
    stages,
)


class Phase(NamedTuple):
    """A rolling restart of all brokers or all controllers into a `mode`.

    `done` lists the migration stages that must be complete before the next phase begins.
    """

    name: str
    kind: Kind
    mode: Mode
    done: tuple[StageName, ...] = ()


START_QUORUM: Final = Phase("quorum", Kind.CONTROLLER, Mode.MIGRATION, (StageName.QUORUM, StageName.CONTROLLERS))
BEGIN_DUAL_WRITE: Final = Phase(
    "dual-write",
    Kind.BROKER,
    Mode.MIGRATION,
    (StageName.BROKERS, StageName.REASSIGNMENTS, StageName.COPY, StageName.DUAL_WRITE),
)
BROKERS_TO_KRAFT: Final = Phase("kraft-brokers", Kind.BROKER, Mode.KRAFT, (StageName.KRAFT_BROKERS,))
FINALIZE: Final = Phase("finalized", Kind.CONTROLLER, Mode.KRAFT, (StageName.FINALIZED,))
FORWARD: Final = START_QUORUM, BEGIN_DUAL_WRITE, BROKERS_TO_KRAFT, FINALIZE

CONTROLLERS_TO_MIGRATION: Final = Phase("controllers in migration mode", Kind.CONTROLLER, Mode.MIGRATION)
BROKERS_TO_MIGRATION: Final = Phase("brokers in migration mode", Kind.BROKER, Mode.MIGRATION)
STOP_QUORUM: Final = Phase("controllers stopped", Kind.CONTROLLER, Mode.ZOOKEEPER)
BROKERS_TO_ZOOKEEPER: Final = Phase("brokers in ZooKeeper mode", Kind.BROKER, Mode.ZOOKEEPER)
ROLLBACK: Final = CONTROLLERS_TO_MIGRATION, BROKERS_TO_MIGRATION, STOP_QUORUM, BROKERS_TO_ZOOKEEPER

DISCARD_LOG: Final = Phase(BROKERS_TO_KRAFT.name, Kind.BROKER, Mode.MIGRATION)
"""The further restart of an unchecked broker, directly before its restart in KRaft mode. See `unchecked_brokers`."""

STAGES: Final = tuple(phase.name for phase in FORWARD)
LAST_REVERSIBLE, FINALIZED = BROKERS_TO_KRAFT.name, FINALIZE.name
ROLLBACK_GOAL: Final = "back"
GOALS: Final = {ROLLBACK_GOAL: ROLLBACK} | {name: FORWARD[: at + 1] for at, name in enumerate(STAGES)}
"""Maps each goal (a migration stage, or the rollback) to the phases that reach it.

Agents store the goal names in ZooKeeper.
"""

PAUSE_ADMIN_CLIENTS: Final = (
    "Kafka's controller copies ZooKeeper as soon as {node} has restarted in migration mode, and it can lose a config,"
    " quota, user or ACL that is being changed at that moment: pause admin clients until dual write is reached"
)

STALLED_S: Final = 75.0
"""How long to wait for the metadata copy to begin before forcing an election.

Kafka's active controller checks at least once a minute whether the copy can begin (KRaftMigrationDriver.java).
"""
URGENT_REMEDY_S: Final = 3.0
"""How long to wait before each election for a cluster without a working controller: enough for the last one to end."""


class Action(StrEnum):
    """The kind of a step."""

    CHANGE = "change"
    """Give `node` the settings of `mode` and restart it, or stop it: a controller does not run in ZooKeeper mode."""
    RELEASE = "release"
    """Delete /controller and /migration, so that a ZooKeeper-mode broker becomes the controller again."""
    ELECT = "elect"
    """Trigger a leader election in the controller quorum."""
    RESTORE_LEADERS = "restore-leaders"
    """Elect the last restarted broker as the leader of the partitions that it led as their preferred replica."""
    UNREGISTER = "unregister"
    """Unregister the brokers that were `removed` from the cluster and from the plan."""
    WAIT = "wait"
    REFUSE = "refuse"
    DONE = "done"


class Step(msgspec.Struct, frozen=True):
    """The orchestrator's next action, and the name of the phase that it belongs to.

    `reasons` explain a WAIT or REFUSE. A WAIT lasts at least `wait_s`. Its `advice` is shown once it lasts longer than
    a normal restart, and its `remedy`, if any, is executed after STALLED_S, or URGENT_REMEDY_S if it is urgent.

    `is_urgent` marks a step that should not be delayed, for example because the cluster has no controller or a node is
    down. `is_new` marks a controller that has not joined this migration yet. `no_effect` says why the last restart or
    stop of `node` must be repeated. `backlog` counts the partitions that have yet to catch up. Before a CHANGE
    is made, the run has to prove that the `doubted` brokers follow the controller.
    """

    action: Action
    phase: str
    node: NodeState | None = None
    mode: Mode = Mode.ZOOKEEPER
    reasons: tuple[Reason, ...] = ()
    is_urgent: bool = False
    is_new: bool = False
    remedy: Action | None = None
    advice: tuple[Reason, ...] = ()
    no_effect: Reason | None = None
    wait_s: float = 0.0
    removed: tuple[int, ...] = ()
    backlog: int = 0
    doubted: tuple[int, ...] = ()

    @property
    def discards_log(self) -> bool:
        """Whether the step restarts a broker in migration mode only to make it discard its metadata log."""
        return discards_log(self.phase, self.mode)

    @property
    def is_repeat(self) -> bool:
        """Whether the node is restarted or stopped even if its file already sets `mode`."""
        return self.no_effect is not None or self.discards_log

    @property
    def is_locked_out(self) -> bool:
        """Whether the step waits for the lock of another orchestrator."""
        return any(reason.kind is Wait.LOCKED for reason in self.reasons)

    @property
    def all_reasons(self) -> list[str]:
        """All reasons for this wait, each with its remedy, as shown once the wait has lasted unusually long."""
        found = dict.fromkeys((*self.reasons, *self.advice) if self.reasons else ())
        return [f"{each}\n    {each.advice}" if each.advice else each for each in found]


def discards_log(phase: str, mode: Mode) -> bool:
    """Return whether a change to `mode` in the phase of this name is the restart DISCARD_LOG."""
    return (phase, mode) == (DISCARD_LOG.name, DISCARD_LOG.mode)


def changes_ahead(state: ClusterState, phases: Sequence[Phase]) -> Iterator[tuple[Phase, NodeState]]:
    """Yield every node change up to the end of `phases`, in order, with the state of the node before the change.

    In each phase, nodes that are down come first, then brokers with replaced disks, and leaders last. The unchecked
    brokers also get DISCARD_LOG.
    """
    first, last = state.with_replaced_disks, state.leaders
    order = sorted(
        state.nodes, key=lambda node: (node.runs, node.node_id not in first, node.node_id in last, node.node_id)
    )
    now = {node.node_id: node for node in order}
    for phase in phases:
        for node in list(now.values()):
            if node.kind is phase.kind and (node.mode > phase.mode if phases is ROLLBACK else node.mode < phase.mode):
                if phase is BROKERS_TO_KRAFT and node.node_id in state.unchecked_brokers:
                    yield DISCARD_LOG, node
                yield phase, node
                now[node.node_id] = msgspec.structs.replace(node, mode=phase.mode)


def changes_left(state: ClusterState, phases: Sequence[Phase]) -> list[tuple[Phase, NodeState]]:
    """Return the remaining node restarts and stops in order, starting with an unfinished one, if any."""
    if (unfinished := _unfinished_change(state, phases)) is None:
        return list(changes_ahead(state, phases))
    phase, node = unfinished
    nodes = [msgspec.structs.replace(each, mode=phase.mode) if each is node else each for each in state.nodes]
    unchecked = {*state.unchecked_brokers} - {node.node_id}
    return [
        unfinished,
        *changes_ahead(msgspec.structs.replace(state, nodes=nodes, unchecked_brokers=unchecked), phases),
    ]


def warnings(state: ClusterState, phases: Sequence[Phase]) -> list[str]:
    """Return the warnings about the remaining restarts, such as that a small quorum will lose its majority."""
    found, count = list(state.warnings), len(state.controllers)
    if count <= SMALL_QUORUM_MAX and any(
        phase in (FINALIZE, CONTROLLERS_TO_MIGRATION) or (phase is START_QUORUM and not is_down(state, node))
        for phase, node in changes_left(state, phases)
    ):
        found.append(
            f"a quorum of {count} has no majority while a controller restarts: no partition leader is elected and no"
            " topic is created during that time. A quorum of 3 avoids this"
        )
    step = next_step(state, phases)
    found += _hazard_warnings(state, step)
    found += _copy_warnings(state, phases)
    stops_a_node = step.action is Action.CHANGE and step.node is not None and step.node.runs
    if (stops_a_node and not step.doubted) or (step.action is Action.DONE and BEGIN_DUAL_WRITE in phases):
        found += unchecked_warnings(state, step.node)
    has_kraft_broker = any(node.kind is Kind.BROKER and node.mode is Mode.KRAFT for node in state.nodes)
    if stops_a_node and step.node is not None and step.phase == LAST_REVERSIBLE and not has_kraft_broker:
        found += idle_warnings(state, step.node)
    return [*found, *membership.rollback_warnings(state)] if phases is ROLLBACK else found


def _copy_warnings(state: ClusterState, phases: Sequence[Phase]) -> list[str]:
    """Return a warning while only one restart is left before a controller of Kafka's copies ZooKeeper."""
    left = [node for phase, node in changes_left(state, phases) if phase is BEGIN_DUAL_WRITE]
    zookeeper = state.zookeeper
    if len(left) != 1 or not state.is_before_copy or zookeeper is None or zookeeper.migration is None:
        return []
    return [] if zookeeper.is_written_by_pykraft else [PAUSE_ADMIN_CLIENTS.format(node=left[0])]


def _hazard_warnings(state: ClusterState, step: Step) -> list[str]:
    """Return the unaccepted hazards as warnings, except for the blockers that `step` has among its reasons."""
    is_blocked_by_them = not set(step.reasons).isdisjoint(hazard_problems(state))
    shown = [Severity.WARNING] if is_blocked_by_them else [Severity.BLOCKER, Severity.WARNING]
    hazards = (each for severity in shown for each in state.hazards if each.severity is severity)
    return shortened(msgspec.structs.replace(each, severity=Severity.WARNING) for each in hazards)


def next_step(state: ClusterState, phases: Sequence[Phase]) -> Step:
    """Decide the orchestrator's next step from the cluster state. `phases` is ROLLBACK or a prefix of FORWARD."""
    if state.lock_owner is not None:
        return Step(Action.WAIT, phases[0].name, reasons=(Wait.LOCKED(owner=state.lock_owner),))
    if phases is ROLLBACK and state.is_final:
        refusal = Wait.FINALIZING if changes_left(state, FORWARD) else Wait.FINALIZED
        return Step(Action.REFUSE, phases[0].name, reasons=(refusal(),))
    if phases is not ROLLBACK and (reasons := wrong_log_problems(state)):
        phase = next((phase for phase, _ in changes_left(state, phases)), phases[-1])
        return Step(Action.WAIT, phase.name, reasons=reasons)
    step = _for_stuck_claim(state, phases) or _next_with_any_file(state, phases)
    is_change = step.action is Action.CHANGE
    if is_change and step.node is not None and (reasons := tuple(state.file_problems(step.node, step.mode))):
        return Step(Action.WAIT, step.phase, reasons=reasons)
    return step


def _for_stuck_claim(state: ClusterState, phases: Sequence[Phase]) -> Step | None:
    """Return the step that causes an election, if a run finds the active controller stuck on its own claim.

    A single voter is elected again only by a restart, before which the deletions in its log have to be repaired.
    """
    status = state.status
    if BEGIN_DUAL_WRITE not in phases or status is None or not status.is_claim_stuck or state.has_begun_finalizing:
        return None
    reason = Wait.STUCK_CLAIM(controller=status.leader_id)
    wait = Step(Action.WAIT, BEGIN_DUAL_WRITE.name, reasons=(reason,))
    if len(status.voters) > 1:
        return msgspec.structs.replace(wait, remedy=Action.ELECT, is_urgent=True)
    replayed = [
        each for each in state.hazards if each.code is Code.REPLAYED_LOG and each.severity is not Severity.ACCEPTED
    ]
    node = next((each for each in state.controllers if each.node_id == status.leader_id), None)
    if replayed or node is None:
        return msgspec.structs.replace(wait, reasons=(reason, *(Wait.FINDING(finding=each) for each in replayed)))
    return Step(Action.CHANGE, wait.phase, node, Mode.MIGRATION, is_urgent=True, no_effect=reason)


def file_problems_ahead(state: ClusterState, phases: Sequence[Phase]) -> tuple[Reason, ...]:
    """Return the reasons against the files that the nodes have yet to get until the end of `phases`."""
    changes = changes_left(state, phases)
    return tuple(dict.fromkeys(reason for phase, node in changes for reason in state.file_problems(node, phase.mode)))


def _can_refuse_rollback(state: ClusterState) -> bool:
    """Return whether a rollback may still be refused because of a file that a node gets later.

    Once the rollback has stopped a controller, or if the cluster has none, it goes on until that node's turn.
    """
    are_all_stopped = all(node.mode is Mode.ZOOKEEPER for node in state.controllers)
    return not (state.has_no_controller or state.is_last_change_a_stop or are_all_stopped)


def _next_with_any_file(state: ClusterState, phases: Sequence[Phase]) -> Step:
    """Return the next step, without checking the file that its node would get."""
    if (unfinished := _unfinished_change(state, phases)) is not None:
        return _with_advice(state, _resume(state, phases, *unfinished))
    step = _for_other_nodes(state, phases) or _quorum_restart(state) or _next_in_order(state, phases)
    if step.action is Action.WAIT:
        return _during_restart(state, _with_advice(state, step))
    is_between_restarts = step.action in (Action.CHANGE, Action.DONE) and not step.is_urgent
    if is_between_restarts and state.displaced and not health_problems(state) and not state.following.lags:
        return Step(Action.RESTORE_LEADERS, step.phase, is_urgent=True)
    return step


def _for_other_nodes(state: ClusterState, phases: Sequence[Phase]) -> Step | None:
    """Return the step needed because nodes were added, replaced or removed during the migration, if any."""
    is_rollback = phases is ROLLBACK
    if is_rollback:
        # A node that does not start with its new settings gets the former ones first.
        is_failed = any(node.is_starting and not node.runs for node in state.nodes)
        refusals = () if is_failed else tuple(membership.rollback_refusals(state))
        if not is_failed and not state.without_backup and _can_refuse_rollback(state):
            refusals += file_problems_ahead(state, phases)
    else:
        refusals = tuple(membership.forward_refusals(state, finalizes=phases[-1] is FINALIZE))
    if refusals:
        return Step(Action.REFUSE, phases[0].name, reasons=refusals)
    if phases[-1] is START_QUORUM:
        return None
    phase = BROKERS_TO_MIGRATION if is_rollback else BEGIN_DUAL_WRITE
    if (broker := membership.joining_broker(state)) is not None:
        return Step(Action.CHANGE, phase.name, broker, Mode.MIGRATION)
    if not is_rollback and (removed := membership.removed_brokers(state)):
        return Step(Action.UNREGISTER, phase.name, removed=tuple(removed))
    return None


def _quorum_restart(state: ClusterState) -> Step | None:
    """Return the start of a controller that an interrupted rollback has stopped, so that the log can be read again."""
    if not state.may_restart_quorum or state.accepts(Code.LOG_UNREADABLE):
        return None
    for node in state.controllers:
        if node.mode is Mode.ZOOKEEPER and not node.runs:
            return Step(Action.CHANGE, CONTROLLERS_TO_MIGRATION.name, node, Mode.MIGRATION, is_urgent=True)
    return None


def _further_restart(state: ClusterState, phases: Sequence[Phase]) -> Step | None:
    """Return the step for a broker that has lost SCRAM users at its start in KRaft mode, if there is one.

    The restart has to wait until the deletions are repaired because of which the broker would lose them again.
    """
    for node in state.nodes:
        id_ = finding_id(f"{Code.REPLAYED_LOG}:broker-users", str(node.node_id))
        if (users := state.wrong_users.get(node.node_id)) and not state.accepts(id_):
            reason = Wait.WRONG_USERS(node=node, users=one_line(some(users)), id_=id_)
            deletions = (each for each in state.hazards if each.id.startswith(f"{Code.REPLAYED_LOG}:deleted-user:"))
            if causes := [Wait.FINDING(finding=each) for each in deletions if each.severity is not Severity.ACCEPTED]:
                return Step(Action.WAIT, BROKERS_TO_KRAFT.name, reasons=(reason, *causes))
            step = _change(state, phases, BROKERS_TO_KRAFT, node)
            return msgspec.structs.replace(step, node=node, mode=Mode.KRAFT, no_effect=reason)
    return None


def _with_advice(state: ClusterState, step: Step) -> Step:
    return msgspec.structs.replace(step, advice=advice(state), backlog=len(state.under_replicated))


def _next_in_order(state: ClusterState, phases: Sequence[Phase]) -> Step:
    ahead = next(changes_ahead(state, phases), None)
    for phase in phases:
        if phase is BROKERS_TO_KRAFT and (step := _further_restart(state, phases)) is not None:
            return step
        if phase is BROKERS_TO_ZOOKEEPER and (state.is_claimed or state.has_later_epoch):
            if reasons := missing_problems(state):
                return Step(Action.WAIT, phase.name, reasons=reasons)
            if state.status is None and not state.is_rejected:
                return Step(Action.RELEASE, phase.name, is_urgent=True)
            sign = "a controller responds" if state.is_rejected else "the quorum has a leader"
            return Step(Action.WAIT, phase.name, reasons=(Wait.UNSEEN_CONTROLLER(sign=sign),))
        if ahead is not None and ahead[0].name == phase.name:
            if phase is BROKERS_TO_KRAFT and ahead[1].is_starting:  # Its restart in migration mode has to end first.
                return Step(Action.WAIT, phase.name, reasons=health_problems(state) or (awaited(ahead[1]),))
            return _change(state, phases, *ahead)
        if reasons := _unfinished_stages(state, phase):
            return Step(Action.WAIT, phase.name, reasons=reasons, remedy=_remedy(state, phase))
        if phase is BROKERS_TO_KRAFT and not state.has_begun_finalizing and (reasons := hazard_problems(state)):
            return Step(Action.WAIT, phase.name, reasons=reasons)
    reasons = health_problems(state)
    return Step(Action.WAIT if reasons else Action.DONE, phases[-1].name, reasons=reasons)


def _change(state: ClusterState, phases: Sequence[Phase], phase: Phase, node: NodeState) -> Step:
    """Return a CHANGE step for a node if stopping it is safe, otherwise a WAIT step with the reasons.

    Every CHANGE of a node that may be running comes from here.
    """
    change = Step(Action.CHANGE, phase.name, node, phase.mode, is_new=is_new(state, node))
    if phase is STOP_QUORUM and (reasons := missing_problems(state)):
        return Step(Action.WAIT, phase.name, reasons=reasons)
    if phase is STOP_QUORUM and state.has_no_controller and not state.is_rejected:
        return msgspec.structs.replace(change, is_urgent=True)
    if phases is ROLLBACK and _is_unused(state, node):
        return change
    if reason := _rollback_window(state, phase):
        return Step(Action.WAIT, phase.name, reasons=(reason,), wait_s=state.reversible_s)
    if phases is ROLLBACK:
        reasons = (*stop_problems(state, node, phase.mode, state.following.cut_off), *rollback_problems(state, node))
    elif node.kind is Kind.BROKER:
        reasons = (*lag_problems(state), *stop_problems(state, node, phase.mode))
        reasons = reasons or tuple(doubt_problems(state, node))
        change = msgspec.structs.replace(change, doubted=provable_doubts(state, node))
    else:
        reasons = stop_problems(state, node, phase.mode)
    # Do not begin if partitions without a spare replica would block a later broker's restart.
    if phases is not ROLLBACK and not state.under_replicated:
        brokers = [each.node_id for _, each in changes_ahead(state, phases) if each.kind is Kind.BROKER]
        reasons = reasons or spare_replica_problems(state, brokers)
    if phases is ROLLBACK and not (node.is_due or node.is_starting):
        reasons += missing_problems(state)
    if phase in (BROKERS_TO_KRAFT, DISCARD_LOG):
        reasons += hazard_problems(state)
    reasons += tuple(Wait.FINDING(finding=each) for each in state.blockers)
    return Step(Action.WAIT, phase.name, reasons=reasons, doubted=change.doubted) if reasons else change


def _unfinished_change(state: ClusterState, phases: Sequence[Phase]) -> tuple[Phase, NodeState] | None:
    """Return the node whose change was interrupted or has had no effect, with the phase that completes the change."""
    for node in state.nodes:
        if not node.is_due and not (node.is_starting and without_effect(state, node)):
            continue
        is_restarted_to_compare = state.may_restart_quorum and node.kind is Kind.CONTROLLER
        if is_restarted_to_compare and node.mode is Mode.MIGRATION and state.accepts(Code.LOG_UNREADABLE):
            continue  # The operator has given up a controller that does not start again.
        is_in_zookeeper = state.zookeeper is not None and node.node_id in state.zookeeper.brokers
        can_wait = phases is ROLLBACK and state.has_no_controller and node.mode is not Mode.KRAFT
        if can_wait and (is_in_zookeeper or state.file_problems(node, node.mode)):
            continue  # The broker runs without the quorum, or cannot start. A controller for the cluster comes first.
        is_unchecked = node.node_id in state.unchecked_brokers or node.epoch_before is not None
        if is_unchecked and phases is not ROLLBACK and node.mode is not Mode.ZOOKEEPER:
            return DISCARD_LOG, node
        mode = _rollback_mode(state, node) if phases is ROLLBACK else node.mode
        table = (*ROLLBACK, *FORWARD) if phases is ROLLBACK else (*FORWARD, *ROLLBACK)
        return next(phase for phase in table if (phase.kind, phase.mode) == (node.kind, mode)), node
    return None


def _resume(state: ClusterState, phases: Sequence[Phase], phase: Phase, node: NodeState) -> Step:
    """Return the step that resumes an unfinished change: at once if the node is down, else after the usual checks.

    Not even a broker that is down starts in KRaft mode while it would get wrong configs or credentials.
    """
    no_effect = None if node.is_due else without_effect(state, node)
    if phase is BROKERS_TO_KRAFT and (reasons := hazard_problems(state)):
        step = Step(Action.WAIT, phase.name, reasons=reasons)
    # A new controller would be formatted again, so it has to wait while there are blockers.
    elif is_down(state, node) and not (state.blockers and not node.is_due and is_new(state, node)):
        step = Step(Action.CHANGE, phase.name, is_urgent=node.is_due, is_new=is_new(state, node))
    elif reasons := _earlier_stages(state, BROKERS_TO_KRAFT if phase is DISCARD_LOG else phase, node):
        step = Step(Action.WAIT, phase.name, reasons=reasons)
    else:
        step = _change(state, phases, phase, node)
    return msgspec.structs.replace(step, node=node, mode=phase.mode, no_effect=no_effect)


def _earlier_stages(state: ClusterState, phase: Phase, node: NodeState) -> tuple[Reason, ...]:
    """Return the reasons to wait for the first unfinished phase before `phase`. Empty for a rollback phase.

    If `node` is a voter, it is treated as caught up with the quorum's leader.
    """
    if phase not in FORWARD:
        return ()
    if state.status is not None and node.node_id in state.status.voters:
        status = msgspec.structs.replace(state.status, voters={**state.status.voters, node.node_id: 0})
        state = msgspec.structs.replace(state, status=status)
    return next(filter(None, (_unfinished_stages(state, each) for each in FORWARD[: FORWARD.index(phase)])), ())


def _during_restart(state: ClusterState, step: Step) -> Step:
    """Simplify a WAIT step's message if a node is merely restarting or catching up. The details move to `advice`."""
    starting = next((node for node in state.nodes if node.is_starting), None)
    lagging = {node_id for missing in state.under_replicated.values() for node_id in missing}
    if state.is_rejected or state.blockers or step.wait_s or not all(_others_run(state, starting)):
        return step
    if state.following.cut_off - {None if starting is None else starting.node_id}:
        return step
    if starting is not None:
        reason = awaited(starting)
    elif len(lagging) == 1 and lagging <= state.registered:
        reason = Wait.CATCHING_UP(broker=min(lagging), count=len(state.under_replicated))
    else:
        return step
    return msgspec.structs.replace(step, reasons=(reason,), advice=(*step.reasons, *step.advice))


def _others_run(state: ClusterState, starting: NodeState | None) -> Iterator[bool]:
    for node in state.nodes:
        yield node is starting or node.runs or (node.kind is Kind.CONTROLLER and node.mode is Mode.ZOOKEEPER)


def awaited(node: NodeState) -> Reason:
    """Return why a node is not ready after its restart or stop command: it is stopping, starting, or has died."""
    if node.kind is Kind.CONTROLLER and node.mode is Mode.ZOOKEEPER:
        return Wait.STOPPING(node=node)
    return Wait.STARTING(node=node, mode=node.mode.label) if node.runs else died(node)


def _remedy(state: ClusterState, phase: Phase) -> Action | None:
    """Return ELECT if the metadata copy is ready but may need a new quorum election to begin, else None.

    The election is harmless, because no broker depends on the KRaft controllers yet.
    """
    status = state.status
    if StageName.COPY not in phase.done or status is None or not may_miss_a_voter(status):
        return None
    first = next(stage for stage in stages(status) if stage.state is not StageState.DONE)
    holder = None if state.zookeeper is None else state.zookeeper.controller
    is_ready = (first.stage, first.state) == (StageName.COPY, StageState.WAITING) and not health_problems(state)
    return Action.ELECT if is_ready and holder is not None and not holder.is_kraft else None


def _is_unused(state: ClusterState, node: NodeState) -> bool:
    """Return whether a rollback can safely restart or stop a node because the cluster does not depend on it.

    That holds for a controller before the metadata copy, and for a node that is down. The rollback must not wait for
    such a node, whose failure to start may be the reason for rolling back.
    """
    return is_down(state, node) or (node.kind is Kind.CONTROLLER and state.is_before_copy)


def _rollback_mode(state: ClusterState, node: NodeState) -> Mode:
    """Return the mode into which a rollback puts a node whose last restart is unfinished.

    Before the metadata copy, this is ZooKeeper mode, because the node might be unable to start in migration mode. The
    exception is a running node that has joined the migration, because the copy can then begin at any moment. Otherwise
    a KRaft-mode node returns to migration mode, and any other keeps its mode.
    """
    has_joined = state.status is not None and (
        node.kind is Kind.CONTROLLER or node.node_id in state.status.image.brokers
    )
    if state.is_before_copy and not (node.runs and has_joined):
        return Mode.ZOOKEEPER
    return min(node.mode, Mode.MIGRATION)


def _rollback_window(state: ClusterState, phase: Phase) -> Reason | None:
    """Return the reason why it is too early to finalize, if any."""
    is_begun = any(node.mode is Mode.KRAFT for node in state.controllers)
    if phase is not FINALIZE or is_begun or state.reversible_until is None:
        return None
    return Wait.WINDOW(until=state.reversible_until)


def is_new(state: ClusterState, node: NodeState) -> bool:
    """Return whether `node` is a controller that has not joined this migration yet, and so may be formatted.

    False for a controller that was stopped by an unfinished rollback, whose data must be kept.
    """
    return node.kind is Kind.CONTROLLER and not node.runs and state.is_before_copy


def _unfinished_stages(state: ClusterState, phase: Phase) -> tuple[Reason, ...]:
    """Return the reasons why the next phase cannot begin."""
    if not phase.done:
        return ()
    if state.status is None:
        return (state.no_leader_reason,)
    wanted = {*phase.done}
    if (moving := reassigning(state.status)) and state.accepts(finding_id(Code.REASSIGNMENT, *moving)):
        wanted.discard(StageName.REASSIGNMENTS)
    # `lag_problems` and `idle_problems` report a leader that does not write, with ids; `health_problems` a dead voter.
    status = msgspec.structs.replace(
        state.status, leader_epoch=UNKNOWN_EPOCH, silent_voters={}, have_idle_writes_stopped=False
    )
    reasons = [
        (Wait.STAGE if stage.state is StageState.WAITING else Wait.BLOCKED_STAGE)(**msgspec.structs.asdict(stage))
        for stage in stages(status)
        if stage.stage in wanted and stage.state is not StageState.DONE
    ]
    if StageName.DUAL_WRITE in phase.done:
        idle = [*idle_problems(state)]
        if any(reason.kind is Wait.SYNCING for reason in idle):
            reasons += idle  # The sync explains differences and lags, whose advice is a failover.
        else:
            reasons += [*missing_problems(state, forward=True), *idle, *lag_problems(state)]
    return tuple(reasons)
