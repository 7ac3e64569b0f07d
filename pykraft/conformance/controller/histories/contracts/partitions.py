"""The contracts of the APIs that change ISRs, leaders and replicas."""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from operator import attrgetter
from typing import Any, Final

from pykraft.conformance.case import one_of
from pykraft.conformance.controller.histories.contracts.entry import (
    Entry,
    first_problem,
    listed,
    no_checks,
    replicas_problem,
    result_for,
    stale_sender,
)
from pykraft.conformance.controller.histories.state import Subject
from pykraft.conformance.controller.histories.step import Check, Step, has, same
from pykraft.core.controller.alter_partition import TOPIC_IDS_SINCE_VERSION, UNKNOWN_BROKER_EPOCH
from pykraft.core.controller.election import ElectionType
from pykraft.core.image.model import NO_LEADER, PartitionRegistration
from pykraft.protocol.errors import ErrorCode

NO_PARTITION: Final = "the partition does not exist"


def _by_partition(topics: Iterable[Any], name_of: Callable[[Any], str] = attrgetter("name")) -> dict[Subject, Any]:
    """Return the partition entries of a request or response, by their subjects."""
    found = {}
    for topic in topics:
        for partition in topic.partitions:
            found[Subject("partition", (name_of(topic), partition.partition_index))] = partition
    return found


def _isr_problem(step: Step, old: PartitionRegistration, data: Any, isr: list[int]) -> str | None:
    """Return why every controller must reject one partition of AlterPartition, if it must."""
    epochs = {each.id: each.epoch for each in step.before.image.brokers.values()}
    return stale_sender(step) or first_problem(
        {
            "the sender is not the leader": step.request.broker_id != old.leader,
            "the leader epoch is not the current one": data.leader_epoch != old.leader_epoch,
            "the partition epoch is not the current one": data.partition_epoch != old.partition_epoch,
            "the ISR lacks the leader": old.leader not in isr,
            "an ISR member is repeated or no replica": len(set(isr) & set(old.replicas)) < len(isr),
            "a new ISR member is not active": not all(map(step.before.is_active, set(isr) - set(old.isr))),
            "a new ISR member has a stale broker epoch": any(
                each.broker_epoch not in (UNKNOWN_BROKER_EPOCH, epochs.get(each.broker_id))
                for each in data.new_isr_with_epochs
                if each.broker_id not in old.isr
            ),
            "a recovering leader has followers": data.leader_recovery_state and len(isr) > 1,
            "the leader has recovered already": data.leader_recovery_state > old.leader_recovery_state,
        }
    )


def isr_changes(step: Step) -> Iterator[Entry]:
    """Yield an entry for each partition of AlterPartition.

    If the new ISR completes a reassignment that removes the leader, the change succeeds although its result is an
    error.
    """

    def name_of(topic: Any) -> str:
        return topic.topic_name or step.before.name_of(topic.topic_id)

    def effects(subject: Subject, isr: list[int], recovery_state: int) -> Iterator[Check]:
        old, new, result = step.before.partitions[subject], step.after.partitions.get(subject), results[subject]
        removed = set(old.replicas) - set((new or old).replicas)
        yield from has(subject, new, isr=set(isr) - removed, leader_recovery_state=recovery_state)
        if not result.error_code:
            yield from has(subject, new, leader=result.leader_id, leader_epoch=result.leader_epoch)
            yield from has(subject, new, isr=set(result.isr), partition_epoch=result.partition_epoch)
            yield same(subject, "leaderRecoveryState of the response", recovery_state, result.leader_recovery_state)
            yield same(subject, "leaderId of the response", old.leader, result.leader_id)
        elif new is not None:
            yield Check(subject, "leader", f"not {old.leader}", new.leader, new.leader != old.leader)

    results = _by_partition(listed(step, "topics"), name_of)
    has_ids = step.version >= TOPIC_IDS_SINCE_VERSION
    replaced = ErrorCode.NEW_LEADER_ELECTED if has_ids else ErrorCode.FENCED_LEADER_EPOCH
    for subject, data in _by_partition(step.request.topics, name_of).items():
        old = step.before.partitions.get(subject)
        isr = data.new_isr or [member.broker_id for member in data.new_isr_with_epochs]
        problem = NO_PARTITION if old is None else _isr_problem(step, old, data, isr)
        may_replace_leader = old is not None and old.is_reassigning and problem is None
        are_current = all(
            each.broker_epoch in (UNKNOWN_BROKER_EPOCH, step.before.image.brokers[each.broker_id].epoch)
            for each in data.new_isr_with_epochs
            if each.broker_id in step.before.image.brokers
        )
        yield Entry(
            subject,
            result_for(step, results, subject),
            problem,
            partial(effects, subject, isr, data.leader_recovery_state),
            is_optional=not (are_current and old and all(step.is_available(old, each) for each in isr)),
            success_codes=(0, replaced) if may_replace_leader and subject in results else (0,),
        )


