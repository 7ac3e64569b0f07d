"""Splits a long operation into time slices, so that other operations need not wait for all of it.

The operation is a generator. Other operations may run wherever it yields, so the metadata may have changed when it
resumes. A small request takes one time slice. pykraft.server.scheduler decides when the next slice runs.
"""

from collections.abc import Callable, Generator, Iterable, Sequence
from functools import partial
from typing import Final, cast

import msgspec

from pykraft.core.controller.errors import RECORDS_PER_USER_OPERATION_MAX, ApiError, TooManyRecordsError
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.record_frame import ApiMessageAndVersion

type Records = list[ApiMessageAndVersion]
type Rejections = list[Rejection | None]
type Validator[EntryT] = Callable[[OperationContext], Callable[[EntryT], Records]]
type TimeSliced[T] = Generator[None, None, T]

TIME_SLICE_US: Final = 25_000
"""The budget of one time slice in microseconds. Work is charged by estimated cost, not by the clock."""
ENTRY_VALIDATION_US: Final = 10
"""The estimated microseconds to validate one entry of a request. The real cost is 5 to 20 µs."""
RECORD_WRITE_US: Final = 6
"""The estimated microseconds to encode and apply one record."""
ENTRY_RESPONSE_US: Final = 1
"""The estimated microseconds to build the response for one entry of a request."""


class Rejection(msgspec.Struct, frozen=True, gc=False):
    """The code and message of an ApiError, stored instead of the exception so that its traceback can be freed."""

    code: ErrorCode
    message: str


class TimeSlice:
    """Tracks the work and the records of a long operation until it next yields. `ctx` has the current metadata."""

    def __init__(self, ctx: OperationContext) -> None:
        self.ctx = ctx
        self._records: Records = []
        self._done_us = 0

    def is_over(self, next_us: int) -> bool:
        """Charge the next step's `next_us` microseconds, and return whether the operation must yield first."""
        self._done_us += next_us
        return self._done_us > TIME_SLICE_US

    def write(self, records: Records) -> None:
        """Queue records to be written when this time slice ends."""
        self._records += records
        self._done_us += len(records) * RECORD_WRITE_US

    def end(self) -> Records:
        """End the current time slice, and return its records."""
        records, self._records, self._done_us = self._records, [], 0
        return records


def in_time_slices[ResponseT](
    ctx: OperationContext, work: Callable[[TimeSlice], TimeSliced[ResponseT]], *, atomic: bool = True
) -> ControllerResult[ResponseT]:
    """Run the first time slice of the generator `work`, whose return value is the response.

    The result's `rest` runs the next slice. Each slice writes its own records, in one batch if `atomic` is true.
    """
    time_slice = TimeSlice(ctx)
    return _run_slice(ctx, time_slice, work(time_slice), atomic=atomic)


def _run_slice[ResponseT](
    ctx: OperationContext, time_slice: TimeSlice, work: TimeSliced[ResponseT], *, atomic: bool
) -> ControllerResult[ResponseT]:
    time_slice.ctx = ctx
    try:
        next(work)
    except StopIteration as end:
        return ControllerResult(end.value, time_slice.end(), atomic=atomic)
    rest = partial(_run_slice, time_slice=time_slice, work=work, atomic=atomic)
    return ControllerResult(cast("ResponseT", None), time_slice.end(), atomic=atomic, rest=rest)


def validated[EntryT](
    time_slice: TimeSlice,
    entries: Sequence[EntryT],
    validator: Validator[EntryT],
    *,
    admit: Callable[[OperationContext, EntryT, Records], None] | None = None,
    reads_partitions: bool = False,
) -> TimeSliced[tuple[Rejections, Records]]:
    """Validate request entries in time slices. Return each entry's rejection or None, and the records to write.

    `validator` is called for each slice. It returns a function that builds an entry's records or raises ApiError.
    Entries must not depend on each other. `admit` is called once at the end for each entry that has records, and may
    reject it too. The caller must write the records without yielding first.

    A rejection is final. Entries with records are validated again if the metadata changed since the first slice.
    Changes of leaders, ISRs and replicas count only with `reads_partitions`. Raises TooManyRecordsError.
    """
    refusals: Rejections = [None] * len(entries)
    accepted: dict[int, Records] = {}

    def validate_entries(numbers: Iterable[int]) -> None:
        records_of = validator(time_slice.ctx)
        count = sum(map(len, accepted.values()))
        for number in numbers:
            try:
                records = records_of(entries[number])
            except TooManyRecordsError:
                raise
            except ApiError as error:
                refusals[number] = Rejection(error.code, error.message)
                continue
            if records:
                accepted[number] = records
                count += len(records)
                if count > RECORDS_PER_USER_OPERATION_MAX:
                    raise TooManyRecordsError

    def changed_offset() -> int:
        return time_slice.ctx.image.offset if reads_partitions else time_slice.ctx.image.structure_offset

    validated_offset = changed_offset()
    at_once = TIME_SLICE_US // ENTRY_VALIDATION_US
    for first in range(0, len(entries), at_once):
        if first:
            yield
        validate_entries(range(first, min(first + at_once, len(entries))))
    if len(entries) > at_once:
        yield
    if changed_offset() != validated_offset:
        again = [*accepted]
        accepted.clear()
        validate_entries(again)
    if admit is not None:
        for number in [*accepted]:
            try:
                admit(time_slice.ctx, entries[number], accepted[number])
            except ApiError as error:
                refusals[number] = Rejection(error.code, error.message)
                del accepted[number]
    return refusals, [record for records in accepted.values() for record in records]
