"""Tracks the open transactions of producers, and the consumer offsets that they would commit; no IO."""

import math
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field
from typing import Final

from pykraft.chaos.evidence import Evidence
from pykraft.core.image.model import TopicPartition
from pykraft.protocol.errors import ErrorCode

_ADVICE: Final = (
    "commit or abort after every error and before closing a producer, and give its successor the same transactional.id"
)
_OFFSETS_NEVER_SENT: Final = (
    "the client added a group to the transaction, and never got its offsets there; with librdkafka this is a known bug"
    " after the group's coordinator has left (confluentinc/librdkafka#5511): try another release of the client"
)
_RETRIED_BY_CLIENTS: Final = frozenset(
    {
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.CONCURRENT_TRANSACTIONS,
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    }
)
"""The errors after which a client sends TxnOffsetCommit again, without telling the application."""


@dataclass(slots=True)
class _Open:
    """An open transaction that has written records or offsets.

    `first` is the topic, partition and offset of its first record. `was_told_to_end` means that it may have ended
    unobserved: an EndTxn got no final response, or the application was paused.
    """

    client: str
    began_s: float
    used_s: float
    first: tuple[str, TopicPartition, int] | None = None
    offsets: dict[tuple[str, str, TopicPartition], int] = field(default_factory=dict)
    """The offsets that the transaction would commit, by group, topic and partition."""
    was_told_to_end: bool = False


class Transactions:
    """Tracks producers' open transactions by transactional id, from the observed requests and responses."""

    def __init__(self) -> None:
        self._open: dict[str, _Open] = {}
        self._ended_s: dict[str, float] = {}
        self._awaiting_offsets: set[str] = set()
        """The transactional ids that have added a group to their transaction with AddOffsetsToTxn.

        `_open` cannot hold this, because that request usually ends before the transaction's first write.
        """
        self._orphans: list[tuple[str, TopicPartition, int]] = []
        self.were_used = False

    def on_restart(self, surviving_ids: Collection[str]) -> None:
        """Stop expecting EndTxn for the open transactions of an application instance that was stopped."""
        for transactional_id in self._open.keys() - surviving_ids:
            if (first := self._open.pop(transactional_id).first) is not None:
                self._orphans.append(first)
        self._awaiting_offsets.intersection_update(surviving_ids)

    def on_pause(self) -> None:
        """Mark open transactions as possibly ended: the coordinator may abort them while the application is paused."""
        for transaction in self._open.values():
            transaction.was_told_to_end = True

    def has_orphans(self, stable_offset: Callable[[TopicPartition], int]) -> bool:
        """Return whether a transaction left open by a stopped instance still blocks the last stable offset."""
        return any(stable_offset(key) <= offset for _, key, offset in self._orphans)

    def _use(self, transactional_id: str, client: str, arrived_s: float) -> _Open | None:
        """Get or create the open transaction to which a successful write belongs.

        Returns None if the transaction has ended since the write arrived.
        """
        if arrived_s < self._ended_s.get(transactional_id, -math.inf):
            return None
        transaction = self._open.setdefault(transactional_id, _Open(client, arrived_s, arrived_s))
        transaction.used_s, self.were_used = arrived_s, True
        return transaction

    def on_records(
        self, transactional_id: str, client: str, arrived_s: float, topic: str, key: TopicPartition, offset: int
    ) -> None:
        """Add an acknowledged Produce batch to its producer's transaction, unless that has ended since it arrived."""
        if (found := self._use(transactional_id, client, arrived_s)) is not None:
            found.first = found.first or (topic, key, offset)

    def on_offset(
        self, transactional_id: str, client: str, arrived_s: float, place: tuple[str, str, TopicPartition], offset: int
    ) -> None:
        """Add an offset from a successful TxnOffsetCommit to the producer's open transaction."""
        if (found := self._use(transactional_id, client, arrived_s)) is not None:
            found.offsets[place] = offset

    def on_group(self, transactional_id: str) -> None:
        """Note a successful AddOffsetsToTxn."""
        self._awaiting_offsets.add(transactional_id)

    def on_offsets_errors(self, transactional_id: str, codes: Collection[int]) -> None:
        """Note the error codes of a TxnOffsetCommit. Unless the client retries, the application must act next."""
        has_succeeded = bool(codes) and not any(codes)
        if has_succeeded or any(code and code not in _RETRIED_BY_CLIENTS for code in codes):
            self._awaiting_offsets.discard(transactional_id)

    def on_end_failed(self, transactional_id: str) -> None:
        """Note an EndTxn that may or may not have taken effect."""
        if (found := self._open.get(transactional_id)) is not None:
            found.was_told_to_end = True

    def on_end(self, transactional_id: str, now_s: float) -> dict[tuple[str, str, TopicPartition], int]:
        """Note a successful EndTxn or InitProducerId, and return the offsets of the transaction that it has ended."""
        self._ended_s[transactional_id] = now_s
        self._awaiting_offsets.discard(transactional_id)
        found = self._open.pop(transactional_id, None)
        return {} if found is None else found.offsets

    def left_open(self, since_s: float, stable_offset: Callable[[TopicPartition], int]) -> Iterator[Evidence]:
        """Yield evidence of transactions that began before `since_s` and that their producers have left open.

        This includes transactions that the coordinator has aborted after a timeout. A transaction that may have ended
        unobserved, after a failed EndTxn or an application pause, counts only if it still blocks read_committed
        consumers.
        """
        for transactional_id, transaction in self._open.items():
            is_blocking = transaction.first is not None and stable_offset(transaction.first[1]) <= transaction.first[2]
            if transaction.began_s >= since_s or (transaction.was_told_to_end and not is_blocking):
                continue
            what = f"transaction {transactional_id!r} was left open".replace("{", "{{").replace("}", "}}")
            has_group = transactional_id in self._awaiting_offsets
            is_hung = has_group and not (transaction.offsets or transaction.was_told_to_end)
            advice = _OFFSETS_NEVER_SENT if is_hung else _ADVICE
            evidence = Evidence(
                "left_open", what, advice, transaction.used_s, transaction.used_s + 1, transaction.client, api="EndTxn"
            )
            if transaction.first is None:
                what += ", and its group cannot fetch stable offsets until it times out"
            else:
                topic, key, offset = transaction.first
                what += f", and read_committed consumers of {{partition}} wait at offset {offset} until it times out"
                evidence = evidence._replace(topic=topic, partition=key.partition)
            yield evidence._replace(what=what)
