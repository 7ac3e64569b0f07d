"""The rules that hold for partitions in every step of a history, whatever its request is.

A rule yields checks only where it applies, so a rule without any checks in a run was not reached.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple

from pykraft.conformance.case import above, one_of
from pykraft.conformance.controller.histories.generator.configs import MIN_ISR
from pykraft.conformance.controller.histories.state import Subject
from pykraft.conformance.controller.histories.step import Check, Step, has, same
from pykraft.core.controller.election import ElectionType
from pykraft.core.image.model import NO_LEADER, LeaderRecoveryState, PartitionRegistration
from pykraft.protocol.api import ApiKey


class Invariant(NamedTuple):
    """A rule, with the id and the texts of its case."""

    id: str
    title: str
    rule: str
    source: str
    checks: Callable[[Step], Iterable[Check]]


INVARIANTS: Final[list[Invariant]] = []


def _invariant(case_id: str, title: str, rule: str, source: str) -> Callable[[Callable[[Step], Iterable[Check]]], None]:
    """Return a decorator that adds a function to INVARIANTS. `rule` says what that function checks."""
    return lambda checks: INVARIANTS.append(Invariant(case_id, title, rule, source, checks))


def _elections(step: Step) -> Iterator[tuple[Subject, PartitionRegistration, PartitionRegistration]]:
    """Yield each partition that has got a new leader, with its old and its new state."""
    for subject, old, new in step.partition_changes:
        if new.leader not in (NO_LEADER, old.leader):
            yield subject, old, new


def _is_cancelled(step: Step, subject: Subject) -> bool:
    """Return whether the step's request asks to cancel the reassignment of a partition."""
    return step.api is ApiKey.ALTER_PARTITION_REASSIGNMENTS and any(
        (topic.name, each.partition_index) == subject.key and each.replicas is None
        for topic in step.request.topics
        for each in topic.partitions
    )


def _is_unclean(step: Step, old: PartitionRegistration, new: PartitionRegistration) -> bool:
    """Return whether a new leader may lack committed records. With AlterPartition, it may just have caught up."""
    return new.leader not in old.isr + old.elr and step.api is not ApiKey.ALTER_PARTITION


def _restarts_uncleanly(step: Step) -> bool:
    """Return whether the step registers a new incarnation that does not prove a clean shutdown."""
    if step.api is not ApiKey.BROKER_REGISTRATION or step.response.error_code:
        return False
    old, request = step.broker, step.request
    return old is None or (old.incarnation_id != request.incarnation_id and old.epoch != request.previous_broker_epoch)


@_invariant(
    "C-GEN-01",
    "a broker that is fenced, shutting down or unregistered is never elected",
    "A controller must elect only a broker that is registered, unfenced and not in controlled shutdown, even if it is"
    " the partition's last known leader.",
    "PartitionChangeBuilder.isValidNewLeader; KIP-841; KAFKA-19522",
)
def _leaders_are_active(step: Step) -> Iterator[Check]:
    for subject, _, new in _elections(step):
        yield Check(subject, "leader", "an active broker or none", new.leader, step.after.is_active(new.leader))


@_invariant(
    "C-GEN-02",
    "a replica in a failed log directory is never elected",
    "A controller must not elect a replica whose log directory is not among the online directories of its broker.",
    "ClusterControlManager.hasOnlineDir; KIP-858",
)
def _leaders_are_online(step: Step) -> Iterator[Check]:
    for subject, _, new in _elections(step):
        if new.directories and new.leader in step.after.image.brokers:
            is_online = step.after.is_online(new, new.leader)
            yield Check(subject, "leader", "a replica in an online directory", new.leader, is_online)


@_invariant(
    "C-GEN-03",
    "a replica that is out of sync is elected only where an unclean election is allowed and needed",
    "A new leader must come from the ISR or the eligible leader replicas. Only if none of them can lead may the topic's"
    " config or ElectLeaders allow another replica. If both lists are empty, the last known leader may lead too.",
    "PartitionChangeBuilder.electAnyLeader; KIP-966",
)
def _elections_are_clean(step: Step) -> Iterator[Check]:
    is_requested = step.api is ApiKey.ELECT_LEADERS and step.request.election_type != ElectionType.PREFERRED
    for subject, old, new in _elections(step):
        in_sync = set(old.isr + old.elr) - ({step.request.broker_id} if _restarts_uncleanly(step) else set())
        is_last_resort = not in_sync and new.leader in old.last_known_elr
        is_allowed = is_requested or is_last_resort or step.may_elect_uncleanly(subject.topic)
        is_needed = not any(step.after.can_lead(new, each) for each in set(old.isr or old.elr) - step.shutting_down)
        holds = not _is_unclean(step, old, new) or (is_allowed and is_needed)
        yield Check(subject, "leader", one_of(*sorted(in_sync), NO_LEADER), new.leader, holds)


