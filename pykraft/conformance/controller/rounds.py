"""Runs a MUST case several times, because a target often breaks a rule only for some data or in some version.

The first round has the least data and the newest API versions, so that a failure is easy to read. The second round has
the oldest versions and a richer (*varied*) set-up: restarted brokers with racks and several listeners, and several
partitions whose leader has changed.

A case that registers no broker is quick, so it gets a round for each version. Other cases stop after the second round,
and try each version only for requests that must be rejected.
"""

from contextlib import suppress

from pykraft.conformance.case import Case, FailedError, Level, MissingApiError, SkippedError, omit
from pykraft.conformance.controller.target import Controller


async def in_rounds(case: Case[Controller], controller: Controller) -> None:
    """Run a case, and repeat a MUST case with older API versions and a richer set-up.

    A case that needs an opt-in flag, or declares no APIs, is not repeated. Raises FailedError, SkippedError.
    """
    await case.check(controller)
    if case.level is not Level.MUST or case.options or not case.apis:
        return
    rounds = _versions_by_round(case, controller)
    if controller.has_registered_brokers:
        del rounds[1:]
    for versions in rounds:
        try:
            with controller.varied(versions):
                await case.check(controller)
        except SkippedError as skipped:
            omit("the varied set-up", skipped)
        except FailedError as failure:
            if failure.step is None:
                raise
            omit("the varied set-up", failure)


def _versions_by_round(case: Case[Controller], controller: Controller) -> list[dict[int, int]]:
    """Return the API versions for each repetition of a case, oldest first."""
    usable = {}
    for need in case.apis:
        with suppress(MissingApiError):
            usable[need.key] = controller.usable_versions(need.key, need.lowest)
    return [
        {key: versions[min(number, len(versions) - 1)] for key, versions in usable.items()}
        for number in range(max(map(len, usable.values()), default=0))
    ]
