"""The page of a metadata log: what happened, the cluster after it, and the time line to go to another moment."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import islice, takewhile
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from pykraft.answers.changes import changes, count
from pykraft.answers.words import BAD, WARN, clock
from pykraft.image.model import ZkMigrationState
from pykraft.replay.history import History, Step
from pykraft.replay.recorded import Progress, RecordedLog
from pykraft.ui.address import ClusterAddress
from pykraft.ui.comparison import comparison, end, start
from pykraft.ui.elements import Element, Node, e, shortened
from pykraft.ui.grid import grid, legend
from pykraft.ui.migration_view import migration
from pykraft.ui.page import Reading, View, hidden, time_line
from pykraft.ui.present import Present
from pykraft.ui.replicas import replicas
from pykraft.ui.tables import TABLES, Moment, table
from pykraft.ui.timeline import timeline
from pykraft.ui.tracks import Tracks

BEFORE: Final = 8
AFTER: Final = 16
"""How many steps around the chosen one are listed."""
CHANGES_MAX: Final = 30
TEXT_MAX: Final = 300
"""Characters of a change of the chosen step."""
SHORT_MAX: Final = 90
"""Of another step."""


class ClusterPage:
    """Reads a log, and shows it as far as it was read.

    `cause` finds what led to the record at an offset: an element for the list of what happened. `present` gives what
    a running controller knows beside its log.
    """

    def __init__(
        self,
        reading: Reading,
        cause: Callable[[int], Node | None] = lambda offset: None,
        present: Callable[[], Present | None] = lambda: None,
    ) -> None:
        self._history = History()
        self._tracks = Tracks()
        self._timeline: tuple[int, Element] | None = None
        self._reading = reading
        self._cause = cause
        self._present = present
        self._size = 0

    @property
    def version(self) -> int:
        return self._reading.version

    @property
    def is_read(self) -> bool:
        return self._reading.is_done

    def __len__(self) -> int:
        """How many steps can be shown."""
        return self._size

    def read(self, path: Path, on_more: Callable[[], None]) -> None:
        """Read the log at a path, then what is new in it; `on_more` is called after each step. It ends at damage."""
        self._reading.run(self._steps(path), on_more)

    def read_once(self, path: Path, progress: Progress) -> None:
        """Read what is in the log now. It ends at damage."""
        self._reading.run(takewhile(lambda step: step is not None, self._steps(path, progress)), lambda: None)

    def _steps(self, path: Path, progress: Progress | None = None) -> Iterator[Step | None]:
        for step in self._history.read(RecordedLog.at(path), progress):
            if step is not None:
                self._tracks.add(step)
                self._size = step.number + 1
            yield step

    def opening(self, query: Mapping[str, str]) -> View:
        """While the log is read. Raises LinkError."""
        return self._reading.nothing(ClusterAddress.of(query), self.version)

    def show(self, query: Mapping[str, str]) -> View:
        """What a link asks for. Raises LinkError, LogError, OSError."""
        address, version, size = ClusterAddress.of(query), self.version, self._size
        if not size:
            return self._reading.nothing(address, version)
        number = size if address.step is None else min(address.step, size)
        if address.at is not None:
            number = self._history.number_at(address.at)
        is_newest, number = number >= size, min(number, size - 1)
        # An offset stays right while the log grows.
        address = replace(address, at=None if is_newest else self._history.offset(number), step=None)
        [nodes] = self._views(number, size, [address], size if is_newest else number)
        return View(self._reading.name, address.link(), version, nodes)

    def addresses(self, steps_max: int) -> dict[int, list[ClusterAddress]]:
        """Those of the latest steps, by their numbers, with each tab and each filter."""
        found = {}
        tabs = [*TABLES, "migration"] if self._tracks.migration else [*TABLES]
        for number in range(max(0, self._size - steps_max), self._size):
            moment = ClusterAddress(at=self._history.offset(number))
            found[number] = [replace(moment, only=only) for only in _FILTERS] + [
                replace(moment, tab=tab) for tab in tabs
            ]
        return found

    def views(self, number: int, addresses: Sequence[ClusterAddress]) -> Iterator[View]:
        """Those of one step. Raises LogError, OSError."""
        found = self._views(number, self._size, addresses, number)
        for address, nodes in zip(addresses, found, strict=True):
            yield View(self._reading.name, address.link(), self.version, nodes)

    def _views(self, number: int, size: int, addresses: Sequence[ClusterAddress], place: int) -> Iterator[list[Node]]:
        """The views of a step for each of some addresses; the log is played once for all of them."""
        moments: list[list[Node]] = [[] for _ in addresses]
        clusters: list[list[Node]] = []
        for step in self._history.steps(max(0, number - BEFORE), min(number + AFTER, size - 1)):
            for address, listed in zip(addresses, moments, strict=True):
                listed.append(self._moment(step, address.link(at=step.offset), is_chosen=step.number == number))
            if step.number == number:
                where = f"Change {number + 1:,} of {size:,}, offset {step.offset:,}, epoch {step.image.epoch}"
                compared = [self._compared(step, address) for address in addresses]
                clusters = [
                    [
                        self._reading.head(address, step.time_ms, where),
                        e("section", *self._cluster(step, each, address, is_newest=place == size), class_="main"),
                    ]
                    for address, each in zip(addresses, compared, strict=True)
                ]
        if self._timeline is None or self._timeline[0] != size:
            self._timeline = size, timeline(self._history, self._tracks, size)
        for address, cluster, listed, each in zip(addresses, clusters, moments, compared, strict=True):
            second = None if address.since is None else self._history.number_at(address.since)
            side = self._side(number, second, each, address, listed)
            yield [*cluster, side, time_line(self._timeline[1], address, place, size, second)]

    def _side(
        self, number: int, second: int | None, compared: Step | None, address: ClusterAddress, listed: Sequence[Node]
    ) -> Element:
        """What happened around the moment or, with a second one, between the two."""
        if second is None:
            title = e("h2", "What happened ", start(address, self._history.offset(number)))
        elif compared is None:
            title = e("h2", "Choose the point to compare with ", end(address))
        else:
            return comparison(compared, self._history.time_ms(min(number, second)), address)
        return e("section", title, e("ol", *listed), class_="side moments")

    def _compared(self, step: Step, address: ClusterAddress) -> Step | None:
        """What changed between a step and the one of `since`, None without another one."""
        second = step.number if address.since is None else self._history.number_at(address.since)
        return None if second == step.number else self._history.between(*sorted((step.number, second)))

    def _moment(self, step: Step, link: str, *, is_chosen: bool) -> Element:
        found = [*islice(changes(step), CHANGES_MAX if is_chosen else 1)]
        left = count(step) - len(found)
        most = TEXT_MAX if is_chosen else SHORT_MAX
        texts = [e("span", e("bdi", shortened(each.text, most)), class_=each.tone or None) for each in found]
        more = e("small", f"and {left:,} more") if left > 0 else None
        time = e("time", clock(step.time_ms, with_ms=True) if step.time_ms else "")
        moment = e("a", time, e("div", *texts, more), href=link, aria_current="true" if is_chosen else None)
        return e("li", moment, self._cause(step.offset))

    def _cluster(
        self, step: Step, compared: Step | None, address: ClusterAddress, *, is_newest: bool
    ) -> Iterator[Node]:
        moment = Moment(step.image, self._tracks.elections_until(step.number))
        present = self._present() if is_newest and address.tab in _LIVE else None
        yield _tabs(moment, address)
        if address.tab == "migration":
            yield from migration(*moment, present)
            return
        if address.tab in TABLES:
            if present is not None:
                yield from replicas(present.quorum)
            yield from table(TABLES[address.tab], moment)
            return
        yield self._filters(step.number, address)
        delta = step.delta if compared is None else compared.delta
        yield from grid(step.image, delta, self._tracks.states(step.number), address)
        yield legend()

    def _filters(self, number: int, address: ClusterAddress) -> Element:
        counts = {"behind": self._tracks.behind[number], "leaderless": self._tracks.leaderless[number]}
        links = [
            e("a", text, e("span", f" {counts[only]:,}", class_=_FILTER_TONES[only] if counts[only] else None)
              if only else None, href=address.link(only=only, skip=0),
              aria_current="true" if address.only == only else None)
            for only, text in _FILTERS.items()
        ]  # fmt: skip
        name = e("input", type="search", name="topic", value=address.topic, placeholder="Topic", aria_label="Topic")
        return e("form", name, *hidden(address, "topic", "skip"), *links, class_="filters", role="search")


_LIVE: Final = ("quorum", "migration")
"""Tabs with what only a running controller knows."""
_FILTERS: Final = {"": "All topics", "behind": "Under-replicated", "leaderless": "Offline"}
_FILTER_TONES: Final = {"behind": WARN, "leaderless": BAD}


def _tabs(moment: Moment, address: ClusterAddress) -> Element:
    counts: dict[str, tuple[str, int | None]] = {"partitions": ("partitions", moment.image.partition_count)}
    counts |= {tab: (found.title, found.count(moment)) for tab, found in TABLES.items()}
    if moment.image.zk_migration_state is not ZkMigrationState.NONE:
        counts["migration"] = "migration", None
    unfiltered = replace(address, topic="", only="", opened="", skip=0)
    links = [
        e("a", f"{title[0].upper()}{title[1:]} ", None if number is None else e("small", f"{number:,}"),
          href=unfiltered.link(tab=tab),
          aria_current="page" if tab == address.tab else None)
        for tab, (title, number) in counts.items()
    ]  # fmt: skip
    return e("nav", *links, aria_label="Metadata")
