"""The parts that all UI pages share: reading their source, the header, and the timeline's slider."""

import logging
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import takewhile
from typing import Final, NamedTuple, Protocol

from pykraft.common import collector, real_time
from pykraft.core.log.errors import LogError
from pykraft.journal.file import JournalError
from pykraft.toolkit.log.records.formatting import clock
from pykraft.toolkit.ui.address import Address
from pykraft.toolkit.ui.elements import Element, Node, e
from pykraft.toolkit.ui.lanes import percent

log = logging.getLogger(__name__)


class View(NamedTuple):
    """A rendered page at one `version`. `link` is its URL, and `is_opening` marks a placeholder shown while loading."""

    title: str
    link: str
    version: int
    nodes: list[Node]
    is_opening: bool = False


class Page(Protocol):
    """A UI page that the web server can render."""

    @property
    def version(self) -> int:
        """A counter that increases whenever the page has new content."""
        ...

    @property
    def is_read(self) -> bool:
        """Whether the initial read of the log or journal has finished."""
        ...

    def opening(self, query: Mapping[str, str]) -> View:
        """Return a cheap placeholder view to show while a long file is read. Raises LinkError."""
        ...

    def show(self, query: Mapping[str, str]) -> View:
        """Render the view that a URL's query selects. Runs in a worker thread. Raises LinkError, LogError, OSError."""
        ...


LOOK_INTERVAL_S: Final = 0.2
"""The interval at which a log or journal is polled for new entries."""
_ANONYMOUS_PROBLEM: Final = "A part of the input cannot be read. The reason is left out, since it may have names."


class Reading:
    """The progress of loading the file that a page shows.

    `is_done` is set at the file's end or after an error. `problem` describes the error, if there was one.
    """

    def __init__(self, name: str, others: Mapping[str, str] = frozendict(), *, is_anonymous: bool = False) -> None:
        """Start tracking the progress of reading a log or journal, whose display name is `name`.

        `others` maps the titles of the navigation tabs to their URLs. An anonymous page does not show the text of an
        error, which may have paths and names.
        """
        self._is_anonymous = is_anonymous
        self.name = name.encode(errors="replace").decode()  # a file name can be any bytes
        self.others = others
        self.version = 0
        self.is_done = False
        self.problem: str | None = None
        self.doubt: str | None = None
        """The reason why the newest entry may not be the present, such as a quorum without a leader."""
        self.is_closed = False
        """Set to end `run`."""
        self._task, self._percent = "", 0
        self._on_more: Callable[[], None] = lambda: None

    def progress(self, task: str) -> Callable[[int, int], None]:
        """Start a reading phase with a label such as `the history`, and return its progress
        callback for (done, total).
        """
        self._task, self._percent = task, 0

        def report(done: int, total: int) -> None:
            percent = 100 * done // max(1, total)
            if percent != self._percent and not self.is_done:
                self._percent = percent
                self._publish(self._on_more, is_done=False)

        return report

    def set_doubt(self, doubt: str | None) -> None:
        """Set or remove the reason why the page may not show the present, and update the open pages."""
        if doubt != self.doubt:
            self.doubt = doubt
            self.version += 1
            self._on_more()

    @property
    def _shown_problem(self) -> str | None:
        return _ANONYMOUS_PROBLEM if self.problem and self._is_anonymous else self.problem

    def _meter(self, label: str | None) -> Element | None:
        if self.is_done or not self._task:
            return None
        bar = e("progress", value=self._percent, max=100)
        return e("label", label, bar, f" {self._percent} %", class_="meter")

    def run(self, entries: Iterable[object], on_more: Callable[[], None]) -> None:
        """Consume the entries of a log or journal, and call `on_more` after each.

        A None entry marks the current end of the file, which may still grow.
        """
        self._on_more = on_more
        try:
            for entry in takewhile(lambda _: not self.is_closed, entries):
                if entry is not None or not self.is_done:
                    self._publish(on_more, is_done=self.is_done or entry is None)
                if entry is None:
                    real_time.sleep(LOOK_INTERVAL_S)
        except (LogError, JournalError, OSError) as error:
            # After the initial read, an error usually means only that the followed controller has exited.
            log.log(logging.INFO if self.is_done else logging.ERROR, "%s", error)
            self.problem = str(error)
        except Exception:
            # Do not raise: an error in the UI must not stop a running controller.
            log.exception("the page ends here: unexpected error")
            self.problem = "unexpected error, see the log of pykraft"
        self._publish(on_more, is_done=True)

    def _publish(self, on_more: Callable[[], None], *, is_done: bool) -> None:
        if is_done and not self.is_done:
            # Exempt the data from garbage collection: scanning 100 000 partitions would delay a view by 0.1 s.
            collector.freeze()
        self.is_done = is_done
        self.version += 1
        on_more()

    def head(self, address: Address, time_ms: int, where: str) -> Element:
        """Render the page header: the selected time and position, the reading progress and the source's name."""
        day, _, time = clock(time_ms, with_day=True, with_ms=True).partition(" ")
        return e(
            "header",
            e("h1", e("time", time), e("small", f"{day} UTC")) if time_ms else e("h1", "Where the log begins"),
            e("p", where if self.is_done or self._task else f"{where}, still reading …"),
            self._meter(f"Reading {self._task} "),
            self._links(address),
            e("p", e("bdi", self.name), class_="source", title=self.name),
            *(e("p", each, role="alert") for each in (self.doubt, self._shown_problem) if each),
        )

    def nothing(self, address: Address, version: int, reason: str | None = None) -> View:
        """Return the view for a page without entries, which shows the `reason`, the reading progress, an error,
        or that it is empty.
        """
        waiting = "There is no log to show." if self.doubt else f"Reading {self._task or '…'}"
        text = reason or self._shown_problem or ("There are no entries." if self.is_done else waiting)
        source = e("p", e("bdi", self.name), class_="source", title=self.name)
        nodes: list[Node] = [
            e(
                "header",
                e("h1", text),
                self._meter(None),
                self._links(address),
                source,
                e("p", self.doubt, role="alert") if self.doubt else None,
                class_=None if self.is_done else "opening",
            )
        ]
        return View(self.name, address.link(), version, nodes, is_opening=not self.is_done)

    def _links(self, address: Address) -> Element | None:
        own = Address(page=address.page).link()
        links = [
            e("a", title, href=link, aria_current="page" if link == own else None)
            for title, link in self.others.items()
        ]
        return e("nav", *links, aria_label="Pages") if links else None


def hidden(address: Address, *left_out: str) -> Iterator[Element]:
    """Yield hidden form inputs that preserve the current URL parameters, except those in `left_out`."""
    for name, value in address.fields("rest", *left_out).items():
        yield e("input", type="hidden", name=name, value=value)


def time_line(lanes: Element, address: Address, place: int, size: int, second: int | None = None) -> Element:
    """Render the timeline with its slider at position `place`.

    The slider's last position, `size`, makes the page follow new entries. If a `second` position is given, the range
    between it and `place` is shaded.
    """
    slider = e(
        "input",
        type="range",
        name="step",
        min=0,
        max=size,
        value=place,
        aria_label="Moment",
        aria_valuetext="newest" if place == size else f"{place + 1} of {size}",
    )
    shade = None
    if second is not None:
        first, last = (100 * each / max(1, size) for each in sorted((place, second)))
        area = e("rect", x=percent(first), width=percent(last - first), height="100%")
        shade = e("svg", area, class_="shade", aria_hidden="true")
    return e("footer", lanes, e("form", shade, slider, *hidden(address, "at"), e("button", "Show this moment")))
