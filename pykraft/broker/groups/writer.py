"""Appends records to a partition of `__consumer_offsets`, and maps write failures to error codes for clients."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Final, NamedTuple

from pykraft.broker.coordinator.records import KeyAndValue
from pykraft.broker.coordinator.state_partition import StatePartition
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.errors import EncodeError, ErrorCode

_WRITE_ERRORS: Final = {
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_LEADER_OR_FOLLOWER: ErrorCode.NOT_COORDINATOR,
    ErrorCode.NETWORK_EXCEPTION: ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.MESSAGE_TOO_LARGE: ErrorCode.INVALID_COMMIT_OFFSET_SIZE,
}
"""Maps errors from writing `__consumer_offsets` to the errors that clients get."""
CLASSIC_GROUP_ERRORS: Final = {
    ErrorCode.REQUEST_TIMED_OUT: ErrorCode.REBALANCE_IN_PROGRESS,
    ErrorCode.INVALID_COMMIT_OFFSET_SIZE: ErrorCode.UNKNOWN_SERVER_ERROR,
}
"""Maps errors from writing a classic group's metadata to client errors, in addition to `_WRITE_ERRORS`."""
CONSUMER_GROUP_ERRORS: Final = _WRITE_ERRORS | {
    ErrorCode.REQUEST_TIMED_OUT: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.MESSAGE_TOO_LARGE: ErrorCode.UNKNOWN_SERVER_ERROR,
}


class Writer(NamedTuple):
    """Appends to a partition of `__consumer_offsets`, and waits up to `timeout_s` for replication.

    Failures raise ApiError with the code that the client should get. Kafka 4's coordinator appends even below
    min.insync.replicas, where the high watermark does not advance.
    """

    partition: StatePartition
    timeout_s: float
    is_new_coordinator: bool

    def append(
        self, records: Sequence[KeyAndValue], producer: tuple[int, int] | None = None, *, is_deletion: bool = False
    ) -> int:
        """Append records, in a transaction if there is a producer's id and epoch, and return the end offset."""
        with coordinator_errors():
            return self.partition.append(records, producer, needs_min_isr=not (self.is_new_coordinator or is_deletion))

    async def wait_replicated(self, end_offset: int) -> None:
        """Wait until the ISR has the records before `end_offset`."""
        with coordinator_errors(CONSUMER_GROUP_ERRORS if self.is_new_coordinator else _WRITE_ERRORS):
            await self.partition.wait_replicated(end_offset, self.timeout_s)

    async def wait_stored(self) -> None:
        """Wait until the partition's last write is replicated, if `is_new_coordinator` is set.

        Kafka 4's coordinator waits like this after every successful operation that may write.
        """
        if self.is_new_coordinator and (log := self.partition.log).high_watermark < log.end_offset:
            await self.wait_replicated(log.end_offset)


@contextmanager
def coordinator_errors(errors: Mapping[ErrorCode, ErrorCode] = _WRITE_ERRORS) -> Iterator[None]:
    """Turn the errors of a write to `__consumer_offsets` into those that clients get."""
    try:
        yield
    except ApiError as error:
        raise ApiError(errors.get(error.code, error.code), error.message) from error
    except EncodeError as error:
        raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, str(error)) from error
