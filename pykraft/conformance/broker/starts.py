"""Remembers how far the starts of a run have got, so that no case waits for a step that is known to fail.

The first case that needs a failed step fails. If that does not fail the run, because the case is a known failure or
only warns, so does the next. In ZooKeeper mode, the group Z-REG has to precede the migration, so a run that includes it
takes the later steps after that group.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from pykraft.conformance.broker.start_steps import Step
from pykraft.conformance.broker.start_watch import PATIENCE, Diagnosis
from pykraft.conformance.report import START
from pykraft.conformance.wire import EarlierFailedError, Sent

FRAMES_KEPT_MAX: Final = 40
"""How many of a failed start's last frames the report has."""


class FailedStart(NamedTuple):
    """A start that has not reached `goal`, with the compared texts and the traffic until then."""

    goal: Step
    expected: str
    got: str
    diagnosis: Diagnosis
    traffic: Sequence[Sent]


class Starts:
    """The steps that the broker has taken in any of its starts, and the step that it cannot take.

    `long_s` is the limit for a step that depends on the broker's own work, and `timeout_s` the response timeout.
    """

    def __init__(self, long_s: float, timeout_s: float) -> None:
        self.reached: set[Step] = set()
        self.failed: FailedStart | None = None
        self._long_s = long_s
        self._slowest_s = timeout_s
        self._has_waited_long = False

    @property
    def limit_s(self) -> float:
        """The limit for a step. Once the long limit has run out, it is a multiple of the slowest step so far."""
        return min(self._long_s, PATIENCE * self._slowest_s) if self._has_waited_long else self._long_s

    def note_step(self, step: Step, seconds: float) -> None:
        self.reached.add(step)
        self._slowest_s = max(self._slowest_s, seconds)

    def note_timeout(self, seconds: float) -> None:
        self._has_waited_long |= seconds >= self._long_s

    def require(self, step: Step) -> None:
        """Raise the failure of the broker's start as a FailedError, if it keeps the broker from completing `step`."""
        if (failed := self.failed) is not None and failed.goal <= step:
            error = EarlierFailedError(failed.expected, failed.got, "broker", cause=failed.diagnosis.cause)
            error.step, error.circumstances = START, failed.diagnosis.evidence
            error.traffic = failed.traffic[-FRAMES_KEPT_MAX:]
            raise error
