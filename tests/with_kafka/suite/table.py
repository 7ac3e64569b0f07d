"""Reads and writes `classes/VERSION.txt`, which lists Kafka's test classes with their latest pass counts."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from tests.with_kafka.suite.class_paths import HERE
from tests.with_kafka.suite.runner import Outcome

IN_CI: Final = "ci"
JUDGES_BROKERS: Final = "broker"
NOT_RUN: Final = "?"
WITH_BROKERS: Final = "-brokers"


@dataclass(frozen=True)
class Row:
    """A Java test class with its number of tests, and how many of them passed with Kafka and with pykraft.

    The numbers are text, since a class that has not run has `?`.
    """

    name: str
    tests: str = NOT_RUN
    kafka: str = NOT_RUN
    pykraft: str = NOT_RUN
    mark: str = ""

    def after(self, outcome: Outcome, *, with_kafka: bool) -> Row:
        """Return a copy with the test counts of `outcome`. The passes count for Kafka if `with_kafka`, else pykraft."""
        tests, passed = str(outcome.passed + len(outcome.failed)), str(outcome.passed)
        return replace(self, tests=tests, kafka=passed) if with_kafka else replace(self, tests=tests, pykraft=passed)

    def __str__(self) -> str:
        return f"{self.name:<88} {self.tests:>5} {self.kafka:>5} {self.pykraft:>7}"


def read(version: str, directory: Path | None = None) -> dict[str, Row]:
    """Read a release's table of test results, and return its rows by class name."""
    lines = _file(version, directory).read_text().splitlines()
    fields = (dict(zip(_columns(version), line.split(), strict=False)) for line in lines if not line.startswith("#"))
    rows = (Row(**each) for each in fields)
    return {row.name: row for row in rows}


def keep(version: str, row: Row, directory: Path | None = None) -> None:
    """Replace the table row of a test class with `row`. A class that is not in the table is not added."""
    lines = _file(version, directory).read_text().splitlines()
    text = " ".join(getattr(row, each) for each in _columns(version)).rstrip()
    kept = (text if line.startswith(f"{row.name} ") else line for line in lines)
    _file(version, directory).write_text("\n".join(kept) + "\n")


def total(rows: Iterable[Row]) -> Row:
    """Return a row of totals for the classes run with pykraft.

    Kafka's total is unknown unless all of these classes have also run with Kafka.
    """
    ran = [row for row in rows if row.pykraft != NOT_RUN]
    return Row(
        f"{len(ran)} classes",
        str(sum(int(row.tests) for row in ran)),
        NOT_RUN if any(row.kafka == NOT_RUN for row in ran) else str(sum(int(row.kafka) for row in ran)),
        str(sum(int(row.pykraft) for row in ran)),
    )


def _columns(version: str) -> tuple[str, ...]:
    """Return the column names of a table. The table for pykraft's brokers has no column for Kafka's results."""
    return ("name", "tests", *(() if version.endswith(WITH_BROKERS) else ("kafka",)), "pykraft", "mark")


def _file(version: str, directory: Path | None) -> Path:
    return (directory or HERE / "classes") / f"{version}.txt"
