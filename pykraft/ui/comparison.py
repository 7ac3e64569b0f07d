"""Renders the metadata differences between two log offsets, grouped by kind of metadata."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final

from pykraft.common.wording import and_more
from pykraft.log_tools.changes import SUBJECTS, Subject
from pykraft.log_tools.formatting import clock
from pykraft.log_tools.playback import Step
from pykraft.ui.address import ClusterAddress
from pykraft.ui.elements import Element, Node, e, shortened

CHANGES_MAX: Final = 100
"""The most changes that are listed for one kind of metadata."""
TEXT_MAX: Final = 300
_ORDER: Final = sorted(SUBJECTS, key=lambda subject: subject.field == "topics")
"""The order of the sections. Topics come last, since their many partition changes would bury a changed config."""


def start(address: ClusterAddress, offset: int) -> Element:
    """Return the link that starts a comparison with this log offset."""
    return e("a", "Compare with …", href=address.link(since=offset), class_="compare")


def end(address: ClusterAddress) -> Element:
    """Return the "Close" link, which leaves the comparison of two log offsets."""
    return e("a", "Close", href=address.link(since=None), class_="compare", title="End the comparison")


def comparison(step: Step, earlier_ms: int, address: ClusterAddress) -> Element:
    """Render the metadata differences between two points in the log.

    `step` holds the differences, as returned by `History.between`. `earlier_ms` is the earlier point's timestamp.
    """
    first, last = (
        clock(time_ms, with_ms=True) if time_ms else "the beginning" for time_ms in (earlier_ms, step.time_ms)
    )
    found = [part for subject in _ORDER for part in _subject(subject, step)]
    nothing = e("p", "No differences.", class_="empty")
    title = e("h2", f"From {first} to {last} ", end(address))
    return e("section", title, *(found or [nothing]), class_="side between")


def _subject(subject: Subject, step: Step) -> Iterator[Node]:
    count = subject.number(step.delta, step.image)
    if not count:
        return
    found = [*islice(subject.find(step.delta, step.image), CHANGES_MAX)]
    yield e("h3", f"{subject.title} ", e("small", f"{count:,}"))
    yield e("ul", *(e("li", e("bdi", shortened(each.text, TEXT_MAX)), class_=each.tone or None) for each in found))
    if count > len(found):
        yield e("p", and_more(count - len(found)), class_="more")
