"""Verifies that a recovery plan loses no message; no IO.

This module must not use the code that creates the plan. It reads the surveys, the retention settings, the plan, and the
image that results from the plan's records. For each partition it verifies:

1. Each message of each copy is served by the leader, or is backed up, or a confirmed setting explains its absence.
2. Each broker in the ISR or the ELR serves what the leader serves.
3. Each other replica that is kept will match the leader after fetching. Fetching fills no gap before the follower's log
   end offset.
4. Kafka loads exactly the copies that were compared, and as they were surveyed.

Checks 2 and 3 allow a gap whose explanation depends on an assumed retention setting or message age, provided that the
leader's segment for that gap is backed up.
"""

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Container, Iterator, Mapping, Sequence

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import PartitionRegistration
from pykraft.protocol.uuids import Uuid
from pykraft.toolkit.log.recovery.plan import Plan
from pykraft.toolkit.log.recovery.retention import Retentions, retentions
from pykraft.toolkit.log.recovery.survey import Disk, Replica, Segment


def violations(image: MetadataImage, disks: Sequence[Disk], plan: Plan, deleted: Container[Uuid]) -> Iterator[str]:
    """Yield a description of each way in which the plan could lose messages. `deleted` has deleted topics' ids."""
    replicas = [replica for disk in disks for replica in disk.replicas]
    names = Counter((copy.broker, plan.renamed.get(copy, copy.name)) for copy in replicas if copy not in plan.moved)
    by_partition = defaultdict[tuple[Uuid, int], list[Replica]](list)
    for copy in replicas:
        if copy in plan.renamed and names[copy.broker, plan.renamed[copy]] > 1:
            yield f"{copy.directory} would get the name of another directory"
        if copy.topic_id is not None and image.partition(copy.topic_id, copy.partition):
            by_partition[copy.topic_id, copy.partition].append(copy)
        elif copy.size_bytes and not (copy in plan.moved or copy.is_stray or copy.topic_id in deleted):
            yield f"{copy.directory} belongs to no partition, and is not saved"
    retention = retentions(image, disks)
    for (topic_id, number), copies in by_partition.items():
        state = image.topics_by_id[topic_id].partitions[number]
        if any(copy.size_bytes for copy in copies):
            yield from _Partition(state, copies, plan, retention).violations(plan.leaders.get((topic_id, number)))


