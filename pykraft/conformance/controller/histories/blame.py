"""Decides how certain it is that a failed check shows a bug of the controller, and so whether it has to recur.

The metadata log does not say what caused a change, and a timer or another client may act during a step. So a failure
gets one of three ratings:

- PROVEN: only a bug explains it. For example, a fenced broker joins an ISR, or an acknowledged write never reaches the
  log. The case fails at once.
- PROBABLE: another client or a slow machine can explain it. For example, a partition breaks a rule during an unrelated
  request, a change comes after the quiet period, or a result differs from the prediction. The case fails if it fails
  again at any step of a repetition, and is otherwise inconclusive.
- DOUBTFUL: a timer, a timeout or an earlier request can explain it. For example, a broker is fenced during the step.
  The case fails only if the same step fails in every repetition. Otherwise it passes with a note, but is inconclusive
  if a repetition ended early or no other step of the case has passed.
"""

from collections.abc import Sequence
from typing import Final

from pykraft.conformance.controller.histories.background import Background, fenced_brokers
from pykraft.conformance.controller.histories.contracts.entry import Entry, applied_entries
from pykraft.conformance.controller.histories.findings import Certainty
from pykraft.conformance.controller.histories.invariants import INVARIANT_IDS
from pykraft.conformance.controller.histories.operations import Aspect, operation_of
from pykraft.conformance.controller.histories.state import Subject
from pykraft.conformance.controller.histories.step import Check, Step

_KINDS_WITHOUT_TIMERS: Final = ("configs", "ACL", "filter", "quotas", "credential")


def depends_on_timers(check: Check) -> bool:
    """Return whether a fencing, an election or the end of a reassignment can affect the subject of a check."""
    return check.subject.kind not in _KINDS_WITHOUT_TIMERS


class Blame:
    """Rates the failed checks of one step. For the `unreliable` subjects, the log may not show the actual state."""

    def __init__(self, step: Step, entries: Sequence[Entry], unreliable: set[Subject]) -> None:
        self._step = step
        self._background = Background(step, entries)
        self._operation = operation_of(step, entries)
        self._accepted = {each.subject for each in applied_entries(step, entries)}
        self._changed_brokers = {each for each in step.changed if each.kind == "broker"}
        self._is_unreliable = not unreliable.isdisjoint([*step.changed, *(each.subject for each in entries)])

    def strongest(self, case_id: str, checks: Sequence[Check]) -> tuple[Certainty, list[Check]]:
        """Return the highest certainty among a case's failed checks, and the checks that have it."""
        rated = [(self._certainty(case_id, each), each) for each in checks]
        highest = max(certainty for certainty, _ in rated)
        return highest, [check for certainty, check in rated if certainty is highest]

    def _certainty(self, case_id: str, check: Check) -> Certainty:
        if self._is_unreliable:
            return Certainty.DOUBTFUL
        if depends_on_timers(check) and self._is_disturbed(check.subject):
            if case_id not in INVARIANT_IDS or not self._is_isolated_change(check.subject):
                return Certainty.DOUBTFUL
            # A timer must keep the invariants too, but another client may have asked for an unclean election.
            return Certainty.PROVEN if check.subject in self._accepted else Certainty.PROBABLE
        return Certainty.PROBABLE if self._depends_on_unseen_state(case_id) else Certainty.PROVEN

    def _is_disturbed(self, subject: Subject) -> bool:
        """Return whether something other than the request can have affected a subject during the step."""
        background = self._background
        if self._has_other_broker_changes():
            return True
        for partition in background.states:
            if partition not in background.concerned and not background.can_explain(partition):
                return True  # The unknown cause of this change can have changed more.
            is_ambiguous = background.can_explain(partition) or not background.changed_once(partition)
            if is_ambiguous and (subject == partition or subject.kind != "partition"):
                return True
        return False

    def _has_other_broker_changes(self) -> bool:
        """Return whether any broker of the cluster has changed in a way that the request did not ask for."""
        step = self._step
        old, new = step.before.image.brokers, step.after.image.brokers
        changed = {Subject("broker", each) for each in old.keys() | new.keys() if old.get(each) != new.get(each)}
        return bool(changed - self._accepted or fenced_brokers(step) - step.asking_to_stop)

    def _is_isolated_change(self, partition: Subject) -> bool:
        """Return whether the step shows exactly the state in which a partition was changed, whoever changed it."""
        return self._background.changed_once(partition) and not (self._changed_brokers or fenced_brokers(self._step))

    def _depends_on_unseen_state(self, case_id: str) -> bool:
        """Return whether the right result depends on more than the history's part of the log.

        The prediction does not see other clients' topics. A session can have expired before the log shows a fencing.
        The broker of --bootstrap-server can decide from metadata that lags.
        """
        if case_id == self._operation.case_id(Aspect.LIKE_KAFKA):
            return True
        if self._step.replaces_unfenced_broker:
            return True
        return self._step.is_forwarded and case_id == self._operation.case_id(Aspect.DECISION)
