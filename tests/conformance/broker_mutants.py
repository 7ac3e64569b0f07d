"""Checks that each broker conformance case detects its mutant, a defect injected to make that case fail."""

from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio

from pykraft.conformance.case import Case, concurrently
from pykraft.conformance.report import Result, Verdict, differences, outcome
from tests.conformance.broker_runs import TIMINGS, run_cases

AT_ONCE: Final = 8
PATIENT: Final = 30.0, 3.0
"""The longest (response timeout, quiet period) to try, in seconds, for an overloaded machine.

The simulated broker's own timeouts grow with the quiet period.
"""


async def mutant_problems(directory: Path, case: Case[Any], timing: tuple[float, float]) -> list[str]:
    """Run a case against a broker with its mutant (an injected defect), and list what did not go as expected.

    The case must fail after its set-up, with the symptom that it declares. A concurrent control run without the mutant
    has the same timeouts and load, and must pass. The mutated broker gets one attempt, because a second would begin
    with the damage from the first.
    """
    assert case.symptom, f"{case.id} must name the symptom of its mutant"
    control, mutated = await concurrently(
        partial(run_cases, directory / f"{case.id}-{timing[0]}-control", case.id, None, *timing),
        partial(run_cases, directory / f"{case.id}-{timing[0]}", case.id, case.mutant, *timing, attempts=1),
    )
    (result,) = mutated.results
    problems = [f"also without the mutant: {each}" for each in not_so(control.results, Verdict.PASS)]
    problems += [f"before the mutant changed anything: {each}" for each in mutated.wrongly_blamed]
    problems += [f"with the mutant: {each}" for each in not_so(mutated.results, Verdict.FAIL)]
    if result.step is not None:
        problems.append(f"in the set-up, while {result.step}")
    if not any(case.symptom in str(row) for row in differences(result)):
        problems.append(f"without the symptom {case.symptom!r}: {outcome(result)}")
    return problems


def assert_mutants_are_found(directory: Path, cases: Iterable[Case[Any]]) -> None:
    """Assert that each conformance case fails against a broker with the case's mutant (an injected defect).

    Cases that do not fail as expected are retried with longer timeouts and less concurrency.
    """
    for timing, width in zip((*TIMINGS, PATIENT), (AT_ONCE, AT_ONCE // 2, 2, 1), strict=True):
        found = at_once(
            (partial(mutant_problems, directory / str(number), case, timing) for number, case in enumerate(cases)),
            width,
        )
        missed = {case.id: problems for case, problems in zip(cases, found, strict=True) if problems}
        cases = [case for case in cases if case.id in missed]
    assert not missed, f"these cases do not fail because of their mutants: {missed}"


def at_once(runs: Iterable[Callable[[], Awaitable[Any]]], width: int = AT_ONCE) -> list[Any]:
    """Call the async functions `runs` concurrently, at most `width` at a time, and return their results."""

    async def run_all() -> list[Any]:
        limit = trio.CapacityLimiter(width)

        async def run_one(run):
            async with limit:
                return await run()

        return await concurrently(*(partial(run_one, run) for run in runs))

    return trio.run(run_all)


def not_so(results: Iterable[Result], verdict: Verdict) -> list[str]:
    """Describe each result whose verdict is not `verdict`."""
    return [
        f"{each.id}: {each.verdict}, expected {each.expected}, got {each.got}, {each.reason}"
        for each in results
        if each.verdict is not verdict
    ]
