"""Decides whether a conformance case failed because of an injected defect (a mutant) or for another reason."""

from collections.abc import Callable, Iterable
from typing import Any

from pykraft.conformance.case import Case, Group, Mutant
from pykraft.conformance.report import START, Result, Verdict, differences
from pykraft.conformance.runner import Watcher

FAILED = (Verdict.FAIL, Verdict.ERROR)
OBSERVED_IN = dict.fromkeys(("C-TIM-02", "C-TIM-03", "C-TIM-07"), "C-TIM-01")
"""Maps the id of a case that reuses another case's traffic to the id of that other case.

A case that reuses traffic sends its own requests only after a failure.
"""


def unrelated_to(mutant: Mutant, result: Result) -> str | None:
    """Return why a case's result does not prove that it detected the injected defect, or None if it does."""
    if result.verdict is not Verdict.FAIL:
        return f"the verdict is {result.verdict}"
    if result.step is not None:
        return f"the case failed in its set-up, while {result.step}"
    has_timed_out = any(row.actual.startswith("no response within") for row in differences(result))
    return "the case timed out, but the mutant withholds nothing" if has_timed_out and "drop" not in mutant else None


class Changes(Watcher):
    """Tracks the cases during which a mutant changed traffic. `count` returns the number of changes so far."""

    def __init__(self, count: Callable[[], int]) -> None:
        self._count = count
        self._begun: list[tuple[str, int]] = []

    def begins(self, group: Group[Any], case: Case[Any]) -> None:
        self._begun.append((case.id, self._count()))

    def wrongly_blamed(self, results: Iterable[Result], api: object = None, *, lasts: bool = False) -> list[str]:
        """Describe the cases that failed although the mutant (the injected defect) changed none of their traffic.

        A case's traffic includes earlier requests of the mutant's `api` that appear in its result. With `lasts`, a
        change counts as affecting every later case.
        """
        ends = [count for _, count in self._begun[1:]] + [self._count()]
        counts = {id_: (begin, end) for (id_, begin), end in zip(self._begun, ends, strict=True)}

        def is_touched(result: Result) -> bool:
            spans = counts[result.id], counts[OBSERVED_IN.get(result.id, result.id)]
            quotes = any(each.t < 0 and each.api == api for each in result.wire)
            quotes |= result.step == START  # A failed start may be that of an earlier case.
            return any(end > (0 if lasts or quotes else begin) for begin, end in spans)

        return [
            f"{each.id}: {each.verdict}, expected {each.expected}, got {each.got}, {each.reason}"
            for each in results
            if each.verdict in FAILED and not is_touched(each)
        ]
