"""The UI page of a metadata log: the list of changes, the cluster's state at the selected change, and the timeline."""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial
from itertools import takewhile
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from pykraft.common.wording import counted
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.log.errors import LogError
from pykraft.toolkit.log.diagnosis.health import HealthTracker
from pykraft.toolkit.log.diagnosis.quorum import QuorumView
from pykraft.toolkit.log.diagnosis.report import completed, diagnosis_of
from pykraft.toolkit.log.diagnosis.silences import Silences
from pykraft.toolkit.log.diagnosis.tracking import Tracking
from pykraft.toolkit.log.files.reader import LoggedBatch, Progress, StoredLog
from pykraft.toolkit.log.files.text.source import coverage_of
from pykraft.toolkit.log.records.formatting import BAD, WARN
from pykraft.toolkit.log.timeline.completeness import early_records_note, incomplete_append_note
from pykraft.toolkit.log.timeline.keyframes import History, Series
from pykraft.toolkit.log.timeline.playback import Entry, Step
from pykraft.toolkit.log.timeline.points import Window, end_of
from pykraft.toolkit.ui.address import ClusterAddress
from pykraft.toolkit.ui.change_index import ChangeIndex
from pykraft.toolkit.ui.change_list import AROUND, ChangeList
from pykraft.toolkit.ui.comparison import comparison, end, start
from pykraft.toolkit.ui.elements import Element, Node, e
from pykraft.toolkit.ui.grid import Cluster, Kept, forget, grid
from pykraft.toolkit.ui.migration_view import recorded_migration
from pykraft.toolkit.ui.page import Reading, View, hidden, time_line
from pykraft.toolkit.ui.problems import diagnosis, no_such_topic
from pykraft.toolkit.ui.tables import TABLES, Moment, table
from pykraft.toolkit.ui.timeline import timeline
from pykraft.toolkit.ui.tracks import Tracks

PREVIEW_BYTES_MIN: Final = 4 << 20
"""The log size from which the page previews the newest metadata while the history is still being read."""


