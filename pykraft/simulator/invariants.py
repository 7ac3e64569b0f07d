"""The safety invariants of a Raft quorum. Each is checked at the step that could violate it."""

from bisect import bisect_left
from collections.abc import Collection, Mapping, Sequence

from pykraft.simulator.disk import Disk, Record


class InvariantError(Exception):
    """A simulation violated an invariant, for example by losing an acknowledged record."""


class Invariants:
    """Checks Raft's safety invariants against the history of all nodes. `disks` has the voters' disks by node id."""

    def __init__(self, disks: Mapping[int, Disk]) -> None:
        self._disks = disks
        self._epochs = dict.fromkeys(disks, 0)
        self._leaders: dict[int, int] = {}
        self._votes: dict[tuple[int, int], int] = {}
        self._written: dict[tuple[int, int], tuple[int, int]] = {}
        """Maps the offset and epoch of each written record to its value and the previous record's epoch."""
        self._high_watermarks: dict[int, int] = {}
        self.committed: list[Record] = []
        self._committed_in: list[int] = []
        """For each committed record, the epoch whose leader committed it."""

    def check_epoch(self, node_id: int, epoch: int) -> None:
        """Record the epoch that a node has stored or started with, and check that it has not decreased."""
        before = self._epochs[node_id]
        if epoch < before:
            raise InvariantError(f"the epoch of node {node_id} falls from {before} to {epoch}")
        self._epochs[node_id] = epoch

    def leads(self, node_id: int, epoch: int) -> None:
        """Record a node as the leader of an epoch, and check that the epoch has no other leader."""
        leader_id = self._leaders.setdefault(epoch, node_id)
        if leader_id != node_id:
            raise InvariantError(f"epoch {epoch} has two leaders, {leader_id} and {node_id}")

    def check_election(self, node_id: int, epoch: int, voters: Collection[int]) -> None:
        """Check that a newly elected leader is a voter and has all records committed in earlier epochs."""
        if node_id not in voters:
            raise InvariantError(f"node {node_id} is elected for epoch {epoch}, and the voters are {voters}")
        needed = bisect_left(self._committed_in, epoch)
        if self._disks[node_id].records[:needed] != self.committed[:needed]:
            raise InvariantError(f"node {node_id} is elected for epoch {epoch} without records that are committed")

    def votes(self, node_id: int, epoch: int, candidate_id: int) -> None:
        """Record a node's vote, and check that it has not voted for another candidate in this epoch."""
        before = self._votes.setdefault((node_id, epoch), candidate_id)
        if before != candidate_id:
            raise InvariantError(f"node {node_id} votes for {before} and for {candidate_id} in epoch {epoch}")

    def writes(self, node_id: int, offset: int, records: Sequence[Record]) -> None:
        """Check the records that a node appends.

        Epochs must not decrease, and all logs must agree on the record at each offset and epoch.
        """
        log = self._disks[node_id].records
        before = log[offset - 1].epoch if offset else 0
        for at, record in enumerate(records, offset):
            found = self._written.setdefault((at, record.epoch), (record.value, before))
            if found != (record.value, before):
                raise InvariantError(f"node {node_id} has another record at offset {at} of epoch {record.epoch}")
            if not before <= record.epoch <= self._epochs[node_id]:
                raise InvariantError(
                    f"node {node_id} in epoch {self._epochs[node_id]} writes epoch {record.epoch} after {before}"
                )
            before = record.epoch

    def truncates(self, node_id: int, end_offset: int) -> None:
        """Check that truncating a node's log to `end_offset` removes no committed record."""
        removed = self._disks[node_id].records[end_offset : len(self.committed)]
        if any(map(Record.__eq__, removed, self.committed[end_offset:], strict=False)):
            raise InvariantError(f"node {node_id} removes committed records from offset {end_offset} on")

    def commits(self, node_id: int, epoch: int, high_watermark: int, voters: Collection[int]) -> None:
        """Check that a node's new high watermark covers only committed records.

        For a leader, a majority of `voters` must have the records on disk. For a follower, `voters` is empty, and a
        leader must have committed the records first.
        """
        log = self._disks[node_id].records
        if high_watermark > len(log):
            raise InvariantError(f"node {node_id} commits to {high_watermark}, and its log ends at {len(log)}")
        if not voters:
            if high_watermark > len(self.committed):
                raise InvariantError(f"node {node_id} commits to {high_watermark} before its leader does")
            known = self.committed[:high_watermark]
        else:
            if high_watermark < self._high_watermarks.get(epoch, 0):
                raise InvariantError(f"the high watermark of epoch {epoch} falls to {high_watermark}")
            self._high_watermarks[epoch] = high_watermark
            last = log[high_watermark - 1]
            holders = sum(self._disks[voter].records[high_watermark - 1 : high_watermark] == [last] for voter in voters)
            if holders <= len(voters) // 2:
                raise InvariantError(f"offset {high_watermark - 1} is committed, and {holders} nodes have it on disk")
            known = self.committed[:high_watermark]
            self.committed += log[len(self.committed) : high_watermark]
            self._committed_in += [epoch] * (len(self.committed) - len(self._committed_in))
        # By `writes`, logs with the same record at one offset are equal before it.
        if known and log[len(known) - 1] != known[-1]:
            raise InvariantError(f"node {node_id} commits another record at offset {len(known) - 1}")

    def acknowledges(self, offset: int, record: Record) -> None:
        """Check that a record that was acknowledged to a client is committed."""
        if self.committed[offset : offset + 1] != [record]:
            raise InvariantError(f"the record at offset {offset} was acknowledged and is not committed")
