"""Writes the table of pykraft's releases into docs/install.md."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from tools.generators import page_parts
from tools.release_history.releases import RELEASES

PAGE: Final = Path(__file__).parents[2] / "docs" / "install.md"


def render(page: str) -> str:
    """Return `page` with a regenerated table of pykraft's releases, newest first."""
    rows = ((release.version, f"`{release.commit}`") for release in reversed(RELEASES))
    return page_parts.put(page, "releases", page_parts.table("version | commit", rows))
