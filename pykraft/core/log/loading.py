"""Loads the files of a metadata log when it is opened: checks them, cuts a torn tail, makes them consistent."""

import os
from pathlib import Path
from typing import Final, NamedTuple

from pykraft.core.log import recovery
from pykraft.core.log.batch import BatchHeader
from pykraft.core.log.checkpoint import (
    DAMAGED_SUFFIX,
    DELETED_SUFFIX,
    PART_SUFFIX,
    checkpoint_name,
    list_checkpoints,
    verify_checkpoint,
)
from pykraft.core.log.epochs import LEADER_EPOCH_MAX, EpochCache, OffsetAndEpoch, latest_epoch_on_file
from pykraft.core.log.errors import CorruptBatchError, CorruptLogError, LogStateError
from pykraft.core.log.files import sync_directory, sync_file
from pykraft.core.log.recovery import RecoveryReport, TornTail
from pykraft.core.log.segment import SUFFIX, Progress, Segment

NO_SUCCESSOR: Final = "leader epoch {} is the last one, so no leader can be elected"


class LoadedLog(NamedTuple):
    """The state of a metadata log after loading its files.

    `segments` are open, and the last is the active one. `control_offsets` are the base offsets of the control batches.
    """

    segments: list[Segment]
    epochs: EpochCache
    snapshots: list[OffsetAndEpoch]
    start_offset: int
    end_offset: int
    control_offsets: list[int]
    recovery: RecoveryReport


def load_log(directory: Path, *, truncate_damaged: bool, progress: Progress | None) -> LoadedLog:
    """Load the log in a directory; see `MetadataLog.open`. Raises `CorruptLogError`, `LogStateError`, OSError."""
    loader = _Loader(directory)
    try:
        return loader.load(progress, truncate_damaged)
    except BaseException:
        loader.close()
        raise


def start_over(directory: Path, segments: list[Segment], offset: int) -> list[Segment]:
    """Replace all segments with an empty one at `offset`.

    The newest is deleted first, so a crash leaves a valid log.
    """
    for segment in reversed(segments):
        segment.close()
        segment.unlink()
    first = Segment.open(directory, offset, create=True)
    sync_directory(directory)
    return [first]


