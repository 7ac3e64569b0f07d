"""Generates the table of the event types that a controller emits, in docs/reference/events.md."""

from pathlib import Path
from typing import Final

from pykraft.server.events import EVENTS
from tools.generators import page_parts
from tools.generators.page_parts import table

PAGE: Final = Path(__file__).parents[2] / "docs" / "reference/events.md"


def render(page: str) -> str:
    """Return `page` with a regenerated table of the controller's events."""
    rows = (
        (f"`{name}`", event.when, ", ".join(f"`{each}`" for each in event.fields)) for name, event in EVENTS.items()
    )
    return page_parts.put(page, "events", table("event | when | fields", rows))
