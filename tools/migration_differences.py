"""Writes the differences between pykraft and Kafka's controller into docs/migration-differences.md.

python -m tools.migration_differences            write the tables
python -m tools.migration_differences --check    exit with 1 if they are out of date
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Final

from pykraft.migration.differences import Difference
from tools import page_parts
from tools.page_parts import table

PAGE: Final = Path(__file__).parents[1] / "docs" / "migration-differences.md"


def render(page: str) -> str:
    """Return the page with the current entries."""
    problems, others, not_reproduced = [], [], []
    for each in Difference:
        entry = each.value
        row = f"`{each.label}`", entry.kafka, entry.pykraft
        if entry.not_reproduced:
            not_reproduced.append((*row, entry.not_reproduced))
        elif entry.consequence:
            problems.append((*row, f"{entry.consequence[0].upper()}{entry.consequence[1:]}."))
        else:
            others.append(row)
    header = "name | Kafka's controller | pykraft"
    page = page_parts.put(page, "problems", table(f"{header} | consequence under Kafka", problems))
    page = page_parts.put(page, "others", table(header, others))
    return page_parts.put(page, "not reproduced", table(f"{header} | why it is not reproduced", not_reproduced))


if __name__ == "__main__":
    sys.exit(page_parts.main("tools.migration_differences", {PAGE: render}))
