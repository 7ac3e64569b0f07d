"""Pauses, steps and resumes the migration of a test's controller."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from pykraft.core.migration.states import MigrationDriverState
from pykraft.faults.migration import STATES, MigrationHold, state_named
from pykraft.faults.mistakes import Explained
from pykraft.server.node import Node
from pykraft.testing.controllers.controller_thread import ControllerThread
from pykraft.testing.errors import ControllerError, WaitTimeoutError


class MigrationControl(Explained):
    """Pauses and resumes the migration driver at chosen states, which have the same names as in Kafka.

    The driver enters a held state but does no work in it. While held at `DUAL_WRITE`, it stops writing to ZooKeeper. It
    still sends metadata to the brokers, unless the controller has the option `like_kafka`.
    """

    def __init__(
        self,
        threads: Sequence[ControllerThread],
        state: Callable[[], str],
        wait_for: Callable[[Callable[[], str | None], float], str | None],
    ) -> None:
        """Control the migration drivers of the controllers in `threads`.

        `state()` returns the active driver's state. `wait_for(function, timeout_s)` polls a function for a result.
        """
        self._threads = threads
        self._state = state
        self._wait_for = wait_for

    @property
    def state(self) -> str:
        """The driver's current state; in a quorum, that of the active controller."""
        return self._state()

    @property
    def _held(self) -> frozenset[MigrationDriverState]:
        return self._threads[0].hold.before

    def hold(self, *, before: str) -> None:
        """Pause before this state until `go`, even across restarts of the controller.

        Raises FaultError, a ValueError, for an unknown state.

        >>> c.migration.hold(before="SYNC_KRAFT_TO_ZK")
        """
        self._set(self._held | {state_named(before)})

    def wait_held(self, timeout_s: float = 10.0) -> str:
        """Wait until the migration is paused, and return its state. Raises WaitTimeoutError after `timeout_s`."""

        def held() -> str | None:
            state = self.state
            return state if state in {each.name for each in self._held} else None

        found = self._wait_for(held, timeout_s)
        if found is None:
            names = ", ".join(sorted(state.name for state in self._held)) or "no state: hold() comes first"
            raise WaitTimeoutError(f"the migration is in {self.state} after {timeout_s} s; it is held before {names}")
        return found

    def wait(self, state: str, timeout_s: float = 10.0) -> None:
        """Wait until the driver is in this state. Raises WaitTimeoutError after `timeout_s`, FaultError."""
        wanted = state_named(state).name
        if self._wait_for(lambda: wanted if self.state == wanted else None, timeout_s) is None:
            raise WaitTimeoutError(f"the migration is in {self.state} after {timeout_s} s, not in {wanted}")

    def step(self, timeout_s: float = 10.0) -> str:
        """Advance a paused migration by one state, pause it again, and return the name of the new state.

        If it is paused at `DUAL_WRITE`, the last state, it simply resumes. Raises WaitTimeoutError after `timeout_s`.
        """
        done = self.wait_held(timeout_s)
        self._set(frozenset(STATES.values()) - {STATES[done]})
        return done if done == "DUAL_WRITE" else self.wait_held(timeout_s)

    def go(self) -> None:
        """Resume the migration and remove all holds."""
        self._set(frozenset())

    def _set(self, before: frozenset[MigrationDriverState]) -> None:
        for each in self._threads:
            each.hold.before = before
        for each in self._threads:
            with suppress(ControllerError):  # A controller that has ended applies the hold at its next start.
                each.call(partial(_apply, each.hold))


async def _apply(hold: MigrationHold, node: Node) -> None:
    await hold.apply()
