"""Lists metadata changes: those around the selected step, search results, or a broker's or topic's history."""

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple

from pykraft.common.wording import counted
from pykraft.toolkit.log.records.formatting import clock
from pykraft.toolkit.log.timeline.history import Selection
from pykraft.toolkit.log.timeline.keyframes import History
from pykraft.toolkit.ui.address import ClusterAddress
from pykraft.toolkit.ui.change_index import ChangeIndex, Line
from pykraft.toolkit.ui.elements import Element, Node, e, shortened
from pykraft.toolkit.ui.page import hidden
from pykraft.toolkit.ui.paging import SERVED, page_at, pager
from pykraft.toolkit.ui.search import Search
from pykraft.toolkit.ui.subject_history import SubjectHistory

AROUND: Final = 100
"""How many steps of the log's history are listed on each side of the selected step."""
CHANGES_MAX: Final = 30
"""The most changes of the selected timeline step that are listed at a time."""
MATCHES_MAX: Final = 3
"""The most matching changes that search results show per timeline step, except for the selected step."""
COUNTED_MAX: Final = 20_000
"""The number of matching changes beyond an end of the list at which a search stops counting."""
SHORT_MAX: Final = 120
"""The maximum length of a change's description in a timeline step that is not selected."""


class _Beyond(NamedTuple):
    """The nearest step beyond an end of the list, and the number of such steps, which may be a lower limit."""

    number: int
    steps: int
    is_exact: bool = True


def _beyond(found: Iterator[list[Line]]) -> _Beyond | None:
    """Count the matching steps that are not listed, nearest first. Return None if there is none."""
    if (nearest := next(found, None)) is None:
        return None
    steps, changes = 1, len(nearest)
    for lines in found:
        steps, changes = steps + 1, changes + len(lines)
        if changes >= COUNTED_MAX:
            return _Beyond(nearest[0].number, steps, is_exact=False)
    return _Beyond(nearest[0].number, steps)


