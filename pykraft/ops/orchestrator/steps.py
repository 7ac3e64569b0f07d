"""Decides the next step of an orchestrated migration, from a table of phases and their preconditions. Pure.

A phase is a rolling restart that brings all nodes of one kind into one mode. The next step depends only on the state of
the cluster, so an interrupted run resumes where the cluster is. Source: docs/ops.html (kraft_zk_migration).
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from enum import StrEnum
from typing import Final, NamedTuple

import msgspec

from pykraft.image.model import ZkMigrationState
from pykraft.migration.preconditions import some
from pykraft.ops.orchestrator.node_properties import Kind, Mode
from pykraft.ops.status import StageName, StageState, StatusFacts, ZooKeeperFacts, may_miss_a_voter, stages


class NodeState(msgspec.Struct, frozen=True):
    """A node of the plan. `mode` is the mode of its server.properties, `is_due` says that the restart with that file is
    pending, and `runs` is the result of the plan's `check` command."""

    node_id: int
    kind: Kind
    mode: Mode
    is_due: bool = False
    runs: bool = True

    def __str__(self) -> str:
        return f"{self.kind} {self.node_id}"


class ClusterState(msgspec.Struct, frozen=True, kw_only=True):
    """The input of `next_step`. If another process holds the lock, only `nodes` and `lock_owner` are set.

    `status` is None while the quorum has no leader, for the reason in `no_leader`. `zookeeper` is None once the
    migration is finalized. `under_replicated` maps partitions to their replicas outside the ISR, plus NO_LEADER for an
    offline partition. `missing` counts the writes that ZooKeeper lacks in dual-write mode. `blockers` are the preflight
    blockers, until the first broker is in migration mode. `reversible_until` is the time before which the migration is
    not finalized, as text."""

    nodes: Sequence[NodeState]
    lock_owner: str | None = None
    status: StatusFacts | None = None
    no_leader: str = ""
    zookeeper: ZooKeeperFacts | None = None
    under_replicated: Mapping[str, Collection[int]] = {}
    missing: int = 0
    blockers: Sequence[str] = ()
    reversible_until: str | None = None

    @property
    def is_final(self) -> bool:
        return self.status is not None and self.status.image.zk_migration_state is ZkMigrationState.POST_MIGRATION

    @property
    def has_no_controller(self) -> bool:
        """Whether a KRaft controller holds /controller without a majority, so that no partition leader is elected."""
        holder = None if self.zookeeper is None else self.zookeeper.controller
        runs = [node.runs for node in self.nodes if node.kind is Kind.CONTROLLER]
        return holder is not None and holder.is_kraft and sum(runs) <= len(runs) // 2

    @property
    def leaders(self) -> frozenset[int]:
        """The nodes whose restart costs an election."""
        holder = None if self.zookeeper is None else self.zookeeper.controller
        found = {None if self.status is None else self.status.leader_id, None if holder is None else holder.broker_id}
        return frozenset(node_id for node_id in found if node_id is not None)


class Phase(NamedTuple):
    """A rolling restart of all nodes of a `kind` into a `mode`. The next phase waits for the stages in `done`."""

    name: str
    kind: Kind
    mode: Mode
    done: tuple[StageName, ...] = ()


FORWARD: Final = (
    Phase("quorum", Kind.CONTROLLER, Mode.MIGRATION, (StageName.QUORUM, StageName.CONTROLLERS)),
    Phase(
        "dual-write", Kind.BROKER, Mode.MIGRATION,
        (StageName.BROKERS, StageName.REASSIGNMENTS, StageName.COPY, StageName.DUAL_WRITE),
    ),
    Phase("kraft-brokers", Kind.BROKER, Mode.KRAFT, (StageName.KRAFT_BROKERS,)),
    Phase("finalized", Kind.CONTROLLER, Mode.KRAFT, (StageName.FINALIZED,)),
)  # fmt: skip
ROLLBACK: Final = (
    Phase("controllers in migration mode", Kind.CONTROLLER, Mode.MIGRATION),
    Phase("brokers in migration mode", Kind.BROKER, Mode.MIGRATION),
    Phase("controllers stopped", Kind.CONTROLLER, Mode.ZOOKEEPER),
    Phase("brokers in ZooKeeper mode", Kind.BROKER, Mode.ZOOKEEPER),
)

