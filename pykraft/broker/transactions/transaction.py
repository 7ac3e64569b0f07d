"""The state of one transactional id, and the state that each event leads to; no IO.

Sources: TransactionMetadata.scala, TransactionCoordinator.scala, KIP-98, KIP-360, KIP-890.
"""

from collections.abc import Callable, Iterable, Mapping
from enum import Enum, IntEnum, auto
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from pykraft.broker.storage.producer_state import EPOCH_MAX
from pykraft.core.controller.errors import ApiError, default_error
from pykraft.protocol.errors import ErrorCode

type PartitionName = tuple[str, int]
type NextProducerId = Callable[[], int]
"""Returns an unused producer id. Raises ApiError."""

VERSION_2: Final = 2
"""The version of the protocol in which each end of a transaction bumps the epoch (KIP-890)."""
_LAST_EPOCH: Final = EPOCH_MAX - 1
"""The highest epoch that a producer gets. The one above it is reserved for fencing the producer."""


class Producer(NamedTuple):
    """A producer id and its epoch."""

    id: int
    epoch: int


class State(IntEnum):
    """The states of a transaction, with Kafka's names and numeric ids."""

    Empty = 0
    Ongoing = 1
    PrepareCommit = 2
    PrepareAbort = 3
    CompleteCommit = 4
    CompleteAbort = 5
    Dead = 6
    PrepareEpochFence = 7
    """A state that pykraft never enters: fencing a producer leads directly to PrepareAbort."""


class Event(Enum):
    """The events of the transaction state machine.

    ABORT_UNKNOWN exists only in transaction version 2, where a client may abort without having added partitions.
    """

    INIT = auto()
    ADD = auto()
    COMMIT = auto()
    ABORT = auto()
    ABORT_UNKNOWN = auto()
    RETRY_COMMIT = auto()
    RETRY_ABORT = auto()
    TIME_OUT = auto()
    MARKERS_WRITTEN = auto()
    EXPIRE = auto()


_S, _E = State, Event
_AT_REST: Final = {_E.INIT: _S.Empty, _E.ADD: _S.Ongoing, _E.ABORT_UNKNOWN: _S.PrepareAbort, _E.EXPIRE: _S.Dead}
TRANSITIONS: Final[Mapping[State, Mapping[Event, State]]] = {
    _S.Empty: _AT_REST,
    _S.Ongoing: {
        _E.ADD: _S.Ongoing,
        _E.COMMIT: _S.PrepareCommit,
        **dict.fromkeys((_E.ABORT, _E.ABORT_UNKNOWN, _E.INIT, _E.TIME_OUT), _S.PrepareAbort),
    },
    _S.PrepareCommit: {_E.MARKERS_WRITTEN: _S.CompleteCommit},
    _S.PrepareAbort: {_E.MARKERS_WRITTEN: _S.CompleteAbort},
    _S.CompleteCommit: {**_AT_REST, _E.RETRY_COMMIT: _S.CompleteCommit},
    _S.CompleteAbort: {**_AT_REST, _E.RETRY_ABORT: _S.CompleteAbort},
}
"""Maps each transaction state to its allowed events, and each event to the next state.

An unlisted event fails with CONCURRENT_TRANSACTIONS in PrepareCommit and PrepareAbort, and otherwise with
INVALID_TXN_STATE.
"""


