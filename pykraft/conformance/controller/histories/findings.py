"""What the histories have found, and how a failed step is shown."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Final, NamedTuple

from pykraft.conformance.case import FailedError, SkippedError
from pykraft.conformance.controller.histories.situations import Situation
from pykraft.conformance.controller.histories.state import State, Subject, topic_configs
from pykraft.conformance.controller.histories.step import Check
from pykraft.conformance.rows import Comparison, text
from pykraft.conformance.wire import Sent
from pykraft.core.image.model import BrokerRegistration

REPETITIONS: Final = 2
ROWS_MAX: Final = 8
FAILOVER: Final = "C-GEN-14"


class Certainty(IntEnum):
    """How certain it is that a failure shows a bug of the controller."""

    DOUBTFUL = 1
    """A correct timer, a timeout or an earlier request can explain the failure."""
    PROBABLE = 2
    """Only another client or a slow machine can explain the failure."""
    PROVEN = 3
    """Nothing else can explain the failure, so it counts although it does not recur."""


class Finding(NamedTuple):
    """A case's failure in a history, with the history's traffic up to it."""

    case_id: str
    history: str
    step_number: int
    certainty: Certainty
    failure: FailedError
    traffic: Sequence[Sent]

    @property
    def is_doubtful(self) -> bool:
        """Whether the failure can also happen to a correct controller that nobody else uses."""
        return self.certainty is Certainty.DOUBTFUL

    def is_confirmed_by(self, later: Iterable[Finding]) -> bool:
        """Return whether the findings of the history's repetitions confirm this one.

        A proven failure needs no repetition, and a probable one must recur in any step. A doubtful failure must recur
        in the same step of every repetition, which a timer is very unlikely to hit.
        """
        if self.certainty is Certainty.PROVEN:
            return True
        alike = [each for each in later if (each.case_id, each.history) == (self.case_id, self.history)]
        if not self.is_doubtful and not all(each.is_doubtful for each in alike):
            return True
        return sum(each.step_number == self.step_number for each in alike) >= REPETITIONS


@dataclass
class Outcome:
    """The result of all histories. The keys are the ids of cases."""

    passed_steps: Counter[str] = field(default_factory=Counter)
    situations: set[Situation] = field(default_factory=set)
    confirmed: dict[str, Finding] = field(default_factory=dict)
    unconfirmed: dict[str, Finding] = field(default_factory=dict)
    refusals: dict[int, str] = field(default_factory=dict)
    """Why the histories stopped sending an API, by its key."""
    interruption: FailedError | SkippedError | None = None
    """Why a history ended early, if one did."""
    repetition_error: FailedError | SkippedError | None = None
    """Why a repetition ended early, if one did."""
    failover_error: FailedError | SkippedError | None = None

    def confirm(self, findings: Sequence[Finding], repeated: Sequence[Finding] = ()) -> list[Finding]:
        """Keep the findings that are proven or that `repeated` confirms. Return those whose cases are still open."""
        for finding in findings:
            if finding.is_confirmed_by(repeated):
                self.confirmed.setdefault(finding.case_id, finding)
        return [each for each in findings if each.case_id not in self.confirmed]


def _short(line: str) -> str:
    """Abbreviate the padding of the longest topic names."""
    return re.sub(r"x{20,}", "xx…", line)


def _described(value: object) -> str:
    if isinstance(value, BrokerRegistration):
        return text(
            {name: getattr(value, name) for name in ("epoch", "fenced", "in_controlled_shutdown", "directories")}
        )
    return text(value)


def _context(before: State, subjects: Iterable[Subject]) -> Iterator[str]:
    """Describe the earlier state of the subjects, and of the topics and brokers that they depend on."""
    shown = []
    for subject in subjects:
        shown.append(subject)
        if subject.kind == "partition":
            shown.append(topic_configs(subject.topic))
    if any(each.kind in ("broker", "topic", "partition") for each in shown):
        shown += (each for each in before.facts if each.kind == "broker")
    return (f"before: {each}: {_described(before.facts.get(each))}" for each in dict.fromkeys(shown))


def failure_of(checks: Sequence[Check], before: State, *circumstances: str) -> FailedError:
    """Build the error that shows failed checks, with lines that say where they failed, and with the earlier state."""
    checks = checks[:ROWS_MAX]
    rows = []
    for subject, name, expected, actual, _ in checks:
        rows.append(Comparison(name, text(expected, name), text(actual, name), part=_short(str(subject))))
    failure = FailedError(rows[0].expected, rows[0].actual, rows=list(dict.fromkeys(rows)))
    failure.circumstances = _short("\n".join([*circumstances, *_context(before, (each.subject for each in checks))]))
    return failure
