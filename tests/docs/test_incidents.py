"""The reference for diagnoses lists exactly the kinds that `log diagnose` can report."""

import re
from pathlib import Path

from pykraft.toolkit.log.diagnosis.problems import KINDS, PROBLEM

PAGE = Path(__file__).parents[2] / "docs/reference/incidents.md"


def rows_of(heading):
    """Return the cells of the table whose first column has this heading."""
    [table] = [each for each in PAGE.read_text("utf-8").split("\n\n") if each.startswith(f"| {heading} |")]
    return [[cell.strip("` ") for cell in line.split("|")[1:-1]] for line in table.splitlines()[2:]]


def test_the_reference_lists_each_kind_of_finding_with_its_level():
    listed = {(kind, PROBLEM) for kind, _ in rows_of("problem")}
    listed |= {(kind, level) for level, _, kinds in rows_of("`level`") for kind in re.findall(r"[\w-]+", kinds)}
    assert listed == {(name, kind.level) for name, kind in KINDS.items()}
