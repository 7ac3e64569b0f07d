"""Writes the events of a controller into docs/reference/events.md.

python -m tools.event_words            write the table
python -m tools.event_words --check    exit with 1 if it is out of date
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Final

from pykraft.server.events import EVENTS
from tools import page_parts
from tools.page_parts import table

PAGE: Final = Path(__file__).parents[1] / "docs" / "reference/events.md"


def render(page: str) -> str:
    """Return the page with the current events."""
    rows = (
        (f"`{name}`", event.when, ", ".join(f"`{each}`" for each in event.fields)) for name, event in EVENTS.items()
    )
    return page_parts.put(page, "events", table("event | when | fields", rows))


if __name__ == "__main__":
    sys.exit(page_parts.main("tools.event_words", {PAGE: render}))
