"""Applies all rules to one step of a history."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from pykraft.conformance.controller.effects import NOT_FENCED, effect_of
from pykraft.conformance.controller.histories.contracts.entry import (
    Entry,
)
from pykraft.conformance.controller.histories.invariants import INVARIANTS
from pykraft.conformance.controller.histories.operations import Aspect, operation_of
from pykraft.conformance.controller.histories.prediction import Prediction
from pykraft.conformance.controller.histories.state import Subject
from pykraft.conformance.controller.histories.step import Check, Step, same, same_fields
from pykraft.image.model import (
    NO_LEADER,
)
from pykraft.image.partition_merge import merge_partition
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord

BY_SETTINGS: Final = frozenset(
    {
        ErrorCode.SECURITY_DISABLED,
        ErrorCode.TOPIC_DELETION_DISABLED,
        ErrorCode.POLICY_VIOLATION,
        ErrorCode.THROTTLING_QUOTA_EXCEEDED,
        ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    }
)
"""The errors with which a controller may reject any request, because of settings that the suite cannot read."""


def _decisions(entries: Sequence[Entry]) -> Iterator[Check]:
    for entry in entries:
        if entry.code is None:
            yield Check(entry.subject, "response", "a result", "none", holds=False)
        elif entry.problem is not None:
            yield Check(entry.subject, "errorCode", f"an error: {entry.problem}", entry.code, not entry.is_accepted)
        elif not entry.is_optional and entry.code not in BY_SETTINGS:
            yield Check(entry.subject, "errorCode", ErrorCode.NONE, entry.code, entry.is_accepted)


def _restraint(step: Step, applied: Sequence[Entry]) -> Iterator[Check]:
    scope = {subject for entry in applied for subject in (entry.subject, *entry.scope)}
    others = [each for each in step.changed if each not in scope]
    for subject in others:
        yield from same_fields(subject, step.before.facts.get(subject), step.after.facts.get(subject))
    if not others:
        yield same(Subject("other", "metadata"), "changes", [], others)


def judge(step: Step, entries: Sequence[Entry], prediction: Prediction | None) -> dict[str, list[Check]]:
    """Return the failed checks of each case that applies to the step, by the case's id."""
    operation = operation_of(step, entries)
    applied = [each for each in entries if each.is_accepted and not step.validates_only]
    is_refused = [each.code in BY_SETTINGS for each in entries]
    if all(is_refused) and not step.changed:
        return {}
    by_aspect: dict[Aspect, Iterable[Check]] = {
        Aspect.DECISION: _decisions(entries),
        Aspect.EFFECT: (check for each in applied if each.problem is None for check in each.effects()),
        Aspect.RESTRAINT: _restraint(step, applied),
        Aspect.LIKE_KAFKA: () if prediction is None or any(is_refused) else prediction.checks(step, entries),
    }
    checks = {operation.case_id(aspect): list(by_aspect[aspect]) for aspect in operation.aspects}
    checks |= {each.id: list(each.checks(step)) for each in INVARIANTS}
    return {case_id: [each for each in made if not each.holds] for case_id, made in checks.items() if made}


def fenced_brokers(step: Step) -> set[int]:
    """Return the history's brokers that a record of the step fences."""
    effects = set(map(effect_of, step.records))
    return {each for each in step.own.broker_ids if (NOT_FENCED, each) in effects}


def _partition_of(step: Step, record: PartitionChangeRecord) -> Subject:
    return Subject("partition", (step.before.name_of(record.topic_id), record.partition_id))


def possibly_timed_elections(step: Step) -> set[Subject]:
    """Return the partitions with a record that looks like a periodic election, or one that another client asked for."""
    found, states = set(), dict(step.before.partitions)
    for record in step.records:
        if not isinstance(record, PartitionChangeRecord):
            continue
        subject = _partition_of(step, record)
        if (old := states.get(subject)) is None:
            continue
        states[subject] = merge_partition(old, record)
        is_preferred = record.isr is None and record.leader == old.preferred_replica
        is_due = record.leader != old.leader and (is_preferred or old.leader == NO_LEADER)
        if is_due and step.before.can_lead(old, record.leader):
            found.add(subject)
    return found


def forbidden_elections(step: Step, verdicts: Mapping[str, Sequence[Check]]) -> dict[str, list[Check]]:
    """Return the failed checks of invariants that an election has broken by itself, by the case's id.

    A correct timer keeps the invariants too. It can only seem to break one if the same step changes a broker, or
    changes the partition a second time.
    """
    if any(each.kind == "broker" for each in step.changed) or fenced_brokers(step):
        return {}
    changes = Counter(_partition_of(step, each) for each in step.records if isinstance(each, PartitionChangeRecord))
    elected = {each for each in possibly_timed_elections(step) if changes[each] == 1}
    failed = {rule.id: [each for each in verdicts.get(rule.id, ()) if each.subject in elected] for rule in INVARIANTS}
    return {case_id: checks for case_id, checks in failed.items() if checks}
