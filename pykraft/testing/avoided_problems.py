"""Collects `kafka_problem_avoided` events for pytest's summary.

They mark where Kafka's controller would have had a problem that pykraft avoids. This module imports nothing heavy.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping

from pykraft.common.wording import some

_noted: dict[str, str] = {}


def note(fields: Mapping[str, object]) -> None:
    """Record a `kafka_problem_avoided` event, unless its kind of problem is already recorded. Thread-safe."""
    text = f"{fields['subject']}: under Kafka's controller, {fields['consequence']}"
    _noted.setdefault(str(fields["problem"]), text)


def take() -> dict[str, str]:
    """Return and clear the recorded `kafka_problem_avoided` events, as a map from problem name to description."""
    return {problem: _noted.pop(problem) for problem in list(_noted)}


def summary(tests: Iterable[tuple[str, Mapping[str, str]]]) -> list[str]:
    """Return a line for pytest's summary for each known Kafka problem that pykraft avoided during the tests.

    `tests` pairs each test id with a map from problem name to description.
    """
    by_problem: defaultdict[str, dict[str, str]] = defaultdict(dict)
    for test, problems in tests:
        for problem, text in problems.items():
            by_problem[problem].setdefault(test, text)
    lines = []
    for problem, texts in sorted(by_problem.items()):
        lines.append(f"{problem} in {some(sorted(texts), 1)}: {texts[min(texts)]}")
    return lines
