"""Each requirement in tests/core/migration/kip-866.md has a test, or a reason for having none.

Each test listed in kafka_tests.md must also exist.
"""

import ast
import re
from functools import cache
from pathlib import Path

import pytest

TESTS = Path(__file__).parent.parent
PAGE = TESTS / "core/migration" / "kip-866.md"
COUNTERPARTS = TESTS / "core/migration" / "kafka_tests.md"
ROWS = [f"C-{number}" for number in range(1, 71)] + [f"L-{number}" for number in range(1, 26)]
ROWS_OF_A_TEST_MAX = 3
CARRIES = re.compile(r"\bdef test_[cl]\d+_")


def table() -> list[tuple[str, str]]:
    """Return the id and pykraft's behaviour for each requirement in the tables of kip-866.md."""
    cells = [[cell.strip() for cell in line.split("|")] for line in PAGE.read_text().splitlines()]
    return [(line[1], line[-2]) for line in cells if len(line) > 3 and re.fullmatch(r"[CL]-\d+", line[1])]


def named(text: str) -> set[str]:
    return set(re.findall(r"`(test_\w+|\w+\.txt)`", text))


@cache
def all_tests() -> frozenset[str]:
    """Return the names of the scenario files and of the module-level test functions.

    A module counts only if one of its tests has a requirement's id in its name or is named in kafka_tests.md.
    """
    on_page = named(COUNTERPARTS.read_text())
    texts = [path.read_text() for path in TESTS.rglob("test_*.py")]
    of_interest = [
        text for text in texts if on_page.intersection(re.findall(r"\btest_\w+", text)) or CARRIES.search(text)
    ]
    scenarios = frozenset(path.name for path in TESTS.glob("core/*/scenarios/*.txt"))
    return scenarios | frozenset(
        node.name
        for text in of_interest
        for node in ast.parse(text).body
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name.startswith("test_")
    )


def rows_of(test: str) -> list[str]:
    """Return the requirement ids in a test's name: C-3 and L-1 for test_c3_l1_some_text or c3_l1_a_story.txt."""
    carried = re.match(r"(?:test_)?((?:[cl]\d+_)*)", test)
    assert carried is not None
    return [f"{part[0].upper()}-{part[1:]}" for part in carried[1].split("_") if part]


def test_every_requirement_is_listed_once_and_has_a_test_or_a_reason() -> None:
    assert [row for row, _ in table()] == ROWS
    tested = {row for test in all_tests() for row in rows_of(test)}
    assert tested == {row for row, does in table() if not does.startswith("not applicable: ")}


@pytest.mark.integration
def test_every_test_named_in_kafka_tests_md_exists() -> None:
    assert named(COUNTERPARTS.read_text()) - all_tests() == set()


def test_a_test_name_has_at_most_three_distinct_requirement_ids() -> None:
    for test in all_tests():
        rows = rows_of(test)
        assert len(set(rows)) == len(rows) <= ROWS_OF_A_TEST_MAX, test
