"""The rare situations that a run sets out to reach. The report names those that it has missed."""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, NamedTuple

from pykraft.conformance.controller.histories.contracts.entry import Entry
from pykraft.conformance.controller.histories.operations import named_partitions
from pykraft.conformance.controller.histories.step import Step
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, PartitionRegistration


class Situation(NamedTuple):
    """A situation, which is reached if `occurs` holds in a step that the case `case_id` has judged."""

    case_id: str
    name: str
    occurs: Callable[[Step, Sequence[Entry]], object]
    is_possible: Callable[[MetadataImage], bool] = lambda _: True


def _has_elr(image: MetadataImage) -> bool:
    return image.is_elr_enabled


def _changes(condition: Callable[[Any, Any], object]) -> Callable[[Step, Sequence[Entry]], bool]:
    """Build the test for a step that changes a partition so that `condition` holds for its old and its new state."""
    return lambda step, _: any(condition(old, new) for _, old, new in step.partition_changes)


def _has_problem(problem: str) -> Callable[[Step, Sequence[Entry]], bool]:
    """Build the test for a step with an entry that a contract rejects with this description."""
    return lambda _, entries: any(each.problem == problem for each in entries)


def _is_partly_rejected(_: Step, entries: Sequence[Entry]) -> bool:
    return len({each.is_accepted for each in entries}) > 1


def _is_validated(step: Step, entries: Sequence[Entry]) -> bool:
    return step.validates_only and any(each.is_accepted for each in entries)


def _hosted(step: Step) -> Iterable[PartitionRegistration]:
    return step.before.hosted_by(step.request.broker_id).values()


def _last_leader_restarts(step: Step, _: Sequence[Entry]) -> bool:
    """Return whether a partition's last leader and only eligible replica registers after an unclean shutdown."""
    is_unclean = step.broker is not None and step.broker.epoch != step.request.previous_broker_epoch
    return is_unclean and any(each.elr == each.last_known_elr == (step.request.broker_id,) for each in _hosted(step))


def _only_kept_replica_lags(old: PartitionRegistration, new: PartitionRegistration) -> bool:
    """Return whether a reassignment's added replicas are in sync, while one that it keeps is not."""
    kept = set(old.replicas) - {*old.adding_replicas, *old.removing_replicas}
    return bool(old.adding_replicas) and set(old.adding_replicas) <= set(new.isr) and not kept <= set(new.isr)


def _ends_shutdown(step: Step, _: Sequence[Entry]) -> bool:
    return step.broker is not None and not step.broker.fenced and step.response.should_shut_down


def _shutdowns_overlap(step: Step, _: Sequence[Entry]) -> bool:
    return sum(each.id in step.shutting_down and not each.fenced for each in step.before.image.brokers.values()) > 1


def _reuses_dotted_name(step: Step, entries: Sequence[Entry]) -> bool:
    return any("." in each.subject.key and each.subject in step.former and not each.problem for each in entries)


def _has_inactive_replica(step: Step, _: Sequence[Entry]) -> bool:
    created = (step.after.partitions[each] for each in step.changed if each in step.after.partitions)
    return any(not step.before.is_active(replica) for each in created for replica in each.replicas)


def _repeats_new_subject(step: Step, entries: Sequence[Entry]) -> bool:
    new = [each.subject for each in entries if each.is_accepted and each.subject not in step.before.facts]
    return len(set(new)) < len(new)


def _changes_nothing(step: Step, _: Sequence[Entry]) -> bool:
    return not step.changed


_PARTLY_REJECTED: Final = (183, 203, 233, 253, 283, 293, 313, 353, 373, 383)
"""The numbers of the "changes nothing else" cases that should see a request with accepted and rejected entries."""
_VALIDATED: Final = (283, 293, 313, 333, 373)
"""The numbers of the "changes nothing else" cases whose API has ValidateOnly."""
SITUATIONS: Final = (
    Situation(
        "C-GEN-03", "the election of an eligible leader", _changes(lambda old, new: new.leader in old.elr), _has_elr
    ),
    Situation(
        "C-GEN-04",
        "the loss of a recovering leader",
        _changes(lambda old, new: old.leader_recovery_state and old.leader != new.leader),
    ),
    Situation("C-GEN-10", "a change of the replicas", _changes(lambda old, new: old.replicas != new.replicas)),
    Situation(
        "C-GEN-112",
        "the restart of a broker after its shutdown",
        lambda step, _: step.request.broker_id in step.shutting_down,
    ),
    Situation(
        "C-GEN-112",
        "the restart of a replica of a leaderless partition",
        lambda step, _: any(each.leader == NO_LEADER for each in _hosted(step)),
    ),
    Situation("C-GEN-112", "an unclean restart of the last eligible leader", _last_leader_restarts, _has_elr),
    Situation("C-GEN-102", "the return of an unregistered replica", lambda step, _: any(_hosted(step))),
    Situation("C-GEN-132", "the return of a last in-sync replica", _changes(lambda old, _: old.leader == NO_LEADER)),
    Situation("C-GEN-142", "fencing during a reassignment", _changes(lambda old, _: old.is_reassigning)),
    Situation("C-GEN-152", "the end of a controlled shutdown", _ends_shutdown),
    Situation("C-GEN-152", "two controlled shutdowns at once", _shutdowns_overlap),
    Situation("C-GEN-162", "the failure of a leader's directory", _changes(lambda old, new: old.leader != new.leader)),
    Situation("C-GEN-172", "the removal of a last in-sync replica", _changes(lambda _, new: new.leader == NO_LEADER)),
    Situation("C-GEN-201", "an inactive replica in a new ISR", _has_problem("a new ISR member is not active")),
    Situation("C-GEN-212", "a reassignment in which only a kept replica lags", _changes(_only_kept_replica_lags)),
    Situation(
        "C-GEN-212", "a reassignment that removes the leader", _changes(lambda old, new: old.leader != new.leader)
    ),
    Situation(
        "C-GEN-222",
        "the end of a recovery with the same ISR",
        _changes(lambda old, new: old.leader_recovery_state > new.leader_recovery_state and old.isr == new.isr),
    ),
    Situation(
        "C-GEN-251",
        "a reassignment that replaces another",
        lambda *step: any(each.is_reassigning for each in named_partitions(*step)),
    ),
    Situation("C-GEN-261", "a cancellation that would lose records", _has_problem("only added replicas are in sync")),
    Situation("C-GEN-281", "a deleted topic with a dot that is created again", _reuses_dotted_name),
    Situation("C-GEN-282", "a new topic with an inactive replica", _has_inactive_replica),
    Situation("C-GEN-283", "a topic whose placement is rejected", _has_problem("there are too few brokers")),
    Situation("C-GEN-292", "an added partition with an inactive replica", _has_inactive_replica),
    Situation("C-GEN-322", "a broker config that keeps its value", _changes_nothing),
    Situation("C-GEN-342", "a broker config that keeps its value", _changes_nothing),
    Situation(
        "C-GEN-352",
        "an ACL that exists already",
        lambda step, entries: any(each.subject in step.before.facts for each in entries),
    ),
    Situation("C-GEN-352", "a new ACL that one request names twice", _repeats_new_subject),
    *(Situation(f"C-GEN-{each}", "a partly rejected request", _is_partly_rejected) for each in _PARTLY_REJECTED),
    *(Situation(f"C-GEN-{each}", "a valid request with ValidateOnly", _is_validated) for each in _VALIDATED),
)
