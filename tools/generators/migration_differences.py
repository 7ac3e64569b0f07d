"""Writes the differences between pykraft and Kafka's controller into docs/reference/migration-differences.md."""

from collections import defaultdict
from pathlib import Path
from typing import Final

from pykraft.core.controller.kafka_bugs import Bug
from pykraft.core.controller.migration_differences import Difference
from tools.generators import page_parts
from tools.generators.page_parts import table

PAGE: Final = Path(__file__).parents[2] / "docs" / "reference/migration-differences.md"
HEADERS: Final = {
    "guards": "name | Kafka's controller | pykraft | consequence under Kafka",
    "problems": "name | Kafka's controller | consequence under Kafka",
    "timing": "name | Kafka's controller",
}


def render(page: str) -> str:
    """Return `page` with regenerated tables of the problems of Kafka's controller that pykraft avoids."""
    rows: defaultdict[str, list[tuple[str, ...]]] = defaultdict(list)
    for difference in Difference:
        entry = difference.value
        if not entry.consequence:
            continue
        row = f"`{difference.label}`", entry.kafka
        mark = " This is *ordinary*." * entry.is_ordinary
        mark += f" See {' and '.join(bug.value.issue for bug in entry.bugs)}." * bool(entry.bugs)
        consequence = f"{entry.consequence[0].upper()}{entry.consequence[1:]}.{mark}"
        if entry.not_reproduced:
            rows["timing"].append(row)
        elif entry.is_guard:
            rows["guards"].append((*row, entry.pykraft, consequence))
        else:
            rows["problems"].append((*row, consequence))
    bugs = [(each.value.issue, each.value.effect, each.value.fix, each.value.remedy) for each in Bug]
    page = page_parts.put(page, "bugs", table("issue | bug | release | what to do", bugs))
    for part, header in HEADERS.items():
        page = page_parts.put(page, part, table(header, rows[part]))
    return page
