"""The state of a cluster from which the orchestrator decides its next step, and what it shows about each node. Pure."""

from collections.abc import Callable, Collection, Mapping, Sequence
from math import inf

import msgspec

from pykraft.core.image.model import ZkMigrationState
from pykraft.toolkit.migration.findings import Finding
from pykraft.toolkit.migration.orchestrator.decisions.waits import Reason, Wait
from pykraft.toolkit.migration.orchestrator.observation.following import Following
from pykraft.toolkit.migration.orchestrator.observation.partitions import Partition
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.progress.status import QUORUM_LAG_MAX, StatusFacts, ZooKeeperFacts, is_past_migration


class NodeState(msgspec.Struct, frozen=True):
    """The state of a broker or controller at one poll of the cluster.

    `mode` is the mode that its server.properties sets, and `is_due` means that it has yet to be restarted with that
    file. `runs` means that the plan's `check` command succeeded.

    `is_starting` means that the restart command has finished, but the node has not yet been seen running in `mode`.
    `has_old_znode` means that a starting broker's znode in /brokers/ids predates the restart. `error` is the last error
    in a stopped node's log, if that log can be read. `epoch_before` is the former epoch of a starting broker that was
    restarted to discard its metadata log.
    """

    node_id: int
    kind: Kind
    mode: Mode
    is_due: bool = False
    runs: bool = True
    is_starting: bool = False
    has_old_znode: bool = False
    error: str = ""
    epoch_before: int | None = None

    def __str__(self) -> str:
        return f"{self.kind} {self.node_id}"

    @property
    def logged(self) -> str:
        """A message suffix that quotes the last error in the node's log, or an empty string."""
        return f". The last error in its log: {self.error}" if self.error else ""


