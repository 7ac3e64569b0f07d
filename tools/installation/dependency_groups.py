"""Prints the requirements of a dependency group of pyproject.toml. Needs only the standard library."""

from __future__ import annotations

import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path


def group_requirements(group: str) -> Iterator[str]:
    """Yield the requirements of a group, and of the groups that it includes."""
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text("utf-8"))
    for entry in project["dependency-groups"][group]:
        yield from [entry] if isinstance(entry, str) else group_requirements(entry["include-group"])


if __name__ == "__main__":
    print(*group_requirements(sys.argv[1]), sep="\n")
