"""Tracks the latest restart or stop of a node until it takes effect, in a znode that outlives the orchestrator."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from pykraft.toolkit.migration.orchestrator.actions.leaderships import led_by_others
from pykraft.toolkit.migration.orchestrator.coordination.znodes import LastChange, SharedState
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState, is_seen
from pykraft.toolkit.migration.orchestrator.decisions.steps import CONTROLLERS_TO_MIGRATION, STOP_QUORUM, Step
from pykraft.toolkit.migration.orchestrator.observation.partitions import Partition
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind
from pykraft.toolkit.migration.progress.hazards import UNCHECKED_ID
from pykraft.zookeeper import paths
from pykraft.zookeeper.ops import get_data
from pykraft.zookeeper.port import ZooKeeperPort

NOT_LED_MAX: Final = 2_000
"""The maximum number of partitions to exclude from the preferred leader election after a broker's restart.

Partitions are excluded if the broker was their preferred replica but not their leader before the restart.
"""


async def begun_change(
    port: ZooKeeperPort, step: Step, last: LastChange | None, partitions: Sequence[Partition]
) -> LastChange:
    """Build the LastChange record for the node restart or stop that `step` is about to begin.

    `last` is the previous record, whose data is reused on a retry. Raises ZooKeeperError.
    """
    node = step.node
    assert node is not None
    if node.kind is Kind.CONTROLLER:
        change = LastChange(node.node_id, step.mode)
        if last is None or step.phase not in (STOP_QUORUM.name, CONTROLLERS_TO_MIGRATION.name):
            return change
        is_raised = change.is_stop(node.kind) and last.raised_versions
        return replace(change, raised_versions=is_raised, may_restart=last.may_restart)
    czxid = await _czxid(port, node.node_id)
    if last is not None and last.node_id == node.node_id and last.not_led is not None:
        # An earlier try may have cost the broker its leaderships, and may still be restarting it.
        is_resumed = node.is_due and last.mode is step.mode
        return LastChange(node.node_id, step.mode, last.czxid if is_resumed else czxid, last.not_led)
    not_led = [str(each) for each in led_by_others(partitions, node.node_id)[:NOT_LED_MAX]]
    return LastChange(node.node_id, step.mode, czxid, not_led)


async def with_last_change(
    port: ZooKeeperPort,
    state: ClusterState,
    last: LastChange | None,
    partitions: Sequence[Partition],
    *,
    forward: bool = True,
) -> tuple[ClusterState, LastChange | None]:
    """Check whether the last node change has taken effect, and which leaderships the node has yet to regain.

    Returns the updated cluster state and change record. A rollback, which is not `forward`, does not need a broker to
    have discarded its metadata log. Raises ZooKeeperError.
    """
    node = next((each for each in state.nodes if last is not None and each.node_id == last.node_id), None)
    if last is None or node is None or node.is_due or node.mode is not last.mode:
        return state, last
    if not last.is_seen:
        has_old_znode = last.czxid is not None and last.czxid == await _czxid(port, node.node_id)
        starting = replace(node, is_starting=True, has_old_znode=has_old_znode)
        if isinstance(last.epoch_before, int) and forward and not state.accepts(UNCHECKED_ID):
            starting = replace(starting, epoch_before=last.epoch_before)
        if not is_seen(state, starting):
            return replace(state, nodes=[starting if each is node else each for each in state.nodes]), last
    displaced = [] if last.not_led is None else led_by_others(partitions, node.node_id, last.not_led)
    return replace(state, displaced=displaced), replace(last, is_seen=True) if displaced else last.completed()


async def _czxid(port: ZooKeeperPort, broker_id: int) -> int | None:
    found = await get_data(port, paths.broker_id(broker_id))
    return None if found is None else found.stat.czxid


def is_log_unread(state: ClusterState) -> bool:
    """Whether the quorum is unreadable while its log may hold changes that ZooKeeper lacks."""
    zookeeper = state.zookeeper
    if state.status is not None or zookeeper is None or zookeeper.controller is None or zookeeper.migration is None:
        return False
    return zookeeper.controller.is_kraft and zookeeper.migration.initial_migration_complete


def is_last_change_a_stop(state: ClusterState, shared: SharedState) -> bool:
    """Return whether the last change of a node was a rollback's stop of a controller."""
    last = shared.last
    return last is not None and any(node.node_id == last.node_id and last.is_stop(node.kind) for node in state.nodes)
