"""What comes next in a migration that is conducted: a table of legs, each with its gates. Pure.

A leg brings all nodes of one kind into one mode, one node at a time. What is next depends on the facts alone, so a run
that was ended in whatever way goes on from where the cluster is. Source: docs/ops.html (kraft_zk_migration).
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


class Node(msgspec.Struct, frozen=True):
    """A node of the plan. `mode` is that of its server.properties; `is_due` says that it was not restarted with it yet,
    `runs` what the command `check` says."""

    node_id: int
    kind: Kind
    mode: Mode
    is_due: bool = False
    runs: bool = True

    def __str__(self) -> str:
        return f"{self.kind} {self.node_id}"


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """What is decided from. `conductor` is another process that conducts this migration: then nothing else is known.

    `status` is None while no controller leads the quorum, for the reason `no_leader`; `zookeeper` is None once the
    migration is final. `out_of_sync` maps partitions to their brokers that are not in sync, with NO_LEADER when they
    have no leader. `missing` counts the writes that ZooKeeper lacks of the metadata log during dual writes. `blockers`
    are those of the preflight, on the way forward and until a broker is in migration mode. Before
    `reversible_until`, a text that names a time, the migration is not finalized."""

    nodes: Sequence[Node]
    conductor: str | None = None
    status: StatusFacts | None = None
    no_leader: str = ""
    zookeeper: ZooKeeperFacts | None = None
    out_of_sync: Mapping[str, Collection[int]] = {}
    missing: int = 0
    blockers: Sequence[str] = ()
    reversible_until: str | None = None

    @property
    def is_final(self) -> bool:
        return self.status is not None and self.status.image.zk_migration_state is ZkMigrationState.POST_MIGRATION

    @property
    def has_no_controller(self) -> bool:
        """Whether a KRaft controller holds ZooKeeper and too few run to lead: nobody elects leaders of partitions."""
        holder = None if self.zookeeper is None else self.zookeeper.controller
        runs = [node.runs for node in self.nodes if node.kind is Kind.CONTROLLER]
        return holder is not None and holder.is_kraft and sum(runs) <= len(runs) // 2

    @property
    def leaders(self) -> frozenset[int]:
        """The nodes whose restart costs an election."""
        holder = None if self.zookeeper is None else self.zookeeper.controller
        found = {None if self.status is None else self.status.leader_id, None if holder is None else holder.broker_id}
        return frozenset(node_id for node_id in found if node_id is not None)


class Leg(NamedTuple):
    """All nodes of a `kind` get into a `mode`. The stages `done` of the status must be done before the next leg."""

    name: str
    kind: Kind
    mode: Mode
    done: tuple[StageName, ...] = ()


FORWARD: Final = (
    Leg("quorum", Kind.CONTROLLER, Mode.MIGRATION, (StageName.QUORUM, StageName.CONTROLLERS)),
    Leg(
        "dual-write", Kind.BROKER, Mode.MIGRATION,
        (StageName.BROKERS, StageName.REASSIGNMENTS, StageName.COPY, StageName.DUAL_WRITE),
    ),
    Leg("kraft-brokers", Kind.BROKER, Mode.KRAFT, (StageName.KRAFT_BROKERS,)),
    Leg("finalized", Kind.CONTROLLER, Mode.KRAFT, (StageName.FINALIZED,)),
)  # fmt: skip
BACK: Final = (
    Leg("controllers in migration mode", Kind.CONTROLLER, Mode.MIGRATION),
    Leg("brokers in migration mode", Kind.BROKER, Mode.MIGRATION),
    Leg("controllers stopped", Kind.CONTROLLER, Mode.ZOOKEEPER),
    Leg("brokers in ZooKeeper mode", Kind.BROKER, Mode.ZOOKEEPER),
)

STALLED_S: Final = 75.0
"""Kafka's leader looks at least once a minute whether the copy can begin (KRaftMigrationDriver.java)."""

LOST_THREAD: Final = (
    "if it stays so, look in the logs of the brokers for 'alter-partition-channel-manager]: Error due to', and restart"
    " those that have it: they report no replica as in sync any more"
)
"""Seen with Kafka 3.9.1. As its source reads, two threads share sensors and may change their controller at once."""


class Do(StrEnum):
    """What a step is."""

    CHANGE = "change"
    """Give `node` the settings of `mode` and restart it, or stop it: a controller does not run in ZooKeeper mode."""
    RELEASE = "release"
    """Let a broker become ZooKeeper's controller again."""
    ELECT = "elect"
    """Have the controllers elect a leader anew."""
    WAIT = "wait"
    REFUSE = "refuse"
    DONE = "done"


class Step(msgspec.Struct, frozen=True):
    """The next step, in the leg of this name. `reasons` are those of WAIT and REFUSE. With `is_urgent` the cluster is
    worse off until it is done: it has no controller, or a node may be down. A controller that `is_new` has no part in
    this migration yet. A WAIT that lasts STALLED_S is ended by its `remedy`, if it has one."""

    do: Do
    leg: str
    node: Node | None = None
    mode: Mode = Mode.ZOOKEEPER
    reasons: tuple[str, ...] = ()
    is_urgent: bool = False
    is_new: bool = False
    remedy: Do | None = None


