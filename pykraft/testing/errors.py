"""The exceptions that the controller and cluster handles of `pykraft.testing` raise."""

from typing import Any

from pykraft.errors import PykraftError
from pykraft.faults.errors import FaultError
from pykraft.protocol.errors import ErrorCode
lazy from pykraft.chaos.report import ChaosReport


class ChaosError(PykraftError, AssertionError):
    """A chaos run has found a problem, or could not reach a verdict. `report` has the details."""

    def __init__(self, message: str, report: ChaosReport) -> None:
        super().__init__(message, report)
        self.report = report

    def __str__(self) -> str:
        return str(self.args[0])


class ControllerError(PykraftError):
    """A controller did not start, failed or ended, or a wait timed out."""


class ControllerEndedError(ControllerError):
    """A controller ended during a call."""


class IncompleteSearchError(ControllerError):
    """A request or an event that could have matched a search was dropped. `found` has the matches that are left."""

    def __init__(self, message: str, found: list[Any]) -> None:
        super().__init__(message, found)
        self.found = found

    def __str__(self) -> str:
        return str(self.args[0])


class WaitTimeoutError(ControllerError):
    """A wait has timed out. The message describes what happened instead of the awaited condition."""


class ImpossibleWaitError(FaultError, ControllerError):
    """A test waits for an event or a field that does not exist. Like a timeout, this is also a ControllerError."""


class RejectedError(ControllerError):
    """The cluster has rejected a set-up operation, a record or a fault with the Kafka error `code`."""

    def __init__(self, message: str, code: ErrorCode) -> None:
        super().__init__(message, code)
        self.code = code

    def __str__(self) -> str:
        return str(self.args[0])