STAGES: Final = tuple(phase.name for phase in FORWARD)
LAST_REVERSIBLE, FINALIZED = STAGES[-2:]
ROLLBACK_GOAL: Final = "back"
GOALS: Final = {ROLLBACK_GOAL: ROLLBACK} | {name: FORWARD[: at + 1] for at, name in enumerate(STAGES)}
"""The phases that lead to each goal. Agents store the keys in ZooKeeper."""

STALLED_S: Final = 75.0
"""Kafka's active controller checks at least once a minute whether the copy can begin (KRaftMigrationDriver.java)."""

STUCK_ISR_ADVICE: Final = (
    "if this persists, search the broker logs for 'alter-partition-channel-manager]: Error due to' and restart the"
    " brokers that logged it: they can no longer expand an ISR"
)
"""Seen with Kafka 3.9.1. By its source, two threads share sensors and can change their controller at the same time."""


class Action(StrEnum):
    """The kind of a step."""

    CHANGE = "change"
    """Give `node` the settings of `mode` and restart it, or stop it: a controller does not run in ZooKeeper mode."""
    RELEASE = "release"
    """Delete /controller and /migration, so that a ZooKeeper-mode broker becomes the controller again."""
    ELECT = "elect"
    """Trigger a leader election in the controller quorum."""
    WAIT = "wait"
    REFUSE = "refuse"
    DONE = "done"


class Step(msgspec.Struct, frozen=True):
    """The next step, in the named phase. `reasons` explain WAIT and REFUSE. `is_urgent` means that a delay harms the
    cluster, which has no controller or may have a node down. `is_new` marks a controller that has not joined this
    migration yet. After a WAIT of STALLED_S, the runner executes the `remedy`, if there is one."""

    action: Action
    phase: str
    node: NodeState | None = None
    mode: Mode = Mode.ZOOKEEPER
    reasons: tuple[str, ...] = ()
    is_urgent: bool = False
    is_new: bool = False
    remedy: Action | None = None


def changes_ahead(
    nodes: Sequence[NodeState], phases: Sequence[Phase], leaders: Collection[int] = ()
) -> Iterator[tuple[Phase, NodeState]]:
    """Yield every node change up to the end of `phases`, in order, with the state of the node before the change. In
    each phase, nodes that are down come first and `leaders` last."""
    order = sorted(nodes, key=lambda node: (node.runs, node.node_id in leaders, node.node_id))
    now = {node.node_id: node for node in order}
    for phase in phases:
        for node in list(now.values()):
            if node.kind is phase.kind and (node.mode > phase.mode if phases is ROLLBACK else node.mode < phase.mode):
                yield phase, node
                now[node.node_id] = msgspec.structs.replace(node, mode=phase.mode)


def next_step(state: ClusterState, phases: Sequence[Phase]) -> Step:
    """Return the next step. `phases` is a prefix of FORWARD, or ROLLBACK."""
    if state.lock_owner is not None:
        return Step(Action.WAIT, phases[0].name, reasons=(f"another orchestrator is running: {state.lock_owner}",))
    if phases is ROLLBACK and state.is_final:
        return Step(Action.REFUSE, phases[0].name, reasons=("the migration is finalized and cannot be rolled back",))
    for node in state.nodes:
        if node.is_due:
            return _resume(state, node, _rollback_mode(state, node) if phases is ROLLBACK else node.mode)
    ahead = next(changes_ahead(state.nodes, phases, state.leaders), None)
    for phase in phases:
        if phase is ROLLBACK[-1] and _is_claimed(state.zookeeper):
            if state.status is None:
                return Step(Action.RELEASE, phase.name, is_urgent=True)
            return Step(Action.WAIT, phase.name, reasons=("the quorum has a leader, but `check` finds no controller",))
        if ahead is not None and ahead[0] is phase:
            is_urgent = phase.mode is Mode.ZOOKEEPER and state.has_no_controller
            is_free = is_urgent or (phases is ROLLBACK and _is_unused(state, ahead[1]))
            reasons = () if is_free else (*_health_problems(state), *state.blockers, *_rollback_window(state, phase))
            if reasons and phase is ROLLBACK[-1] and state.under_replicated:
                reasons = (*reasons, STUCK_ISR_ADVICE)
            if not reasons:
                return Step(
                    Action.CHANGE,
                    phase.name,
                    ahead[1],
                    phase.mode,
                    is_urgent=is_urgent,
                    is_new=_is_new(state, ahead[1]),
                )
        else:
            reasons = _unfinished_stages(state, phase)
        if reasons:
            return Step(Action.WAIT, phase.name, reasons=reasons, remedy=_remedy(state, phase))
    reasons = _health_problems(state)
    return Step(Action.WAIT if reasons else Action.DONE, phases[-1].name, reasons=reasons)