def changes_ahead(
    nodes: Sequence[Node], legs: Sequence[Leg], leaders: Collection[int] = ()
) -> Iterator[tuple[Leg, Node]]:
    """Every change until the end of `legs`, in order, with the node as it is before it. Of each leg, those that are
    down come first, and `leaders` last."""
    order = sorted(nodes, key=lambda node: (node.runs, node.node_id in leaders, node.node_id))
    now = {node.node_id: node for node in order}
    for leg in legs:
        for node in list(now.values()):
            if node.kind is leg.kind and (node.mode > leg.mode if legs is BACK else node.mode < leg.mode):
                yield leg, node
                now[node.node_id] = msgspec.structs.replace(node, mode=leg.mode)


def next_step(facts: Facts, legs: Sequence[Leg]) -> Step:
    """What is to be done now on the way through `legs`: the first ones of FORWARD, or BACK."""
    if facts.conductor is not None:
        return Step(Do.WAIT, legs[0].name, reasons=(f"this migration is conducted already: {facts.conductor}",))
    if legs is BACK and facts.is_final:
        return Step(Do.REFUSE, legs[0].name, reasons=("the migration is finalized: there is no way back",))
    for node in facts.nodes:
        if node.is_due:
            return _begun_before(facts, node, _mode_back(facts, node) if legs is BACK else node.mode)
    ahead = next(changes_ahead(facts.nodes, legs, facts.leaders), None)
    for leg in legs:
        if leg is BACK[-1] and _is_claimed(facts.zookeeper):
            if facts.status is None:
                return Step(Do.RELEASE, leg.name, is_urgent=True)
            return Step(Do.WAIT, leg.name, reasons=("a controller leads although `check` says that none runs",))
        if ahead is not None and ahead[0] is leg:
            is_urgent = leg.mode is Mode.ZOOKEEPER and facts.has_no_controller
            is_free = is_urgent or (legs is BACK and _is_unused(facts, ahead[1]))
            reasons = () if is_free else (*_illness(facts), *facts.blockers, *_window(facts, leg))
            if reasons and leg is BACK[-1] and facts.out_of_sync:
                reasons = (*reasons, LOST_THREAD)
            if not reasons:
                return Step(
                    Do.CHANGE, leg.name, ahead[1], leg.mode, is_urgent=is_urgent, is_new=_is_new(facts, ahead[1])
                )
        else:
            reasons = _undone(facts, leg)
        if reasons:
            return Step(Do.WAIT, leg.name, reasons=reasons, remedy=_remedy(facts, leg))
    reasons = _illness(facts)
    return Step(Do.WAIT if reasons else Do.DONE, legs[-1].name, reasons=reasons)


def _remedy(facts: Facts, leg: Leg) -> Do | None:
    """An election, when all is ready for a copy that does not begin. No broker depends on the controllers yet."""
    status = facts.status
    if StageName.COPY not in leg.done or status is None or not may_miss_a_voter(status):
        return None
    first = next(stage for stage in stages(status) if stage.state is not StageState.DONE)
    holder = None if facts.zookeeper is None else facts.zookeeper.controller
    is_ready = (first.stage, first.state) == (StageName.COPY, StageState.WAITING) and not _illness(facts)
    return Do.ELECT if is_ready and holder is not None and not holder.is_kraft else None


def _is_unused(facts: Facts, node: Node) -> bool:
    """Whether the cluster loses nothing when a node restarts or stops on the way back.

    A node that does not start with its new settings may be why somebody goes back: it is not waited for.
    """
    if node.kind is Kind.CONTROLLER:
        return not node.runs or _is_before_copy(facts)
    return not node.runs and node.node_id not in _registered(facts)  # `check` may fail for another reason


def _mode_back(facts: Facts, node: Node) -> Mode:
    """The mode on the way back of a node whose change was begun.

    Its restart may fail in migration mode again and again: before the copy one that is down returns at once.
    """
    if not node.runs and _is_before_copy(facts):
        return Mode.ZOOKEEPER
    return min(node.mode, Mode.MIGRATION)


def _is_before_copy(facts: Facts) -> bool:
    """Whether ZooKeeper belongs to its own controller, so that KRaft controllers are not needed."""
    return facts.zookeeper is not None and not _is_claimed(facts.zookeeper)


def _window(facts: Facts, leg: Leg) -> tuple[str, ...]:
    """Why it is too early to finalize."""
    is_begun = any(node.kind is Kind.CONTROLLER and node.mode is Mode.KRAFT for node in facts.nodes)
    if leg is not FORWARD[-1] or is_begun or facts.reversible_until is None:
        return ()
    return (f"you can go back until {facts.reversible_until}, as `reversible_days` of the plan says",)


