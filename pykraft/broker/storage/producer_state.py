"""Tracks the idempotent and transactional producers of a log, and validates their next batches; no IO.

Sources: ProducerStateEntry.java, ProducerAppendInfo.java, VerificationStateEntry.java.
"""

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from pykraft.broker.storage.record_batch import Marker, read_marker
from pykraft.broker.storage.transaction_index import TransactionIndex
from pykraft.core.controller.errors import ApiError
from pykraft.core.log.batch import CONTROL_ATTRIBUTE, TRANSACTIONAL_ATTRIBUTE, BatchHeader, read_header
from pykraft.protocol.errors import ErrorCode

BATCHES_KEPT: Final = 5
"""The number of batches remembered per producer to detect duplicates; that many requests may be in flight."""
PRODUCERS_KEPT_MAX: Final = 100_000
"""The most producers tracked per log. Beyond that, the longest idle one is dropped as if it had expired."""
EPOCH_MAX: Final = 2**15 - 1
_SEQUENCES: Final = 2**31


def last_sequence(batch: BatchHeader) -> int:
    """Return the sequence number of a batch's last record."""
    return (batch.base_sequence + batch.last_offset_delta) % _SEQUENCES


@dataclass(slots=True)
class ProducerState:
    """A producer's state in a log: its latest data `batches` in this `epoch`, and its `last` batch or marker."""

    epoch: int
    last: BatchHeader
    batches: deque[BatchHeader] = field(default_factory=lambda: deque(maxlen=BATCHES_KEPT))
    coordinator_epoch: int = -1

    @property
    def last_sequence(self) -> int:
        """The sequence number of the last record in this epoch, -1 for none."""
        return last_sequence(self.batches[-1]) if self.batches else -1


@dataclass(slots=True, eq=False)
class Verification:
    """A pending verification of a transaction with its coordinator (KIP-890).

    The producer's next marker normally invalidates it. `sequence` is the lowest sequence number among the batches that
    have awaited verification in `epoch`. Later batches must not be appended first. `bumps_epoch` is true in transaction
    version 2. With `begins_at_0`, a new producer must start at sequence 0, as some Kafka releases require in
    transaction version 2.
    """

    epoch: int
    sequence: int
    bumps_epoch: bool
    begins_at_0: bool


