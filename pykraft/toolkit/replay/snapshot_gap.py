"""Limits a replay's range if records are missing between a log's segments and a newer snapshot.

A node leaves such a gap if it stops just after it has fetched a snapshot. A replay advances record by record, so it
cannot cross the gap.
"""

import logging
from dataclasses import replace

from pykraft.toolkit.log.errors import PointError, warn_once
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.timeline.points import end_of

log = logging.getLogger(__name__)


def points_on_one_side(recorded: StoredLog, start: int | None, until: int | None) -> tuple[int | None, int | None]:
    """Return a replay's `start` and `until`, adjusted so that no records are missing between them.

    A log can have a gap between its segments and a newer snapshot. If only one bound is given, the other is chosen on
    the same side of the gap. If neither is, the replay covers the segments if possible, and else starts at the
    snapshot. Raises PointError, LogError, OSError.
    """
    if not recorded.segments and start is not None and start + 1 < recorded.start_offset:
        if until is not None and until > start:
            raise PointError(f"the replay cannot go on from offset {start}: {recorded.root} has only snapshots")
        if until is None and recorded.starting_points(start):
            log.warning("the replay ends with the snapshot at offset %d: no records lead to the newer ones", start)
            return start, start
    points = recorded.starting_points(until)
    gaps = {each.end.offset - 1: gap for each in points if (gap := recorded.gap_before(each))}
    if not gaps or (start is not None and start >= max(gaps)):
        return start, until
    snapshot_offset = max(gaps)
    stored_offset = end_of(replace(recorded, checkpoints=())).offset
    has_beginning = recorded.start_offset == 0 or len(points) > len(gaps)
    if start is None and (until is not None or stored_offset < 0 or not has_beginning):
        return snapshot_offset, until
    # Segments that have diverged can go on beyond the snapshot, but from there on an offset means the snapshot.
    last_offset = min(max(stored_offset, recorded.start_offset - 1), min(gaps) - 1)
    remedy = f"To serve the snapshot, start at offset {snapshot_offset}"
    if start is not None and (until is not None or start > last_offset):
        raise PointError(f"the replay cannot go on from offset {start} to its end: {gaps[snapshot_offset]}. {remedy}")
    warn_once(gaps[snapshot_offset])
    log.warning("the replay ends with offset %d of the segments, and lacks the newest state. %s", last_offset, remedy)
    return start, last_offset