def _begun_before(facts: Facts, node: Node, mode: Mode) -> Step:
    """The change of a node that is due. It may be down: then the cluster is not asked. One that runs has time."""
    name = "begun before"
    others = [partition for partition, missing in facts.out_of_sync.items() if set(missing) - {node.node_id}]
    if node.runs and others and not facts.has_no_controller:
        return Step(Do.WAIT, name, reasons=(_not_in_sync(others),))
    return Step(Do.CHANGE, name, node, mode, is_urgent=True, is_new=_is_new(facts, node))


def _is_new(facts: Facts, node: Node) -> bool:
    """Whether a controller has no part in this migration yet. One that was stopped on a way back that did not end has
    one, and data that counts."""
    zookeeper = facts.zookeeper
    if node.kind is Kind.BROKER or node.runs or zookeeper is None:
        return False
    is_copied = zookeeper.migration is not None and zookeeper.migration.initial_migration_complete
    return not is_copied and not (zookeeper.controller is not None and zookeeper.controller.is_kraft)


def _is_claimed(zookeeper: ZooKeeperFacts | None) -> bool:
    """Whether a KRaft controller has left something that hinders ZooKeeper's controllers, or another migration."""
    if zookeeper is None:
        return False
    return zookeeper.migration is not None or (zookeeper.controller is not None and zookeeper.controller.is_kraft)


def _undone(facts: Facts, leg: Leg) -> tuple[str, ...]:
    """Why the leg after this one cannot begin."""
    if not leg.done:
        return ()
    if facts.status is None:
        return (facts.no_leader,)
    reasons = [
        f"{stage.stage} {stage.state}: {stage.detail}"
        for stage in stages(facts.status)
        if stage.stage in leg.done and stage.state is not StageState.DONE
    ]
    if StageName.DUAL_WRITE in leg.done and facts.missing:
        reasons.append(f"ZooKeeper lacks {facts.missing} writes of the metadata log: `pykraft zk diff` names them")
    return tuple(reasons)


def _illness(facts: Facts) -> tuple[str, ...]:
    """Why the cluster could not bear that a node restarts."""
    reasons = []
    for node in facts.nodes:
        if node.kind is Kind.CONTROLLER and node.mode is Mode.ZOOKEEPER:
            continue
        if not node.runs:
            reasons.append(f"{node} does not run: its `check` fails")
        elif reason := _not_registered(facts, node):
            reasons.append(reason)
    if strangers := sorted(_registered(facts) - {node.node_id for node in facts.nodes}):
        reasons.append(f"broker {some(list(map(str, strangers)))} is registered and not in the plan: add or stop it")
    if facts.zookeeper is not None and facts.zookeeper.controller is None:
        reasons.append("ZooKeeper has no controller: one of the brokers becomes it")
    if facts.out_of_sync:
        reasons.append(_not_in_sync(list(facts.out_of_sync)))
    return tuple(reasons)


def _not_in_sync(partitions: Sequence[str]) -> str:
    return f"{some(partitions)} without a leader, or with a replica that is not in sync"


def _registered(facts: Facts) -> set[int]:
    in_log = {} if facts.status is None else facts.status.image.brokers
    in_zookeeper = {} if facts.zookeeper is None else facts.zookeeper.brokers
    return {*in_zookeeper, *(node_id for node_id, broker in in_log.items() if not broker.fenced)}


def _not_registered(facts: Facts, node: Node) -> str | None:
    """Why a node does not work in the mode of its server.properties yet."""
    if node.kind is Kind.CONTROLLER:
        return _old_registration(facts, node)
    zookeeper, id_ = facts.zookeeper, node.node_id
    if node.mode is not Mode.KRAFT and (zookeeper is None or id_ not in zookeeper.brokers):
        return f"{node} is not registered in ZooKeeper: look in its log"
    if node.mode is Mode.ZOOKEEPER:
        return _still_migrating(facts, node)
    if facts.status is None:
        return facts.no_leader if node.mode is Mode.KRAFT else None
    found = facts.status.image.brokers.get(id_)
    if found is None or found.fenced or found.is_migrating_zk_broker is (node.mode is Mode.KRAFT):
        mode = "KRaft" if node.mode is Mode.KRAFT else "migration"
        return f"{node} is not registered with the controllers in {mode} mode: look in its log"
    return None


def _old_registration(facts: Facts, node: Node) -> str | None:
    """Controllers register at each start, from metadata.version 3.7 on."""
    found = None if facts.status is None else facts.status.image.controllers.get(node.node_id)
    if found is None or found.zk_migration_ready is (node.mode is Mode.MIGRATION):
        return None
    return f"{node} has not registered since its restart: look in its log"


def _still_migrating(facts: Facts, node: Node) -> str | None:
    zookeeper, status = facts.zookeeper, facts.status
    if zookeeper is None:
        return None
    if status and status.image.zk_migration_state is not ZkMigrationState.PRE_MIGRATION:
        found = status.image.brokers.get(node.node_id)
        if found is None or found.fenced:
            return None
        return f"{node} has left ZooKeeper mode, and its server.properties here has not: copy that of the node here"
    if node.node_id in zookeeper.not_ready or node.node_id in zookeeper.silent:
        return None
    return f"{node} still runs in migration mode: restart it"
