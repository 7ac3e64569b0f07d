"""Parses user-supplied log positions: an offset, a time, a time of day, or a duration before the log's end."""

import re
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, time, timedelta
from functools import cache, partial
from itertools import islice
from typing import Final, NamedTuple, Self

from pykraft.core.log.checkpoint import last_contained_timestamp_ms
from pykraft.core.log.joined import Joined
from pykraft.toolkit.log.errors import NotALogError, PointError
from pykraft.toolkit.log.files.reader import BatchLocation, LoggedBatch, Point, Progress, StoredLog, time_text
from pykraft.toolkit.log.files.seek import last_batch

BEFORE_END: Final = re.compile(r"-(?:[0-9]{1,9}[smhd])+")
"""A duration before the end of the log, such as -10m or -1h30m."""
NEVER: Final = 2**63
"""A value greater than every offset and timestamp, used as the bound of an open-ended window."""
_OFFSET: Final = re.compile(r"[0-9]{1,19}")
_TIME_OF_DAY: Final = re.compile(r"(?!24)[0-9]{2}:[0-9]{2}(:[0-9]{2}(\.[0-9]{1,6})?)?Z?")
"""A time without a date. The pattern excludes 24:00, which Python reads as the start of the day, not as its end."""
_UNITS_MS: Final = {"s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)


class End(NamedTuple):
    """The last record of a log. `offset` is -1 in an empty log."""

    epoch: int
    offset: int
    timestamp_ms: int


def end_of(log: StoredLog) -> End:
    """Find the last intact record, in the segments or in a snapshot that is ahead of them. Raises LogError, OSError."""
    found = End(0, -1, 0)
    if last := next(filter(None, map(last_batch, reversed(log.segments))), None):
        found = End(last[1].leader_epoch, last[1].next_offset - 1, last[1].max_timestamp_ms)
    if log.checkpoints and ((newest := log.checkpoints[-1]).end.epoch, newest.end.offset - 1) > found[:2]:
        return End(newest.end.epoch, newest.end.offset - 1, last_contained_timestamp_ms(newest.path))
    return found


def time_of(log: StoredLog, offset: int) -> int:
    """Return the timestamp of the record at an offset, or of the snapshot that has it. Raises LogError, OSError."""
    found = next(filter(None, (last_batch(each, offset) for each in reversed(log.segments))), None)
    if found is not None and offset < found[1].next_offset:
        return found[1].max_timestamp_ms
    return next((last_contained_timestamp_ms(each.path) for each in log.checkpoints if each.end.offset > offset), 0)


def resolve(log: StoredLog, point: Point) -> int | datetime:
    """Convert a user-supplied log position to an offset or a timezone-aware datetime.

    Raises PointError, LogError, OSError.
    """
    return _resolved(point, partial(end_of, log))


def milliseconds(moment: datetime) -> int:
    """Convert a timezone-aware datetime to ms since 1970."""
    return (moment - _EPOCH) // _MILLISECOND


def _resolved(point: Point, end: Callable[[], End]) -> int | datetime:
    if isinstance(point, datetime):
        return point if point.tzinfo is not None else point.replace(tzinfo=UTC)
    if isinstance(point, int) or _OFFSET.fullmatch(point):
        if int(point) < 0:
            raise PointError(f"offset {point} is negative: leave it out for the end of the log")
        return int(point)
    try:
        if BEFORE_END.fullmatch(point):
            span_ms = sum(int(number) * _UNITS_MS[unit] for number, unit in re.findall(r"(\d+)(\D)", point))
            return _EPOCH + max(0, end().timestamp_ms - span_ms) * _MILLISECOND
        if _TIME_OF_DAY.fullmatch(point):
            return _nearest_day(time.fromisoformat(point), _EPOCH + end().timestamp_ms * _MILLISECOND)
        return _resolved(datetime.fromisoformat(point), end)
    except ValueError, OverflowError:
        raise PointError(
            f"{point!r} is neither an offset nor a time such as 2024-05-01T12:00:00Z, 12:00:00 or -10m"
        ) from None


def _nearest_day(of_day: time, end: datetime) -> datetime:
    """Return the latest datetime with this time of day up to one hour after `end`; the hour allows for rounding up."""
    latest = end + timedelta(hours=1)
    found = datetime.combine(latest.date(), of_day, UTC)
    return found if found <= latest else found - timedelta(days=1)


class Window(NamedTuple):
    """An inclusive range of offsets and of timestamps in ms since 1970."""

    first: int = 0
    last: int = NEVER
    first_ms: int = -NEVER
    last_ms: int = NEVER

    @classmethod
    def of(cls, log: StoredLog, start: Point | None, until: Point | None) -> Self:
        """Build the window from `start` to `until`, each an offset, a time, or None for no bound.

        Raises PointError, LogError, OSError.
        """
        end, edges = cache(partial(end_of, log)), dict[str, int]()
        for name, point in (("first", start), ("last", until)):
            if point is not None:
                found = _resolved(point, end)
                edges |= {name: found} if isinstance(found, int) else {f"{name}_ms": milliseconds(found)}
        window = cls(**edges)
        if window.first > window.last or window.first_ms > window.last_ms:
            raise PointError(f"the range is empty: {start} is after {until}")
        if window.last_ms != NEVER and (early := log.offset_of_early_time(window.last_ms)) is not None:
            return window._replace(last=early, last_ms=NEVER)
        return window

    def has_begun(self, offset: int, time_ms: int) -> bool:
        """Return whether a record is at or after the start of the window."""
        return offset >= self.first and time_ms >= self.first_ms

    def batches(
        self, log: StoredLog, progress: Progress | None, start: BatchLocation | None, *, joined: bool = False
    ) -> Iterator[LoggedBatch]:
        """Yield the batches from `start` to the end of the window. Raises LogError, OSError.

        Consecutive NoOpRecords are reduced to the last one, unless the window begins or ends among them. `joined` is
        passed to `StoredLog.batches`.
        """
        first, last, first_ms, last_ms = self
        found = log.batches(progress, start=start, no_ops="last", joined=joined)
        if self == Window():
            yield from found
            return
        is_inside = False
        for logged in found:
            header = logged.batch.header
            was_inside, is_inside = is_inside, header.next_offset > first and header.max_timestamp_ms >= first_ms
            is_past = header.base_offset > last or header.max_timestamp_ms > last_ms
            count = header.record_count if isinstance(header, Joined) else logged.skipped + 1
            has_edge = count > 1 and (is_past or is_inside != was_inside)
            for part in islice(log.batches(start=logged.begin), count) if has_edge else (logged,):
                if part.batch.header.max_timestamp_ms > last_ms:
                    return
                yield part
                if part.batch.header.next_offset > last:
                    return  # without a look at the next batch, which may be damaged

    def require_records(self, log: StoredLog) -> None:
        """Raise NotALogError if the window begins at a time after the log's end. Raises LogError, OSError."""
        if self.first_ms == -NEVER:
            return
        # A leader's clock may have been set back, so the last record need not be the newest.
        if end_of(log).timestamp_ms < self.first_ms and not any(
            logged.batch.header.max_timestamp_ms >= self.first_ms for logged in log.batches(no_ops="last")
        ):
            raise NotALogError(f"{log.root} has nothing that late: it ends at {time_text(end_of(log).timestamp_ms)}")

    def require_reached(self, log: StoredLog, offset: int) -> None:
        """Raise NotALogError if the log, whose last offset read is `offset`, ends before the requested offsets."""
        wanted = self.first if self.last == NEVER else self.last
        if wanted > max(offset, 0) and self.last_ms == NEVER:
            raise NotALogError(f"{log.root} has no offset {wanted}: it ends with {offset}")
