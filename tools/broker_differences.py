"""Writes the known differences between pykraft's brokers and Kafka's into docs/reference/limits.md.

python -m tools.broker_differences            write the table
python -m tools.broker_differences --check    exit with 1 if it is out of date
"""

from __future__ import annotations

import sys
import tomllib
from functools import cache
from pathlib import Path
from typing import Any, Final

from tools import page_parts

PAGE: Final = Path(__file__).parents[1] / "docs/reference/limits.md"


@cache
def differences() -> list[dict[str, Any]]:
    """Return the entries of broker_differences.toml."""
    return list(tomllib.loads(Path(__file__).with_suffix(".toml").read_text("utf-8"))["difference"])


def render(page: str) -> str:
    """Return the page with the current list."""
    rows = ((each["requests"], " ".join(each["text"].split())) for each in differences())
    return page_parts.put(page, "differences", page_parts.table("requests | difference", rows))


if __name__ == "__main__":
    sys.exit(page_parts.main("tools.broker_differences", {PAGE: render}))
