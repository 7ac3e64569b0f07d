"""The invariants of a replicated partition. Only an unclean election or a lost disk may lose records."""

from collections import Counter
from collections.abc import Mapping

from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.storage.replica_log import SimulatedLog
from pykraft.core.log.batch import HEADER_SIZE, read_header
from pykraft.simulator.invariants import InvariantError


def _place(batch: bytes) -> tuple[int, int, int]:
    header = read_header(batch)
    return header.base_offset, header.next_offset, header.leader_epoch


class PartitionInvariants:
    """Checks one partition's replicas against its history. Only effects that clients could see count as violations."""

    def __init__(self, name: str) -> None:
        self.may_lose = self.may_repeat = False
        """Flags that relax the checks: `may_lose` allows the loss of committed records, and `may_repeat` allows
        duplicates from the idempotent producer.
        """
        self.is_compacted = False
        """Whether compaction may remove records from batches, which are then compared only by
        offsets and leader epoch.
        """
        self._name = name
        self._committed: dict[int, bytes] = {}
        """Maps each committed offset to its batch, as the batch was when a high watermark first passed it."""
        self._acknowledged: dict[int, bytes] = {}
        self._checked_to: dict[SimulatedPartition, int] = {}
        self._leader_epochs: dict[int, int] = {}
        self._latest = 0, 0
        """The highest high watermark that any leader has had, and that leader's epoch."""

    def _fail(self, reason: str) -> InvariantError:
        return InvariantError(f"{self._name}: {reason}")

    def check(self, broker_id: int, replica: SimulatedPartition) -> None:
        """Check a replica's leader epoch, high watermark and committed records. Raises InvariantError."""
        log, epoch = replica.log, replica.state.leader_epoch
        if 0 <= epoch < self._leader_epochs.get(broker_id, 0):
            raise self._fail(f"broker {broker_id} has gone back to leader epoch {epoch}")
        self._leader_epochs[broker_id] = max(epoch, self._leader_epochs.get(broker_id, 0))
        if not log.start_offset <= log.high_watermark <= log.end_offset:
            raise self._fail(f"broker {broker_id} has its high watermark outside its log")
        if self.may_lose:
            return
        checked_to = self._checked_to.get(replica, 0)
        if log.end_offset < checked_to:
            raise self._fail(f"broker {broker_id} has truncated the committed offsets from {log.end_offset} on")
        if log.high_watermark > checked_to:
            self._checked_to[replica] = log.high_watermark
            for batch in log.batches(checked_to, log.high_watermark):
                self.check_committed(f"broker {broker_id}", batch)
        if replica.is_leader and epoch >= self._latest[1]:
            if (log.end_offset if replica.is_committing else log.high_watermark) < self._latest[0]:
                raise self._fail(f"leader {broker_id} has gone back behind the committed offset {self._latest[0]}")
            if log.high_watermark > self._latest[0]:
                self._latest = log.high_watermark, epoch

    def check_committed(self, who: str, batch: bytes) -> None:
        """Record a batch as committed. Raises InvariantError if another batch was committed at its offsets."""
        header = read_header(batch)
        if self.may_lose:
            return
        for offset in range(header.base_offset, header.next_offset):
            known = self._committed.setdefault(offset, batch)
            if known != batch and not (self.is_compacted and _place(known) == _place(batch)):
                what = "an acknowledged record is lost" if offset in self._acknowledged else "the replicas differ"
                raise self._fail(f"{what}: {who} has another one at offset {offset}, below the high watermark")

    def note_acknowledged(self, base_offset: int, batch: bytes) -> None:
        """Record a batch as acknowledged with acks=all. Raises InvariantError if it is not committed at that offset."""
        if not self.may_lose and self._committed.get(base_offset, b"")[HEADER_SIZE:] != batch[HEADER_SIZE:]:
            raise self._fail(f"a batch is acknowledged at offset {base_offset}, where it is not committed")
        self._acknowledged |= dict.fromkeys(range(base_offset, base_offset + read_header(batch).record_count), batch)

    def note_lost_records(self, replica: SimulatedPartition) -> None:
        """Record that a fault has truncated a replica's log, so that the lost offsets are checked again later."""
        self._checked_to[replica] = min(self._checked_to.get(replica, 0), replica.log.end_offset)

    def check_end(self, logs: Mapping[int, SimulatedLog], leader: int) -> None:
        """Check at the end of a run that all replicas have the same log.

        Unless `may_lose` is set, also check that no acknowledged record is lost.
        """
        start_offset = max(each.start_offset for each in logs.values())
        expected = list(logs[leader].batches(start_offset, logs[leader].end_offset))
        for broker_id, log in logs.items():
            if list(log.batches(start_offset, log.end_offset)) != expected:
                raise self._fail(f"the replicas differ: broker {broker_id} and leader {leader}, which are in sync")
        headers = [read_header(each) for each in expected]
        if (epochs := [each.leader_epoch for each in headers]) != sorted(epochs):
            raise self._fail(f"the leader epochs in the log go back: {epochs}")
        if not self.may_lose:
            if logs[leader].end_offset <= max(self._acknowledged, default=-1):
                raise self._fail("an acknowledged record is lost: the log ends before it")
            for batch in expected:
                self.check_committed(f"leader {leader}", batch)
        sent = Counter((each.producer_id, each.base_sequence) for each in headers if each.producer_id >= 0)
        if not (self.may_lose or self.may_repeat) and max(sent.values(), default=1) > 1:
            raise self._fail("a batch of an idempotent producer is stored twice")
