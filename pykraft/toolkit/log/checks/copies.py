"""Compares several nodes' copies of one log: which is the most advanced, which are behind, and where they diverge."""

from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from pykraft.common.path_checks import is_dir
from pykraft.common.wording import counted
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.log.errors import LogError
from pykraft.core.log.meta_properties import read_meta_properties
from pykraft.core.log.no_ops import NO_OP_VALUE
from pykraft.toolkit.log.errors import NotALogError, RecordError
from pykraft.toolkit.log.files.reader import Progress, StoredLog
from pykraft.toolkit.log.files.text.source import coverage_of, is_from_text
from pykraft.toolkit.log.records.secrets import encoded_without_secrets
from pykraft.toolkit.log.timeline.points import End, end_of

_WITHIN_ONE_EPOCH: Final = (
    " within one epoch, so it is of another cluster or was edited, or two controllers led in that epoch (a split brain)"
)

_ASSUMED: Final = "its missing records are NoOpRecords or elections, as their sizes or times suggest"


class Copy(msgspec.Struct, frozen=True):
    """The result of comparing one node's copy of the metadata log with the other copies.

    `state` is `most-advanced`, `behind`, `diverged`, or `unknown` if the copy has no offset in common with a more
    advanced one. `diverges_at` is the first offset at which it differs from that copy. `cluster_id`, `topics` and
    `partitions` are None if they cannot be determined from the copy.

    If the copy with the highest epoch lacks records that another copy shows to be committed, both are `diverged` and
    have `conflict` set. A copy with another cluster id than the most advanced copy is marked in the same way.
    """

    log: str
    state: str
    last_epoch: int
    last_offset: int
    timestamp_ms: int
    most_advanced: bool
    diverges_at: int | None
    text: str
    cluster_id: str | None = None
    topics: int | None = None
    partitions: int | None = None
    conflict: bool = False
    diverges_within_epoch: bool = False
    """Whether the copies differ within one epoch, which is impossible if the epoch had a single leader."""
    assumed: str | None = None
    """The assumption made about the missing records, if the copy is a text dump with gaps."""


class _Run(NamedTuple):
    """Consecutive records of one epoch, from offset `first` up to but excluding `end`.

    If `values` has one item, all the records have that value. It is empty if the values are unknown, as for a snapshot.
    """

    first: int
    end: int
    epoch: int
    values: Sequence[bytes]


class _Overlap(NamedTuple):
    """The comparison of two copies of a log: their first common offset, and the first offset at which they differ.

    `is_same_epoch` says whether the differing records have the same leader epoch.
    """

    first: int | None
    difference: int | None
    is_same_epoch: bool = False


def compare(logs: Sequence[StoredLog], names: Sequence[str], progress: Progress | None = None) -> list[Copy]:
    """Return the state of each copy, in the given order. As in a Raft election, the most advanced copy is the one with
    the highest last epoch, and then the highest offset. Raises LogError, OSError."""
    return compare_with_images(logs, names, progress)[0]


def compare_with_images(
    logs: Sequence[StoredLog], names: Sequence[str], progress: Progress | None = None
) -> tuple[list[Copy], list[MetadataImage | None]]:
    """Return the result of `compare`, and each copy's final image if it can be replayed. Raises LogError, OSError."""
    for log, name in zip(logs, names, strict=True):
        _require_no_gap(log, name)
        log.require_no_doubt("the copies cannot be compared")
    copies, images = _ranked(logs, names, progress), [_image(log, progress) for log in logs]
    for at, (log, image) in enumerate(zip(logs, images, strict=True)):
        copies[at] = replace(copies[at], cluster_id=_cluster_id(log), assumed=_ASSUMED if _has_idle_gaps(log) else None)
        if image is not None:
            copies[at] = replace(copies[at], topics=len(image.topics_by_id), partitions=image.partition_count)
    leading = [at for at, each in enumerate(copies) if each.most_advanced]
    for at, copy in enumerate([*copies]):
        if at == leading[0]:
            continue
        best = leading[0]
        if None not in (ids := (copy.cluster_id, copies[best].cluster_id)) and ids[0] != ids[1]:
            copies[at] = _in_conflict(copy, f"has another cluster id than {names[best]}")
        elif reason := _lack_of_committed(logs[best], copies[best], images[best], logs[at], copy, images[at]):
            for each in leading:
                copies[each] = _in_conflict(copies[each], f"has the highest epoch, but {reason} of {names[at]}")
            copies[at] = _in_conflict(copy, f"has committed records that {names[best]} lacks")
    return copies, images


