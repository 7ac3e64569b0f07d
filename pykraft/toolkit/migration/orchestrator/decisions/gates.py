"""The conditions under which the orchestrator may stop a node. Pure.

Every stop of a running node passes `stop_problems`, whether it is a first try, a resumed one or a repeated one.
"""

from collections.abc import Collection, Iterator
from typing import Final

from pykraft.client.quorum import is_majority
from pykraft.common.terminal import one_line
from pykraft.common.wording import counted, some
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.comparison.znode_differences import missing_id
from pykraft.toolkit.migration.findings import blockers, finding_id, shortened
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState, NodeState, is_down, not_registered
from pykraft.toolkit.migration.orchestrator.decisions.waits import ROLLBACK_OF_OLDER_LOG, Reason, Wait
from pykraft.toolkit.migration.orchestrator.observation.partitions import acceptance_id, under_replicated_id
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.progress.next_steps import repair_by_hand
from pykraft.toolkit.migration.progress.status import StageName, has_older_log, is_of_other_cluster, stages

SMALL_QUORUM_MAX: Final = 2
"""A quorum of at most this many controllers has no majority while one of them restarts."""


def stop_problems(
    state: ClusterState, node: NodeState, mode: Mode, cut_off: Collection[int] = ()
) -> tuple[Reason, ...]:
    """Return the reasons why a node must not be stopped now for a change to `mode`.

    Problems that the change itself would fix are ignored: those of a node whose change is unfinished, and missing
    registrations of brokers that are `cut_off` from the controller during a rollback.
    """
    excused = node.node_id if node.is_due or node.is_starting else None
    reasons = health_problems(state, excused, cut_off)
    if node.kind is Kind.BROKER:
        return (*reasons, *spare_replica_problems(state, [node.node_id]), *_failover_problems(state))
    return tuple(dict.fromkeys((*reasons, *_quorum_problems(state, node, mode))))


def health_problems(
    state: ClusterState, excused: int | None = None, cut_off: Collection[int] = ()
) -> tuple[Reason, ...]:
    """Return the reasons why the cluster is not healthy.

    The node `excused` is ignored, and the brokers in `cut_off` need not be registered.
    """
    reasons = []
    for node in state.nodes:
        if node.node_id == excused or (node.kind is Kind.CONTROLLER and node.mode is Mode.ZOOKEEPER):
            continue
        if not node.runs:
            reasons.append(Wait.NOT_RUNNING(node=node, error=node.logged))
        elif node.node_id not in cut_off and (reason := not_registered(state, node)):
            reasons.append(reason)
    if unplanned := sorted(state.registered - {node.node_id for node in state.nodes}):
        reasons.append(Wait.NOT_IN_PLAN(brokers=some(unplanned)))
    if state.zookeeper is not None and state.zookeeper.controller is None:
        reasons.append(Wait.NO_ZOOKEEPER_CONTROLLER())
    if partitions := [name for name, missing in state.under_replicated.items() if set(missing) - {excused}]:
        reasons.append(
            Wait.UNDER_REPLICATED(partitions=some(partitions), id_=under_replicated_id(state.under_replicated))
        )
    return tuple(dict.fromkeys(reasons))


def spare_replica_problems(state: ClusterState, brokers: Collection[int]) -> tuple[Reason, ...]:
    """Return the reason why one of these brokers cannot stop without taking a partition below its minimum ISR."""
    ids = set(brokers)
    affected = [str(each) for each in state.without_spare if not ids.isdisjoint(each.isr)]
    return (
        (Wait.NO_SPARE_REPLICA(partitions=some(affected), id_=acceptance_id(state.without_spare)),) if affected else ()
    )


def missing_problems(state: ClusterState, *, forward: bool = False) -> tuple[Reason, ...]:
    """Return a reason to wait if ZooKeeper lacks changes of the metadata log, or the log cannot be read to compare."""
    if state.is_log_unread and not state.accepts(code := Code.LOG_UNREADABLE):
        return (Wait.LOG_UNREADABLE(error=state.no_leader, id_=code),)
    if not state.missing:
        return ()
    subjects, id_ = some([one_line(each) for each in state.missing]), missing_id(state.missing)
    values = "".join(f"\n    {one_line(line)}" for line in state.missing_values)
    if_older = "" if forward else ROLLBACK_OF_OLDER_LOG
    return (
        Wait.ZOOKEEPER_LACKS(
            changes=counted(len(state.missing), "change"),
            subjects=subjects,
            values=values,
            if_older=if_older,
            repairs=repair_by_hand(state.znode_repairs),
            id_=id_,
        ),
    )


def wrong_log_problems(state: ClusterState) -> tuple[Reason, ...]:
    """Return a reason to stop if the quorum's log belongs to another cluster or is older than ZooKeeper.

    The plan's `accept` list cannot override this.
    """
    status = state.status
    if status is None or not (is_of_other_cluster(status) or has_older_log(status)):
        return ()
    name = StageName.CONTROLLERS if is_of_other_cluster(status) else StageName.DUAL_WRITE
    stage = next(each for each in stages(status) if each.stage is name)
    return (Wait.WRONG_LOG(stage=name, state=stage.state, detail=stage.detail),)


def hazard_problems(state: ClusterState) -> tuple[Reason, ...]:
    """Return the reasons why no further broker may start in KRaft mode: it would get wrong configs or credentials."""
    return tuple(Wait.FINDING(finding=text) for text in shortened(blockers(state.hazards)))


def _failover_problems(state: ClusterState) -> Iterator[Reason]:
    brokers = list(map(str, state.behind))
    if brokers and not state.accepts(id_ := finding_id(Code.NO_METADATA, *brokers)):
        yield Wait.NO_METADATA(brokers=some(brokers), id_=id_)


def _quorum_problems(state: ClusterState, node: NodeState, mode: Mode) -> Iterator[Reason]:
    if mode is Mode.ZOOKEEPER:  # A rollback stops the whole quorum, once no broker depends on it.
        for each in state.nodes:
            if each.kind is Kind.BROKER and each.mode is Mode.KRAFT:
                yield Wait.NEEDS_CONTROLLERS(node=each)
        return
    holder = None if state.zookeeper is None else state.zookeeper.controller
    is_unused = holder is not None and not holder.is_kraft  # A broker is still the controller.
    if is_unused or is_down(state, node) or (node.mode is Mode.ZOOKEEPER and not node.runs):
        return
    if state.status is None:
        yield state.no_leader_reason
        return
    voters = state.status.voters.keys()
    others = voters - {node.node_id}
    live = others & state.caught_up
    if not (live == others if len(voters) <= SMALL_QUORUM_MAX else is_majority(live, voters)):
        lacking = some(sorted(others - state.caught_up))
        yield Wait.NO_MAJORITY(node=node, lacking=lacking)