class Transaction(msgspec.Struct, frozen=True):
    """The immutable state of a transactional id: its producer and its latest transaction.

    Each event method returns the next state or raises ApiError. `last_epoch` and `previous_producer_id` distinguish a
    retry from a fenced producer. `next_producer_id` replaces the producer id when the prepared transaction completes.
    `version` is the transaction protocol version of the latest request.
    """

    producer_id: int
    epoch: int = -1
    timeout_ms: int = 0
    state: State = State.Empty
    partitions: frozenset[PartitionName] = frozenset()
    start_ms: int = -1
    update_ms: int = -1
    last_epoch: int = -1
    previous_producer_id: int = -1
    next_producer_id: int = -1
    version: int = 0
    is_fenced: bool = False
    """Whether the epoch was bumped to fence the producer, but that is not written yet. This flag is not persisted."""

    @property
    def is_prepared(self) -> bool:
        """Whether the outcome is decided, and the markers are still to be written."""
        return Event.MARKERS_WRITTEN in TRANSITIONS[self.state]

    @property
    def is_exhausted(self) -> bool:
        """Whether the next epoch needs a new producer id."""
        return self.epoch >= _LAST_EPOCH

    @property
    def next_producer(self) -> Producer:
        """The producer id and epoch that the client must use for its next transaction."""
        has_new_id = self.next_producer_id >= 0
        return Producer(self.next_producer_id, 0) if has_new_id else Producer(self.producer_id, self.epoch)

    def _next_state(self, event: Event) -> State:
        if event not in TRANSITIONS[self.state]:
            raise ApiError(ErrorCode.INVALID_TXN_STATE, f"The state {self.state.name} does not take {event.name}.")
        return TRANSITIONS[self.state][event]

    def _after(self, event: Event, now_ms: int, **changes: Any) -> Transaction:
        return replace(self, state=self._next_state(event), update_ms=now_ms, **changes)

    def _check_not_prepared(self) -> None:
        """Raise ApiError CONCURRENT_TRANSACTIONS while the transaction's markers are being written.

        Call this before validating the request's producer id and epoch, since the client may already be using the next
        ones.
        """
        if self.is_prepared:
            raise ApiError(ErrorCode.CONCURRENT_TRANSACTIONS, "The markers of the last transaction are being written.")

    def _check_producer(self, producer: Producer) -> None:
        if producer.id != self.producer_id:
            raise default_error(ErrorCode.INVALID_PRODUCER_ID_MAPPING)
        if producer.epoch != self.epoch:
            raise default_error(ErrorCode.PRODUCER_FENCED)

    def init(
        self, expected: Producer | None, timeout_ms: int, version: int, now_ms: int, next_id: NextProducerId
    ) -> Transaction:
        """Handle InitProducerId: return the state with the producer's next epoch.

        If a transaction is ongoing, return the state PrepareAbort instead, and the producer has to retry. `expected` is
        the id and epoch sent by a producer that is recovering from an error, or None.
        """
        self._check_not_prepared()
        if expected is not None and self.epoch >= 0:
            was_replaced = expected.id == self.previous_producer_id and expected.epoch >= _LAST_EPOCH
            if expected.id != self.producer_id and not was_replaced:
                raise default_error(ErrorCode.PRODUCER_FENCED)
        if self._next_state(Event.INIT) is State.PrepareAbort:
            return self._fence(Event.INIT, version, now_ms, next_id)
        fresh = self._after(Event.INIT, now_ms, timeout_ms=timeout_ms, start_ms=-1)
        if expected is not None and self.epoch not in (-1, expected.epoch):
            if expected.epoch != self.last_epoch:
                raise default_error(ErrorCode.PRODUCER_FENCED)
            return fresh
        fresh = replace(fresh, last_epoch=-1 if expected is None else self.epoch)
        if self.is_exhausted:
            return replace(fresh, producer_id=next_id(), epoch=0, previous_producer_id=self.producer_id)
        return replace(fresh, epoch=self.epoch + 1)

    def add(self, producer: Producer, partitions: Iterable[PartitionName], version: int, now_ms: int) -> Transaction:
        """Return the state with `partitions` added, beginning a transaction if needed; `self` if nothing changes."""
        self._check_not_prepared()
        self._check_producer(producer)
        is_ongoing, joined = self.state is State.Ongoing, self.partitions.union(partitions)
        if is_ongoing and len(joined) == len(self.partitions):
            return self
        start_ms = self.start_ms if is_ongoing else now_ms
        return self._after(Event.ADD, now_ms, partitions=joined, start_ms=start_ms, version=version)

    def verified(self, producer: Producer) -> frozenset[PartitionName]:
        """Return the partitions to which the producer may write now."""
        self._check_producer(producer)
        self._check_not_prepared()
        return self.partitions

    def end(
        self, producer: Producer, version: int, now_ms: int, next_id: NextProducerId, *, commits: bool
    ) -> Transaction:
        """Handle EndTxn: return the state PrepareCommit or PrepareAbort, or `self` if the request is a retry."""
        self._check_not_prepared()
        if version < VERSION_2:
            self._check_producer(producer)
            is_retry = self.state is not State.Ongoing
        else:
            is_retry = self._is_retry(producer)
        if is_retry:
            self._next_state(Event.RETRY_COMMIT if commits else Event.RETRY_ABORT)
            return self
        event = Event.COMMIT if commits else Event.ABORT if version < VERSION_2 else Event.ABORT_UNKNOWN
        return self._prepare(event, version, now_ms, next_id)

    def _is_retry(self, producer: Producer) -> bool:
        """Return whether an EndTxn in transaction version 2 is a retry, which carries the epoch before the bump.

        Raises ApiError for a wrong producer id or epoch.
        """
        if producer == (self.previous_producer_id, _LAST_EPOCH) and self.epoch == 0:
            is_retry = True
        elif producer.id != self.producer_id:
            raise default_error(ErrorCode.INVALID_PRODUCER_ID_MAPPING)
        else:
            is_retry = producer.epoch == self.epoch - 1
        has_ended = self.state not in (State.Empty, State.Ongoing)
        if not (has_ended if is_retry else producer.epoch == self.epoch):
            raise default_error(ErrorCode.PRODUCER_FENCED)
        return is_retry

    def time_out(self, version: int, now_ms: int, next_id: NextProducerId) -> Transaction:
        """Abort an ongoing transaction, and fence its producer."""
        return self._fence(Event.TIME_OUT, version, now_ms, next_id)

    def _fence(self, event: Event, version: int, now_ms: int, next_id: NextProducerId) -> Transaction:
        prepared = self._prepare(event, version, now_ms, next_id)
        epoch = self.epoch if self.is_fenced else min(self.epoch + 1, EPOCH_MAX)
        return replace(prepared, epoch=epoch, last_epoch=-1) if version < VERSION_2 else prepared

    def while_writing(self, following: Transaction) -> Transaction:
        """Return the state that holds while the next state, `following`, is written, and after that write has failed.

        This is normally the current state. As in Kafka before transaction version 2, an epoch bump that fences the
        producer takes effect at once.
        """
        is_fence = following.state is State.PrepareAbort and following.version < VERSION_2
        return (
            replace(self, epoch=following.epoch, is_fenced=True) if is_fence and following.epoch > self.epoch else self
        )

    def _prepare(self, event: Event, version: int, now_ms: int, next_id: NextProducerId) -> Transaction:
        start_ms = self.start_ms if self.state is State.Ongoing else now_ms
        prepared = self._after(
            event, now_ms, start_ms=start_ms, is_fenced=False, version=version if version >= VERSION_2 else 0
        )
        if version < VERSION_2:
            return prepared
        epoch, new_id = min(self.epoch + 1, EPOCH_MAX), next_id() if self.is_exhausted else -1
        return replace(prepared, epoch=epoch, last_epoch=self.epoch, next_producer_id=new_id)

    def complete(self, now_ms: int) -> Transaction:
        """End a prepared transaction whose markers are written."""
        (producer_id, epoch), has_new_id = self.next_producer, self.next_producer_id >= 0
        previous_id = self.producer_id if has_new_id else self.previous_producer_id
        return self._after(
            Event.MARKERS_WRITTEN,
            now_ms,
            partitions=frozenset(),
            producer_id=producer_id,
            epoch=epoch,
            previous_producer_id=previous_id,
            next_producer_id=-1,
        )

    def expire(self) -> Transaction:
        """Return the Dead state for an expired transactional id that has no transaction in progress."""
        return self._after(Event.EXPIRE, self.update_ms)
