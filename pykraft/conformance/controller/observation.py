"""A scenario that is slow or can run only once, so that several cases share one run."""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from weakref import WeakKeyDictionary

import trio

from pykraft.conformance.case import FailedError, SkippedError, collected_omissions, decisive, omit
from pykraft.conformance.controller.target import Controller
from pykraft.conformance.wire import Sent

type Failures = Mapping[str, FailedError | SkippedError | None]
"""The failure of each check of the scenario, or None where the check passed."""
type Omissions = defaultdict[str, list[tuple[str, Exception]]]
"""For each check, the optional set-up steps that were left out, each with its error."""


class Observation:
    """Runs a scenario (`watch`) for the first case that needs it, and caches its results for other cases.

    When a case fails, the cache is cleared so that the next case reruns the scenario, unless `only_once` is set.
    """

    def __init__(
        self, watch: Callable[[Controller, Omissions], Awaitable[Failures]], *, only_once: bool = False
    ) -> None:
        self._watch = watch
        self._only_once = only_once
        self._seen: WeakKeyDictionary[Controller, tuple[Failures, list[Sent], Omissions]] = WeakKeyDictionary()
        self._early_run_ended: WeakKeyDictionary[Controller, trio.Event] = WeakKeyDictionary()
        self._early_outcomes: WeakKeyDictionary[Controller, Failures | BaseException] = WeakKeyDictionary()

    def start_early(self, controller: Controller, nursery: trio.Nursery) -> None:
        """Start the shared scenario in the background.

        Other cases may disturb it, so its results are kept only if all of its checks pass.
        """
        self._early_run_ended[controller] = trio.Event()
        nursery.start_soon(self._run_early, controller, controller.random.getrandbits(64))

    async def _run_early(self, controller: Controller, seed: int) -> None:
        omissions: Omissions = defaultdict(list)
        missing_set_up: list[tuple[str, Exception]] = []
        try:
            second_client = await Controller.find(replace(controller.settings, seed=seed))
            async with second_client.case() as traffic:
                with collected_omissions(missing_set_up):
                    failures = await self._watch(second_client, omissions)
                if not any([*failures.values(), *omissions.values(), *missing_set_up]):
                    self._seen[controller] = failures, list(traffic), omissions
            self._early_outcomes[controller] = failures
        except Exception as error:
            self._early_outcomes[controller] = decisive(error)
        self._early_run_ended[controller].set()

    def _report_early_failure(self, controller: Controller, name: str) -> None:
        """Add a note to the case's result if its check `name` failed when the scenario first ran in the background.

        A failure of the whole scenario is noted too.
        """
        outcome = self._early_outcomes.get(controller)
        error = outcome.get(name) if isinstance(outcome, Mapping) else outcome
        if isinstance(error, Exception) and not isinstance(error, SkippedError):
            omit("counting a first attempt that failed beside other cases", error)

    async def check(self, controller: Controller, name: str) -> None:
        """Run the shared scenario if needed, and raise the FailedError or SkippedError of its check `name`, if any."""
        if controller in self._early_run_ended:
            await self._early_run_ended[controller].wait()
        if controller in self._seen:
            controller.traffic.include(self._seen[controller][1])
        else:
            omissions: Omissions = defaultdict(list)
            self._seen[controller] = await self._watch(controller, omissions), list(controller.traffic), omissions
        failures, _, omissions = self._seen[controller]
        for part, error in omissions[name]:
            omit(part, error)
        self._report_early_failure(controller, name)
        failure = failures[name]
        if failure is not None:
            if isinstance(failure, FailedError) and not self._only_once:
                del self._seen[controller]
            raise failure
