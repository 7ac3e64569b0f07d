"""Keeps the faults that `instruments` has found, and decides what they mean for a case.

Until such a fault has failed the run, every case runs, and a failure of one that has used the instrument gets the
fault as its cause. A list of known failures therefore excuses the same cases as without the check, and hides no others.
From then on, the suite treats the instrument as missing.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from pykraft.common.wording import listed
from pykraft.conformance.case import FailedError, SkippedError
from pykraft.conformance.report import INSTRUMENTS
from pykraft.conformance.wire import Sent, Traffic

_REMOVALS: Final = ("DeleteTopics", "UnregisterBroker")
"""The APIs from whose responses a case takes no value, so that a wrong one explains no failure of a later request."""


class Fault(NamedTuple):
    """A fault of the API or record `culprit`, which misleads the cases that use all of `apis`."""

    culprit: str
    apis: frozenset[str]
    cause: str
    failure: FailedError
    traffic: Sequence[Sent]


class BrokenInstruments:
    """The `faults` of a controller's instruments. APIs are given by their names."""

    def __init__(self) -> None:
        self.faults: Sequence[Fault] = ()
        self._avoided: list[Fault] = []

    def explain(self, failure: FailedError, used: Iterable[str], traffic: Traffic) -> None:
        """Give a case's failure the cause and evidence of a fault in the `used` APIs, if there is one."""
        apis = {*used, *failure.suspects}
        fault = next(
            (
                each
                for each in self.faults
                if each.culprit in failure.suspects or (each.apis <= apis and each.culprit not in _REMOVALS)
            ),
            None,
        )
        if fault is not None and failure.step != INSTRUMENTS:  # Cases that share a scenario can share a failure.
            own = [replace(row, part=", ".join(filter(None, ("in the case", row.part)))) for row in failure.rows]
            failure.rows, failure.cause, failure.step = [*fault.failure.rows, *own], fault.cause, INSTRUMENTS
            traffic.include(fault.traffic)

    def avoid(self, cause: str) -> None:
        """Treat an instrument as missing from now on, because its fault has failed the run."""
        self._avoided += [each for each in self.faults if each.cause == cause and each not in self._avoided]

    def avoids(self, *apis: str) -> bool:
        """Return whether these APIs are no longer to be used together."""
        return any(each.apis.issubset(apis) for each in self._avoided)

    def require(self, *apis: str) -> None:
        """Raise SkippedError if these APIs are no longer to be used together."""
        if faults := [each for each in self._avoided if each.apis.issubset(apis)]:
            raise SkippedError(f"blocked by {listed([each.culprit for each in faults])}", cause=faults[0].cause)
