"""Chooses which copy of a partition becomes its leader in a recovery; no IO.

The aim is the copy that has all acknowledged messages, if there is one. Safety does not depend on this choice: whatever
the chosen copy lacks is saved.

1. The copy with the latest leader epoch defines the valid history.
2. A crash may have shortened that copy. The *tip* is the copy that continues it furthest.
3. The tip may lack its beginning or a part of its middle. If Kafka itself may have removed those messages, the tip
   still leads: its newest messages may be acknowledged, whatever a checkpointed high watermark says. Today's settings
   can explain a removal, and so can the checkpoints, which also reflect DeleteRecords and earlier settings.
   But a gap counts against the tip where the disk shows damage that neither Kafka nor a crash causes.
4. If a gap counts against the tip, a copy that has the missing messages leads, unless it ends before messages that
   are known to be acknowledged.
5. Among copies with equal ends, the most complete one leads, whatever the checkpoints explain. A tie goes to a
   copy in the ISR, but a stray copy gains nothing from its broker's place there.

In step 3, the following gaps do not count against the tip, although the missing messages are still saved:

- Offsets before the first entry of its `leader-epoch-checkpoint`. Kafka trims that file when it moves a log's start,
  and `rm` does not. The trimming is asynchronous, so first segments that are renamed to `.deleted` count as trimmed.
- Any missing beginning, if that file is empty (not absent) or the topic has tiered storage.
- Holes inside a segment, or before the offset in a `cleaner-offset-checkpoint` or in the cleaner's temporary files.

The following damage makes a gap count, unless a checkpoint shows its deletion or the known retention has expired it:

- A flushed or cleaned segment has a cut batch, or an index that points beyond the file. The gap reaches to the next
  segment, as it does for an index without its `.log`, `.log.deleted` or `.log.swap`.
- The batches have epochs, but there is no `leader-epoch-checkpoint`. The missing beginning then counts, except with
  tiered storage.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from pykraft.core.image.model import LeaderRecoveryState, PartitionRegistration
from pykraft.toolkit.log.recovery.differences import Lack, joined, served_differences
from pykraft.toolkit.log.recovery.retention import Retention, Retentions
from pykraft.toolkit.log.recovery.survey import Replica, Segment


def choose_leader(
    state: PartitionRegistration, copies: Sequence[Replica], retentions: Mapping[Replica, Retentions]
) -> Replica:
    """Choose the copy that becomes the partition's leader. Ties go to a copy that is in the ISR or ELR."""
    originals = {copy.with_swaps_completed: copy for copy in copies}
    return originals[_choose(state, [*originals], {each: retentions[copy] for each, copy in originals.items()})]


def _choose(
    state: PartitionRegistration, copies: Sequence[Replica], retentions: Mapping[Replica, Retentions]
) -> Replica:
    # The winner of an unclean election may never have led. If it has, its own epochs show that.
    brokers = () if state.leader_recovery_state == LeaderRecoveryState.RECOVERING else (*state.isr, *state.elr)
    in_sync = {copy for copy in copies if copy.broker in brokers and not copy.is_stray}
    tip = _tip(state, copies, in_sync)
    shared = {copy: min(_shared_end(copy, tip), tip.end_offset) for copy in copies} | {tip: tip.end_offset}

    def lacked(copy: Replica, retention: Retention, *, as_if_undamaged: bool = False) -> list[tuple[int, int]]:
        """Return the offset ranges that this copy lacks and others have, ignoring diverged messages."""
        compared = replace(copy, is_damaged=False) if as_if_undamaged else copy
        return joined(
            (run.first, min(run.end, shared[holder]))
            for holder in copies
            if holder is not copy
            for _, run, lack in served_differences(holder, compared, retention)
            if lack is not Lack.PERHAPS_COMPACTED
        )

    def lacked_by_damage(copy: Replica) -> list[tuple[int, int]]:
        """Return the offset ranges that a copy lacks where its files are damaged, except expired ones."""
        if not (places := _damaged_places(copy, is_tiered=retentions[copy].possible.is_tiered)):
            return []
        return _within(lacked(copy, retentions[copy].likely._replace(is_compacted=False)), places)

    def lacked_by_accident(copy: Replica) -> list[tuple[int, int]]:
        """Return the offset ranges that a copy lacks and that neither a setting nor a checkpoint explains."""
        retention = retentions[copy].possible
        if not retention.is_compacted:  # Only a cleaner leaves a gap inside a segment, whatever the policy is now.
            retention = retention._replace(is_compacted=True, has_benefit_of_doubt=False)
        # Tiered storage removes local segments without a trace in the leader-epoch-checkpoint.
        trimmed_before = copy.start_offset if retention.is_tiered else copy.trimmed_before
        # A follower fetches its leader's gaps.
        cleaned_before = max(max(other.cleaner_offset, other.cleaning_before) for other in copies)
        holes = lacked(copy, retention)
        if copy.locates_damage:
            suspect = _gaps_after(copy, (each for each in copy.loaded if each.is_torn or each.has_wrong_index))
            holes = [*lacked(copy, retention, as_if_undamaged=True), *_within(holes, suspect)]
        untrimmed = _outside(holes, 0, trimmed_before)
        uncleaned = _outside(untrimmed, copy.start_offset, max(copy.start_offset, cleaned_before))
        return joined([*uncleaned, *by_damage[copy]])

    def rank(copy: Replica, holes: Mapping[Replica, list[tuple[int, int]]]) -> tuple[int, ...]:
        needed_end = max([shared[copy], *(end for _, end in holes[tip])])
        return (
            -sum(min(end, needed_end) - first for first, end in holes[copy] if first < needed_end),
            shared[copy],
            -sum(end - first for first, end in lacked(copy, retentions[copy].likely)),
            -copy.end_offset,
            copy.broker in state.replicas,
            copy in in_sync,
            copy.is_current,
            copy.broker in state.isr,
            copy.broker == state.leader,
            -copy.broker,
        )

    acknowledged_end = max(min(copy.high_watermark or 0, shared[copy]) for copy in copies)
    candidates = [copy for copy in copies if shared[copy] >= acknowledged_end]
    if tip.high_watermark is None or tip.is_stray:  # Then only the ISR suggests that a shorter copy has enough.
        candidates = [copy for copy in candidates if shared[copy] == tip.end_offset or copy in in_sync]
    by_damage = {copy: lacked_by_damage(copy) for copy in copies}
    by_settings = {copy: lacked(copy, retentions[copy].possible) for copy in copies}
    if any(by_damage.values()):  # Gaps that Kafka may have made then only break a tie.
        by_accident = {copy: lacked_by_accident(copy) for copy in copies}
        return max(candidates, key=lambda copy: (rank(copy, by_accident)[:2], rank(copy, by_settings)))
    leader = max(candidates, key=lambda copy: rank(copy, by_settings))
    if newer := [copy for copy in candidates if shared[copy] > shared[leader]]:
        by_checkpoints = {copy: lacked_by_accident(copy) for copy in copies}
        best = max([leader, *newer], key=lambda copy: rank(copy, by_checkpoints))
        equally_new = [copy for copy in candidates if shared[copy] == shared[best]]
        leader = max(equally_new, key=lambda copy: rank(copy, by_settings))
    return leader


