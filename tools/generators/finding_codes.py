"""Writes the finding codes for a migration plan's `accept` list into docs/reference/migration-checks.md."""

import textwrap
from pathlib import Path
from typing import Final

from pykraft.toolkit.migration.codes import Code
from tools.generators import page_parts

PAGE: Final = Path(__file__).parents[2] / "docs" / "reference/migration-checks.md"


def render(page: str) -> str:
    """Return `page` with a regenerated list of the codes of migration findings."""
    codes = ", ".join(f"`{code}`" for code in sorted(Code))
    return page_parts.put(page, "codes", textwrap.fill(codes, 120, break_on_hyphens=False))