class ProducerStates:
    """Detects duplicates, gaps and fenced writers. Followers keep the same state, so a new leader detects them too."""

    def __init__(self) -> None:
        self.by_id: dict[int, ProducerState] = {}
        """The producers by id, ordered from the least to the most recently active."""
        self.transactions = TransactionIndex()
        self._verifications: dict[int, Verification] = {}

    # -- what the leader accepts ---------------------------------------------------------------------------------

    def check(self, batch: BatchHeader, partition: str) -> BatchHeader | None:
        """Validate a client's batch. Return the stored header if it is a duplicate, else None. Raises ApiError."""
        if batch.producer_id < 0:
            return None
        known, sequence = self.by_id.get(batch.producer_id), batch.base_sequence
        expected = sequence  # As in Kafka, an unknown producer may begin with any sequence number.
        if known is not None:
            self.check_epoch(batch.producer_id, batch.producer_epoch, partition)
            expected = 0
            if batch.producer_epoch == known.epoch:
                for each in known.batches:
                    if each.base_sequence == sequence and each.last_offset_delta == batch.last_offset_delta:
                        return each
                expected = (known.last_sequence + 1) % _SEQUENCES
            if known.epoch == -1:  # Kafka checks no sequence numbers after a batch without an epoch.
                expected = sequence
        if (waiting := self._verifications.get(batch.producer_id)) is not None:
            is_first = waiting.begins_at_0 and not (known and known.batches)
            expected = 0 if is_first else waiting.sequence if sequence > waiting.sequence else expected
        if sequence != expected:
            raise ApiError(
                ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
                f"Out of order sequence number for producer {batch.producer_id} in partition {partition}:"
                f" {sequence} (incoming seq. number), {expected} (expected seq. number)",
            )
        if batch.producer_id in self.transactions.open and not batch.attributes & TRANSACTIONAL_ATTRIBUTE:
            raise ApiError(
                ErrorCode.INVALID_TXN_STATE,
                f"Expected transactional write from producer {batch.producer_id} in partition {partition}",
            )
        return None

    def check_epoch(self, producer_id: int, epoch: int, partition: str) -> None:
        """Raise ApiError INVALID_PRODUCER_EPOCH if the log has a later epoch of the producer."""
        if (known := self.by_id.get(producer_id)) is not None and epoch < known.epoch:
            raise ApiError(
                ErrorCode.INVALID_PRODUCER_EPOCH,
                f"Epoch of producer {producer_id} in {partition} is {epoch}, which is smaller than the last seen epoch"
                f" {known.epoch}",
            )

    def check_marker(self, marker: Marker, partition: str, *, bumps_epoch: bool) -> None:
        """Raise ApiError if a marker has a stale producer epoch or coordinator epoch.

        With `bumps_epoch`, the marker's epoch must be higher than that of the open transaction.
        """
        producer_id, epoch, _, coordinator_epoch = marker
        self.check_epoch(producer_id, epoch, partition)
        if (known := self.by_id.get(producer_id)) is None:
            return
        if bumps_epoch and epoch < EPOCH_MAX and self.is_in_transaction(producer_id, epoch):
            raise ApiError(
                ErrorCode.INVALID_PRODUCER_EPOCH,
                f"The marker of producer {producer_id} in {partition} is from before the transaction of epoch {epoch}.",
            )
        if coordinator_epoch < known.coordinator_epoch:
            raise ApiError(
                ErrorCode.TRANSACTION_COORDINATOR_FENCED,
                f"Invalid coordinator epoch for producerId {producer_id} in partition {partition}:"
                f" {coordinator_epoch} (zombie), {known.coordinator_epoch} (current)",
            )

    def is_in_transaction(self, producer_id: int, epoch: int | None = None) -> bool:
        """Return whether the producer has an open transaction, in `epoch` if that is given."""
        known = self.by_id.get(producer_id)
        return producer_id in self.transactions.open and (epoch is None or (known is not None and known.epoch == epoch))

    def begin_verification(
        self, producer_id: int, epoch: int, sequence: int, *, bumps_epoch: bool, begins_at_0: bool = False
    ) -> Verification:
        """Record that a transaction's first batch awaits verification by the coordinator, and return that state."""
        waiting = self._verifications.setdefault(producer_id, Verification(epoch, sequence, bumps_epoch, begins_at_0))
        if epoch > waiting.epoch or (epoch == waiting.epoch and sequence < waiting.sequence):
            waiting.epoch, waiting.sequence = epoch, sequence
        if len(self._verifications) > PRODUCERS_KEPT_MAX:
            del self._verifications[next(iter(self._verifications))]
        return waiting

    def is_current(self, producer_id: int, verification: Verification) -> bool:
        """Return whether `verification` is still the producer's pending transaction verification.

        Appending the producer's next marker or transactional batch normally clears the pending verification.
        """
        return self._verifications.get(producer_id) is verification

    # -- following the log ---------------------------------------------------------------------------------------

    def add(self, header: BatchHeader, batch: bytes) -> None:
        """Remember a batch that was appended."""
        if (producer_id := header.producer_id) < 0:
            return
        marker = self._remember(header, batch)
        if marker is not None:
            self.transactions.end(producer_id, header.base_offset, is_aborted=not marker.is_commit)
            waiting = self._verifications.get(producer_id)
            if waiting is not None and not (waiting.bumps_epoch and waiting.epoch == marker.producer_epoch):
                del self._verifications[producer_id]  # Otherwise it is for the transaction after this marker.
        elif header.attributes & (TRANSACTIONAL_ATTRIBUTE | CONTROL_ATTRIBUTE) == TRANSACTIONAL_ATTRIBUTE:
            self.transactions.open.setdefault(producer_id, header.base_offset)
            self._verifications.pop(producer_id, None)

    def _remember(self, header: BatchHeader, batch: bytes) -> Marker | None:
        known = self.by_id.pop(header.producer_id, None) or ProducerState(header.producer_epoch, header)
        if known.epoch != header.producer_epoch:
            known.batches.clear()
        known.epoch, known.last, self.by_id[header.producer_id] = header.producer_epoch, header, known
        if len(self.by_id) > PRODUCERS_KEPT_MAX:
            del self.by_id[next(iter(self.by_id))]
        if not header.attributes & CONTROL_ATTRIBUTE:
            known.batches.append(header)
            return None
        if (marker := read_marker(batch)) is not None:
            known.coordinator_epoch = marker.coordinator_epoch
        return marker

    def truncate(self, end_offset: int, remaining: Iterable[bytes]) -> None:
        """Rebuild the state of the producers that lost batches when the log was truncated to `end_offset`.

        The state comes from the log's `remaining` batches, and from cached headers of batches before `end_offset`,
        which log cleaning may have removed from the log.
        """
        self.transactions.truncate(end_offset)
        self._verifications.clear()
        affected = {producer_id for producer_id, each in self.by_id.items() if each.last.next_offset > end_offset}
        remembered = [each for producer_id in affected for each in self.by_id.pop(producer_id).batches]
        batches = {each.base_offset: (each, b"") for each in remembered if each.next_offset <= end_offset}
        if affected:
            for batch in remaining:
                if (header := read_header(batch)).producer_id in affected:
                    batches[header.base_offset] = header, batch
        for offset in sorted(batches):
            self._remember(*batches[offset])

    def expire(self, before_ms: int) -> None:
        """Forget the producers without an open transaction whose last timestamp is at most `before_ms`."""
        for producer_id, each in list(self.by_id.items()):
            if each.last.max_timestamp_ms <= before_ms and producer_id not in self.transactions.open:
                del self.by_id[producer_id]
                self._verifications.pop(producer_id, None)
