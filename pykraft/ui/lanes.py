"""The lanes of a time line. Every step takes the same room, so that an hour in which nothing happens takes none."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from pykraft.log_tools.formatting import clock
from pykraft.ui.elements import Element, e

COLUMNS_MAX: Final = 400
"""How finely a lane is drawn."""
LABELS: Final = 6
NAME_PERCENT_MIN: Final = 9.0
"""How wide a span is that has its text in it."""
BAD_PERCENT_MIN: Final = 0.2
"""How wide a bad or warning span is at least, so that a short outage in a long log can be seen."""
_KEPT: Final = ("bad", "warn")
"""The tones that are drawn however short their span is, in front of their neighbours."""
DAY: Final = len("2024-05-01")
MINUTE: Final = len("2024-05-01 12:00")


class Span(NamedTuple):
    """What holds from a step on, until the next span of its lane. Nothing is drawn for an empty text."""

    start: int
    text: str


def lane(label: str, spans: Sequence[Span], size: int, tones: Mapping[str, str] | None = None) -> Element:
    """Spans in the tones of their texts. Without `tones` they are names, which stand in them.

    Of those on one point of the screen the first is drawn, and what is `bad` or `warn`.
    """
    shapes: list[Element] = []
    drawn_to = -1
    for number, (start, text) in enumerate(spans):
        if start >= size:
            break
        end = min(spans[number + 1].start, size) if number + 1 < len(spans) else size
        tone = ("pale", "calm")[number % 2] if tones is None else tones.get(text, "calm")
        column = end * COLUMNS_MAX // size
        if not text or (column == drawn_to and tone not in _KEPT):
            continue
        drawn_to = column
        x, width = 100 * start / size, 100 * (end - start) / size
        width = max(width, BAD_PERCENT_MIN) if tone in _KEPT else width
        shapes.append(e("rect", e("title", text), x=percent(x), width=percent(width), height="100%", class_=tone))
        if tones is None and width >= NAME_PERCENT_MIN:
            shapes.append(e("text", text, x=percent(x), dx=4, y="50%", dy="0.35em"))
    shapes.sort(key=lambda shape: [shape.attributes.get("class") == tone for tone in _KEPT])
    return e("div", e("span", e("bdi", label), class_="label", title=label), e("svg", *shapes), class_="lane")


def axis(time_ms: Callable[[int], int], size: int) -> Element:
    """When some of the steps were; 0 is no time."""
    labels = min(LABELS, size)
    steps = [step for step in (number * size // labels for number in range(labels)) if time_ms(step)]
    first, last = (clock(time_ms(step), with_day=True) for step in (steps[0], size - 1)) if steps else ("", "")
    has_days, has_ms = first[:DAY] != last[:DAY], first[:MINUTE] == last[:MINUTE]
    texts = [
        e("text", clock(time_ms(step), with_day=has_days, with_ms=has_ms), x=percent(100 * step / size), y="1em")
        for step in steps
    ]
    return e("div", e("span", "UTC", class_="label"), e("svg", *texts), class_="lane axis")


def percent(number: float) -> str:
    """A length as SVG has it."""
    return f"{number:.3f}%"
