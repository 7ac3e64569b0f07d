"""Writes the differences between pykraft and Kafka's controller into docs/reference/migration-differences.md."""

from collections import defaultdict
from pathlib import Path
from typing import Final

from pykraft.core.controller.kafka_bugs import Bug
from pykraft.core.controller.migration_differences import Difference
from tools.generators import page_parts
from tools.generators.page_parts import table

PAGE: Final = Path(__file__).parents[2] / "docs" / "reference/migration-differences.md"
_BOTH: Final = "name | Kafka's controller | pykraft"
HEADERS: Final = {
    "guards": f"{_BOTH} | consequence under Kafka",
    "problems": f"{_BOTH} | consequence under Kafka",
    "timing": f"{_BOTH} | why it is not reproduced",
    "others": _BOTH,
    "not reproduced": f"{_BOTH} | why it is not reproduced",
}


def render(page: str) -> str:
    """Return `page` with regenerated tables of how pykraft's migration differs from Kafka's."""
    rows: defaultdict[str, list[tuple[str, ...]]] = defaultdict(list)
    for difference in Difference:
        entry = difference.value
        row = f"`{difference.label}`", entry.kafka, entry.pykraft
        if entry.not_reproduced:
            rows["timing" if entry.consequence else "not reproduced"].append((*row, entry.not_reproduced))
        elif entry.consequence:
            mark = " This is *ordinary*." * entry.is_ordinary
            mark += "".join(f" {bug.value.issue} is {bug.value.fix}." for bug in entry.bugs)
            consequence = f"{entry.consequence[0].upper()}{entry.consequence[1:]}.{mark}"
            rows["guards" if entry.is_guard else "problems"].append((*row, consequence))
        else:
            rows["others"].append(row)
    bugs = [(each.value.issue, each.value.effect, each.value.fix, each.value.remedy) for each in Bug]
    page = page_parts.put(page, "bugs", table("issue | bug | release | what to do", bugs))
    for part, header in HEADERS.items():
        page = page_parts.put(page, part, table(header, rows[part]))
    return page
