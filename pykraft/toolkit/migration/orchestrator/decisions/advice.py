"""Explains the likely causes of a stalled migration, and what an operator can safely do about them. Pure."""

from collections.abc import Iterator

from pykraft.toolkit.migration.orchestrator.decisions.following_gates import idle_problems, lag_problems
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState, NodeState
from pykraft.toolkit.migration.orchestrator.decisions.waits import Reason, Wait, listed
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.progress.links import Link
from pykraft.toolkit.migration.progress.status import StageName, StageState, has_claimed_zookeeper, stages


def advice(state: ClusterState) -> tuple[Reason, ...]:
    """Return the likely causes of a long wait in this cluster state, with advice for the operator."""
    if any(reason.kind is Wait.SYNCING for reason in idle_problems(state)):
        return ()
    suspect = next(_suspect_links(state), None)
    links = [] if suspect is None else [Wait.LINK(sign=suspect[1], check=suspect[0].advice)]
    return (*links, *lag_problems(state), *_isr_advice(state))


def _suspect_links(state: ClusterState) -> Iterator[tuple[Link, str]]:
    """Yield (connection, symptom) for connections between nodes that may have failed, root causes first."""
    started = [node for node in state.controllers if node.mode is not Mode.ZOOKEEPER]
    for node in started:
        if node.mode is Mode.MIGRATION and not node.runs:
            yield Link.CONTROLLER_TO_ZOOKEEPER, f"{node} may have ended because it cannot use ZooKeeper"
    if len(started) < len(state.controllers) or state.is_rejected:
        return
    if state.closed_addresses and all(node.mode is Mode.MIGRATION for node in started):
        sign = f"nothing listens at {state.closed_addresses[0]}: a controller that starts may be waiting for ZooKeeper"
        yield Link.CONTROLLER_TO_ZOOKEEPER, sign
    if len(started) > 1 and state.outside_quorum and all(node.runs for node in started):
        outside = listed(node.node_id for node in state.outside_quorum)
        yield Link.CONTROLLER_TO_CONTROLLER, f"controller {outside} runs, and has not joined a quorum"
    if (status := state.status) is None:
        return
    for node in state.nodes:
        if _sends_no_heartbeats(state, node):
            yield Link.BROKER_TO_CONTROLLER, f"the active controller has no session with {node}"
    stage = next((stage.stage for stage in stages(status) if stage.state is not StageState.DONE), None)
    if stage is StageName.COPY and not has_claimed_zookeeper(status):
        yield Link.CONTROLLER_TO_ZOOKEEPER, f"controller {status.leader_id} has not taken over in ZooKeeper"
    if state.under_replicated and state.following.unproven and not state.following.lags:
        yield Link.CONTROLLER_TO_BROKER, f"broker {listed(state.following.unproven)} may not follow the controller"


def _sends_no_heartbeats(state: ClusterState, node: NodeState) -> bool:
    """Return whether a broker that should have a session with the controller is unregistered or fenced.

    A broker that cannot register keeps trying in migration mode, and exits after a minute in KRaft mode.
    """
    if state.status is None or node.kind is not Kind.BROKER or node.mode is Mode.ZOOKEEPER:
        return False
    registration = state.status.image.brokers.get(node.node_id)
    return (node.runs or node.is_starting) and (registration is None or registration.fenced)


def _isr_advice(state: ClusterState) -> Iterator[Reason]:
    """Yield what to do if replicas stay outside the ISR although their brokers run."""
    lagging = {node_id for missing in state.under_replicated.values() for node_id in missing}
    if not lagging or not lagging <= state.registered or state.following.lags:
        return
    leaders = {*state.isr_leaders}
    can_elect = not (state.following.unproven or (state.is_claimed and state.status is None))
    spare = leaders.difference(state.needed_brokers) if can_elect else set()
    if needed := leaders - spare:
        yield Wait.NEEDED_LEADER(leaders=listed(needed))
    if spare:
        yield Wait.STUCK_ISR(leaders=listed(spare))
