"""Writes the known differences between pykraft's brokers and Kafka's into docs/reference/limits.md."""

import tomllib
from functools import cache
from pathlib import Path
from typing import Any, Final

from tools.generators import page_parts

TABLE: Final = Path(__file__).with_name("broker_differences.toml")
PAGE: Final = Path(__file__).parents[2] / "docs/reference/limits.md"


@cache
def differences() -> list[dict[str, Any]]:
    """Return the entries of broker_differences.toml."""
    return list(tomllib.loads(TABLE.read_text("utf-8"))["difference"])


def render(page: str) -> str:
    """Return `page` with a regenerated table of the differences between pykraft's brokers and Kafka's."""
    rows = ((each["requests"], " ".join(each["text"].split())) for each in differences())
    return page_parts.put(page, "differences", page_parts.table("requests | difference", rows))