def _remedy(state: ClusterState, phase: Phase) -> Action | None:
    """Return ELECT if the metadata copy could begin and does not. No broker depends on the KRaft controllers yet."""
    status = state.status
    if StageName.COPY not in phase.done or status is None or not may_miss_a_voter(status):
        return None
    first = next(stage for stage in stages(status) if stage.state is not StageState.DONE)
    holder = None if state.zookeeper is None else state.zookeeper.controller
    is_ready = (first.stage, first.state) == (StageName.COPY, StageState.WAITING) and not _health_problems(state)
    return Action.ELECT if is_ready and holder is not None and not holder.is_kraft else None


def _is_unused(state: ClusterState, node: NodeState) -> bool:
    """Whether the cluster loses nothing when a node restarts or stops during a rollback.

    A node that fails to start with its new settings may be the reason for the rollback, so nothing waits for that node.
    """
    if node.kind is Kind.CONTROLLER:
        return not node.runs or _is_before_copy(state)
    return not node.runs and node.node_id not in _registered(state)  # `check` may fail for another reason


def _rollback_mode(state: ClusterState, node: NodeState) -> Mode:
    """Return the rollback mode of a node whose change was interrupted.

    The node may never start in migration mode, so before the copy a stopped node goes straight to ZooKeeper mode.
    """
    if not node.runs and _is_before_copy(state):
        return Mode.ZOOKEEPER
    return min(node.mode, Mode.MIGRATION)


def _is_before_copy(state: ClusterState) -> bool:
    """Whether no KRaft controller has claimed ZooKeeper, so that the cluster does not need the KRaft controllers."""
    return state.zookeeper is not None and not _is_claimed(state.zookeeper)


def _rollback_window(state: ClusterState, phase: Phase) -> tuple[str, ...]:
    """Return the reason why it is too early to finalize, if any."""
    is_begun = any(node.kind is Kind.CONTROLLER and node.mode is Mode.KRAFT for node in state.nodes)
    if phase is not FORWARD[-1] or is_begun or state.reversible_until is None:
        return ()
    return (f"the rollback window is open until {state.reversible_until} (`reversible_days` in the plan)",)


def _resume(state: ClusterState, node: NodeState, mode: Mode) -> Step:
    """Resume an interrupted change: at once if the node is down, otherwise when all other replicas are in sync."""
    name = "interrupted change"
    others = [partition for partition, missing in state.under_replicated.items() if set(missing) - {node.node_id}]
    if node.runs and others and not state.has_no_controller:
        return Step(Action.WAIT, name, reasons=(_under_replicated(others),))
    return Step(Action.CHANGE, name, node, mode, is_urgent=True, is_new=_is_new(state, node))


def _is_new(state: ClusterState, node: NodeState) -> bool:
    """Whether a controller has not joined this migration yet. A controller that an unfinished rollback stopped has
    joined, and its data must be kept."""
    zookeeper = state.zookeeper
    if node.kind is Kind.BROKER or node.runs or zookeeper is None:
        return False
    is_copied = zookeeper.migration is not None and zookeeper.migration.initial_migration_complete
    return not is_copied and not (zookeeper.controller is not None and zookeeper.controller.is_kraft)