class ChangeList:
    """Renders the list of metadata changes. `cause` returns HTML that names the cause of the record at an offset."""

    def __init__(self, history: History, index: ChangeIndex, cause: Callable[[int], Node | None]) -> None:
        self._history, self._index, self._cause = history, index, cause
        self._subjects = SubjectHistory(history)

    def section(self, title: str, control: Element, number: int, size: int, address: ClusterAddress) -> Element:
        """Render the list of changes around timeline step `number`, among the first `size` steps.

        `control` is the link that begins or ends a comparison. Raises LogError, OSError.
        """
        heading = e("h2", title, " ", control)
        if (selection := address.selection) is not None and address.since is None:
            close = e("a", "Close", href=address.link(story="", partition=None, broker=None), class_="compare")
            heading = e("h2", "History of ", e("bdi", _name(selection)), " ", close, " ", control)
        field = e("input", type="search", name="find", value=address.find, placeholder="Search", aria_label="Search")
        form = e("form", field, *hidden(address, "find"), role="search", aria_label="History")
        if selection is not None or address.topic or Search(address.find):
            items = self._matching(number, size, address)
        else:
            numbers = range(max(0, number - AROUND), min(size, number + AROUND + 1))
            items = [self.item(each, address, is_chosen=each == number) for each in numbers]
            items = self.with_ends(items, numbers, size, address)
        listed = e("ol", *items) if items else e("p", "No change matches.", class_="empty")
        return e("section", e("div", heading, form, class_="top"), listed, class_="side moments")

    def item(self, number: int, address: ClusterAddress, *, is_chosen: bool) -> Element:
        """Render a timeline step as a list item with its first change, or with a page of its changes if chosen."""
        total = self._index.counts[number]
        shown = page_at(address.rest, total, CHANGES_MAX) if is_chosen else range(min(1, total))
        lines = self._index.lines(number, shown.stop)
        if shown.start:
            lines = [each for each in lines if not each.is_sum][shown.start :]
        return self._item(number, lines, shown, total, address, is_chosen=is_chosen)

    def with_ends(self, items: list[Element], numbers: range, size: int, address: ClusterAddress) -> list[Element]:
        """Return the `items` of the steps `numbers`, with dates, and links to the rest of the first `size` steps."""
        earlier = _Beyond(numbers.start - 1, numbers.start) if numbers.start else None
        later = _Beyond(numbers.stop, size - numbers.stop) if numbers.stop < size else None
        return self._with_links(self._with_days(numbers, items), earlier, later, address)

    def _matching(self, number: int, size: int, address: ClusterAddress) -> list[Element]:
        topic, search = address.topic.lower(), Search(address.find)

        def matches(line: Line) -> bool:
            return topic in (line.topic or "").lower() and search.matches(line.text, self._history.time_ms(line.number))

        if address.selection is None:
            sides = [
                self._index.search(steps, [topic, *search.texts], matches)
                for steps in (range(number, -1, -1), range(number + 1, size))
            ]
        else:
            found = self._subjects.of(address.selection, size)
            if topic or search:
                found = [own for lines in found if (own := [*filter(matches, lines)])]
            split = bisect_right(found, number, key=lambda lines: lines[0].number)
            sides = [reversed(found[:split]), iter(found[split:])]
        before, after = ([*islice(each, AROUND)] for each in sides)
        items, listed = [], [*reversed(before), *after]
        for lines in listed:
            step, is_latest = lines[0].number, bool(before) and lines is before[0]
            shown = page_at(address.rest, len(lines), CHANGES_MAX) if is_latest else range(len(lines))[:MATCHES_MAX]
            own = lines[shown.start : shown.stop]
            if address.broker is not None and lines[0].partition is None:
                own += [line for line in self._index.lines(step, 1) if line.is_sum]
            items.append(self._item(step, own, shown, len(lines), address, is_chosen=is_latest))
        earlier, later = map(_beyond, sides)
        return self._with_links(self._with_days([each[0].number for each in listed], items), earlier, later, address)

    def _with_days(self, numbers: Sequence[int], items: list[Element]) -> list[Element]:
        """Insert a date heading before each day's items, if the items span several days."""
        days = [clock(ms, with_day=True).split()[0] if ms else "" for ms in map(self._history.time_ms, numbers)]
        if len({*days} - {""}) < 2:
            return items
        found = []
        for at, (day, item) in enumerate(zip(days, items, strict=True)):
            if day and (not at or day != days[at - 1]):
                found.append(e("li", day, class_="day"))
            found.append(item)
        return found

    def _with_links(
        self, items: list[Element], earlier: _Beyond | None, later: _Beyond | None, address: ClusterAddress
    ) -> list[Element]:
        """Return `items` between the links "Earlier changes" and "Later changes", where such changes exist."""

        def link(text: str, beyond: _Beyond | None) -> list[Element]:
            if beyond is None:
                return []
            count = e("small", f"{'' if beyond.is_exact else 'at least '}{beyond.steps:,}")
            href = address.link(at=self._history.offset(beyond.number))
            return [e("li", e("a", text, count, href=href, class_=SERVED), class_="further")]

        return link("Earlier changes", earlier) + items + link("Later changes", later)

    def _item(
        self, number: int, lines: Sequence[Line], shown: range, total: int, address: ClusterAddress, *, is_chosen: bool
    ) -> Element:
        offset, time_ms = self._history.offset(number), self._history.time_ms(number)
        texts = [_text(each, each.text if is_chosen else shortened(each.text, SHORT_MAX)) for each in lines]
        more = pages = None
        if is_chosen:
            pages = pager("Changes", shown, total, CHANGES_MAX, lambda rest: address.link(at=offset, rest=rest))
        elif len(shown) < total:
            more = e("small", f"and {counted(total - len(shown), 'more change')}")
        day = clock(time_ms, with_day=True)
        time = e("time", clock(time_ms, with_ms=True), title=f"{day} UTC") if time_ms else e("time")
        link = address.link(at=offset)
        moment = e("a", time, e("div", *texts, more), href=link, aria_current="true" if is_chosen else None)
        return e("li", moment, pages, self._cause(offset))


def _name(selection: Selection) -> str:
    if selection.topic is None:
        return f"broker {selection.broker}"
    return selection.topic if selection.partition is None else f"{selection.topic}-{selection.partition}"


def _text(line: Line, text: str) -> Element:
    """Render a change's description.

    A partition change wraps only between fields, to keep old and new values together.
    """
    parts: list[Node] = [text]
    if line.partition is not None:
        name, colon, fields = text.rpartition(": ")
        *others, last = fields.split(", ")
        parts = [name + colon, *(node for each in others for node in (e("span", f"{each},"), " ")), e("span", last)]
    return e("span", e("bdi", *parts, class_=None if line.partition is None else "partition"), class_=line.tone or None)
