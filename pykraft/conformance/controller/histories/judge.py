"""Applies all rules to one step of a history."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from pykraft.conformance.controller.histories.background import Background
from pykraft.conformance.controller.histories.contracts import entries_of
from pykraft.conformance.controller.histories.contracts.entry import Entry, applied_entries, scope_of
from pykraft.conformance.controller.histories.invariants import INVARIANT_IDS, INVARIANTS
from pykraft.conformance.controller.histories.operations import Aspect, operation_of
from pykraft.conformance.controller.histories.prediction import Prediction
from pykraft.conformance.controller.histories.state import Subject
from pykraft.conformance.controller.histories.step import Check, Step, same, same_fields
from pykraft.protocol.errors import ErrorCode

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
    """Check that each entry has a result, that invalid entries are rejected, and that valid ones are accepted."""
    for entry in entries:
        if entry.code is None:
            yield Check(entry.subject, "response", "a result", "none", holds=False)
        elif entry.problem is not None:
            yield Check(entry.subject, "errorCode", f"an error: {entry.problem}", entry.code, not entry.is_accepted)
        elif not entry.is_optional and entry.code not in BY_SETTINGS:
            yield Check(entry.subject, "errorCode", ErrorCode.NONE, entry.code, entry.is_accepted)


def _restraint(step: Step, applied: Sequence[Entry]) -> Iterator[Check]:
    """Check that nothing has changed outside the scope of the applied entries."""
    scope = scope_of(applied)
    others = [each for each in step.changed if each not in scope]
    for subject in others:
        yield from same_fields(subject, step.before.facts.get(subject), step.after.facts.get(subject))
    if not others:
        yield same(Subject("other", "metadata"), "changes", [], others)


def _failed_checks(step: Step, entries: Sequence[Entry], prediction: Prediction | None) -> dict[str, list[Check]]:
    """Judge a step as if its request had made all its changes."""
    operation = operation_of(step, entries)
    applied = applied_entries(step, entries)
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
    for invariant in INVARIANTS:
        checks[invariant.id] = list(invariant.checks(step))
    failed = {}
    for case_id, made in checks.items():
        if made:  # A case without any checks does not apply to the step, and so has not passed it either.
            failed[case_id] = [each for each in made if not each.holds]
    return failed


def judge(step: Step, entries: Sequence[Entry], prediction: Prediction | None) -> dict[str, list[Check]]:
    """Return the failed checks of each case that applies to the step, by the case's id.

    A case about the request passes if it does so without the step's background changes. The invariants apply to those
    changes too, unless a real broker can have asked for them. They never apply to the initial state of a partition,
    which the contracts check.
    """
    verdicts = _failed_checks(step, entries, prediction)
    if not any(verdicts.values()):
        return verdicts
    background = Background(step, entries)
    alternatives = [_failed_checks(each, entries_of(each), prediction) for each in background.steps_without()]
    for case_id, checks in verdicts.items():
        if case_id in INVARIANT_IDS:
            verdicts[case_id] = [each for each in checks if not background.is_shared(each.subject)]
        else:
            verdicts[case_id] = min([checks, *(each.get(case_id, []) for each in alternatives)], key=len)
    return verdicts
