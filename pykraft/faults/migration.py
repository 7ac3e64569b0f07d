"""Holds the migration before one of its states, and lets it go on step by step."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final

from pykraft.controller.errors import ApiError
from pykraft.faults.errors import unknown
from pykraft.migration import events
from pykraft.migration.events import Event, HeldBefore
from pykraft.migration.states import MigrationDriverState

STATES: Final = {state.name: state for state in MigrationDriverState}


def state_named(name: str) -> MigrationDriverState:
    """The state of the driver with Kafka's name. Raises FaultError with the nearest one."""
    if name not in STATES:
        raise unknown("migration state", name, STATES)
    return STATES[name]


class MigrationHold:
    """The interceptor that has the migration driver stop before states.

    The driver enters such a state, so that `migration_state` reports it, but does nothing in it. So it is in the next
    run of the controller, too.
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
        """The controller starts, with another driver."""
        self._deliver = None

    async def apply(self) -> None:
        """Inform the driver of another `before`; it goes on from the states that are no longer in it."""
        if self._deliver is not None:
            with suppress(ApiError):  # The writer has stopped: the next run is informed when it begins.
                await self._inform(self._deliver)

    async def _inform(self, deliver: Callable[[Event], Awaitable[None]]) -> None:
        """A delivery may wait for the writer, and `before` change meanwhile: the last one must be the newest."""
        sent = None
        while sent != self.before:
            sent = self.before
            await deliver(HeldBefore(sent))