class _Partition:
    """Checks that the copies of one partition would lose no message under a recovery plan."""

    def __init__(
        self, state: PartitionRegistration, copies: list[Replica], plan: Plan, retention: Mapping[Replica, Retentions]
    ) -> None:
        self._copies = copies
        self._plan = plan
        self._retention = retention
        self._electable = {state.leader, *state.isr, *state.elr, *state.last_known_elr} - {-1}
        self._loaded = {
            copy.broker: copy
            for copy in copies
            if copy not in plan.moved and copy.broker in state.replicas and (copy.is_current or copy in plan.renamed)
        }
        # Nothing changes between two of these offsets, so the first message stands for all up to the next.
        edges: set[int] = set()
        for copy in copies:
            edges |= {copy.log_start_offset, copy.cleaner_offset, *(start for _, start in copy.checkpointed_epochs)}
            for segment in copy.segments:
                edges.update([segment.base_offset], *((run.first, run.end) for run in segment.runs))
        self._edges = sorted(edges)

    def violations(self, leader_id: int | None) -> Iterator[str]:
        leader = None if leader_id is None else self._loaded.get(leader_id)
        for copy in self._copies:
            if copy not in self._plan.moved:
                yield from self._unsaved(copy, leader)
                yield from self._loaded_otherwise(copy)
        if leader is None:
            if leader_id is not None or any(copy.served and not copy.is_stray for copy in self._copies):
                yield f"no copy of {self._copies[0].name} leads"
            return
        if leader_id not in self._electable or not self._electable <= self._loaded.keys():
            yield f"the ISR and ELR of {leader.name} lack the leader, or have a broker without a replica"
        for follower in self._loaded.values():
            if follower is not leader:
                yield from self._unfit(follower, leader)

    def _unsaved(self, copy: Replica, leader: Replica | None) -> Iterator[str]:
        """Yield a violation for a replica's messages or damaged data that are neither on the new leader nor backed up.

        Messages that deletion, retention or compaction has removed from the leader do not count.
        """
        for segment in {*copy.segments}.difference(self._plan.copied.get(copy, ())):
            if segment.has_unread_bytes:
                yield f"the damaged {copy.directory}/{segment.name} is not saved"
            for offset, epoch in self._messages(segment):
                if leader is None or self._lacks(leader, offset, epoch, copy, segment):
                    yield f"offset {offset} of {copy.directory} is neither on the leader nor saved"

    def _unfit(self, follower: Replica, leader: Replica) -> Iterator[str]:
        """Yield how a follower could lack the leader's messages, or have extra ones, once it is electable.

        A follower in the ISR or ELR must match already. Any other follower must match after truncating and fetching.
        """
        may_lead = follower.broker in self._electable
        can_truncate = follower.has_true_epochs and leader.has_true_epochs and not may_lead
        if follower.end_offset > leader.end_offset and not can_truncate:
            yield f"{follower.directory} would stay longer than its leader"
        saved = {*self._plan.copied.get(leader, ())}
        for segment in leader.loaded:
            for offset, epoch in self._messages(segment):
                if offset < leader.start_offset or not self._lacks(follower, offset, epoch, leader, segment):
                    continue
                if offset >= follower.end_offset:
                    is_safe = not may_lead
                elif _epoch_at(follower, offset) is not None or _had_later_epoch(follower, offset, epoch):
                    is_safe = can_truncate
                else:  # Between cleaned segments, a lost file looks like the cleaner's work.
                    was_cleaned = follower.start_offset <= offset < follower.cleaner_offset and not follower.is_damaged
                    is_likely_removed = not self._lacks(follower, offset, epoch, leader, segment, may_assume=True)
                    is_safe = (was_cleaned or is_likely_removed) and segment in saved
                if not is_safe:
                    yield f"{follower.directory} could lead without offset {offset}"

    def _loaded_otherwise(self, copy: Replica) -> Iterator[str]:
        """Yield a violation if the plan keeps a `-future` directory, or lets Kafka trust a damaged segment."""
        if copy.is_future and copy not in self._plan.renamed:
            yield f"{copy.directory} could replace its broker's replica"
        for segment in copy.loaded:
            if segment.has_wrong_index and segment not in self._plan.reindexed.get(copy, ()):
                yield f"Kafka would trust the damaged {copy.directory}/{segment.name}"

    def _messages(self, segment: Segment) -> Iterator[tuple[int, int]]:
        for first, end, epoch in segment.runs:
            for offset in self._edges[bisect_left(self._edges, first) : bisect_left(self._edges, end)]:
                yield offset, epoch

    def _lacks(
        self, replica: Replica, offset: int, epoch: int, holder: Replica, segment: Segment, *, may_assume: bool = False
    ) -> bool:
        """Return whether `replica` is missing the message that the replica `holder` has at `offset`.

        A message that was removed by deletion, retention or compaction does not count as missing.
        """
        own_epoch = _epoch_at(replica, offset)
        if own_epoch == epoch or offset < holder.deleted_before:
            return False
        if own_epoch is not None or not replica.loaded:
            return True
        retention = self._retention[replica].likely if may_assume else self._retention[replica].confirmed
        is_up_to_date = replica.leader_epoch >= holder.last_epoch  # Else its offsets may be of another history.
        if offset >= replica.start_offset:
            around = replica.loaded[bisect_right(replica.loaded, offset, key=lambda own: own.base_offset) - 1]
            is_compacted_away = is_up_to_date and retention.is_compacted and offset < around.end_offset
            return not is_compacted_away or _had_later_epoch(replica, offset, epoch)

        def is_expired(timestamp_ms: int | None) -> bool:
            limit_ms = retention.expired_before_ms
            return timestamp_ms is not None and limit_ms is not None and timestamp_ms < limit_ms

        is_deleted = offset < replica.deleted_before
        is_full = retention.size_bytes is not None and replica.size_bytes >= retention.size_bytes
        reaches_into_replica = segment.end_offset > replica.start_offset
        lies_between_expired = (
            reaches_into_replica
            and is_expired(segment.first_timestamp_ms)
            and is_expired(replica.loaded[0].first_timestamp_ms)
        )
        is_too_old = is_expired(segment.max_timestamp_ms) or lies_between_expired
        if retention.covers_unknown_ages and (segment.max_timestamp_ms is None or reaches_into_replica):
            is_too_old |= is_expired(segment.first_timestamp_ms or 0)
        return not (is_too_old or (is_up_to_date and (is_deleted or is_full)))


def _had_later_epoch(replica: Replica, offset: int, epoch: int) -> bool:
    """Return whether a missing `offset` lies inside one of the replica's segments, in a leader epoch after `epoch`.

    What a segment still has before the log start offset does not count, since Kafka may delete it at any time.
    """
    is_inside = offset >= replica.start_offset and any(
        own.base_offset <= offset < own.end_offset for own in replica.loaded
    )
    began_earlier = any(later > epoch and start <= offset for later, start in replica.checkpointed_epochs)
    return is_inside and began_earlier and replica.has_true_epochs


def _epoch_at(replica: Replica, offset: int) -> int | None:
    """Return the epoch of the message that a replica serves at an offset, or None."""
    at = bisect_right(replica.served, offset, key=lambda run: run.end)
    return replica.served[at].epoch if at < len(replica.served) and replica.served[at].first <= offset else None
