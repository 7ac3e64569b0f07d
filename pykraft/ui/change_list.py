"""Lists metadata changes: those around the selected step, search results, or a broker's or topic's history."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import islice
from typing import Final

from pykraft.common.wording import counted
from pykraft.log_tools.formatting import clock
from pykraft.log_tools.keyframes import History
from pykraft.ui.address import ClusterAddress
from pykraft.ui.change_index import ChangeIndex, Line
from pykraft.ui.elements import Element, Node, e, shortened
from pykraft.ui.page import hidden

AROUND: Final = 100
"""How many steps of the log's history are listed on each side of the selected step."""
CHANGES_MAX: Final = 30
"""The most changes that are listed for the selected timeline step."""
MATCHES_MAX: Final = 3
"""The most matching changes that search results show per timeline step, except for the selected step."""
SHORT_MAX: Final = 120
"""The maximum length of a change's description in a timeline step that is not selected."""


class ChangeList:
    """Renders the list of metadata changes. `cause` returns HTML that names the cause of the record at an offset."""

    def __init__(self, history: History, index: ChangeIndex, cause: Callable[[int], Node | None]) -> None:
        self._history, self._index, self._cause = history, index, cause

    def section(self, title: Element, number: int, size: int, address: ClusterAddress) -> Element:
        """Render the list of changes around timeline step `number`, among the first `size` steps. Raises OSError."""
        is_of_subject = address.broker is not None or bool(address.story)
        if is_of_subject:
            name = f"broker {address.broker}" if address.broker is not None else address.story
            name += "" if address.partition is None or not address.story else f"-{address.partition}"
            close = address.link(story="", partition=None, broker=None)
            title = e("h2", "History of ", e("bdi", name), e("a", "Close", href=close, class_="compare"))
        field = e("input", type="search", name="find", value=address.find, placeholder="Search", aria_label="Search")
        form = e("form", field, *hidden(address, "find"), role="search", aria_label="History")
        if is_of_subject or address.topic or address.find:
            items = self._matching(number, size, address)
        else:
            numbers = range(max(0, number - AROUND), min(size, number + AROUND + 1))
            items = [self.item(each, address, is_chosen=each == number) for each in numbers]
            items = self._with_ends(self._with_days(numbers, items), numbers[0] - 1, numbers[-1] + 1, size, address)
        listed = e("ol", *items) if items else e("p", "No change matches.", class_="empty")
        return e("section", e("div", title, form, class_="top"), listed, class_="side moments")

    def item(self, number: int, address: ClusterAddress, *, is_chosen: bool) -> Element:
        """Render a timeline step as a list item with its first few changes."""
        lines = self._index.lines(number, CHANGES_MAX if is_chosen else 1)
        left = self._index.counts[number] - sum(not line.is_sum for line in lines)
        return self._item(number, lines, left, address, is_chosen=is_chosen)

    def _matching(self, number: int, size: int, address: ClusterAddress) -> list[Element]:
        topic, text = address.topic.lower(), address.find.lower()
        needle = address.story or address.find or address.topic
        if address.broker is not None:
            needle = f"broker {address.broker}"

        def matches(line: Line) -> bool:
            if text not in line.text.lower():
                return False
            if address.broker is not None:
                return line.broker == address.broker
            if address.story:
                is_partition = address.partition is None or line.partition in (None, address.partition)
                return line.topic == address.story and is_partition
            return topic in (line.topic or "").lower()

        before, after = (
            [*islice(self._index.search(steps, needle, matches), AROUND + 1)]
            for steps in (range(number, -1, -1), range(number + 1, size))
        )
        items, listed = [], [*reversed(before[:AROUND]), *after[:AROUND]]
        for lines in listed:
            step_number = lines[0].number
            shown = lines[: CHANGES_MAX if step_number == number else MATCHES_MAX]
            left = len(lines) - len(shown)
            if address.broker is not None:
                shown += [line for line in self._index.lines(step_number, 1) if line.is_sum]
            is_latest = bool(before) and lines is before[0]
            items.append(self._item(step_number, shown, left, address, is_chosen=is_latest))
        earlier = before[AROUND][0].number if len(before) > AROUND else -1
        later = after[AROUND][0].number if len(after) > AROUND else size
        numbers = [lines[0].number for lines in listed]
        return self._with_ends(self._with_days(numbers, items), earlier, later, size, address)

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

    def _with_ends(
        self, items: list[Element], earlier: int, later: int, size: int, address: ClusterAddress
    ) -> list[Element]:
        """Return `items` between the links "Earlier changes" and "Later changes", where such changes exist."""
        first, last = (
            [e("li", e("a", text, href=address.link(at=self._history.offset(each))), class_="further")]
            if 0 <= each < size
            else []
            for text, each in (("Earlier changes", earlier), ("Later changes", later))
        )
        return first + items + last

    def _item(
        self, number: int, lines: Sequence[Line], left: int, address: ClusterAddress, *, is_chosen: bool
    ) -> Element:
        offset, time_ms = self._history.offset(number), self._history.time_ms(number)
        texts = [_text(each, each.text if is_chosen else shortened(each.text, SHORT_MAX)) for each in lines]
        more = e("small", f"and {counted(left, 'more change')}") if left > 0 else None
        day = clock(time_ms, with_day=True)
        time = e("time", clock(time_ms, with_ms=True), title=f"{day} UTC") if time_ms else e("time")
        link = address.link(at=offset)
        moment = e("a", time, e("div", *texts, more), href=link, aria_current="true" if is_chosen else None)
        return e("li", moment, self._cause(offset))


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
