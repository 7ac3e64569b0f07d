"""Compares several nodes' copies of one log: which is the most advanced, which are behind, and where they diverge."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Final, NamedTuple

import msgspec

from pykraft.log_tools.points import End, end_of
from pykraft.log_tools.recorded import Progress, RecordedLog
from pykraft.log_tools.words import counted

OTHER_CLUSTER: Final = " within one epoch, so it is of another cluster or was edited"
"""Ends the text of such a copy. An epoch has one leader, so copies of one log never differ within it."""


class Copy(msgspec.Struct, frozen=True):
    """One copy of a log and its last record.

    `state` is `most-advanced`, `behind`, `diverged`, or `unknown` if the copy has no offset in common with a more
    advanced one. `diverges_at` is the first offset at which it differs from that copy.
    """

    log: str
    state: str
    last_epoch: int
    last_offset: int
    timestamp_ms: int
    most_advanced: bool
    diverges_at: int | None
    text: str


class _Run(NamedTuple):
    """Records of one epoch from offset `first` to before `end`. A single value stands for all; a snapshot has none."""

    first: int
    end: int
    epoch: int
    values: Sequence[bytes]


class _Overlap(NamedTuple):
    """The first offset that two copies both have, the first at which they differ, and whether its epoch is equal."""

    first: int | None
    difference: int | None
    is_same_epoch: bool = False


def compare(logs: Sequence[RecordedLog], names: Sequence[str], progress: Progress | None = None) -> list[Copy]:
    """Return the state of each copy, in the given order. As in a Raft election, the most advanced copy is the one with
    the highest last epoch, and then the highest offset. Raises LogError, OSError."""
    ends = [end_of(log) for log in logs]
    ranked = sorted(range(len(logs)), key=lambda at: (-ends[at].epoch, -ends[at].offset))
    found = {}
    for rank, at in enumerate(ranked):
        end, best = ends[at], ends[ranked[0]]
        state, text, difference = _state(end, best, is_compared=not rank or end.offset < 0)
        for other in ranked[:rank]:
            first, difference, is_same_epoch = _overlap(logs[at], logs[other], progress)
            if difference is not None:
                state = "diverged"
                text = (
                    f"diverges from {names[other]} at offset {difference}{' or earlier' * (difference == first != 0)}"
                )
                if is_same_epoch:
                    text += OTHER_CLUSTER
                break
            if first is not None:
                state, text, _ = _state(end, best, is_compared=True)
                if first <= logs[at].start_offset:
                    break  # Every record of this copy was compared.
        found[at] = Copy(names[at], state, *end, state == "most-advanced", difference, text)
    return [found[at] for at in range(len(logs))]


def _state(end: End, best: End, *, is_compared: bool) -> tuple[str, str, int | None]:
    if not is_compared:
        return "unknown", "has no offset in common with a more advanced copy, so it may have diverged", None
    if end[:2] == best[:2]:
        return "most-advanced", "most advanced", None
    return "behind", f"behind by {counted(best.offset - end.offset, 'record')}", None


def _runs(log: RecordedLog, progress: Progress | None) -> Iterator[_Run]:
    """Yield the records of the segments, and the last offsets of the snapshots before and after them."""
    snapshots = [_Run(end.offset - 1, end.offset, end.epoch, ()) for end, _ in log.checkpoints if end.offset]
    end = log.start_offset
    yield from (each for each in snapshots if each.end <= end)
    for logged in log.batches(progress, no_ops="last"):
        header = logged.batch.header
        end = header.next_offset
        yield _Run(header.base_offset - logged.skipped, end, header.leader_epoch, logged.batch.values)
    yield from (each for each in snapshots if each.end > end)


def _overlap(one: RecordedLog, other: RecordedLog, progress: Progress | None) -> _Overlap:
    lefts, rights = _runs(one, None), _runs(other, progress)
    found = _walk(lefts, rights)
    deque(chain(lefts, rights), 0)  # A copy that is damaged further on must not pass for the most advanced.
    return found


def _walk(lefts: Iterator[_Run], rights: Iterator[_Run]) -> _Overlap:
    left, right, first = next(lefts, None), next(rights, None), None
    while left is not None and right is not None:
        begin, end = max(left.first, right.first), min(left.end, right.end)
        if begin < end:
            first = begin if first is None else first
            if left != right and (difference := _difference(left, right, begin, end)) is not None:
                return _Overlap(first, difference, left.epoch == right.epoch)
        if left.end == end:
            left = next(lefts, None)
        if right.end == end:
            right = next(rights, None)
    return _Overlap(first, None)


def _difference(left: _Run, right: _Run, begin: int, end: int) -> int | None:
    if left.epoch != right.epoch:
        return begin
    if not left.values or not right.values:
        return None
    offsets = range(begin, begin + 1 if len(left.values) == len(right.values) == 1 else end)
    return next((offset for offset in offsets if _value(left, offset) != _value(right, offset)), None)


def _value(run: _Run, offset: int) -> bytes:
    return run.values[0 if len(run.values) == 1 else offset - run.first]