def _is_claimed(zookeeper: ZooKeeperFacts | None) -> bool:
    """Whether a KRaft controller's znodes would block a ZooKeeper-mode controller or a new migration."""
    if zookeeper is None:
        return False
    return zookeeper.migration is not None or (zookeeper.controller is not None and zookeeper.controller.is_kraft)


def _unfinished_stages(state: ClusterState, phase: Phase) -> tuple[str, ...]:
    """Return the reasons why the next phase cannot begin."""
    if not phase.done:
        return ()
    if state.status is None:
        return (state.no_leader,)
    reasons = [
        f"{stage.stage} {stage.state}: {stage.detail}"
        for stage in stages(state.status)
        if stage.stage in phase.done and stage.state is not StageState.DONE
    ]
    if StageName.DUAL_WRITE in phase.done and state.missing:
        reasons.append(f"ZooKeeper lacks {state.missing} changes from the metadata log: `pykraft zk diff` lists them")
    return tuple(reasons)


def _health_problems(state: ClusterState) -> tuple[str, ...]:
    """Return the reasons why restarting a node is not safe now."""
    reasons = []
    for node in state.nodes:
        if node.kind is Kind.CONTROLLER and node.mode is Mode.ZOOKEEPER:
            continue
        if not node.runs:
            reasons.append(f"{node} is not running: its `check` command fails")
        elif reason := _not_registered(state, node):
            reasons.append(reason)
    if unplanned := sorted(_registered(state) - {node.node_id for node in state.nodes}):
        reasons.append(f"broker {some(list(map(str, unplanned)))} is registered but not in the plan: add or stop it")
    if state.zookeeper is not None and state.zookeeper.controller is None:
        reasons.append("/controller does not exist: no broker has been elected controller yet")
    if state.under_replicated:
        reasons.append(_under_replicated(list(state.under_replicated)))
    return tuple(reasons)


def _under_replicated(partitions: Sequence[str]) -> str:
    return f"under-replicated or offline partitions: {some(partitions)}"


def _registered(state: ClusterState) -> set[int]:
    in_log = {} if state.status is None else state.status.image.brokers
    in_zookeeper = {} if state.zookeeper is None else state.zookeeper.brokers
    return {*in_zookeeper, *(node_id for node_id, broker in in_log.items() if not broker.fenced)}


def _not_registered(state: ClusterState, node: NodeState) -> str | None:
    """Return the evidence that a node does not yet run in the mode of its server.properties, if any."""
    if node.kind is Kind.CONTROLLER:
        return _old_registration(state, node)
    zookeeper, id_ = state.zookeeper, node.node_id
    if node.mode is not Mode.KRAFT and (zookeeper is None or id_ not in zookeeper.brokers):
        return f"{node} is not registered in ZooKeeper: check its log"
    if node.mode is Mode.ZOOKEEPER:
        return _still_migrating(state, node)
    if state.status is None:
        return state.no_leader if node.mode is Mode.KRAFT else None
    found = state.status.image.brokers.get(id_)
    if found is None or found.fenced or found.is_migrating_zk_broker is (node.mode is Mode.KRAFT):
        mode = "KRaft" if node.mode is Mode.KRAFT else "migration"
        return f"{node} is not registered with the controllers in {mode} mode: check its log"
    return None


def _old_registration(state: ClusterState, node: NodeState) -> str | None:
    """Controllers register at each start, from metadata.version 3.7 on."""
    found = None if state.status is None else state.status.image.controllers.get(node.node_id)
    if found is None or found.zk_migration_ready is (node.mode is Mode.MIGRATION):
        return None
    return f"{node} has not registered since its restart: check its log"


def _still_migrating(state: ClusterState, node: NodeState) -> str | None:
    zookeeper, status = state.zookeeper, state.status
    if zookeeper is None:
        return None
    if status and status.image.zk_migration_state is not ZkMigrationState.PRE_MIGRATION:
        found = status.image.brokers.get(node.node_id)
        if found is None or found.fenced:
            return None
        return f"{node} has left ZooKeeper mode, but the local copy of its server.properties has not: update the copy"
    if node.node_id in zookeeper.not_ready or node.node_id in zookeeper.silent:
        return None
    return f"{node} still runs in migration mode: restart it"