class ClusterPage:
    """Reads a metadata log and renders its page, even while reading is still in progress.

    `cause` returns HTML that names the cause of the record at an offset. `live_part` renders what a tab shows of a
    running controller's present state, which is not in the log.
    """

    def __init__(
        self,
        reading: Reading,
        cause: Callable[[int], Node | None] = lambda offset: None,
        live_part: Callable[[str], Iterable[Node]] | None = None,
    ) -> None:
        self._history = History()
        self._tracks = Tracks()
        self._silences = Silences()
        self._index = ChangeIndex()
        self._list = ChangeList(self._history, self._index, cause)
        self._trackers: list[tuple[int, HealthTracker]] = []
        """Copies of the `HealthTracker`, as (last timeline step applied, copy), from which a replay can resume."""
        self._preview: tuple[Step, HealthTracker] | None = None
        self._timeline: tuple[int, Element] | None = None
        self._reading = reading
        self._live_part = live_part
        self._size = 0
        self._note: str | None = None
        self._log: StoredLog | None = None
        self._has_reached_end = False
        self.end_note: str | None = None
        """What was skipped at the end of the log from which the page's log was copied, if anything."""

    @property
    def version(self) -> int:
        return self._reading.version

    @property
    def is_read(self) -> bool:
        return self._reading.is_done

    @property
    def _is_cut_short(self) -> bool:
        return self.is_read and not self._has_reached_end

    def __len__(self) -> int:
        """Return the number of timeline steps read so far."""
        return self._size

    def read(self, source: Path | StoredLog, on_more: Callable[[], None]) -> None:
        """Read a log and keep following it, calling `on_more` after each step. Reading stops at corrupt data."""
        self._reading.run(self._with_preview(source), on_more)

    def read_once(self, log: StoredLog, progress: Progress) -> None:
        """Read the log's current content without following it. Reading stops at corrupt data."""
        self._reading.run(takewhile(lambda step: step is not None, self._steps(log, progress)), lambda: None)

    def _with_preview(self, source: Path | StoredLog) -> Iterator[Step | Series | None]:
        log = StoredLog.at(source) if isinstance(source, Path) else source
        progress = None
        if log.size >= PREVIEW_BYTES_MIN and coverage_of(log.root) is None:
            with suppress(LogError):  # The history reports damage, and shows all that is before it.
                image = log.image(progress=self._reading.progress("the newest state"))
                newest = Step(0, image.offset, end_of(log).timestamp_ms, MetadataDelta(), None, image)
                health = HealthTracker(image)
                health.earlier_cause = "the cause follows once the history is read"
                self._preview = newest, health
                yield newest
            progress = self._reading.progress("the history")
        for step in self._steps(log, progress):
            if step is None:
                self._preview = None
            yield step

    def _steps(self, log: StoredLog, progress: Progress | None) -> Iterator[Step | Series | None]:
        history, self._log = self._history, log

        @cache
        def tracker() -> HealthTracker:
            health = Tracking(Window()).begin(
                log, history.first_image, history.first_voters, progress, self._silences.watched
            )
            self._note = early_records_note(log, "The timeline", history.first_image.offset)
            self._trackers = [(-1, health.copy())]
            return health

        def observe(number: int, entry: Entry, image: MetadataImage) -> None:
            health = tracker()
            if history.last_keyframe_number > self._trackers[-1][0]:
                numbers = {*history.keyframe_numbers()}
                self._trackers = [*(each for each in self._trackers if each[0] in numbers), (number - 1, health.copy())]
            health.add(entry, image)
            self._index.note(entry)

        def watch(batches: Iterable[LoggedBatch], image: MetadataImage) -> Iterator[LoggedBatch]:
            tracker()  # The pauses before the oldest snapshot come first.
            return self._silences.watched(batches, image)

        for step in history.read(log, progress, as_series=True, observer=observe, watch=watch):
            if isinstance(step, Series):
                self._tracks.add_series(step)
                self._index.add_series(step)
            elif step is not None:
                self._tracks.add(step, tracker())
                self._index.add(step)
            else:
                self._has_reached_end = True
            self._size = len(history)
            yield step

    def _with_health(self, first: int, last: int) -> Iterator[tuple[Step, HealthTracker]]:
        """Replay the timeline steps from `first` to `last`, and yield each with the cluster's health after it."""
        trackers = self._trackers
        known, health = trackers[bisect_left(trackers, first, key=lambda each: each[0]) - 1]
        health = health.copy()

        def observe(number: int, entry: Entry, image: MetadataImage) -> None:
            if number > known:
                health.add(entry, image)

        for step in self._history.steps(known + 1, last, observe):
            if step.number >= first:
                yield step, health

    def opening(self, query: Mapping[str, str]) -> View:
        """Return the placeholder view that is shown while the log is read. Raises LinkError."""
        return self._reading.nothing(ClusterAddress.of(query), self.version)

    def without_log(self, query: Mapping[str, str]) -> View:
        """Return the view for a log that can no longer be replayed. Raises LinkError."""
        return self._reading.nothing(
            ClusterAddress.of(query), self.version, "The metadata log was removed or replaced."
        )

    def show(self, query: Mapping[str, str]) -> View:
        """Render the view that a URL's query selects. Raises LinkError, LogError, OSError."""
        address, version, size = ClusterAddress.of(query), self.version, self._size
        preview = None if self.is_read or address.at is not None or address.step is not None else self._preview
        if preview is not None:
            return View(self._reading.name, address.link(), version, self._previewed(*preview, size, address))
        if not size:
            return self._reading.nothing(address, version)
        number = size if address.step is None else min(address.step, size)
        if address.at is not None:
            number = self._history.number_at(address.at)
        is_newest, number = number >= size, min(number, size - 1)
        # An offset stays right while the log grows.
        address = replace(address, at=None if is_newest else self._history.offset(number), step=None)
        nodes = self._view(number, size, address, size if is_newest else number)
        return View(self._reading.name, address.link(), version, nodes)

    def addresses(self, steps_max: int) -> dict[int, list[ClusterAddress]]:
        """Return the URL parameters of every tab and filter for the latest `steps_max` steps, by step number."""
        found = {}
        tabs = [*TABLES, "migration"] if self._tracks.migration else [*TABLES]
        for number in range(max(0, self._size - steps_max), self._size):
            moment = ClusterAddress(at=self._history.offset(number))
            found[number] = [replace(moment, only=only) for only in _FILTERS] + [
                replace(moment, tab=tab) for tab in tabs
            ]
        return found

    def first_at(self, step: int) -> int:
        """Return the lowest `at` that selects a timeline step."""
        return self._history.first_offset(step)

    def views(self, steps: Mapping[int, Sequence[ClusterAddress]]) -> Iterator[list[View]]:
        """Render the page for an HTML export, and yield one list of views per timeline step.

        `steps` maps consecutive step numbers to the URL parameters to render. The log is replayed once, and elements
        are reused while their part of the cluster is unchanged. Raises LogError, OSError.
        """
        size, kept, tabs = self._size, Kept(), dict[str, tuple[object, list[Node]]]()
        item = cache(partial(self._list.item, address=ClusterAddress(), is_chosen=False))
        oldest = min(steps)
        for step, health in self._with_health(oldest, max(steps)):
            number, first = step.number, steps[step.number][0]
            forget(kept, step.delta.topics)
            numbers = range(max(oldest, number - AROUND), min(size, number + AROUND + 1))
            items = [self._list.item(each, first, is_chosen=True) if each == number else item(each) for each in numbers]
            items = self._list.with_ends(items, numbers, size, ClusterAddress())
            if numbers.start == oldest > 0:
                items[0] = e("li", f"This file lacks the {counted(oldest, 'earlier change')}.", class_="further")
            title = e("div", e("h2", "What happened"), class_="top")
            side = e("section", title, e("ol", *items), class_="side moments")
            head, found, views = self._head(step, size, first), self._diagnosis(step, health, first), []
            moment = Moment(step.image, self._tracks.elections_until(number))
            for address in steps[number]:
                if address.tab in TABLES:
                    facts = step.image.structure_offset, len(moment.elections)
                    if tabs.get(address.tab, (None,))[0] != facts:
                        tabs[address.tab] = facts, [*table(TABLES[address.tab], moment, address)]
                    content = tabs[address.tab][1]
                else:
                    content = [*self._content(step, health, step.delta, address, kept)]
                main = e("section", found, _tabs(moment, address), *content, class_="main")
                nodes: list[Node] = [head, main, side, time_line(self._lanes(size), address, number, size)]
                views.append(View(self._reading.name, address.link(), self.version, nodes))
            yield views

    def _view(self, number: int, size: int, address: ClusterAddress, place: int) -> list[Node]:
        if not (replayed := [*self._with_health(number, number)]):
            raise LogError("the log has become shorter since it was read")
        [(step, health)] = replayed
        second = None if address.since is None else self._history.number_at(address.since)
        delta = step.delta
        if second is None:
            side = self._list.section("What happened", start(address, step.offset), number, size, address)
        elif second == number:
            side = self._list.section("Choose the point to compare with", end(address), number, size, address)
        else:
            before, after = self._history.between(*sorted((number, second)))
            side, delta = comparison(before, after, address), after.delta
        is_present = place == size and address.tab in _LIVE
        present = self._live_part(address.tab) if self._live_part and is_present else None
        content = self._content(step, health, delta, address, {}, present)
        tabs = _tabs(Moment(step.image, self._tracks.elections_until(number)), address)
        found = self._diagnosis(step, health, address, is_preview=place == size and not self.is_read)
        main = e("section", found, tabs, *content, class_="main")
        return [self._head(step, size, address), main, side, time_line(self._lanes(size), address, place, size, second)]

    def _previewed(self, step: Step, health: HealthTracker, size: int, address: ClusterAddress) -> list[Node]:
        """Render the newest metadata as a preview, with the part of the timeline that has been read so far."""
        moment = Moment(step.image, self._tracks.elections_until(size))
        content = (
            table(TABLES[address.tab], moment, address)
            if address.tab in TABLES
            else _partitions(Cluster(step.image, step.delta, {}, health), address, {})
        )
        text = (
            f"{size:,} changes are read, the oldest first: move the slider to look at them. Unclean elections and"
            " flapping brokers join the diagnosis once all are read."
        )
        waiting = e("p", text, class_="empty")
        return [
            self._reading.head(
                address, step.time_ms, f"Newest state, offset {step.offset:,}, epoch {step.image.epoch}"
            ),
            e(
                "section",
                self._diagnosis(step, health, address, is_preview=True),
                _tabs(moment, address),
                *content,
                class_="main",
            ),
            e("section", e("h2", "What happened"), waiting, class_="side moments"),
            *([time_line(self._lanes(size), address, size, size)] if size else []),
        ]

    def _head(self, step: Step, size: int, address: ClusterAddress) -> Element:
        where = f"Change {step.number + 1:,} of {size:,}, offset {step.offset:,}, epoch {step.image.epoch}"
        return self._reading.head(address, step.time_ms, where)

    def _lanes(self, size: int) -> Element:
        found = self._timeline
        if found is None or found[0] != size:
            found = self._timeline = size, timeline(self._history, self._tracks, size)
        return found[1]

    def _diagnosis(
        self, step: Step, health: HealthTracker, address: ClusterAddress, *, is_preview: bool = False
    ) -> Element:
        part, view, end_note = address.topic.lower(), QuorumView(), None
        if self._log is not None and self.is_read and step.number == self._size - 1:
            with suppress(LogError, OSError):  # The node may have removed files since.
                view = QuorumView.beside(log := self._log.reopened())
                if self._has_reached_end and not self._reading.problem:
                    end_note = self.end_note or incomplete_append_note(log)
        is_chosen = (lambda name: part in name.lower()) if part else None
        if is_chosen is not None and not any(map(is_chosen, step.image.topics_by_name)):
            return no_such_topic(address)
        found = diagnosis_of(health, step.image, max(step.time_ms, view.end.timestamp_ms), view, is_chosen)
        window = Window(last=max(step.offset, view.end.offset))
        found = completed(found, self._silences, self._log, window, is_chosen)
        if is_preview:
            found = found.with_doubts("the history is not read yet")
        elif step.number == self._size - 1:
            if self._is_cut_short or self._reading.problem:
                found = found.with_doubts("the rest of the log cannot be read")
            if self._reading.doubt:
                found = found.with_doubts("the page cannot follow the cluster")
        return diagnosis(found, address, ". ".join(filter(None, (self._note, end_note))) or None)

    def _content(
        self,
        step: Step,
        health: HealthTracker,
        delta: MetadataDelta,
        address: ClusterAddress,
        kept: Kept,
        present: Iterable[Node] | None = None,
    ) -> Iterator[Node]:
        """Yield the HTML nodes of the selected tab."""
        moment = Moment(step.image, self._tracks.elections_until(step.number))
        if address.tab == "migration":
            yield from recorded_migration(*moment) if present is None else present
        elif address.tab in TABLES:
            yield from present or ()
            yield from table(TABLES[address.tab], moment, address)
        else:
            yield from _partitions(Cluster(step.image, delta, self._tracks.states(step.number), health), address, kept)


