"""Decides which copies of a partition stay beside its leader, and what is saved; no IO.

Current, future and stray copies are under one rule. Each assigned broker keeps at most one copy, and only one that
fetching will make equal to the leader. Every other copy is moved away whole. Of a copy that stays, the segments with
messages that the leader lacks are copied. So are the leader's segments for each gap in such a copy that no confirmed
setting explains, because that copy may lead later.
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from typing import NamedTuple

from pykraft.log_tools.recovery.differences import Difference, Lack, differences, served_differences
from pykraft.log_tools.recovery.retention import Retentions
from pykraft.log_tools.recovery.survey import Replica, Segment


class Placement(NamedTuple):
    """The copies of a partition after the recovery."""

    kept: dict[int, Replica]
    """The copy that each broker loads."""
    complete: set[int]
    """The brokers whose copy is as good as the leader's."""
    copied: dict[Replica, list[Segment]]
    beyond_leader: dict[Replica, list[Difference]]
    """For each copy, the messages that it holds and the leader does not serve."""


def place(
    leader: Replica, copies: Sequence[Replica], assigned: Container[int], retentions: Mapping[Replica, Retentions]
) -> Placement:
    """Decide which copies stay and which segments are backed up. `assigned` has the partition's brokers."""
    beyond_leader = {copy: [*differences(copy, leader, retentions[leader].confirmed)] for copy in copies}
    to_save = {copy: {difference.segment for difference in beyond_leader[copy]} for copy in copies}
    kept = {leader.broker: leader}
    complete = {leader.broker}
    for copy in sorted(copies, key=lambda copy: (-min(copy.end_offset, leader.end_offset), not copy.is_current)):
        if copy.broker in kept or copy.broker not in assigned:
            continue
        lacks = {
            difference.lack
            for holder in {leader, leader.with_swaps_completed}
            for difference in served_differences(holder, copy, retentions[copy].likely)
        }
        must_truncate = Lack.DIVERGED in lacks or copy.end_offset > leader.end_offset
        can_truncate = copy.has_true_epochs and leader.has_true_epochs
        if Lack.HOLE in lacks or (must_truncate and not can_truncate):
            continue
        kept[copy.broker] = copy
        missing = served_differences(leader, copy, retentions[copy].confirmed)
        to_save[leader] |= {segment for segment, _, lack in missing if lack in (Lack.HOLE, Lack.PERHAPS_COMPACTED)}
        if copy.end_offset == leader.end_offset and lacks <= {Lack.PERHAPS_COMPACTED}:
            complete.add(copy.broker)
    copied = {
        copy: [segment for segment in copy.segments if segment in to_save[copy] or segment.has_unread_bytes]
        for copy in kept.values()
    }
    return Placement(kept, complete, copied, beyond_leader)
