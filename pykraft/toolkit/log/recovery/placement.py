"""Decides which replicas of a partition are kept once its leader is chosen, and what is backed up; no IO.

Current, future and stray replicas follow the same rule. Each assigned broker keeps at most one replica, and only if
fetching will make it equal to the leader. Every other replica is moved aside entirely.

If a kept replica has messages that the leader lacks, those segments are backed up. If it has a gap that no confirmed
setting explains, the leader's segments for that gap are backed up, because the replica may become leader later.
"""

from collections.abc import Container, Mapping, Sequence
from typing import NamedTuple

from pykraft.toolkit.log.recovery.differences import Lack, MissingMessages, differences, served_differences
from pykraft.toolkit.log.recovery.retention import Retentions
from pykraft.toolkit.log.recovery.survey import Replica, Segment


class Placement(NamedTuple):
    """The recovery's decision for one partition: which replicas are kept, and which segments are backed up."""

    kept: dict[int, Replica]
    """By broker id, the replica directory that the broker will load after the recovery."""
    complete: set[int]
    """The brokers whose replica is as complete as the leader's, including the leader itself."""
    copied: dict[Replica, list[Segment]]
    beyond_leader: dict[Replica, list[MissingMessages]]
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