class _Loader:
    """Validates and recovers the segments and checkpoints of one log directory."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._segments: list[Segment] = []
        self._epochs = EpochCache()
        self._epoch_max = latest_epoch_on_file(directory)
        self._snapshots: list[OffsetAndEpoch] = []
        self._damaged: list[CorruptLogError] = []
        self._start_offset = 0
        self._end_offset = 0
        self._control_offsets: list[int] = []
        self._report: RecoveryReport

    def load(self, progress: Progress | None, truncate_damaged: bool) -> LoadedLog:
        self._check_checkpoints()
        self._load_segments(progress, truncate_damaged)
        self._reconcile_snapshots(truncate_damaged)
        self._epochs.write(self._directory)
        return LoadedLog(
            self._segments,
            self._epochs,
            self._snapshots,
            self._start_offset,
            self._end_offset,
            [offset for offset in self._control_offsets if self._start_offset <= offset < self._end_offset],
            self._report,
        )

    def close(self) -> None:
        for segment in self._segments:
            segment.close()

    def _load_segments(self, progress: Progress | None, truncate_damaged: bool) -> None:
        bases = sorted(
            int(entry.stem)
            for entry in self._directory.iterdir()
            if entry.suffix == SUFFIX and entry.stem.isdigit() and len(entry.stem) == 20
        )
        if not bases:
            if self._damaged and not self._snapshots:
                raise self._damaged[-1]
            latest = self._snapshots[-1].offset if self._snapshots else 0
            self._segments.append(Segment.open(self._directory, latest, create=True))
            sync_directory(self._directory)
            self._start_offset = self._end_offset = latest
            self._report = RecoveryReport(1, 0, 0, None)
            return
        for base in bases:
            self._segments.append(Segment.open(self._directory, base, create=False))
        sizes = [os.fstat(segment.fd).st_size for segment in self._segments]
        self._start_offset = self._end_offset = bases[0]
        self._report = RecoveryReport(len(bases), 0, sum(sizes), None)
        try:
            for at, segment in enumerate(self._segments):
                self._scan(segment, sizes[at], sum(sizes[:at]), progress)
        except CorruptLogError as damage:
            if not truncate_damaged:
                raise
            self._segments = recovery.set_aside(self._segments, damage)
            self._report = self._report._replace(
                segments=len(self._segments), size=sum(segment.size for segment in self._segments), left_out=damage
            )

    def _scan(self, segment: Segment, size: int, done: int, progress: Progress | None) -> None:
        """Validate and index the next segment, and truncate a torn tail.

        `done` is the number of bytes scanned before, for `progress`. Raises `CorruptLogError`.
        """
        if segment.base_offset != self._end_offset:
            reason = f"the segment before it ends at {self._end_offset}"
            raise CorruptLogError(segment.path, self._end_offset, 0, reason)
        batches, total = 0, self._report.size
        try:
            for header, position, skipped in segment.scan(size):
                self._end_offset += skipped
                self._check_order(header, position, segment)
                self._epochs.assign(header.leader_epoch, header.base_offset)
                segment.add_batch(header, position)
                self._end_offset = header.next_offset
                if header.is_control:
                    self._control_offsets.append(header.base_offset)
                batches += 1 + skipped
                if progress is not None:
                    progress(done + segment.size, total)
        except CorruptBatchError as bad:
            if segment is not self._segments[-1]:
                raise CorruptLogError(segment.path, self._end_offset, bad.position, bad.reason) from bad
            torn = self._cut_tail(segment, size, bad)
            self._report = self._report._replace(torn_tail=torn, size=total - torn.size)
        finally:
            self._report = self._report._replace(batches=self._report.batches + batches)

    def _check_order(self, header: BatchHeader, position: int, segment: Segment) -> None:
        reason = None
        if header.base_offset != self._end_offset:
            reason = f"base offset {header.base_offset} where {self._end_offset} comes next"
        elif header.leader_epoch < (self._epochs.latest or 0):
            reason = f"leader epoch {header.leader_epoch} after {self._epochs.latest}"
        elif self._epoch_max is not None and header.leader_epoch > self._epoch_max:
            # The CRC does not cover the epoch, and after the last batch no other one reveals the error.
            reason = f"leader epoch {header.leader_epoch}, but leader-epoch-checkpoint ends with {self._epoch_max}"
        elif header.leader_epoch == LEADER_EPOCH_MAX:
            reason = NO_SUCCESSOR.format(header.leader_epoch)
        if reason is not None:
            raise CorruptLogError(segment.path, self._end_offset, position, reason)

    def _cut_tail(self, segment: Segment, size: int, bad: CorruptBatchError) -> TornTail:
        why_not = recovery.not_torn_because(segment.fd, bad.position, size, self._end_offset)
        if why_not is not None:
            reason = f"{bad.reason}; not a torn tail: {why_not}"
            raise CorruptLogError(segment.path, self._end_offset, bad.position, reason) from bad
        os.ftruncate(segment.fd, bad.position)
        sync_file(segment.fd, segment.path)
        return TornTail(segment.path, self._end_offset, bad.position, size - bad.position, bad.reason)

    def _check_checkpoints(self) -> None:
        """Verify all checkpoints and sort them into intact and damaged ones, without changing any file."""
        for found in list_checkpoints(self._directory):
            path = self._directory / checkpoint_name(found)
            try:
                verify_checkpoint(path)
                if found.epoch >= LEADER_EPOCH_MAX:
                    raise CorruptLogError(path, found.offset, 0, NO_SUCCESSOR.format(found.epoch))
            except CorruptLogError as damage:
                self._damaged.append(damage)
            else:
                self._snapshots.append(found)

    def _reconcile_snapshots(self, truncate_damaged: bool) -> None:
        """Makes checkpoints and segments consistent, and removes unfinished and deleted checkpoints.

        Kafka: `KafkaMetadataLog.recoverSnapshots`, `truncateToLatestSnapshot`.
        """
        checkpoints = self._snapshots if truncate_damaged else list_checkpoints(self._directory)
        latest = checkpoints[-1] if checkpoints else None
        continues_snapshot = latest is not None and self._epochs.latest is None and self._end_offset == latest.offset
        ahead = (
            latest is not None
            and not continues_snapshot
            and latest.order > (self._epochs.latest or 0, self._end_offset)
        )
        usable = [each for each in self._snapshots if each.offset >= self._start_offset]
        needed = (ahead and latest not in self._snapshots) or (self._start_offset > 0 and not usable)
        if self._damaged and needed:
            # Without it, records that were acknowledged would be missing.
            raise self._damaged[-1]
        if self._start_offset > 0 and not usable:
            reason = f"the log starts at offset {self._start_offset} and no checkpoint covers the earlier offsets"
            raise LogStateError(self._directory, reason)
        for path in list(self._directory.iterdir()):
            if path.name.endswith((PART_SUFFIX, DELETED_SUFFIX)):
                path.unlink()
        for damage in self._damaged:
            damage.path.replace(damage.path.with_name(damage.path.name + DAMAGED_SUFFIX))
        started_over = None
        if ahead and latest is not None:
            started_over = latest
            self._segments, self._epochs = start_over(self._directory, self._segments, latest.offset), EpochCache()
            self._start_offset = self._end_offset = latest.offset
            usable = [latest]
        for each in set(self._snapshots).difference(usable):
            (self._directory / checkpoint_name(each)).unlink()
        self._snapshots = usable
        self._report = self._report._replace(started_over_at=started_over, damaged=tuple(self._damaged))
