"""The conditions under which the orchestrator may stop a node. Pure.

Every stop of a running node passes `stop_problems`, whether it is a first try, a resumed one or a repeated one.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

from pykraft.migration.preconditions import some
from pykraft.migration_tools.orchestrator.node_properties import Kind, Mode
from pykraft.migration_tools.orchestrator.partitions import MIN_ISR, acceptance_id
from pykraft.migration_tools.orchestrator.state import ClusterState, NodeState, is_down, not_registered

SMALL_QUORUM_MAX: Final = 2
"""A quorum of at most this many controllers has no majority while one of them restarts."""


def stop_problems(state: ClusterState, node: NodeState, mode: Mode) -> tuple[str, ...]:
    """Return the reasons why a node must not be stopped now for a change to `mode`.

    The trouble of a node whose change is unfinished is no reason: the change is the cure.
    """
    excused = node.node_id if node.is_due or node.is_starting else None
    reasons = health_problems(state, excused)
    if node.kind is Kind.BROKER:
        return (*reasons, *spare_replica_problems(state, [node.node_id]), *_failover_problems(state))
    return tuple(dict.fromkeys((*reasons, *_quorum_problems(state, node, mode))))


def health_problems(state: ClusterState, excused: int | None = None) -> tuple[str, ...]:
    """Return what is wrong with the cluster, apart from the node `excused`."""
    reasons = []
    for node in state.nodes:
        if node.node_id == excused or (node.kind is Kind.CONTROLLER and node.mode is Mode.ZOOKEEPER):
            continue
        if not node.runs:
            reasons.append(f"{node} is not running: its `check` command fails")
        elif reason := not_registered(state, node):
            reasons.append(reason)
    if unplanned := sorted(state.registered - {node.node_id for node in state.nodes}):
        reasons.append(f"broker {some(list(map(str, unplanned)))} is registered but not in the plan: add or stop it")
    if state.zookeeper is not None and state.zookeeper.controller is None:
        reasons.append("/controller does not exist: no broker has been elected controller yet")
    if partitions := [name for name, missing in state.under_replicated.items() if set(missing) - {excused}]:
        reasons.append(f"under-replicated or offline partitions: {some(partitions)}")
    return tuple(dict.fromkeys(reasons))


def spare_replica_problems(state: ClusterState, brokers: Collection[int]) -> tuple[str, ...]:
    """Return the reason why one of these brokers cannot stop without taking a partition below its minimum ISR."""
    ids = set(brokers)
    affected = [str(each) for each in state.without_spare if not ids.isdisjoint(each.isr)]
    if not affected:
        return ()
    return (
        (
            f"a broker's restart would take {some(affected)} below {MIN_ISR}, which stops producers with acks=all, and"
            " with one replica all clients: add a replica, or allow it at the top of the plan with"
            f' accept = ["{acceptance_id(state.without_spare)}"]'
        ),
    )


def _failover_problems(state: ClusterState) -> Iterator[str]:
    if state.behind:
        brokers = some(list(map(str, state.behind)))
        yield f"broker {brokers} has not received metadata from the ZooKeeper-mode controller yet"


def _quorum_problems(state: ClusterState, node: NodeState, mode: Mode) -> Iterator[str]:
    if mode is Mode.ZOOKEEPER:  # A rollback stops the whole quorum, once no broker depends on it.
        for each in state.nodes:
            if each.kind is Kind.BROKER and each.mode is Mode.KRAFT:
                yield f"{each} is in KRaft mode and needs the controllers"
        return
    holder = None if state.zookeeper is None else state.zookeeper.controller
    is_unused = holder is not None and not holder.is_kraft  # A broker is still the controller.
    if is_unused or is_down(state, node) or (node.mode is Mode.ZOOKEEPER and not node.runs):
        return
    if state.status is None:
        yield state.no_leader
        return
    voters = state.status.voters.keys()
    others = voters - {node.node_id}
    if len(others & state.caught_up) < (len(others) if len(voters) <= SMALL_QUORUM_MAX else len(voters) // 2 + 1):
        lacking = some(list(map(str, sorted(others - state.caught_up))))
        yield f"the quorum would have no majority without {node}: controller {lacking} is down or has not caught up"
