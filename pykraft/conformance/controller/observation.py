"""A scenario that is slow or can run only once, so that several cases share one run."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import TypeAlias
from weakref import WeakKeyDictionary

from pykraft.conformance.case import FailedError, SkippedError
from pykraft.conformance.controller.target import Controller
from pykraft.conformance.wire import Sent

Failures: TypeAlias = Mapping[str, FailedError | SkippedError | None]
"""The failure of each check of the scenario, or None where the check passed."""


class Observation:
    """Runs `watch` in the first case that needs it, and keeps its results for the other cases.

    After a failed case the scenario runs again for the next case, unless it can run `only_once` for a controller.
    """

    def __init__(self, watch: Callable[[Controller], Awaitable[Failures]], *, only_once: bool = False) -> None:
        self._watch = watch
        self._only_once = only_once
        self._seen: WeakKeyDictionary[Controller, tuple[Failures, list[Sent]]] = WeakKeyDictionary()

    async def check(self, controller: Controller, name: str) -> None:
        """Raises FailedError when the check `name` has failed, and SkippedError when it could not run."""
        if controller in self._seen:
            controller.traffic.include(self._seen[controller][1])
        else:
            failures = await self._watch(controller)
            self._seen[controller] = failures, list(controller.traffic)
        failure = self._seen[controller][0][name]
        if failure is not None:
            if isinstance(failure, FailedError) and not self._only_once:
                del self._seen[controller]
            raise failure
