"""Writes the codes that `accept` takes into docs/reference/migration-checks.md.

python -m tools.finding_codes            write the list
python -m tools.finding_codes --check    exit with 1 if it is out of date
"""

from __future__ import annotations

import sys
import textwrap
from pathlib import Path
from typing import Final

from pykraft.migration_tools.codes import Code
from tools import page_parts

PAGE: Final = Path(__file__).parents[1] / "docs" / "reference/migration-checks.md"


def render(page: str) -> str:
    """Return the page with the current codes."""
    codes = ", ".join(f"`{code}`" for code in sorted(Code))
    return page_parts.put(page, "codes", textwrap.fill(codes, 120, break_on_hyphens=False))


if __name__ == "__main__":
    sys.exit(page_parts.main("tools.finding_codes", {PAGE: render}))
