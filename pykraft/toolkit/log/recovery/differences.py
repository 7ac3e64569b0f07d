"""Finds the messages that one copy of a partition holds and another lacks; no IO.

A difference does not count if a checkpoint, retention or compaction explains it. A missing file explains nothing.

Below, "the replica" is the copy that lacks the messages. Each explanation requires evidence:

- Deletion: the messages are before the offset in a `log-start-offset-checkpoint`.
- Retention by time: they are before the replica's start, and their segment has expired. If that segment overlaps the
  replica's log, it is enough that the segment's first message and the replica's first message have expired.
- Retention by size: they are before the replica's start, and the replica still has `retention.bytes`.
- Tiered storage: as for retention, with `local.retention.ms` and `local.retention.bytes`.
- Compaction: the hole is inside a segment of a compacted topic. A hole between two cleaned segments could also be a
  lost file, so the replica is kept, but the other copy's segment is backed up.

If replicas have rolled their segments at different offsets, the age of the missing messages may be unknown. The replica
is then kept if the other copy's segment begins with an expired message, and the replica's `leader-epoch-checkpoint`
shows that Kafka has advanced the log start offset. The other copy's segment is backed up.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from enum import Enum, auto
from typing import NamedTuple

from pykraft.toolkit.log.recovery.retention import Retention
from pykraft.toolkit.log.recovery.survey import Replica, Run, Segment


class Lack(Enum):
    """The ways in which a replica can lack messages that another replica has."""

    BEHIND = auto()
    """The replica's log ends before the missing messages."""
    DIVERGED = auto()
    """The replica has messages of another leader epoch at the same offsets."""
    HOLE = auto()
    """The replica has no messages at these offsets, but its log continues after them."""
    PERHAPS_COMPACTED = auto()
    """The messages fall in a gap between two compacted segments, which either compaction or a lost file can cause."""


class MissingMessages(NamedTuple):
    """Messages in a segment of one copy that another copy lacks."""

    segment: Segment
    run: Run
    lack: Lack


def differences(holder: Replica, other: Replica, retention: Retention) -> Iterator[MissingMessages]:
    """Yield the messages that `holder` has and `other` lacks, unless deletion, retention or compaction explains that.

    `retention` is the retention of `other`.
    """
    # The checkpoints and the size of a copy that has missed an epoch may be those of a history that was truncated.
    is_outdated = other.leader_epoch < holder.last_epoch
    for segment in holder.segments:
        floor = max(holder.deleted_before, _removed_before(segment, other, retention, is_outdated=is_outdated))
        for run in segment.runs:
            offset = max(run.first, floor)
            while offset < run.end:
                end, lack = _compare(other, offset, run, retention, is_outdated=is_outdated)
                if lack is not None:
                    yield MissingMessages(segment, Run(offset, min(end, run.end), run.epoch), lack)
                offset = end


def served_differences(holder: Replica, other: Replica, retention: Retention) -> Iterator[MissingMessages]:
    """Yield the messages that consumers could read from `holder` and that `other` lacks without explanation."""
    for difference in differences(holder, other, retention):
        if difference.segment.is_loaded and difference.run.end > holder.start_offset:
            yield difference


def joined(ranges: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    """Sort half-open offset ranges, and merge those that overlap or touch."""
    found: list[tuple[int, int]] = []
    for first, end in sorted(ranges):
        if found and first <= found[-1][1]:
            found[-1] = found[-1][0], max(end, found[-1][1])
        elif first < end:
            found.append((first, end))
    return found


def _removed_before(segment: Segment, other: Replica, retention: Retention, *, is_outdated: bool) -> int:
    """Return the offset below which retention or deletion explains why `other` lacks the messages of `segment`."""
    if not other.loaded:
        return 0
    if (limit_ms := retention.expired_before_ms) is not None:
        bounds = [[segment.max_timestamp_ms]]
        if segment.end_offset > other.start_offset:
            # Replicas roll at different offsets, so the messages around the missing ones have to tell their age.
            bounds.append([segment.first_timestamp_ms, other.loaded[0].first_timestamp_ms])
        has_unknown_age = segment.max_timestamp_ms is None or segment.end_offset > other.start_offset
        if has_unknown_age and retention.covers_unknown_ages:
            bounds.append([segment.first_timestamp_ms or 0])
        if any(all(time_ms is not None and time_ms < limit_ms for time_ms in times) for times in bounds):
            return other.start_offset
    if is_outdated:
        return 0
    if retention.size_bytes is not None and other.size_bytes >= retention.size_bytes:
        return other.start_offset
    return other.deleted_before


def _compare(
    other: Replica, offset: int, run: Run, retention: Retention, *, is_outdated: bool
) -> tuple[int, Lack | None]:
    """Check whether the replica `other` has the message that another replica's range `run` has at `offset`.

    Returns (end, lack). `lack` says how the message is missing, or is None if it is present or was compacted away. The
    result holds for all offsets up to `end`.
    """
    if offset >= other.end_offset:
        return run.end, Lack.BEHIND
    if offset < other.start_offset:
        return other.start_offset, Lack.HOLE
    at = bisect_right(other.served, offset, key=lambda own: own.end)
    following = other.served[at] if at < len(other.served) else None
    if following is not None and following.first <= offset:
        return following.end, None if following.epoch == run.epoch else Lack.DIVERGED
    may_be_compacted = retention.is_compacted and not is_outdated
    next_segment = bisect_right(other.loaded, offset, key=lambda own: own.base_offset)
    if following is not None and offset < other.loaded[next_segment - 1].end_offset:
        later_epochs = [start for epoch, start in other.checkpointed_epochs if epoch > run.epoch]
        epoch_end = min([following.first, *(later_epochs if other.has_true_epochs else ())])
        if offset >= epoch_end:  # The message that the cleaner has removed here was one of another epoch.
            return following.first, Lack.DIVERGED
        return epoch_end, None if may_be_compacted else Lack.HOLE
    end = other.loaded[next_segment].base_offset
    if may_be_compacted and retention.has_benefit_of_doubt and not other.is_damaged:
        return end, Lack.PERHAPS_COMPACTED  # The cleaner writes its checkpoint only after the last segment.
    if may_be_compacted and offset < other.cleaner_offset and (retention.has_benefit_of_doubt or not other.is_damaged):
        return min(end, other.cleaner_offset), Lack.PERHAPS_COMPACTED
    return end, Lack.HOLE
