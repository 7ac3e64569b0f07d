"""Pauses, steps and resumes the migration of a test's controller."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress

from pykraft.faults.migration import STATES, MigrationHold, state_named
from pykraft.migration.states import MigrationDriverState
from pykraft.testing.errors import ControllerError


class MigrationControl:
    """Pauses the migration before states of its driver, which have Kafka's names, and resumes it.

    The driver enters a held state but does no work in it. Held at `DUAL_WRITE`, the driver stops writing to ZooKeeper
    and still sends metadata to the brokers.
    """

    def __init__(
        self,
        hold: MigrationHold,
        run: Callable[[Callable[[], Awaitable[None]]], None],
        wait_for: Callable[[Callable[[], str | None], float], str | None],
    ) -> None:
        """`run` calls a function in the controller's thread; `wait_for` polls one after each event, until a timeout."""
        self._hold = hold
        self._run = run
        self._wait_for = wait_for
        self.state = "UNINITIALIZED"
        """The driver's current state."""

    def hold(self, *, before: str) -> None:
        """Pause before this state until `go`, even across restarts of the controller.

        Raises FaultError, a ValueError, for an unknown state.

        >>> c.migration.hold(before="SYNC_KRAFT_TO_ZK")
        """
        self._set(self._hold.before | {state_named(before)})

    def wait_held(self, timeout_s: float = 10.0) -> str:
        """Wait until the migration is paused, and return its state. Raises ControllerError after `timeout_s`."""

        def held() -> str | None:
            return self.state if self.state in {state.name for state in self._hold.before} else None

        found = self._wait_for(held, timeout_s)
        if found is None:
            names = ", ".join(sorted(state.name for state in self._hold.before)) or "no state: hold() comes first"
            raise ControllerError(f"the migration is in {self.state} after {timeout_s} s; it is held before {names}")
        return found

    def wait(self, state: str, timeout_s: float = 10.0) -> None:
        """Wait until the driver is in this state. Raises ControllerError after `timeout_s`, FaultError."""
        wanted = state_named(state).name
        if self._wait_for(lambda: wanted if self.state == wanted else None, timeout_s) is None:
            raise ControllerError(f"the migration is in {self.state} after {timeout_s} s, not in {wanted}")

    def step(self, timeout_s: float = 10.0) -> str:
        """Run the state at which the migration is paused, pause before the next state, and return that state.

        At `DUAL_WRITE`, the last state, the migration resumes. Raises ControllerError after `timeout_s`.
        """
        done = self.wait_held(timeout_s)
        self._set(frozenset(STATES.values()) - {STATES[done]})
        return done if done == "DUAL_WRITE" else self.wait_held(timeout_s)

    def go(self) -> None:
        """Resume the migration and remove all holds."""
        self._set(frozenset())

    def _set(self, before: frozenset[MigrationDriverState]) -> None:
        self._hold.before = before
        with suppress(ControllerError):  # A controller that has ended applies the hold at its next start.
            self._run(self._hold.apply)
