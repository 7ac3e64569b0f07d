"""Tracks segment boundaries in an in-memory log, since compaction and retention work on whole segments; no IO.

Sources: LogSegment.java, LogSegments.java.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable

import msgspec

from pykraft.core.log.batch import BatchHeader


class Segment(msgspec.Struct, gc=False):
    """The size and timestamps of the log segment starting at `base_offset`. Times are Unix ms, or -1 if unset."""

    base_offset: int
    size_bytes: int = 0
    first_ms: int = -1
    """The largest timestamp of the first batch."""
    largest_ms: int = -1
    created_ms: int = -1
    modified_ms: int = -1
    """The simulated modification time of the segment file: the last batch's timestamp, or else its append time."""

    @classmethod
    def of(cls, base_offset: int, batches: Iterable[BatchHeader], like: Segment) -> Segment:
        """Build a segment from batch headers, with the creation and modification times of `like`."""
        segment = cls(base_offset, created_ms=like.created_ms, modified_ms=like.modified_ms)
        for header in batches:
            if not segment.size_bytes:
                segment.first_ms = header.max_timestamp_ms
            segment.size_bytes += header.size
            segment.largest_ms = max(segment.largest_ms, header.max_timestamp_ms)
        return segment

    @property
    def latest_ms(self) -> int:
        """The time from which retention measures the segment's age: its largest timestamp, or else `modified_ms`."""
        return self.largest_ms if self.largest_ms >= 0 else self.modified_ms


class Segments:
    """The segments of a log, oldest first in `all`. The last one is active; an empty log may have none.

    A new segment is rolled, and `on_roll` called, when a batch would make the active one exceed `bytes_max` or cover
    more than `span_ms`. `cleaned_offset` is the end of the compacted part. `version` is incremented by every change
    except an append.
    """

    __slots__ = ("_wall_time_ms", "all", "bytes_max", "cleaned_offset", "on_roll", "span_ms", "version")

    def __init__(self, wall_time_ms: Callable[[], int]) -> None:
        self.all: list[Segment] = []
        self.bytes_max = self.span_ms = 2**63
        self.on_roll: Callable[[], object] | None = None
        self.cleaned_offset = self.version = 0
        self._wall_time_ms = wall_time_ms

    def index(self, offset: int) -> int:
        """Return the index of the segment that contains `offset`, or 0 if the offset precedes all segments."""
        return max(0, bisect_right(self.all, offset, key=lambda each: each.base_offset) - 1)

    def add(self, batch: BatchHeader, size_bytes: int) -> None:
        """Account for an appended batch, rolling a new segment if necessary."""
        time_ms, active = batch.max_timestamp_ms, self.all[-1] if self.all else None
        if (
            active is None
            or not 0 < active.size_bytes <= self.bytes_max - size_bytes
            or (time_ms - active.first_ms if active.first_ms >= 0 else self._wall_time_ms() - active.created_ms)
            > self.span_ms
        ):
            active = self._roll(batch)
        active.size_bytes += size_bytes
        if time_ms > active.largest_ms:
            active.largest_ms = time_ms
        active.modified_ms = time_ms if time_ms >= 0 else self._wall_time_ms()

    def _roll(self, batch: BatchHeader) -> Segment:
        if not self.all or self.all[-1].size_bytes:
            self.all.append(Segment(batch.base_offset))
            if self.on_roll is not None and len(self.all) > 1:
                self.on_roll()
        active = self.all[-1]
        active.first_ms, active.created_ms = batch.max_timestamp_ms, self._wall_time_ms()
        return active

    def replace(self, start: int, end: int, segments: Iterable[Segment] = ()) -> None:
        """Replace the segments at the list positions `start:end` with the given ones."""
        self.all[start:end] = segments
        self.version += 1
