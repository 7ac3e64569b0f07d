"""Collects `kafka_problem_avoided` events for pytest's summary, and those among them that fail a test.

They mark where Kafka's controller would have had a problem that pykraft avoids. This module imports nothing heavy.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from pykraft.common.terminal import one_line
from pykraft.common.wording import some
lazy from pykraft.core.controller.migration_differences import Difference

_noted: dict[str, str] = {}
_failures: dict[str, str] = {}
_watched: list[Path] = []


def note(fields: Mapping[str, object], data_directory: Path) -> None:
    """Record a `kafka_problem_avoided` event, unless its kind of problem is already recorded. Thread-safe."""
    problem, text = str(fields["problem"]), f"{fields['subject']}: under Kafka's controller, {fields['consequence']}"
    kinds = [each.value for each in Difference if each.label == problem]
    is_reproducible = any(not kind.not_reproduced for kind in kinds)
    _noted.setdefault(problem, text + " (like_kafka=True reproduces it)" * is_reproducible)
    fails_a_test = any(kind.fails_a_test for kind in kinds)
    if fails_a_test and any(data_directory.is_relative_to(folder) for folder in _watched.copy()):
        _failures.setdefault(problem, text)


@contextmanager
def watching_for_failures(folder: Path) -> Iterator[None]:
    """During the block, record for `take_failures` what the controllers with their data in `folder` avoid."""
    _watched.append(folder)
    try:
        yield
    finally:
        _watched.remove(folder)


def failures() -> list[str]:
    """Return the descriptions of the avoided problems that fail the test."""
    return [f"{problem}: {text}" for problem, text in _failures.copy().items()]


def verdict(problems: Iterable[str], like_kafka: str, not_like_kafka: str) -> str:
    """Explain why these problems fail a test. The other arguments spell the two values of the option `like_kafka`."""
    advice = (
        f"If you will migrate with Kafka's controller, give {like_kafka} to see the problem. If this test is about"
        f" pykraft's controller, give {not_like_kafka}."
    )
    lines = ["pykraft has spared this test a problem of Kafka's controller:", *problems, advice]
    return "\n".join(map(one_line, lines))


def take_failures() -> list[str]:
    """Return and clear the descriptions of the avoided problems that fail the test."""
    return [f"{problem}: {_failures.pop(problem)}" for problem in list(_failures)]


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
