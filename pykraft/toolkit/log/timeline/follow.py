"""Streams the changes of a log that a node is still writing, like `tail -f`.

A node appends records before they are committed, and truncates them if another leader is elected without them. It also
deletes old segments. A truncation, or the deletion of unread records, is reported as a change, and the stream
continues.
"""

import os
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator

from pykraft.core.log.batch import HEADER_SIZE, read_header
from pykraft.toolkit.log.errors import DamagedLogError, NotALogError
from pykraft.toolkit.log.files.locate import base_offset
from pykraft.toolkit.log.files.reader import BatchLocation, LoggedBatch, StoredLog
from pykraft.toolkit.log.files.seek import last_batch
from pykraft.toolkit.log.records.formatting import BAD
from pykraft.toolkit.log.timeline.changes import Change
from pykraft.toolkit.log.timeline.history import Selection, history
from pykraft.toolkit.log.timeline.points import Window

Wait = Callable[[BatchLocation | None], None]
"""A callback that blocks until the log may have grown beyond the position that was read."""


class _Interruption(Exception):  # noqa: N818 - no error: `follow` continues
    """The log was truncated, or unread records were deleted. `change` says which, and where reading resumes."""

    def __init__(self, change: Change) -> None:
        self.change = change


def follow(log: StoredLog, selection: Selection, window: Window, wait: Wait) -> Iterator[Change]:
    """Yield the selected changes from the start of `window` on. Raises LogError, OSError, and what `wait` raises."""
    while True:
        if log.segments and not (log.checkpoints and log.gap_before(log.checkpoints[-1])):
            tail = _Tail(log, wait)
            try:
                yield from history(log, selection, window, batches=tail.batches)
            except FileNotFoundError:
                if tail.has_begun or log.reopened() == log:
                    raise  # Otherwise the node has deleted a file that the start needed, and nothing was yielded yet.
            except _Interruption as interruption:
                yield interruption.change
                window = window._replace(first=interruption.change.offset)
        else:
            wait(None)  # The node has fetched a snapshot, and has not begun a segment after it yet.
        log = log.reopened()


class _Tail:
    """Reads batches as they are appended to a log, and detects when batches that it has read are removed."""

    def __init__(self, log: StoredLog, wait: Wait) -> None:
        self._log, self._wait = log, wait
        self._last: LoggedBatch | None = None
        self._starts: list[int] = []
        self._epochs: list[int] = []
        self.has_begun = False

    def batches(self, place: BatchLocation) -> Iterator[LoggedBatch]:
        """Yield the batches from `place` on. Raises _Interruption, LogError, OSError."""
        failed_at, self.has_begun = None, True
        while True:
            try:
                self._log = self._log.reopened()
                place = self._checked(place)
                for number, logged in enumerate(self._log.batches(start=place, is_live=True, no_ops="last")):
                    if not number:
                        self._checked(place)  # The node may have truncated and appended since the first check.
                    if self._epochs[-1:] != [logged.batch.header.leader_epoch]:
                        self._starts.append(place.offset)
                        self._epochs.append(logged.batch.header.leader_epoch)
                    self._last, place = logged, logged.end
                    yield logged
            except DamagedLogError, NotALogError, FileNotFoundError:
                if failed_at == (place, self._log):
                    raise
                failed_at = place, self._log  # A failure is final only if the same files fail twice.
                continue
            failed_at = None
            self._wait(place)

    def _checked(self, place: BatchLocation) -> BatchLocation:
        """Return the position to read next. Raises _Interruption if the log was truncated or deleted at `place`."""
        log, last = self._log, self._last
        if place.offset < log.start_offset:
            resumed = min((each.end.offset for each in log.starting_points()), default=log.start_offset)
            text = f"Changes at offsets {place.offset} to {resumed - 1} are missing: they were deleted from the log"
            raise self._interruption("gap", text, resumed)
        if place.offset == log.start_offset and log.segments:
            return BatchLocation(log.segments[0], 0, place.offset)
        if last is not None and not _is_unchanged(last):
            first = max(self._starts[0], log.start_offset)
            cut = first + bisect_left(range(first, place.offset), True, key=self._is_replaced)
            text = f"The node truncated its log: changes at offsets {cut} to {place.offset - 1} were never committed"
            raise self._interruption("truncation", text, cut)
        return place

    def _is_replaced(self, offset: int) -> bool:
        segment = next((each for each in reversed(self._log.segments) if base_offset(each) <= offset), None)
        found = None if segment is None else last_batch(segment, offset)
        epoch = self._epochs[bisect_right(self._starts, offset) - 1]
        return found is None or found[1].next_offset <= offset or found[1].leader_epoch != epoch

    def _interruption(self, kind: str, text: str, offset: int) -> _Interruption:
        time_ms = 0 if self._last is None else self._last.batch.header.max_timestamp_ms
        return _Interruption(Change(kind=kind, text=text, offset=offset, timestamp_ms=time_ms, tone=BAD))


def _is_unchanged(logged: LoggedBatch) -> bool:
    try:
        with logged.path.open("rb", buffering=0) as file:
            head = os.pread(file.fileno(), HEADER_SIZE, logged.position)
    except FileNotFoundError:
        return False
    return len(head) == HEADER_SIZE and read_header(head) == logged.batch.header
