"""Reads ahead in a replayed log, once for all searches and for the changes that a release reports."""

import threading
from collections.abc import Iterator
from itertools import groupby
from operator import attrgetter
from typing import Final

from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.timeline.changes import Change
from pykraft.toolkit.log.timeline.history import Candidate, Selection, candidates, history, selected_change
from pykraft.toolkit.log.timeline.points import Window

CHANGES_AHEAD_MAX: Final = 100_000
"""The most changes that a search keeps, at about 400 bytes each. To go further, it replays the log's past again."""
_ALL: Final = Selection()


class Upcoming:
    """The changes in a window of offsets that a replay has not released yet.

    A search and a release may run in different threads. All methods raise LogError and OSError.
    """

    def __init__(self, recorded: StoredLog, window: Window) -> None:
        self._recorded, self._window = recorded, window
        self._lock = threading.Lock()
        self._stream: Iterator[tuple[int, Iterator[Candidate]]] | None = None
        self._groups: dict[int, list[Candidate]] = {}
        """The changes that were read ahead, in consecutively numbered groups of one offset."""
        self._first = self._kept = 0
        self._unread = window.first

    @property
    def next_offset(self) -> int | None:
        """The offset of the next change that `log history` lists, or None if there is none."""
        with self._lock:
            number = self._first
            while group := self._group(number):
                if any(getattr(each, "is_listed", True) for each in group):
                    return group[0].offset
                number += 1
            return None

    def take(self, last_offset: int) -> list[Change]:
        """Remove the changes through an offset, and return those that `log history` lists."""
        changes: list[Change] = []
        with self._lock:
            while (group := self._group(self._first)) and group[0].offset <= last_offset:
                changes += filter(None, [selected_change(each, _ALL) for each in group])
                del self._groups[self._first]
                self._first, self._kept = self._first + 1, self._kept - len(group)
        return changes

    def search(self, selection: Selection, first_offset: int) -> Iterator[Change]:
        """Yield the selected changes from an offset on, as `history` does. At their end, raises its SubjectError."""
        number, seen = self._first, first_offset - 1
        while selection.partition is None or selection.topic is not None:
            with self._lock:
                number = max(number, self._first)
                is_full = number not in self._groups and self._kept >= CHANGES_AHEAD_MAX
                if is_full or not (group := self._group(number)):
                    break
            number, seen = number + 1, group[0].offset
            yield from filter(None, [selected_change(each, selection) for each in group])
        window = self._window._replace(first=first_offset)
        yield from (each for each in history(self._recorded, selection, window) if each.offset > seen)

    def _group(self, number: int) -> list[Candidate]:
        """Return a group that is kept, or read the next one. It is empty at the end of the window."""
        if number in self._groups or self._unread > self._window.last:
            return self._groups.get(number, [])
        # An error, or Ctrl-C in a search, ends the generator. The next call then begins a new one.
        stream, self._stream = self._stream, None
        if stream is None:
            stream = groupby(
                candidates(self._recorded, self._window._replace(first=self._unread)), attrgetter("offset")
            )
        offset, found = next(stream, (self._window.last, iter(())))
        if group := [*found]:
            self._groups[number] = group
        self._stream, self._unread, self._kept = stream, offset + 1, self._kept + len(group)
        return group
