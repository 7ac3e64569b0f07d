"""The invariants of transactions, as seen by producers and by read_committed consumers."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from pykraft.broker.storage.record_batch import Record
from pykraft.simulator.invariants import InvariantError
from pykraft.simulator.replication.invariants import PartitionInvariants


@dataclass(slots=True, eq=False)
class Attempt:
    """A producer's transaction. Each record in it has the transaction's `number` as its value."""

    number: int
    acknowledged: list[tuple[int, int, bytes]] = field(default_factory=list)
    """The partition, offset and key of each acknowledged record."""
    may_commit: bool = False
    """Whether the producer has sent its commit, which it does only when all records are acknowledged."""
    is_committed: bool = False
    """Whether the commit was acknowledged, or a read_committed consumer has received one of the records."""


class TransactionInvariants:
    """Checks that transactions are atomic.

    The checks stop once an unclean election or a lost disk may have lost records.
    """

    def __init__(self, partitions: Mapping[int, PartitionInvariants]) -> None:
        self.attempts: list[Attempt] = []
        self._partitions = partitions

    @property
    def may_lose(self) -> bool:
        """Whether any partition may have lost committed records."""
        return any(each.may_lose for each in self._partitions.values())

    def begin(self) -> Attempt:
        """Return a new transaction."""
        self.attempts.append(Attempt(len(self.attempts)))
        return self.attempts[-1]

    def check_read(self, who: str, record: Record) -> None:
        """Check that a record read with read_committed belongs to a transaction that its producer tried to commit."""
        attempt = self.attempts[int(record.value or b"")]
        if not (attempt.may_commit or self.may_lose):
            raise InvariantError(
                f"an aborted record is read: {who} gets offset {record.offset} of transaction {attempt.number},"
                " which its producer has not committed"
            )
        attempt.is_committed = True

    def check_whole(self, who: str, index: int, start_offset: int, records: Sequence[Record]) -> None:
        """Check that a full read of an idle partition has each key's latest committed record, and no duplicates."""
        if self.may_lose:
            return
        may_repeat, found = self._partitions[index].may_repeat, {each.offset: each for each in records}
        written = sorted(
            (offset, key, attempt.number)
            for attempt in self.attempts
            for partition, offset, key in attempt.acknowledged
            if attempt.is_committed and partition == index and offset >= start_offset
        )
        repeated = {each.key for each in records} if may_repeat else set()
        for key, (offset, number) in {key: (offset, number) for offset, key, number in written}.items():
            record = found.get(offset)
            if (record is None or (record.key, record.value) != (key, b"%d" % number)) and key not in repeated:
                raise InvariantError(f"a transaction is not whole: {who} lacks offset {offset} of transaction {number}")
        copies = Counter((each.key, each.value) for each in records)
        copies.subtract((key, b"%d" % number) for _, key, number in written)
        if not may_repeat and max(copies.values(), default=0) > 0:
            raise InvariantError(f"a record is stored twice: {who} gets {copies.most_common(1)[0][0]}")
