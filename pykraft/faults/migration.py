"""Pauses the migration driver at chosen states, so that a test can step through a migration."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final

from pykraft.core.controller.errors import ApiError
from pykraft.core.migration import events
from pykraft.core.migration.events import Event, HeldBefore
from pykraft.core.migration.states import MigrationDriverState
from pykraft.faults.errors import unknown

STATES: Final = {state.name: state for state in MigrationDriverState}


def state_named(name: str) -> MigrationDriverState:
    """Return the migration driver's state with this name. Raises FaultError with the closest name."""
    if name not in STATES:
        raise unknown("migration state", name, STATES)
    return STATES[name]


class MigrationHold:
    """The interceptor that pauses the migration driver at the states in `before`.

    The driver enters such a state, so that `migration_state` reports it, but does no work in it. The pause survives a
    restart of the controller.
    """

    def __init__(self) -> None:
        self.before: frozenset[MigrationDriverState] = frozenset()
        self._deliver: Callable[[Event], Awaitable[None]] | None = None

    async def __call__(self, message: Any, /, deliver: Callable[[Any], Awaitable[Any]]) -> Any:
        if isinstance(message, events.Event):
            if self.before and self._deliver is None:
                await self._inform(deliver)
            self._deliver = deliver
        return await deliver(message)

    def begin_run(self) -> None:
        """Forget the old migration driver when the controller starts, so that the new driver is told where to pause."""
        self._deliver = None

    async def apply(self) -> None:
        """Send the running migration driver, if any, the states at which to pause (`self.before`).

        A paused driver resumes if its state is no longer among them.
        """
        if self._deliver is not None:
            with suppress(ApiError):  # The writer has stopped: the next run is informed when it begins.
                await self._inform(self._deliver)

    async def _inform(self, deliver: Callable[[Event], Awaitable[None]]) -> None:
        """Send the migration driver the states at which to pause. Repeat if they change during the delivery."""
        sent = None
        while sent != self.before:
            sent = self.before
            await deliver(HeldBefore(sent))