def require_compared(copies: Sequence[Copy]) -> None:
    """Raise NotALogError if no copy has diverged, but one could not be compared or all are empty."""
    if any(copy.state == "diverged" for copy in copies):
        return
    if unknown := next((copy for copy in copies if copy.state == "unknown"), None):
        raise NotALogError(f"{unknown.log} {unknown.text}: add a copy that has offsets of both")
    if all(copy.last_offset < 0 for copy in copies):
        raise NotALogError("no copy has any record to compare")


def _require_no_gap(log: StoredLog, name: str) -> None:
    """Raise NotALogError if the log is a text dump whose gaps may hide changes, which would falsify a comparison."""
    coverage = coverage_of(log.root)
    if coverage is None or coverage.seems_idle:
        return
    if not coverage.is_exact or any(gap.start > 0 for gap in coverage.gaps):
        raise NotALogError(
            f"{name} lacks records or offsets, so it would only seem to be behind or to diverge: compare unfiltered"
            " dumps, or the nodes' data directories"
        )


def _has_idle_gaps(log: StoredLog) -> bool:
    coverage = coverage_of(log.root)
    return coverage is not None and coverage.seems_idle and bool(coverage.gaps)


def _may_lack_changes(log: StoredLog) -> bool:
    coverage = coverage_of(log.root)
    return coverage is not None and not coverage.seems_idle


def log_directory(log: StoredLog) -> Path:
    """Return the directory that holds the files of a log. Its parent is the node's data directory."""
    root = log.root.absolute()  # `.` has a parent too.
    return root if is_dir(root) else root.parent


def _cluster_id(log: StoredLog) -> str | None:
    with suppress(LogError, OSError):
        if (meta := read_meta_properties(log_directory(log).parent)) is not None:
            return meta.cluster_id
    return None


def _image(log: StoredLog, progress: Progress | None) -> MetadataImage | None:
    if _may_lack_changes(log):
        return None
    with suppress(LogError):  # Such as segments without their snapshot, whose records can still be compared.
        return log.image(progress=progress)
    return None


def _in_conflict(copy: Copy, text: str) -> Copy:
    return replace(copy, state="diverged", most_advanced=False, text=text, conflict=True)


def _lack_of_committed(
    best_log: StoredLog,
    best: Copy,
    best_image: MetadataImage | None,
    log: StoredLog,
    copy: Copy,
    image: MetadataImage | None,
) -> str | None:
    """Describe which committed records of `copy` are missing from `best`, the log copy with the highest epoch.

    Returns None if no loss can be proven. Records are known to be committed if they are in a snapshot, or if they
    register a broker that was later unfenced.
    """
    split = copy.diverges_at
    if _may_lack_changes(log) or _may_lack_changes(best_log):
        return None
    if log.checkpoints and (end := log.checkpoints[-1].end.offset):
        if best.last_offset < end - 1:
            return f"ends before the snapshot at offset {end - 1}"
        if (split is not None and split < end) or _contradicts(best_log, best_image, log, end - 1):
            return f"contradicts the snapshot at offset {end - 1}"
    if split is not None and image is not None and not copy.diverges_within_epoch:
        served = (each for each in image.brokers.values() if not each.fenced or each.in_controlled_shutdown)
        if any(each.epoch >= split for each in served) or (split == 0 and image.topics_by_id):
            return f"from offset {split} on lacks committed records"
    return None


def _contradicts(best_log: StoredLog, best_image: MetadataImage | None, log: StoredLog, offset: int) -> bool:
    """Return whether `best_log` is inconsistent with the snapshot of `log` that ends at `offset`.

    Compares metadata rather than epochs, because a reformatted directory repeats the same epochs and NoOpRecords.
    """
    try:
        committed = log.image(offset)
    except LogError:
        return False
    with suppress(NotALogError, RecordError):
        then = best_log.image(offset)
        return then.topics_by_id.keys() != committed.topics_by_id.keys() or _incarnations(then) != _incarnations(
            committed
        )
    if best_image is None:
        return False
    # Only what never goes back is left to compare. A broker's epoch is the offset of its registration.
    older = {each for each in _incarnations(best_image) if each[1] <= offset}
    if not older <= _incarnations(committed):
        return True
    if best_image.producer_ids.next_producer_id < committed.producer_ids.next_producer_id:
        return True
    # Every topic and every broker may have been removed since, but far more likely they were never there.
    return bool(committed.topics_by_id) and not best_image.topics_by_id and not best_image.brokers


