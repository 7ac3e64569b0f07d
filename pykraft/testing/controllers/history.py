"""Keeps the order of a cluster's requests, events and commits, so that a test can search them since a `Mark`."""

import os
import re
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Final

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import BrokerRegistration
from pykraft.faults.changes import Changes
from pykraft.faults.errors import FaultError, not_a_broker
from pykraft.journal.journal import Journal
from pykraft.server.announcer import announce
from pykraft.server.events import Emit

EVENTS_KEPT_MAX: Final = 10_000

_MARK: Final = re.compile(r"([0-9a-f]{8})-([0-9]{1,18})-([0-9]{1,18})")
FROM_THE_LOG: Final = frozenset({"broker_registered", "broker_unfenced", "broker_fenced", "broker_unregistered"})
"""The events that come from log records, which every controller of a quorum therefore reports."""


@dataclass(frozen=True, slots=True)
class Mark:
    """A position in a cluster's history of requests and events, to pass as `since=`.

    A mark and its `str()` are valid for a quorum and for each of its controllers.
    """

    history: str
    last_request: int
    last_event: int

    def __str__(self) -> str:
        return f"{self.history}-{self.last_request}-{self.last_event}"


class History:
    """The request journal, event counter and change notifications that the controllers of a cluster share.

    `external_broker_ids` belong to brokers that the test starts itself, so that simulated brokers take other ids.
    """

    def __init__(self, controller_ids: Iterable[int], journal: Journal | None) -> None:
        self.controller_ids = frozenset(controller_ids)
        self.not_a_broker: Callable[[int], FaultError] = partial(not_a_broker, controller_ids=self.controller_ids)
        """A function that builds the error to report when a broker is given a controller's node id."""
        self.external_broker_ids: set[int] = set()
        self.changes = Changes()
        self.journal = Journal() if journal is None else journal
        self.journal.on_change = self.changes.notify
        self.lock = threading.RLock()
        self.last_event = 0
        self._id = os.urandom(4).hex()
        self.last_reset = Mark(self._id, 0, 0)
        """The position up to which `reset` has forgotten the requests and events."""

    def mark(self) -> Mark:
        """Return a mark with the numbers of the latest request and event."""
        with self.lock:
            return Mark(self._id, self.journal.last_number, self.last_event)

    def resolve(self, since: Mark | str | None) -> Mark:
        """Convert `since` to a `Mark` of this cluster; None means the start of its history. Raises FaultError."""
        if since is None:
            return Mark(self._id, 0, 0)
        parts = _MARK.fullmatch(str(since))
        if parts is None:
            raise FaultError(f"since={since!r}: give the result of mark()")
        if parts[1] != self._id:
            raise FaultError(f"since={since}: this mark belongs to another cluster")
        return Mark(parts[1], int(parts[2]), int(parts[3]))


class Timeline:
    """Records a controller's events, forwards them to `emit`, and passes its committed images to watchers."""

    def __init__(self, history: History, emit: Emit | None = None) -> None:
        self.events: list[dict[str, object]] = []
        self._last_dropped: dict[object, int] = {}
        """For each name, the sequence number of the latest event that was discarded to stay within the limit."""
        self._history = history
        self._emit = emit
        self._watchers: list[Callable[[MetadataImage, MetadataDelta], None]] = []

    def add(self, event: str, **fields: object) -> None:
        """Record an event."""
        entry = _Event(event=event, **fields)
        with self._history.lock:
            self._history.last_event = entry.number = self._history.last_event + 1
            self.events.append(entry)
            if len(self.events) > EVENTS_KEPT_MAX:
                dropped = self.events.pop(0)
                self._last_dropped[dropped["event"]] = _number(dropped)
            if self._emit is not None:
                self._emit(event, **fields)
        self._history.changes.notify()

    def after(self, number: int) -> list[dict[str, object]]:
        """Return the retained events whose sequence number is above `number`, oldest first."""
        return [each for each in self.events.copy() if _number(each) > number]

    def has_dropped(self, event: str | None, after: int) -> bool:
        """Return whether an event with this name (None for any) and a number above `after` was discarded."""
        return any(event in (None, name) and number > after for name, number in self._last_dropped.copy().items())

    def clear(self) -> None:
        """Forget the events."""
        with self._history.lock:
            self.events.clear()
            self._last_dropped.clear()

    def commit(self, image: MetadataImage, delta: MetadataDelta) -> None:
        """Call each watcher with a newly committed image and its changes. Runs in the controller's thread."""
        for watch in self._watchers.copy():
            watch(image, delta)

    @contextmanager
    def watching(self, watch: Callable[[MetadataImage, MetadataDelta], None]) -> Iterator[None]:
        """Call `watch` after each commit until the end of the block, so that it misses no state."""
        self._watchers.append(watch)
        try:
            yield
        finally:
            self._watchers.remove(watch)


class QuorumFeed:
    """Merges the controllers' events into the quorum's timeline. A change in the log is reported only once."""

    def __init__(self, history: History, timeline: Timeline) -> None:
        self._history = history
        self._timeline = timeline
        self._offset = -1
        self._brokers: dict[int, BrokerRegistration] | None = None

    def add(self, node_id: int, event: str, fields: dict[str, object]) -> None:
        """Add a controller's event to the quorum's timeline.

        Events caused by log records are skipped, because the method `commit` adds them once for the whole quorum.
        """
        if event not in FROM_THE_LOG:
            self._timeline.add(event, **{"node_id": node_id, **fields})

    def commit(self, image: MetadataImage, delta: MetadataDelta, *, is_active: bool) -> None:
        """Add events for the broker changes in a newly committed image to the quorum's timeline.

        Does nothing if a controller has already reported this offset, or for a standby until the active controller has
        reported once.
        """
        with self._history.lock:
            if image.offset <= self._offset or (self._brokers is None and not is_active):
                return  # A standby begins by replaying what an earlier run has written.
            if self._brokers is None:
                earlier = image.brokers | delta.brokers
                self._brokers = {key: each for key, each in earlier.items() if each is not None}
            self._offset = image.offset
            if image.brokers != self._brokers:
                before, self._brokers = self._brokers, dict(image.brokers)
                for broker_id in before | image.brokers:
                    announce(self._timeline.add, broker_id, before.get(broker_id), image.brokers.get(broker_id))
        self._timeline.commit(image, delta)


class _Event(dict[str, object]):
    """An event dict that also carries its sequence number. It compares equal to a plain dict."""

    number = 0


def _number(event: dict[str, object]) -> int:
    return event.number if isinstance(event, _Event) else 0
