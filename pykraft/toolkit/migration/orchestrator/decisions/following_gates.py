"""Turns lagging broker metadata and stalled dual write into warnings and reasons to wait. Pure."""

from collections.abc import Iterable, Iterator
from typing import Final

from pykraft.common.wording import some
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import finding_id
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState, NodeState
from pykraft.toolkit.migration.orchestrator.decisions.waits import Reason, Wait, listed
from pykraft.toolkit.migration.orchestrator.observation.following import FENCED, UNPROVEN_ID
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind
from pykraft.toolkit.migration.progress.next_steps import repair_by_hand
from pykraft.toolkit.migration.progress.status import has_claimed_zookeeper, stopped_id, sync_stoppers

IDLE_RECORDS_MAX: Final = 60
"""The number of records by which /migration may trail the log without a warning: 30 seconds of NoOpRecords.

Since 3.5, Kafka's controller updates /migration after each record, if its writes succeed.
"""


def lag_problems(state: ClusterState) -> Iterator[Reason]:
    """Yield reasons to wait if unfenced brokers have stale metadata, one per type of connection at fault.

    Also yields a reason if, during dual write, the active controller has not taken over ZooKeeper. Yields nothing if
    the plan accepts the risk.
    """
    lags = {broker_id: lag for broker_id, lag in state.following.lags.items() if lag.symptom is not FENCED}
    is_unclaimed = state.status is not None and state.is_dual_write and not has_claimed_zookeeper(state.status)
    if state.status is None or not (lags or is_unclaimed):
        return
    id_ = finding_id(Code.NOT_FOLLOWING, str(state.status.leader_id))
    if state.accepts(id_):
        return
    if is_unclaimed:
        yield Wait.NOT_CLAIMED(controller=state.status.leader_id, id_=id_)
    for link in sorted({lag.symptom.link for lag in lags.values()}):
        brokers = sorted(broker_id for broker_id, lag in lags.items() if lag.symptom.link is link)
        cut_off = [broker_id for broker_id in brokers if lags[broker_id].is_cut_off]
        kind, named = (Wait.NOT_FOLLOWING, cut_off) if cut_off else (Wait.LAGGING, brokers)
        yield kind(
            brokers=listed(named),
            controller=state.status.leader_id,
            symptom=f"broker {named[0]} {lags[named[0]].symptom.text}",
            check=link.advice,
            id_=id_,
        )


def _doubts(state: ClusterState, node: NodeState) -> dict[int, str]:
    """Return why each broker that would take over from `node` is not known to follow, if the run needs to know that."""
    unproven = {id_: reason for id_, reason in state.following.unproven.items() if id_ != node.node_id}
    if state.status is None or not (unproven and state.needs_proof):
        return {}
    return {} if state.accepts(finding_id(Code.NOT_FOLLOWING, str(state.status.leader_id))) else unproven


def provable_doubts(state: ClusterState, node: NodeState) -> tuple[int, ...]:
    """Return the brokers about which the run has to get its own proof before it stops the broker `node`."""
    return tuple(sorted(_doubts(state, node).keys() & state.following.provable))


def doubt_problems(state: ClusterState, node: NodeState) -> Iterator[Reason]:
    """Yield a reason not to stop the broker `node` if no proof can be had that the other brokers follow."""
    left = {id_: reason for id_, reason in _doubts(state, node).items() if id_ not in state.following.provable}
    if left and state.status is not None and not state.accepts(UNPROVEN_ID):
        controller, gap = state.status.leader_id, _first(left.values())
        yield Wait.UNPROVEN(brokers=listed(left), controller=controller, node=node, gap=gap, id_=UNPROVEN_ID)


def rollback_problems(state: ClusterState, node: NodeState) -> Iterator[Reason]:
    """Yield reasons for a rollback to delay stopping `node`.

    While a broker's metadata is stale, the stop could cause data loss or an outage.
    """
    found = state.following
    code = Code.UNREPLICATED_MESSAGES
    at_risk = sorted(name for name in found.at_risk if not state.accepts(finding_id(code, name)))
    if at_risk and not state.accepts(id_ := finding_id(code, *at_risk)):
        leaders = listed({found.at_risk[name] for name in at_risk})
        yield Wait.UNREPLICATED(brokers=leaders, partitions=some(at_risk), id_=id_)
    if found.cut_off and found.unqueried and not state.accepts(id_ := finding_id(code, "not-checked")):
        yield Wait.LEADERS_UNKNOWN(brokers=listed(found.unqueried), gap=_first(found.unqueried.values()), id_=id_)
    doubtful = [broker_id for broker_id, lag in found.lags.items() if not lag.is_beyond_doubt]
    if doubtful and found.outages.get(node.node_id):
        yield Wait.BEFORE_OUTAGE(brokers=listed(doubtful), node=node)


def unchecked_warnings(state: ClusterState, node: NodeState | None) -> Iterator[str]:
    """Yield a warning if it could not be verified that the brokers receive metadata from the active controller.

    `node` is the node that is about to stop, or None at the end of a migration stage.
    """
    if state.status is None or (node is not None and node.kind is Kind.CONTROLLER):
        return
    found = state.following
    unproven = {id_: reason for id_, reason in found.unproven.items() if node is None or id_ != node.node_id}
    if node is not None and (partitions := found.outages.get(node.node_id)):
        yield (
            f"not checked: that partitions stay writable when {node} restarts. Broker {listed(found.lags)} does not"
            f" follow the controller, so {some(partitions)} may take no writes until a broker is the controller"
        )
    elif unproven:
        yield (
            f"not checked: that broker {listed(unproven)} follows controller {state.status.leader_id}"
            f" ({_first(unproven.values())}). If not, partitions take no writes once {node or 'a broker'} restarts"
        )


def idle_problems(state: ClusterState) -> Iterator[Reason]:
    """Yield a reason to wait if the controller has stopped, or not yet begun, its periodic updates of /migration."""
    status = state.status
    if status is None or not status.have_idle_writes_stopped or state.accepts(id_ := stopped_id(status)):
        return
    if status.may_be_syncing:
        repairs = sync_stoppers(state.hazards) + repair_by_hand(state.znode_repairs)
        yield Wait.SYNCING(controller=status.leader_id, repairs=repairs, id_=id_)
    else:
        yield Wait.DUAL_WRITE_STOPPED(controller=status.leader_id, id_=id_)


def idle_warnings(state: ClusterState, node: NodeState) -> Iterator[str]:
    """Warn that dual write is unverified if /migration has fallen behind the log of an idle cluster.

    This runs before the first restart in KRaft mode. It covers controllers that do not update /migration while idle,
    for which `idle_problems` cannot detect a fault. pykraft's controller without `like_kafka` is exempt, because it
    recovers from a lost ZooKeeper response by itself.
    """
    status, zookeeper = state.status, state.zookeeper
    if status is None or zookeeper is None or zookeeper.migration is None:
        return
    records_behind = status.image.offset - zookeeper.migration.kraft_metadata_offset
    if records_behind > IDLE_RECORDS_MAX and not zookeeper.has_pykraft_claim:
        yield (
            "nothing shows that dual write works: the metadata log grows, and /migration does not move. If the"
            f" controller's writes to ZooKeeper fail, partitions take no writes once {node} restarts. For a proof, set"
            " a topic's config to a new value before that restart, and run again"
        )


def _first(reasons: Iterable[str]) -> str:
    return next(iter(reasons))
