"""Handles nodes that are added, replaced or removed during a migration. Pure.

A broker whose first start is in migration mode gets a meta.properties of version 0, which every mode accepts. A broker
prepared with `kafka-storage format` gets version 1, which ZooKeeper mode rejects (KAFKA-20762).
"""

from collections.abc import Iterator

from pykraft.common.wording import some
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import finding_id
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState, NodeState, has_stopped_voter
from pykraft.toolkit.migration.orchestrator.decisions.waits import Reason, Wait
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.progress.status import QUORUM_LAG_MAX, replicas_of


def joining_broker(state: ClusterState) -> NodeState | None:
    """Return a new broker that should be started directly in migration mode during dual write, or None.

    A broker counts as new if it is stopped, not registered, and configured for ZooKeeper mode.
    """
    if not state.is_dual_write or any(node.mode is not Mode.MIGRATION for node in state.controllers):
        return None
    return next(_new_brokers(state), None)


def removed_brokers(state: ClusterState) -> list[int]:
    """Return the decommissioned brokers: still registered with the controllers, but gone and without replicas."""
    status = state.status
    return [] if status is None else [each for each in _gone(state) if not replicas_of(status.image, each)]


def forward_refusals(state: ClusterState, *, finalizes: bool) -> Iterator[Reason]:
    """Yield the reasons why added or removed nodes prevent the migration from continuing."""
    if state.has_begun_finalizing:
        yield from (Wait.ADDED_TOO_LATE(node=node) for node in _new_brokers(state))
    if (status := state.status) is None or state.is_final:
        return
    for broker in _gone(state):
        held = replicas_of(status.image, broker)
        if not status.image.reassigning and (unaccepted := [each for each in held if each in state.under_replicated]):
            yield Wait.REMOVED_WITH_REPLICAS(broker=broker, partitions=some(unaccepted))
    for node in state.controllers:
        if state.is_claimed and node.mode is Mode.ZOOKEEPER and node.node_id not in status.voters:
            yield Wait.NOT_A_VOTER(node=node, voters=", ".join(map(str, sorted(status.voters))))
    for voter, lag in _unplanned_voters(state).items():
        if finalizes or lag > QUORUM_LAG_MAX:
            yield Wait.VOTER_NOT_IN_PLAN(controller=voter)


def rollback_refusals(state: ClusterState) -> Iterator[Reason]:
    """Yield reasons to refuse a rollback because it would fail after the controllers have been stopped.

    Yields nothing if the cluster has no working controller, or if the rollback has already stopped a controller.
    """
    if state.has_no_controller or (state.is_claimed and has_stopped_voter(state.nodes, state.status)):
        return
    if state.without_backup:
        yield Wait.NO_BACKUP(brokers=some(state.without_backup))
    if (status := state.status) is None:
        return
    for node in state.nodes:
        directories = status.formatted.get(node.node_id)
        if node.mode is not Mode.ZOOKEEPER and directories:
            id_ = finding_id(finding_id(Code.FORMATTED_FOR_KRAFT, str(node.node_id)), *directories)
            if not state.accepts(id_):
                yield Wait.FORMATTED_FOR_KRAFT(broker=node.node_id, id_=id_)
    for voter, lag in _unplanned_voters(state).items():
        id_ = finding_id(Code.VOTER_NOT_IN_PLAN, str(voter))
        if lag <= QUORUM_LAG_MAX and not state.accepts(id_):
            yield Wait.VOTER_NOT_STOPPED(controller=voter, id_=id_)


def rollback_warnings(state: ClusterState) -> Iterator[str]:
    """Yield a warning about brokers that may have a disk formatted for KRaft, which ZooKeeper mode would reject.

    These are the plan's brokers for which the metadata log does not show how their directories were created.
    """
    planned = {node.node_id for node in state.nodes}
    if state.status is not None and (unknown := sorted(planned.intersection(state.status.maybe_formatted))):
        yield (
            f"the metadata log does not tell whether broker {some(unknown)} got a new disk in KRaft"
            " mode: it has too little history, or no directory ids. If so, its meta.properties needs version=0 and"
            " broker.id= before the controllers stop"
        )


def _new_brokers(state: ClusterState) -> Iterator[NodeState]:
    for node in state.nodes:
        is_idle = not (node.runs or node.is_due or node.is_starting or node.node_id in state.registered)
        if node.kind is Kind.BROKER and node.mode is Mode.ZOOKEEPER and is_idle:
            yield node


def _gone(state: ClusterState) -> list[int]:
    """Return the fenced brokers that are neither in the plan nor registered in ZooKeeper; none outside dual write."""
    if state.status is None or not state.is_dual_write:
        return []
    return sorted(state.status.image.brokers.keys() - state.registered - {node.node_id for node in state.nodes})


def _unplanned_voters(state: ClusterState) -> dict[int, int]:
    planned = {node.node_id for node in state.controllers}
    voters = {} if state.status is None else state.status.voters
    return {voter: lag for voter, lag in sorted(voters.items()) if voter not in planned}
