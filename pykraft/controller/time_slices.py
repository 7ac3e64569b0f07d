"""Splits a long operation into time slices ("parts"), so that other operations need not wait for all of it.

The operation is a generator: it yields where others may run, and continues with the metadata as they are afterwards. A
small request takes one time slice. pykraft.server.scheduler decides when the next one runs.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Sequence
from functools import partial
from typing import Final, TypeAlias, TypeVar, cast

import msgspec

from pykraft.controller.errors import RECORDS_PER_USER_OPERATION_MAX, ApiError, TooManyRecordsError
from pykraft.controller.result import ControllerResult, OperationContext
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.record_frame import ApiMessageAndVersion

T = TypeVar("T")
EntryT = TypeVar("EntryT")
ResponseT = TypeVar("ResponseT")
Records: TypeAlias = list[ApiMessageAndVersion]
Refusals: TypeAlias = "list[Rejection | None]"
Validator: TypeAlias = Callable[[OperationContext], Callable[[EntryT], Records]]
Parts: TypeAlias = Generator[None, None, T]

PART_US: Final = 25_000
"""How long a time slice may take, by these estimates:"""
JUDGED_US: Final = 10
"""for an entry of a request, which costs 5 to 20 µs,"""
WRITTEN_US: Final = 6
"""for a record that is encoded and applied,"""
ANSWERED_US: Final = 1
"""and for the response to an entry."""


class Rejection(msgspec.Struct, frozen=True, gc=False):
    """The code and message of an ApiError. The error itself would keep its stack frames alive."""

    code: ErrorCode
    message: str


class TimeSlice:
    """The current time slice of an operation: `ctx` has the metadata as they are now."""

    def __init__(self, ctx: OperationContext) -> None:
        self.ctx = ctx
        self._records: Records = []
        self._done_us = 0

    def is_over(self, next_us: int) -> bool:
        """Return whether the operation must yield before a step that takes `next_us` microseconds."""
        self._done_us += next_us
        return self._done_us > PART_US

    def write(self, records: Records) -> None:
        """Have records written when this part ends."""
        self._records += records
        self._done_us += len(records) * WRITTEN_US

    def end(self) -> Records:
        """End the current time slice, and return its records."""
        records, self._records, self._done_us = self._records, [], 0
        return records


def in_parts(
    ctx: OperationContext, work: Callable[[TimeSlice], Parts[ResponseT]], *, atomic: bool = True
) -> ControllerResult[ResponseT]:
    """The first part of an operation, with the others as its rest; `work` returns the response.

    Each part writes its records at once, and with `atomic` in one batch.
    """
    turn = TimeSlice(ctx)
    return _go_on(ctx, turn, work(turn), atomic=atomic)


def _go_on(
    ctx: OperationContext, turn: TimeSlice, work: Parts[ResponseT], *, atomic: bool
) -> ControllerResult[ResponseT]:
    turn.ctx = ctx
    try:
        next(work)
    except StopIteration as end:
        return ControllerResult(end.value, turn.end(), atomic=atomic)
    rest = partial(_go_on, turn=turn, work=work, atomic=atomic)
    return ControllerResult(cast("ResponseT", None), turn.end(), atomic=atomic, rest=rest)


def validated(
    turn: TimeSlice,
    entries: Sequence[EntryT],
    validator: Validator[EntryT],
    *,
    admit: Callable[[OperationContext, EntryT, Records], None] | None = None,
    reads_partitions: bool = False,
) -> Parts[tuple[Refusals, Records]]:
    """The refusal of each entry, None where there is none, and the records of all others, to be written at once.

    `validator` gives for each part a function that returns the records of an entry, or raises ApiError to refuse it; no
    entry may depend on another one. `admit` may refuse an entry when its records are to be written: it is called once
    for each.

    What is refused in one of many parts stays rejected. What is written is checked again when the metadata have changed
    since the first part; if only partitions have other leaders or replicas, only where `reads_partitions`. Raises
    TooManyRecordsError.
    """
    refusals: Refusals = [None] * len(entries)
    found: dict[int, Records] = {}

    def judge_some(numbers: Iterable[int]) -> None:
        records_of = validator(turn.ctx)
        count = sum(map(len, found.values()))
        for number in numbers:
            try:
                records = records_of(entries[number])
            except TooManyRecordsError:
                raise
            except ApiError as error:
                refusals[number] = Rejection(error.code, error.message)
                continue
            if records:
                found[number] = records
                count += len(records)
                if count > RECORDS_PER_USER_OPERATION_MAX:
                    raise TooManyRecordsError

    def changed_offset() -> int:
        return turn.ctx.image.offset if reads_partitions else turn.ctx.image.structure_offset

    judged_offset = changed_offset()
    at_once = PART_US // JUDGED_US
    for first in range(0, len(entries), at_once):
        if first:
            yield
        judge_some(range(first, min(first + at_once, len(entries))))
    if len(entries) > at_once:
        yield
    if changed_offset() != judged_offset:
        again = [*found]
        found.clear()
        judge_some(again)
    if admit is not None:
        for number in [*found]:
            try:
                admit(turn.ctx, entries[number], found[number])
            except ApiError as error:
                refusals[number] = Rejection(error.code, error.message)
                del found[number]
    return refusals, [record for records in found.values() for record in records]
