"""Describes which records an incomplete text dump really has, so that tools do not treat placeholders as facts."""

from bisect import bisect_right
from collections.abc import Collection, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import Final, NamedTuple

from pykraft.core.log.no_ops import NO_OP_VALUE
from pykraft.toolkit.log.files.text.parser import TextRecord

NO_OP_INTERVAL_MS: Final = 500
"""The default of metadata.max.idle.interval.ms."""
_JITTER_MS: Final = 250
_SLOW_INTERVAL_MS: Final = 2 * NO_OP_INTERVAL_MS
_PAUSE_MS: Final = 3_000
_PAUSED_SHARE_MAX: Final = 0.1


class Coverage(NamedTuple):
    """The records that an incomplete text dump has, and the offsets that it lacks.

    `records` starts with those of the snapshot, which get its last offset and no time. `gaps` are the missing offsets
    from 0 to the last record, and `unread` counts unreadable records. If `is_exact` is false, offsets or times were
    made up, and more may be missing anywhere. `seems_idle` means that the gaps appear to hold only NoOpRecords and
    elections.
    """

    records: Sequence[TextRecord]
    gaps: Sequence[range]
    unread: int
    is_exact: bool
    seems_idle: bool

    def may_lack_changes(self, first: int, last: int) -> bool:
        """Return whether records that change the metadata may be missing from offset `first` to `last`."""
        if self.seems_idle:
            return False
        following = bisect_right(self.gaps, first, key=attrgetter("stop"))
        has_gap = following < len(self.gaps) and self.gaps[following].start <= last
        return has_gap or not self.is_exact or not self.records or last > self.records[-1].offset

    def missing(self, offset: int) -> int:
        """Return the number of records that are missing up to an offset."""
        return sum(len(range(gap.start, min(gap.stop, offset + 1))) for gap in self.gaps)


def gaps_in(start: int, records: Sequence[TextRecord]) -> list[range]:
    """Return the ranges of offsets that are missing between `start` and the last of `records`."""
    offsets = pairwise((start - 1, *(each.offset for each in records)))
    return [range(before + 1, after) for before, after in offsets if after > before + 1]


def fits_idle_time(records: Sequence[TextRecord], idle_offsets: Collection[int]) -> bool:
    """Return whether the gaps between records look as if only NoOpRecords were filtered out.

    If batch header lines have revealed `idle_offsets`, all gaps must lie within those. Otherwise the gaps must match
    the usual interval of NoOpRecords.
    """
    gaps = [(before, after) for before, after in pairwise(records) if after.offset > before.offset + 1]
    if idle_offsets or not gaps:
        return all(each in idle_offsets for one, other in gaps for each in range(one.offset + 1, other.offset))
    if any(each.value == NO_OP_VALUE for each in records):
        return False
    due_ms, balance = 0, 0
    has_elections = any(each.control_type is not None for each in records)
    for before, after in gaps:
        count, length_ms = after.offset - before.offset - 1, after.timestamp_ms - before.timestamp_ms
        due_ms = max(due_ms, before.timestamp_ms) + count * NO_OP_INTERVAL_MS
        if due_ms - NO_OP_INTERVAL_MS > after.timestamp_ms + _JITTER_MS:
            return False
        if has_elections and after.epoch != before.epoch and after.control_type is None:
            return False  # This filter keeps elections, so something else has removed this one.
        balance += count if (count + 1) * _SLOW_INTERVAL_MS >= length_ms or after.control_type is not None else -count
    steps = (
        after.timestamp_ms - before.timestamp_ms
        for before, after in pairwise(records)
        if after.offset == before.offset + 1 and after.control_type is None
    )
    # Long pauses between consecutive records suggest that NoOpRecords are turned off.
    paused_ms = sum(each for each in steps if each > _PAUSE_MS)
    return balance > 0 and paused_ms <= _PAUSED_SHARE_MAX * (records[-1].timestamp_ms - records[0].timestamp_ms)