def _incarnations(image: MetadataImage) -> set[tuple[int, int, bytes]]:
    return {(each.id, each.epoch, each.incarnation_id) for each in image.brokers.values()}


def _ranked(logs: Sequence[StoredLog], names: Sequence[str], progress: Progress | None) -> list[Copy]:
    ends = [end_of(log) for log in logs]
    ranked = sorted(range(len(logs)), key=lambda at: (-ends[at].epoch, -ends[at].offset))
    copies = {}
    for rank, at in enumerate(ranked):
        end, best = ends[at], ends[ranked[0]]
        state, text, difference = _state(end, best, is_compared=not rank or end.offset < 0)
        is_same_epoch = False
        for other in ranked[:rank]:
            first, difference, is_same_epoch = _overlap(logs[at], logs[other], progress)
            if difference is not None:
                state = "diverged"
                text = f"diverges from {names[other]} at offset {difference}"
                if difference == first != 0:
                    text += " or earlier"
                if is_same_epoch:
                    text += _WITHIN_ONE_EPOCH
                break
            if first is not None:
                state, text, _ = _state(end, best, is_compared=True)
                if first <= logs[at].start_offset:
                    break  # Every record of this copy was compared.
        copies[at] = Copy(
            names[at], state, *end, state == "most-advanced", difference, text, diverges_within_epoch=is_same_epoch
        )
    return [copies[at] for at in range(len(logs))]


def _state(end: End, best: End, *, is_compared: bool) -> tuple[str, str, int | None]:
    if not is_compared:
        return "unknown", "has no offset in common with a more advanced copy, so it may have diverged", None
    if end[:2] == best[:2]:
        return "most-advanced", "most advanced", None
    return "behind", f"behind by {counted(best.offset - end.offset, 'record')}", None


def _runs(log: StoredLog, progress: Progress | None) -> Iterator[_Run]:
    """Yield the log as ranges of offsets with their epoch and records, for comparison with another copy.

    A snapshot before or after the segments contributes only its last offset and epoch.
    """
    snapshots = [_Run(end.offset - 1, end.offset, end.epoch, ()) for end, _ in log.checkpoints if end.offset]
    end = log.start_offset
    if not _may_lack_changes(log):  # Otherwise its snapshot has only stand-ins.
        yield from (each for each in snapshots if each.end <= end)
    has_idle_gaps, epoch = _has_idle_gaps(log), None
    for logged in log.excerpt_batches() if log.is_excerpt else log.batches(progress, no_ops="last"):
        header = logged.batch.header
        # A gap between two epochs holds an election, so it is not filled with NoOpRecords.
        if has_idle_gaps and end < header.base_offset and epoch == header.leader_epoch:
            yield _Run(end, header.base_offset, epoch, [NO_OP_VALUE])
        end, epoch = header.next_offset, header.leader_epoch
        is_stand_in = header.is_control and is_from_text(log.root)  # Before Kafka 4.1, a text omits their content.
        yield _Run(header.base_offset - logged.skipped, end, epoch, () if is_stand_in else logged.batch.values)
    yield from (each for each in snapshots if each.end > end)


def _overlap(one: StoredLog, other: StoredLog, progress: Progress | None) -> _Overlap:
    lefts, rights = _runs(one, None), _runs(other, progress)
    if is_from_text(one.root) or is_from_text(other.root):  # A dump may hide its secrets.
        lefts, rights = map(_without_secrets, lefts), map(_without_secrets, rights)
    found = _walk(lefts, rights)
    deque(chain(lefts, rights), 0)  # A copy that is damaged further on must not pass for the most advanced.
    return found


def _without_secrets(run: _Run) -> _Run:
    return run._replace(values=[*map(encoded_without_secrets, run.values)]) if run.values else run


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