def _partitions(cluster: Cluster, address: ClusterAddress, kept: Kept) -> Iterator[Node]:
    part = address.topic.lower()
    chosen = [
        (example, sum(part in each.topic.lower() for each in members) if part else len(members))
        for example, members in cluster.health.unhealthy(cluster.image)
    ]
    counts = {
        "behind": sum(count for example, count in chosen if example.under_replicated),
        "leaderless": sum(count for example, count in chosen if example.offline),
    }
    links = [
        e(
            "a",
            text,
            e("span", f" {counts[only]:,}", class_=_FILTER_TONES[only] if counts[only] else None) if only else None,
            href=address.link(only=only, skip=0),
            aria_current="true" if address.only == only else None,
        )
        for only, text in _FILTERS.items()
    ]
    name = e("input", type="search", name="topic", value=address.topic, placeholder="Topic", aria_label="Topic")
    yield e("form", name, *hidden(address, "topic", "skip"), *links, class_="filters", role="search")
    yield from grid(cluster, address, kept)


_LIVE: Final = ("quorum", "migration")
"""The tabs that also show a running controller's live state."""
_FILTERS: Final = {"": "All topics", "behind": "Under-replicated", "leaderless": "Offline"}
_FILTER_TONES: Final = {"behind": WARN, "leaderless": BAD}


def _tabs(moment: Moment, address: ClusterAddress) -> Element:
    counts: dict[str, tuple[str, int | None]] = {"partitions": ("partitions", moment.image.partition_count)}
    counts |= {tab: (found.title, found.count(moment)) for tab, found in TABLES.items()}
    if moment.image.zk_migration_state is not ZkMigrationState.NONE:
        counts["migration"] = "migration", None
    unfiltered = replace(address, topic="", only="", opened="", skip=0, listed=0)
    links = [
        e(
            "a",
            f"{title[0].upper()}{title[1:]} ",
            None if number is None else e("small", f"{number:,}"),
            href=unfiltered.link(tab=tab),
            aria_current="page" if tab == address.tab else None,
        )
        for tab, (title, number) in counts.items()
    ]
    return e("nav", *links, aria_label="Metadata")
