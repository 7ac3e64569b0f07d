"""A scenario that is slow or can run only once, so that several cases share one run."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping
from typing import TypeAlias
from weakref import WeakKeyDictionary

from pykraft.conformance.case import FailedError, SkippedError, omit
from pykraft.conformance.controller.target import Controller
from pykraft.conformance.wire import Sent

Failures: TypeAlias = Mapping[str, FailedError | SkippedError | None]
"""The failure of each check of the scenario, or None where the check passed."""
Omissions: TypeAlias = defaultdict[str, list[tuple[str, Exception]]]
"""The parts of the set-up without which each check has run."""


class Observation:
    """Runs `watch` in the first case that needs it, and keeps its results for the other cases.

    After a failed case the scenario runs again for the next case, unless it can run `only_once` for a controller.
    """

    def __init__(
        self, watch: Callable[[Controller, Omissions], Awaitable[Failures]], *, only_once: bool = False
    ) -> None:
        self._watch = watch
        self._only_once = only_once
        self._seen: WeakKeyDictionary[Controller, tuple[Failures, list[Sent], Omissions]] = WeakKeyDictionary()

    async def check(self, controller: Controller, name: str) -> None:
        """Raises FailedError when the check `name` has failed, and SkippedError when it could not run."""
        if controller in self._seen:
            controller.traffic.include(self._seen[controller][1])
        else:
            omissions: Omissions = defaultdict(list)
            self._seen[controller] = await self._watch(controller, omissions), list(controller.traffic), omissions
        failures, _, omissions = self._seen[controller]
        for part, error in omissions[name]:
            omit(part, error)
        failure = failures[name]
        if failure is not None:
            if isinstance(failure, FailedError) and not self._only_once:
                del self._seen[controller]
            raise failure