def elections(step: Step) -> Iterator[Entry]:
    """Yield an entry for each partition of ElectLeaders. It must succeed if the election is needed and possible."""
    election_type = step.request.election_type
    results = {}
    for topic in listed(step, "replica_election_results"):
        for result in topic.partition_result:
            results[topic.topic, result.partition_id] = result

    def is_possible(old: PartitionRegistration) -> bool:
        if election_type == ElectionType.PREFERRED:
            preferred = old.preferred_replica
            return old.leader != preferred and preferred in old.isr and step.is_available(old, preferred)
        is_needed = election_type == ElectionType.UNCLEAN and old.leader == NO_LEADER
        return is_needed and any(step.is_available(old, each) for each in old.replicas)

    def effects(subject: Subject) -> Iterator[Check]:
        old, new = step.before.partitions[subject], step.after.partitions.get(subject)
        if new is not None and new.leader == old.leader and (new.replicas, new.elr) != (old.replicas, old.elr):
            return  # Kafka also reports success if the attempt only brought these up to date.
        if election_type == ElectionType.PREFERRED:
            yield from has(subject, new, leader=(new or old).preferred_replica)
        else:
            yield from has(subject, new, leader=one_of(*old.replicas) if old.leader == NO_LEADER else old.leader)

    for topic in step.request.topic_partitions:
        for number in topic.partitions:
            subject = Subject("partition", (topic.topic, number))
            old, result = step.before.partitions.get(subject), result_for(step, results, subject.key)
            problem = None if old else NO_PARTITION
            yield Entry(subject, result, problem, partial(effects, subject), is_optional=not (old and is_possible(old)))


def _moved(step: Step, subject: Subject, target: list[int]) -> Iterator[Check]:
    """Check that a partition has its target replicas, or is being reassigned to them."""
    old, new = step.before.partitions[subject], step.after.partitions.get(subject)
    if old.is_reassigning:
        return  # Kafka mixes the lists of the two reassignments, so only the invariants apply.
    if new is not None and new.is_reassigning:
        adding, removing = set(target) - set(old.replicas), set(old.replicas) - set(target)
        yield from has(subject, new, replicas={*target, *removing}, adding_replicas=adding, removing_replicas=removing)
        yield same(subject, "order of the target replicas", target, [each for each in new.replicas if each in target])
    else:
        yield from has(subject, new, replicas=tuple(target))


def _cancelled(step: Step, subject: Subject) -> Iterator[Check]:
    """Check that a partition is back at the replicas from before its reassignment."""
    old, new = step.before.partitions[subject], step.after.partitions.get(subject)
    original = set(old.replicas) - set(old.adding_replicas)
    yield from has(subject, new, replicas=original, adding_replicas=(), removing_replicas=())


def reassignments(step: Step) -> Iterator[Entry]:
    """Yield an entry for each partition of AlterPartitionReassignments. One without replicas is a cancellation."""
    results = _by_partition(listed(step, "responses"))
    for subject, data in _by_partition(step.request.topics).items():
        old, result, target = step.before.partitions.get(subject), result_for(step, results, subject), data.replicas
        if old is None:
            yield Entry(subject, result, NO_PARTITION, no_checks)
        elif target is None:
            is_unclean = set(old.isr) <= set(old.adding_replicas)
            loses_data = old.isr and is_unclean and not step.may_elect_uncleanly(subject.topic)
            problems = {
                "there is no reassignment": not old.is_reassigning,
                "only added replicas are in sync": loses_data,
            }
            yield Entry(
                subject, result, first_problem(problems), partial(_cancelled, step, subject), is_optional=is_unclean
            )
        else:
            problem = replicas_problem(step, target)
            is_resized = len(target) != len(set(old.replicas) - set(old.removing_replicas))
            if is_resized and not step.request.allow_replication_factor_change:
                problem = "the replication factor would change"
            is_optional = not all(map(step.before.is_active, target))
            yield Entry(subject, result, problem, partial(_moved, step, subject, target), is_optional=is_optional)


def listing(step: Step) -> Iterator[Entry]:
    """Yield the only entry of ListPartitionReassignments, whose response must agree with the log."""

    def described(partition: Any) -> dict[str, object]:
        adding, removing = set(partition.adding_replicas), set(partition.removing_replicas)
        return {"replicas": set(partition.replicas), "adding": adding, "removing": removing}

    def effects() -> Iterator[Check]:
        named = {(topic.name, number) for topic in step.request.topics or () for number in topic.partition_indexes}
        wanted = {
            subject: described(each)
            for subject, each in step.before.partitions.items()
            if each.is_reassigning and (step.request.topics is None or subject.key in named)
        }
        own_topics = [topic for topic in step.response.topics if step.own.prefix in topic.name]
        found = {subject: described(each) for subject, each in _by_partition(own_topics).items()}
        for subject in wanted | found:
            yield same(subject, "listed reassignment", wanted.get(subject), found.get(subject))

    yield Entry(Subject("list of", "reassignments"), step.response, None, effects)
