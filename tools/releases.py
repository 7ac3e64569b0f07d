"""The table of pykraft's releases, which this module also writes into docs/install.md.

python -m tools.releases            write the table
python -m tools.releases --check    exit with 1 if it is out of date
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Final, NamedTuple

from tools import page_parts

PAGE: Final = Path(__file__).parents[1] / "docs" / "install.md"


class Release(NamedTuple):
    """A released commit. The directories of its listing and its samples are named after `commit`."""

    version: str
    commit: str


RELEASES: Final = (
    Release("0.1.0", "f04b79b"),
    Release("0.1.0", "9c3c5b1"),
    Release("0.2.0", "7d269d4d"),
    Release("0.3.0", "241e3955"),
    Release("0.4.0", "a22be249"),
    Release("0.5.0", "41ff6d33"),
    Release("0.6.0", "237abe30"),
    Release("0.7.0", "46ecef48"),
)
"""Oldest first."""


def since(name: str) -> tuple[Release, ...]:
    """Return the first release with this version or commit, and all later ones. Raises ValueError."""
    for position, release in enumerate(RELEASES):
        if name in (release.version, release.commit):
            return RELEASES[position:]
    raise ValueError(f"{name} is neither the version nor the commit of a release")


def render(page: str) -> str:
    """Return the page with the releases, newest first."""
    rows = ((release.version, f"`{release.commit}`") for release in reversed(RELEASES))
    return page_parts.put(page, "releases", page_parts.table("version | commit", rows))


if __name__ == "__main__":
    sys.exit(page_parts.main("tools.releases", {PAGE: render}))