@_invariant(
    "C-GEN-04",
    "a partition is RECOVERING from an unclean election until its leader reports otherwise",
    "After an unclean election, the new leader must be the only ISR member, and the partition must be RECOVERING."
    " Otherwise only AlterPartition may change the LeaderRecoveryState.",
    "PartitionChangeBuilder.tryElection; KIP-704",
)
def _recovery_follows_unclean_elections(step: Step) -> Iterator[Check]:
    if step.api is ApiKey.ALTER_PARTITION or not step.before.image.metadata_version.is_leader_recovery_supported:
        return
    for subject, old, new in step.partition_changes:
        if _is_cancelled(step, subject):
            continue  # Kafka's unclean cancellation puts a replica into the ISR first, and then elects it cleanly.
        if new.leader != NO_LEADER and _is_unclean(step, old, new):
            yield from has(subject, new, isr={new.leader}, leader_recovery_state=LeaderRecoveryState.RECOVERING)
        elif (old.leader_recovery_state or new.leader_recovery_state) and new.leader not in old.elr:
            yield from has(subject, new, leader_recovery_state=old.leader_recovery_state)


@_invariant(
    "C-GEN-05",
    "a partition with an active in-sync replica has a leader",
    "When a partition changes or one of its brokers is unfenced, the partition must have a leader if an ISR member can"
    " lead. The same holds for the eligible leader replicas if the ISR is empty.",
    "ReplicationControlManager.handleBrokerUnfenced; PartitionChangeBuilder.electAnyLeader",
)
def _partitions_get_leaders(step: Step) -> Iterator[Check]:
    concerned = {subject: new for subject, _, new in step.partition_changes}
    if step.api is ApiKey.ASSIGN_REPLICAS_TO_DIRS or hasattr(step.request, "resources"):
        return  # Kafka holds no election for a replica that has moved to an online directory, nor for a config.
    if step.broker is not None and step.broker.fenced and step.after.is_active(step.broker.id):
        concerned |= step.after.hosted_by(step.broker.id)
    for subject, new in concerned.items():
        candidates = new.isr or new.elr
        able = [each for each in candidates if step.after.can_lead(new, each) and each not in step.shutting_down]
        if able:
            yield Check(subject, "leader", one_of(*able), new.leader, new.leader != NO_LEADER)


@_invariant(
    "C-GEN-06",
    "the leader, the ISR and the lists of a reassignment stay within a partition's replicas",
    "After every change, a partition's leader must be in the ISR, and the ISR and the adding and removing replicas must"
    " be replicas. No broker may be listed twice, and the ISR may be empty only with eligible leader replicas enabled.",
    "PartitionChangeBuilder.build",
)
def _partitions_are_consistent(step: Step) -> Iterator[Check]:
    for subject, _, new in step.partition_changes:
        yield same(subject, "leader", one_of(*new.isr, NO_LEADER), new.leader)
        yield Check(subject, "isr", "at least one member", new.isr, bool(new.isr) or step.after.image.is_elr_enabled)
        for field in "replicas", "isr", "adding_replicas", "removing_replicas":
            members = getattr(new, field)
            holds = len(set(members) & set(new.replicas)) == len(members)
            yield Check(subject, field, "different replicas", members, holds)


@_invariant(
    "C-GEN-07",
    "a controller changes an ISR by itself only to remove an unavailable replica or to add a new leader",
    "Unless the leader asks with AlterPartition, a controller must add no replica to an ISR other than a newly elected"
    " leader, and must keep every member that is still an active and online replica.",
    "ReplicationControlManager.generateLeaderAndIsrUpdates",
)
def _isrs_change_for_a_reason(step: Step) -> Iterator[Check]:
    if step.api is ApiKey.ALTER_PARTITION:
        return
    for subject, old, new in step.partition_changes:
        if not (_is_cancelled(step, subject) and set(old.isr) <= set(old.adding_replicas)):
            yield same(subject, "added to the ISR", set(), set(new.isr) - {*old.isr, new.leader})
            removed = set(old.isr) - set(new.isr) - step.shutting_down
            available = {each for each in removed if step.after.can_lead(new, each)}
            yield same(subject, "available replicas removed from the ISR", set(), available)


@_invariant(
    "C-GEN-08",
    "a reassignment ends only when its added replicas are in sync, and leaves the target replicas",
    "A controller must change a partition's replicas only for a reassignment. It must not complete one before all added"
    " replicas are in the ISR, and must then remove exactly the removing replicas.",
    "PartitionReassignmentReplicas.maybeCompleteReassignment; KIP-455",
)
def _reassignments_end_in_sync(step: Step) -> Iterator[Check]:
    for subject, old, new in step.partition_changes:
        if step.api is ApiKey.ALTER_PARTITION_REASSIGNMENTS:
            unmarked = set(new.replicas) - {*old.replicas, *new.adding_replicas}
            yield same(subject, "new replicas that are not adding", set(), unmarked)
            if not old.is_reassigning and not new.is_reassigning and old.isr:
                has_data = not set(old.isr).isdisjoint(new.replicas)
                yield Check(subject, "replicas", "at least one that was in sync", new.replicas, has_data)
        elif old.is_reassigning and not new.is_reassigning:
            target = tuple(each for each in old.replicas if each not in old.removing_replicas)
            yield from has(subject, new, replicas=target)
            lagging = set(old.adding_replicas) - {*new.isr, *old.removing_replicas}
            yield same(subject, "added replicas that are out of sync", set(), lagging)
        else:
            adding, removing = set(old.adding_replicas), set(old.removing_replicas)
            yield from has(subject, new, replicas=old.replicas, adding_replicas=adding, removing_replicas=removing)


