"""The transactional ids of one partition of `__transaction_state`; no IO. Source: TransactionStateManager.scala.

To change an id's state, the caller computes the next state with a method of `Transaction`, appends the record that
`begin_write` returns, and calls `end_write` once that record is replicated. For a prepared transaction, the caller then
sends the markers, and writes the result of `Transaction.complete` in the same way.
"""

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from pykraft.broker.coordinator.records import KeyAndValue
from pykraft.broker.storage.record_batch import Marker, Record
from pykraft.broker.transactions.records import decode_record, encode_record
from pykraft.broker.transactions.transaction import TRANSITIONS, Event, PartitionName, Producer, State, Transaction
from pykraft.core.controller.errors import ApiError, default_error
from pykraft.protocol.errors import ErrorCode


class TransactionTable:
    """The state of each transactional id in one `__transaction_state` partition, and the writes in progress.

    `loading` has the ids whose last record was not yet replicated when the partition was loaded. Until `end_loading`,
    the coordinator must not send markers or otherwise act for these ids, since the next coordinator may lack the
    record.
    """

    def __init__(self, records: Iterable[Record], high_watermark: int) -> None:
        self.by_id: dict[str, Transaction] = {}
        self.loading: set[str] = set()
        self.overdue: set[str] = set()
        """The transactional ids whose log write is still pending after its request has timed out.

        In Kafka, a retry of such a request times out as well.
        """
        self._pending: dict[str, Transaction] = {}
        for offset, _, key, value in {each.key: each for each in records}.values():
            transactional_id, transaction = decode_record(key or b"", value)
            if transaction is not None:
                self.by_id[transactional_id] = transaction
            if offset >= high_watermark:
                self.loading.add(transactional_id)

    def end_loading(self) -> set[str]:
        """Unblock and return the transactional ids whose last record was unreplicated when the table was loaded."""
        loaded, self.loading = self.loading, set()
        return loaded

    def find(self, transactional_id: str) -> Transaction | None:
        """Return an id's state, or None if it is unknown. Raises ApiError while the id is loading or being written."""
        if transactional_id in self.loading:
            raise default_error(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
        if transactional_id in self.overdue:
            raise ApiError(
                ErrorCode.COORDINATOR_NOT_AVAILABLE, f"The last write of {transactional_id!r} has timed out."
            )
        if transactional_id in self._pending:
            raise ApiError(ErrorCode.CONCURRENT_TRANSACTIONS, f"{transactional_id!r} has a write in progress.")
        return self.by_id.get(transactional_id)

    def current(self, transactional_id: str) -> Transaction:
        """Return the state of a transactional id.

        Raises ApiError, such as INVALID_PRODUCER_ID_MAPPING for an unknown id.
        """
        if (transaction := self.find(transactional_id)) is None:
            raise default_error(ErrorCode.INVALID_PRODUCER_ID_MAPPING)
        return transaction

    def verified(self, transactional_id: str, producer: Producer) -> frozenset[PartitionName]:
        """Return the partitions to which a producer may write. Raises ApiError.

        This also works while a write that adds more partitions to the ongoing transaction is pending.
        """
        pending, known = self._pending.get(transactional_id), self.by_id.get(transactional_id)
        is_adding = pending is not None and known is not None and pending.state is known.state is State.Ongoing
        return (known if known and is_adding else self.current(transactional_id)).verified(producer)

    def is_at_rest(self, transactional_id: str) -> bool:
        """Return whether the id's last record is replicated."""
        return transactional_id not in self._pending and transactional_id not in self.loading

    def expired(self, before_ms: int) -> list[str]:
        """Return the transactional ids that are unchanged since `before_ms`, with no transaction or write pending."""
        return [
            name
            for name, each in self.by_id.items()
            if each.update_ms <= before_ms and Event.EXPIRE in TRANSITIONS[each.state] and self.is_at_rest(name)
        ]

    # -- writing -------------------------------------------------------------------------------------------------

    def begin_write(self, transactional_id: str, transaction: Transaction, feature_level: int) -> KeyAndValue:
        """Mark an id's next state as pending, and return its record. Other events are rejected until `end_write`."""
        known = self.find(transactional_id)
        record = encode_record(transactional_id, transaction, feature_level)
        self._pending[transactional_id] = transaction
        if known is not None:
            self.by_id[transactional_id] = known.while_writing(transaction)
        return record

    def end_write(self, transactional_id: str, *, is_replicated: bool) -> None:
        """Finish a pending write: adopt the new state if it was replicated, and otherwise keep the old one."""
        self.overdue.discard(transactional_id)
        transaction = self._pending.pop(transactional_id)
        if is_replicated and transaction.state is State.Dead:
            del self.by_id[transactional_id]
        elif is_replicated:
            self.by_id[transactional_id] = transaction

    # -- markers -------------------------------------------------------------------------------------------------

    def marker(self, transactional_id: str, coordinator_epoch: int) -> Marker:
        """Return the marker that the partitions of a prepared transaction need."""
        transaction = self.by_id[transactional_id]
        return Marker(
            transaction.producer_id, transaction.epoch, transaction.state is State.PrepareCommit, coordinator_epoch
        )

    def on_markers_written(self, transactional_id: str, partitions: Collection[PartitionName]) -> None:
        """Remove `partitions` from a prepared transaction, because they no longer need its marker."""
        transaction = self.by_id[transactional_id]
        self.by_id[transactional_id] = replace(transaction, partitions=transaction.partitions.difference(partitions))
