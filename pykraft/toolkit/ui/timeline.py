"""Renders a cluster's timeline: the active controller, each broker's state, and the unhealthy partitions."""

from collections.abc import Iterator, Sequence
from typing import Final

from pykraft.toolkit.log.records.formatting import CONTROLLED_SHUTDOWN, FENCED, UNFENCED
from pykraft.toolkit.log.timeline.keyframes import History
from pykraft.toolkit.ui.elements import Element, e
from pykraft.toolkit.ui.lanes import Span, axis, lane, percent
from pykraft.toolkit.ui.tracks import STARTING, Tracks, peaks

LANES_MAX: Final = 6
"""The most brokers that get their own row in the timeline: unhealthy ones first, then the most often fenced."""
CHART_HEIGHT: Final = 20
SHUT_DOWN: Final = "shut down"
"""The state of a broker fenced after a controlled shutdown.

It is not red, so that rolling restarts do not hide failures.
"""
STOPPED: Final = "stopped, or lost its session"
"""The state shown for a broker that led no partition when it was fenced.

In that case, the metadata log does not reveal whether the broker shut down or its session expired.
"""
_LEGEND: Final = {
    "calm": UNFENCED,
    "pale": "starting",
    "warn": "stopped, or fenced while it led nothing",
    "bad": "lost its session",
}
_TONES: Final = {
    FENCED: "bad",
    STOPPED: "warn",
    SHUT_DOWN: "warn",
    CONTROLLED_SHUTDOWN: "warn",
    STARTING: "pale",
    UNFENCED: "calm",
}
"""The style of each broker state, with the worst state first."""


def timeline(history: History, tracks: Tracks, size: int) -> Element:
    """Render the timeline's rows, chart and time axis for the first `size` steps of the metadata log's history."""
    lanes = [lane("Controller", tracks.leaders, size)]
    if tracks.migration:
        lanes.append(lane("Migration", tracks.migration, size))
    states = tracks.states(size - 1)
    brokers = sorted(
        ((key, _with_shutdowns(tracks, key)) for key in states),
        key=lambda pair: (
            states[pair[0]] in (UNFENCED, ""),
            -sum(span.text == FENCED for span in pair[1]),
            -len(pair[1]),
            pair[0],
        ),
    )
    for key, spans in sorted(brokers[:LANES_MAX]):
        lanes.append(lane(f"Broker {key}", spans, size, _TONES))
    if len(brokers) > LANES_MAX:
        lanes.append(lane(f"{len(brokers) - LANES_MAX} more", _worst(brokers[LANES_MAX:]), size, _TONES))
    return e("div", _legend() if brokers else None, *lanes, _chart(tracks, size), axis(history.time_ms, size))


def _legend() -> Element:
    marks = (e("span", e("svg", e("rect", width=12, height=10, class_=tone)), text) for tone, text in _LEGEND.items())
    return e(
        "div", e("span"), e("p", *marks, e("span", "The controller's grey changes with each epoch.")), class_="lane key"
    )


def _with_shutdowns(tracks: Tracks, key: int) -> list[Span]:
    spans = tracks.brokers[key][:]
    texts = ["", *(span.text for span in spans), ""]
    for at, (start, text) in enumerate(spans):
        if text == FENCED and texts[at] == CONTROLLED_SHUTDOWN:
            spans[at] = Span(start, SHUT_DOWN)
        elif text == FENCED and (key, start) in tracks.unclear_stops and texts[at + 2] != UNFENCED:
            spans[at] = Span(start, STOPPED)
    return spans


def _worst(brokers: Sequence[tuple[int, list[Span]]]) -> list[Span]:
    """Merge several brokers into one timeline row that shows the worst of their states at each step."""
    state: dict[int, str] = {}
    found: list[Span] = []
    for start, key, text in sorted((span.start, key, span.text) for key, spans in brokers for span in spans):
        state[key] = text
        worst = next((each for each in _TONES if each in state.values()), "")
        if not found or found[-1].text != worst:
            found.append(Span(start, worst))
    return found


def _chart(tracks: Tracks, size: int) -> Element:
    """Draw the number of under-replicated and offline partitions over time."""
    under_replicated, offline = peaks(tracks.under_replicated, size), peaks(tracks.offline, size)
    highest = max(*under_replicated, *offline)  # With a single replica there can be no leader while all are in sync.
    bars = [*_bars(under_replicated, highest, "warn"), *_bars(offline, highest, "bad")]
    label = e("span", "Under-replicated", e("small", f"max {highest:,}") if highest else None, class_="label")
    return e("div", label, e("svg", *bars), class_="lane chart")


def _bars(counts: list[int], highest: int, tone: str) -> Iterator[Element]:
    start = 0
    for column, count in enumerate(counts):
        if column + 1 < len(counts) and counts[column + 1] == count:
            continue
        if count:
            x, width = 100 * start / len(counts), 100 * (column + 1 - start) / len(counts)
            height = max(2.0, CHART_HEIGHT * count / highest)
            yield e(
                "rect",
                e("title", f"{count:,}"),
                x=percent(x),
                width=percent(width),
                y=f"{CHART_HEIGHT - height:.1f}",
                height=f"{height:.1f}",
                class_=tone,
            )
        start = column + 1
