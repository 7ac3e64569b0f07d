"""Lists the public surface of a checkout of pykraft, and compares it with that of a release (docs/stability.md).

A listing has parts, one file each. A line of a part is a name and, behind a tab, the details of that name.
The parts import pykraft only inside their functions, so that they can list any checkout.
"""

from __future__ import annotations

from importlib import import_module
from pathlib import Path
from typing import Final, TypeAlias

Listing: TypeAlias = dict[str, str]

PARTS: Final = ("commands", "handles", "messages", "names")
"""Each is a module of this package with a function `listing()`."""


def list_part(part: str) -> Listing:
    """List one part of the pykraft that this process imports."""
    listing: Listing = import_module(f"tools.surface.{part}").listing()
    return listing


def write(path: Path, listing: Listing) -> None:
    """Store a part, sorted by name."""
    path.write_text("".join(f"{name}\t{details}".rstrip() + "\n" for name, details in sorted(listing.items())))


def read(path: Path) -> Listing:
    """Load a stored part."""
    return {name: details for name, _, details in (line.partition("\t") for line in path.read_text().splitlines())}
