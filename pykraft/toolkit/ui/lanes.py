"""Draws the rows (lanes) of a timeline. Every change gets the same width, so idle time takes no space."""

from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from pykraft.toolkit.log.records.formatting import clock
from pykraft.toolkit.ui.elements import Element, e

COLUMNS_MAX: Final = 400
"""The horizontal resolution of a timeline row, in columns."""
LABELS: Final = 6
NAME_PERCENT_MIN: Final = 9.0
"""The smallest width, in percent of the timeline, at which a span is labelled with its text."""
BAD_PERCENT_MIN: Final = 0.2
"""The minimum width of an error or warning span, in percent, so that a short outage stays visible in a long log."""
LAST_PERCENT_MIN: Final = 0.8
"""The minimum width of such a span at the end of the timeline, where the slider covers a part of it."""
_KEPT: Final = ("bad", "warn")
"""The CSS classes of error and warning spans. Such spans are drawn even if very short, and on top of others."""
DAY: Final = len("2024-05-01")
MINUTE: Final = len("2024-05-01 12:00")


class Span(NamedTuple):
    """A segment of a timeline row, which shows the state `text` from step `start` until the next segment.

    A segment with an empty text is not drawn.
    """

    start: int
    text: str


def lane(label: str, spans: Sequence[Span], size: int, tones: Mapping[str, str] | None = None) -> Element:
    """Draw a timeline row. `tones` maps a span's text to its style; without it, spans are labelled with their text.

    Of the spans that fall into one column, only the first and those styled `bad` or `warn` are drawn.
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
        if tone in _KEPT:
            width = max(width, LAST_PERCENT_MIN if end == size else BAD_PERCENT_MIN)
            x = min(x, 100 - width)
        shapes.append(e("rect", e("title", text), x=percent(x), width=percent(width), height="100%", class_=tone))
        if tones is None and width >= NAME_PERCENT_MIN:
            shapes.append(e("text", text, x=percent(x), dx=4, y="50%", dy="0.35em"))
    shapes.sort(key=lambda shape: [shape.attributes.get("class") == tone for tone in _KEPT])
    return e("div", e("span", e("bdi", label), class_="label", title=label), e("svg", *shapes), class_="lane")


def axis(time_ms: Callable[[int], int], size: int) -> Element:
    """Draw the time axis, with labels at evenly spaced steps. A step whose time is 0 gets no label."""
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
    """Format a number as an SVG percentage."""
    return f"{number:.3f}%"