class ClusterState(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one poll of the cluster, from which `next_step` decides.

    If another process holds the lock, only `nodes` and `lock_owner` are set.
    """

    nodes: Sequence[NodeState]
    lock_owner: str | None = None
    """The other process that holds the migration's lock, if any."""
    status: StatusFacts | None = None
    """The quorum's state; None while the quorum has no leader or rejects pykraft."""
    no_leader: str = ""
    """The reason why `status` is None."""
    is_rejected: bool = False
    """Whether a controller responds, but rejects pykraft."""
    zookeeper: ZooKeeperFacts | None = None
    """ZooKeeper's state; None once the migration is finalized."""
    under_replicated: Mapping[str, Collection[int]] = {}
    """For each partition, its replicas outside the ISR, plus NO_LEADER if it is offline."""
    without_spare: Sequence[Partition] = ()
    """The partitions that cannot lose a replica."""
    displaced: Sequence[Partition] = ()
    """The partitions whose leadership the last restarted broker has not regained yet."""
    behind: Sequence[int] = ()
    """The brokers that do not yet follow the ZooKeeper-mode controller after a rollback."""
    missing: Sequence[str] = ()
    """The subjects of the writes that ZooKeeper lacks during dual write."""
    blockers: Sequence[str] = ()
    """The findings that prevent every change."""
    warnings: Sequence[str] = ()
    """The findings that prevent no change."""
    reversible_until: str | None = None
    """The earliest time for finalizing, as text; None once that time has come."""
    reversible_s: float = 0.0
    """The time left until `reversible_until`."""
    without_backup: Sequence[int] = ()
    """The brokers whose ZooKeeper-mode settings are not known."""
    isr_leaders: Collection[int] = ()
    """The leaders of the under-replicated partitions."""
    needed_brokers: Collection[int] = ()
    """The brokers without which a partition falls below its minimum ISR."""
    with_replaced_disks: Collection[int] = ()
    """The brokers that cannot lead some of their partitions until they are in KRaft mode."""
    missing_values: Sequence[str] = ()
    """The first of the `missing` values, as ZooKeeper and the log have them."""
    znode_repairs: Sequence[str] = ()
    """The instructions for the znodes that have to be repaired by hand."""
    hazards: Sequence[Finding] = ()
    """The findings about changes that Kafka's nodes get wrong.

    A blocker among them prevents only the start of a broker in KRaft mode, and the end of that stage.
    """
    unchecked_brokers: Collection[int] = ()
    """The brokers that must restart once more in migration mode before KRaft mode, to discard their metadata logs."""
    closed_addresses: Sequence[str] = ()
    """The addresses of running controllers that do not listen."""
    is_log_unread: bool = False
    """Whether a rollback has yet to compare the log with ZooKeeper, and cannot read the log."""
    may_restart_quorum: bool = False
    """Whether an interrupted rollback has left the log unread, and a start of the controllers was known to be safe."""
    has_later_epoch: bool = False
    """Whether a partition's state has a later controller epoch than /controller_epoch, which prevents its elections."""
    wrong_users: Mapping[int, Sequence[str]] = {}
    """For each KRaft-mode broker, the SCRAM users that it has otherwise than the metadata log."""
    is_last_change_a_stop: bool = False
    """Whether a rollback has stopped a controller, and has changed no other node since."""
    following: Following = msgspec.field(default_factory=Following)
    """The result of checking whether the brokers follow the active controller."""
    needs_proof: bool = True
    """Whether a broker restarts only with a proof that the others follow the controller. A test gets only a warning."""
    file_problems: Callable[[NodeState, Mode], Sequence[Reason]] = lambda _node, _mode: ()
    """Returns the reasons why a node must not get its file for a mode."""
    accepts: Callable[[str], bool] = lambda _: False
    """Tells whether the plan accepts an id. The other fields leave out accepted partitions and writes."""

    @property
    def no_leader_reason(self) -> Reason:
        return Wait.NO_LEADER(error=self.no_leader)

    @property
    def is_final(self) -> bool:
        if self.status is None:
            return False
        return self.status.image.zk_migration_state is ZkMigrationState.POST_MIGRATION or is_past_migration(self.status)

    @property
    def has_begun_finalizing(self) -> bool:
        return self.is_final or any(node.mode is Mode.KRAFT for node in self.controllers)

    @property
    def is_dual_write(self) -> bool:
        migration_state = None if self.status is None else self.status.image.zk_migration_state
        return self.is_claimed and migration_state is ZkMigrationState.MIGRATION

    @property
    def has_no_controller(self) -> bool:
        """Whether the cluster has no working controller: KRaft holds /controller, but its quorum lacks a majority."""
        holder = None if self.zookeeper is None else self.zookeeper.controller
        runs = [node.runs for node in self.nodes if node.kind is Kind.CONTROLLER]
        return holder is not None and holder.is_kraft and sum(runs) <= len(runs) // 2

    @property
    def leaders(self) -> frozenset[int]:
        """The ids of the quorum leader and of the node in /controller, whose restarts cause an election."""
        holder = None if self.zookeeper is None else self.zookeeper.controller
        found = {None if self.status is None else self.status.leader_id, None if holder is None else holder.broker_id}
        return frozenset(node_id for node_id in found if node_id is not None)

    @property
    def controllers(self) -> list[NodeState]:
        return [node for node in self.nodes if node.kind is Kind.CONTROLLER]

    @property
    def caught_up(self) -> set[int]:
        """The ids of the running controllers that lag the quorum's leader by at most QUORUM_LAG_MAX records."""
        lags = {} if self.status is None else self.status.voters
        return {
            each.node_id for each in self.controllers if each.runs and lags.get(each.node_id, inf) <= QUORUM_LAG_MAX
        }

    @property
    def outside_quorum(self) -> list[NodeState]:
        """The controllers that have not caught up, or have not registered although metadata.version supports that."""
        joined = self.caught_up
        if self.status is not None and self.status.image.metadata_version.is_controller_registration_supported:
            joined &= self.status.image.controllers.keys()
        return [node for node in self.controllers if node.node_id not in joined]

    @property
    def is_claimed(self) -> bool:
        """Whether a KRaft controller's znodes would block a ZooKeeper-mode controller or a new migration."""
        zookeeper = self.zookeeper
        if zookeeper is None:
            return False
        return zookeeper.migration is not None or (zookeeper.controller is not None and zookeeper.controller.is_kraft)

    @property
    def is_before_copy(self) -> bool:
        """Whether no KRaft controller has taken over ZooKeeper yet, so the cluster does not depend on the controllers.

        A /migration znode without an offset does not count, because a controller creates it at startup.
        """
        zookeeper = self.zookeeper
        if zookeeper is None:
            return False
        is_copied = zookeeper.migration is not None and zookeeper.migration.initial_migration_complete
        return not is_copied and not (zookeeper.controller is not None and zookeeper.controller.is_kraft)

    @property
    def registered(self) -> set[int]:
        """The brokers that are registered in ZooKeeper or unfenced in the metadata log."""
        in_log = {} if self.status is None else self.status.image.brokers
        in_zookeeper = {} if self.zookeeper is None else self.zookeeper.brokers
        return {*in_zookeeper, *(node_id for node_id, broker in in_log.items() if not broker.fenced)}


def has_stopped_voter(nodes: Sequence[NodeState], status: StatusFacts | None) -> bool:
    """Return whether a rollback has stopped a voter. A planned controller outside the quorum does not count."""
    stopped = {node.node_id for node in nodes if node.kind is Kind.CONTROLLER and node.mode is Mode.ZOOKEEPER}
    return bool(stopped if status is None else stopped.intersection(status.voters))


def is_down(state: ClusterState, node: NodeState) -> bool:
    """Return whether a node is known to be stopped.

    A failed `check` command alone is no proof, because it also fails when the node's host is unreachable.
    """
    if node.runs:
        return False
    if node.kind is Kind.BROKER:
        # Only the log shows a broker in KRaft mode, which an unfinished rollback may have left running.
        may_be_kraft = node.mode is Mode.KRAFT or node.is_due or node.is_starting
        is_unknown = may_be_kraft and state.status is None and state.is_claimed
        return not is_unknown and node.node_id not in state.registered
    if state.status is None:
        return True
    # If the others are no majority, the leader is evidence that this controller runs.
    return state.status.leader_id != node.node_id and len(state.caught_up) > len(state.controllers) // 2


def is_seen(state: ClusterState, node: NodeState) -> bool:
    """Return whether a node is seen in the mode of its server.properties, which completes its restart."""
    if node.kind is Kind.CONTROLLER and node.mode is Mode.ZOOKEEPER:
        return not node.runs
    if state.status is None and node.mode is not Mode.ZOOKEEPER:
        return False
    return node.runs and not_registered(state, node) is None


def without_effect(state: ClusterState, node: NodeState) -> Reason | None:
    """Return a reason if a node's restart seems to have had no effect. A restart that is only slow looks the same."""
    if node.kind is Kind.CONTROLLER and node.mode is Mode.ZOOKEEPER:
        return Wait.NOT_STOPPED(node=node) if node.runs else None
    if is_down(state, node):
        return died(node)
    if _runs_in_old_epoch(state, node):
        return Wait.OLD_EPOCH(node=node)
    if (mode := _old_mode(state, node)) is None:
        return None
    return Wait.OLD_MODE(node=node, mode=mode.label)


def died(node: NodeState) -> Reason:
    """Return the wait reason that says a node is not running after its restart."""
    return Wait.DIED(node=node, mode=node.mode.label, error=node.logged)


def _runs_in_old_epoch(state: ClusterState, node: NodeState) -> bool:
    """Return whether a broker that should discard its metadata log seems to run as it did before its restart."""
    registration = None if state.status is None else state.status.image.brokers.get(node.node_id)
    if registration is None or node.epoch_before is None or registration.epoch > node.epoch_before:
        return False
    return node.has_old_znode or not registration.fenced


def _old_mode(state: ClusterState, node: NodeState) -> Mode | None:
    """Return the mode in which a node appears to be running if its server.properties sets another mode, else None."""
    if node.kind is Kind.CONTROLLER:
        if _old_registration(state, node) is None:
            return None
        return Mode.MIGRATION if node.mode is Mode.KRAFT else Mode.KRAFT
    zookeeper, id_ = state.zookeeper, node.node_id
    registration = None if state.status is None else state.status.image.brokers.get(id_)
    if registration is not None and not registration.fenced and node.mode is not Mode.ZOOKEEPER:
        mode = Mode.MIGRATION if registration.is_migrating_zk_broker else Mode.KRAFT
        return None if mode is node.mode else mode
    if zookeeper is None or id_ not in zookeeper.brokers:
        return None
    if node.mode is Mode.MIGRATION:
        return Mode.ZOOKEEPER if node.has_old_znode or id_ in zookeeper.not_ready else None
    return Mode.MIGRATION if node.mode is Mode.KRAFT or not_registered(state, node) else None


def not_registered(state: ClusterState, node: NodeState) -> Reason | None:
    """Return a reason to wait if a node is not yet registered in the mode that its server.properties sets."""
    if node.kind is Kind.CONTROLLER:
        return _old_registration(state, node)
    zookeeper, id_ = state.zookeeper, node.node_id
    if node.mode is not Mode.KRAFT and (zookeeper is None or id_ not in zookeeper.brokers):
        return Wait.NOT_IN_ZOOKEEPER(node=node)
    if node.mode is Mode.ZOOKEEPER and node.has_old_znode:
        return Wait.NOT_RESTARTED(node=node)
    if node.mode is Mode.ZOOKEEPER:
        return _still_migrating(state, node)
    if state.status is None:
        return state.no_leader_reason if node.mode is Mode.KRAFT else None
    registration = state.status.image.brokers.get(id_)
    if registration is None or registration.fenced or registration.is_migrating_zk_broker is (node.mode is Mode.KRAFT):
        return Wait.NOT_WITH_CONTROLLERS(node=node, mode=node.mode.label)
    return Wait.OLD_EPOCH(node=node) if _runs_in_old_epoch(state, node) else None


def _old_registration(state: ClusterState, node: NodeState) -> Reason | None:
    """Return a reason to wait if a controller's registration still shows its previous mode.

    Controllers register at each start, from metadata.version 3.7 on.
    """
    found = None if state.status is None else state.status.image.controllers.get(node.node_id)
    if found is None or found.zk_migration_ready is (node.mode is Mode.MIGRATION):
        return None
    return Wait.CONTROLLER_NOT_REGISTERED(node=node)


def _still_migrating(state: ClusterState, node: NodeState) -> Reason | None:
    zookeeper, status = state.zookeeper, state.status
    if zookeeper is None:
        return None
    if status and status.image.zk_migration_state is not ZkMigrationState.PRE_MIGRATION:
        found = status.image.brokers.get(node.node_id)
        if found is None or found.fenced:
            return None
        return Wait.OUTDATED_COPY(node=node)
    if node.node_id in zookeeper.not_ready or node.node_id in zookeeper.silent:
        return None
    return Wait.STILL_MIGRATING(node=node)
