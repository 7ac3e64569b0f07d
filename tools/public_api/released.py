"""Reads and writes the public API listings of pykraft's releases, stored as differences between releases."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tools.public_api import Listing, read, write
from tools.release_history.releases import RELEASES

LISTINGS: Final = Path(__file__).resolve().parents[2] / "tests/compatibility/released"
REMOVED: Final = "removed"
"""Marks a name in a stored listing that the previous release has and this release lacks."""


def listing_of(commit: str, part: str) -> Listing:
    """Return one part of a release's public API listing, by merging the stored differences up to that release."""
    return _merged([*_before(commit), commit], part)


def store(commit: str, part: str, listing: Listing) -> None:
    """Store one part of a release's public API listing as its differences from the previous release."""
    previous = _merged(_before(commit), part)
    changed = {name: details for name, details in listing.items() if previous.get(name) != details.rstrip()}
    write(LISTINGS / commit / f"{part}.txt", changed | dict.fromkeys(previous.keys() - listing.keys(), REMOVED))


def _before(commit: str) -> list[str]:
    commits = [release.commit for release in RELEASES]
    if commit not in commits:
        raise SystemExit(f"{commit} is no release: add it to tools/release_history/releases.py")
    return commits[: commits.index(commit)]


def _merged(commits: Sequence[str], part: str) -> Listing:
    merged: Listing = {}
    for path in (LISTINGS / commit / f"{part}.txt" for commit in commits):
        if path.exists():  # An early release has nothing for some parts.
            merged |= read(path)
    return {name: details for name, details in merged.items() if details != REMOVED}