def _damaged_places(copy: Replica, *, is_tiered: bool) -> list[tuple[int, int]]:
    """Return the offset ranges that a replica has lost to file damage which neither Kafka nor a crash can cause."""
    places = _gaps_after(copy, (segment for segment in copy.loaded if segment.is_cut))
    moved_start = min((start for _, start in copy.checkpointed_epochs), default=0)
    places += [copy.gap_after(base, max(base, moved_start)) for base in copy.removed_segments or ()]
    if copy.lacks_epoch_file and not is_tiered:
        places.append((copy.renamed_before, copy.first_base_offset))
    return joined(places)


def _gaps_after(copy: Replica, segments: Iterable[Segment]) -> list[tuple[int, int]]:
    return [copy.gap_after(segment.base_offset, segment.end_offset) for segment in segments]


def _within(ranges: Sequence[tuple[int, int]], places: Sequence[tuple[int, int]]) -> list[tuple[int, int]]:
    """Return the intersection of two lists of offset ranges."""
    return joined((max(first, low), min(end, high)) for first, end in ranges for low, high in places)


def _outside(ranges: Iterable[tuple[int, int]], first: int, end: int) -> Iterator[tuple[int, int]]:
    """Yield two possibly empty ranges for each of `ranges`: its part before `first`, and its part from `end` on."""
    for own_first, own_end in ranges:
        yield own_first, min(own_end, first)
        yield max(own_first, end), own_end


def _tip(state: PartitionRegistration, copies: Sequence[Replica], in_sync: Collection[Replica]) -> Replica:
    def recency(copy: Replica) -> tuple[int, ...]:
        # A follower in the ISR stores a new epoch only with the first message of that epoch.
        epoch = max(copy.leader_epoch, state.leader_epoch if copy in in_sync else -1)
        return epoch, copy.leader_epoch, copy.end_offset, copy.broker == state.leader, -copy.broker

    latest = max(copies, key=recency)
    # Up to here the epochs of that copy tell the history, even where it has lost the messages.
    known_end = max(_epoch_starts(latest).values(), default=0)
    tip = latest
    while longer := [copy for copy in copies if _continues(copy, tip)]:
        tip = max(longer, key=lambda copy: (min(_shared_end(copy, latest), known_end), recency(copy)))
    return tip


def _continues(copy: Replica, other: Replica) -> bool:
    """Return whether the replica `copy` is longer than `other` and has not diverged from it."""
    if copy.end_offset <= other.end_offset:
        return False
    return not other.served or _shared_end(other, copy) >= other.served[-1].end


def _shared_end(copy: Replica, other: Replica) -> int:
    """Return the offset up to which `copy` has not diverged from `other`, judging by leader epochs as in KIP-279."""
    if not copy.served:
        return copy.end_offset
    starts = _epoch_starts(other)
    for run in reversed(copy.served):
        is_before_all = all(run.epoch < epoch for epoch in starts)
        if run.epoch in starts or is_before_all:
            return min([run.end, *(start for epoch, start in starts.items() if epoch > run.epoch)])
    return 0


def _epoch_starts(copy: Replica) -> dict[int, int]:
    """Return the first offset of each leader epoch that a copy knows."""
    of_batches = {run.epoch: run.first for segment in reversed(copy.segments) for run in segment.runs}
    checkpointed = dict(copy.checkpointed_epochs)
    return of_batches | checkpointed if copy.has_true_epochs else checkpointed | of_batches