@_invariant(
    "C-GEN-09",
    "a reassignment ends once all its target replicas are in sync",
    "When AlterPartition or a new reassignment leaves all target replicas of a partition in the ISR, a controller must"
    " complete the reassignment.",
    "PartitionChangeBuilder.completeReassignmentIfNeeded; KIP-455",
)
def _reassignments_end(step: Step) -> Iterator[Check]:
    if step.api not in (ApiKey.ALTER_PARTITION, ApiKey.ALTER_PARTITION_REASSIGNMENTS):
        return
    for subject, old, new in step.partition_changes:
        target = set(new.replicas) - set(new.removing_replicas)
        is_due = target and set(new.adding_replicas) <= target <= set(new.isr) and old.leader != NO_LEADER
        if is_due and (old.is_reassigning or new.is_reassigning):
            yield from has(subject, new, adding_replicas=(), removing_replicas=())


@_invariant(
    "C-GEN-10",
    "a replica keeps its log directory until its broker reports another",
    "Only a broker's own AssignReplicasToDirs may change the directory of its replica. In particular, a controller must"
    " keep each directory with its replica when it adds, removes or reorders replicas.",
    "PartitionChangeBuilder.setAssignmentChanges; KIP-858",
)
def _directories_stay(step: Step) -> Iterator[Check]:
    reporting = step.request.broker_id if step.api is ApiKey.ASSIGN_REPLICAS_TO_DIRS else None
    for subject, old, new in step.partition_changes:
        for replica in old.replicas if old.directories else ():
            if replica in new.replicas and replica != reporting and step.after.is_online(old, replica):
                yield same(subject, f"directory of {replica}", old.directory(replica), new.directory(replica))


@_invariant(
    "C-GEN-11",
    "only replicas with all committed records are eligible leaders",
    "An eligible leader replica must have been in the ISR or eligible before, and must not be in the ISR. None may"
    " remain when AlterPartition brings the ISR to min.insync.replicas, or when that config falls to the ISR's size.",
    "PartitionChangeBuilder.maybePopulateTargetElr; KIP-966",
)
def _eligible_leaders_are_complete(step: Step) -> Iterator[Check]:
    for subject, new in step.after.partitions.items():
        old = step.before.partitions.get(subject)
        if old is None or not (old.elr or new.elr):
            continue
        earlier = step.before.image.topic_configs(subject.topic).get(MIN_ISR, "")
        minimum = step.after.image.topic_configs(subject.topic).get(MIN_ISR, "")
        if (old.isr, old.elr) != (new.isr, new.elr):
            allowed = set(old.isr + old.elr) - set(new.isr)
            yield same(subject, "eligible leaders that cannot be", set(), set(new.elr) - allowed)
        may_commit = earlier != minimum or (step.api is ApiKey.ALTER_PARTITION and old.isr != new.isr)
        if may_commit and minimum.isdecimal() and len(new.isr) >= int(minimum):
            yield from has(subject, new, elr=())


@_invariant(
    "C-GEN-12",
    "a broker stays an eligible leader after a clean restart, and not after an unclean one",
    "A broker that registers a new incarnation must leave all eligible leader replicas, unless its PreviousBrokerEpoch"
    " proves a clean shutdown. In that case it must stay eligible for the partitions that have no leader.",
    "ReplicationControlManager.handleBrokerShutdown; KIP-966",
)
def _unclean_restarts_end_eligibility(step: Step) -> Iterator[Check]:
    if step.api is not ApiKey.BROKER_REGISTRATION or step.response.error_code:
        return
    broker_id, is_unclean = step.request.broker_id, _restarts_uncleanly(step)
    for subject, old in step.before.partitions.items():
        new = step.after.partitions.get(subject, old)
        if broker_id in old.elr and (is_unclean or new.leader == NO_LEADER):
            yield same(subject, f"{broker_id} is an eligible leader", not is_unclean, broker_id in new.elr)


@_invariant(
    "C-GEN-13",
    "the epochs of a partition never fall, and rise with a new leader or ISR",
    "A partition's leader epoch must rise when its leader changes, and its partition epoch when its leader, ISR or"
    " replicas change. Neither epoch may fall.",
    "PartitionRegistration.merge",
)
def _epochs_rise(step: Step) -> Iterator[Check]:
    for subject, old, new in step.partition_changes:
        is_same = (old.leader, old.isr, old.replicas) == (new.leader, new.isr, new.replicas)
        yield from has(subject, new, leader_epoch=above(old.leader_epoch - (old.leader == new.leader)))
        yield from has(subject, new, partition_epoch=above(old.partition_epoch - is_same))


INVARIANT_IDS: Final = frozenset(each.id for each in INVARIANTS)
