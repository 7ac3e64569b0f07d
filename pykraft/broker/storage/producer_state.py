"""The latest batches of each idempotent producer in a log; no IO.

Sources: ProducerStateEntry.java, ProducerAppendInfo.java.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import Final

from pykraft.controller.errors import ApiError
from pykraft.log.batch import BatchHeader
from pykraft.protocol.errors import ErrorCode

BATCHES_KEPT: Final = 5
"""For each producer: that many requests may be in flight."""
PRODUCERS_KEPT_MAX: Final = 100_000
"""For each log; the producer that has been idle longest is forgotten, as after producer.id.expiration.ms."""
_SEQUENCES: Final = 2**31


def last_sequence(batch: BatchHeader) -> int:
    """Return the sequence number of a batch's last record."""
    return (batch.base_sequence + batch.last_offset_delta) % _SEQUENCES


class ProducerStates:
    """Detects duplicates and gaps. Followers keep the same state, so a retry at a new leader is detected too."""

    def __init__(self) -> None:
        self._batches: dict[int, deque[BatchHeader]] = {}

    @property
    def latest(self) -> list[BatchHeader]:
        """The last batch of each producer."""
        return [batches[-1] for batches in self._batches.values()]

    def check(self, batch: BatchHeader, partition: str) -> BatchHeader | None:
        """Return the stored batch that `batch` repeats, or None if it is the next one. Raises ApiError."""
        known = self._batches.get(batch.producer_id)
        if known is None:
            return None  # As in Kafka, an unknown producer may begin with any sequence number.
        last = known[-1]
        if batch.producer_epoch < last.producer_epoch:
            raise ApiError(
                ErrorCode.INVALID_PRODUCER_EPOCH,
                f"Epoch of producer {batch.producer_id} in {partition} is {batch.producer_epoch}, which is smaller than"
                f" the last seen epoch {last.producer_epoch}",
            )
        expected = 0
        if batch.producer_epoch == last.producer_epoch:
            for each in known:
                if (each.base_sequence, each.record_count) == (batch.base_sequence, batch.record_count):
                    return each
            expected = (last_sequence(last) + 1) % _SEQUENCES
        if batch.base_sequence != expected:
            raise ApiError(
                ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
                f"Out of order sequence number for producer {batch.producer_id} in partition {partition}:"
                f" {batch.base_sequence} (incoming seq. number), {expected} (expected seq. number)",
            )
        return None

    def add(self, batch: BatchHeader) -> None:
        """Remember a batch that was appended."""
        if batch.producer_id < 0:
            return
        known = self._batches.pop(batch.producer_id, None)
        if known is None or known[-1].producer_epoch != batch.producer_epoch:
            known = deque(maxlen=BATCHES_KEPT)
        known.append(batch)
        self._batches[batch.producer_id] = known
        if len(self._batches) > PRODUCERS_KEPT_MAX:
            del self._batches[next(iter(self._batches))]

    def truncate(self, end_offset: int, remaining: Iterable[BatchHeader]) -> None:
        """Rebuild the state of the producers that have lost batches from the `remaining` batches of the log."""
        affected = {each.producer_id for each in self.latest if each.next_offset > end_offset}
        for producer_id in affected:
            del self._batches[producer_id]
        for batch in remaining if affected else ():
            if batch.producer_id in affected:
                self.add(batch)
