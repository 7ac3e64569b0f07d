"""The directory `__cluster_metadata-0`: recovered when opened, appended with fsync, read by offset."""

import contextlib
import os
import threading
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Self

import msgspec

from pykraft.common.path_checks import is_dir
from pykraft.core.log.batch import (
    BATCH_BYTES_MAX,
    Batch,
    BatchHeader,
    check_header,
    decode_body,
    first_bad_batch,
    read_header,
)
from pykraft.core.log.checkpoint import (
    PART_SUFFIX,
    CheckpointWriter,
    checkpoint_name,
    last_contained_timestamp_ms,
    verify_checkpoint,
)
from pykraft.core.log.disk import Disk, DiskOperation, DiskStep, perform
from pykraft.core.log.epochs import FILE_NAME as EPOCHS_NAME
from pykraft.core.log.epochs import EpochCache, OffsetAndEpoch
from pykraft.core.log.errors import (
    CorruptBatchError,
    CorruptLogError,
    LogClosedError,
    LogWriteError,
    OffsetOutOfRangeError,
    UnusableDirectoryError,
)
from pykraft.core.log.files import (
    DirectoryLock,
    is_synced,
    open_private,
    sync_data,
    sync_directory,
    sync_file,
    write_all,
)
from pykraft.core.log.loading import LoadedLog, load_log, start_over
from pykraft.core.log.partition_metadata import check_topic
from pykraft.core.log.segment import Progress, Segment, read_chunks
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY

SEGMENT_BYTES_MIN = BATCH_BYTES_MAX


class LogConfig(msgspec.Struct, frozen=True):
    """The limits at which a new segment is rolled: `metadata.log.segment.bytes` and `metadata.log.segment.ms`."""

    segment_bytes: int = 1024 * 1024 * 1024
    segment_ms: int = 7 * 24 * 60 * 60 * 1000

    def __post_init__(self) -> None:
        if self.segment_bytes < SEGMENT_BYTES_MIN:
            raise ValueError(
                f"metadata.log.segment.bytes is {self.segment_bytes}, at least {SEGMENT_BYTES_MIN} is needed "
                "to hold any batch"
            )
        if self.segment_ms < 1:
            raise ValueError(f"metadata.log.segment.ms is {self.segment_ms}, it must be positive")


class MetadataLog:
    """The metadata log of one node.

    Threads: any number may read while one appends; `append` calls wait for one another. Reads see only records
    that are on disk. `close` waits for both.

    Appends write to the files through `disk`.
    """

    def __init__(self, directory: Path, config: LogConfig, lock: DirectoryLock, loaded: LoadedLog) -> None:
        self.directory = directory
        self._config = config
        self._lock = lock
        self._append_guard = threading.Lock()
        # Held by reads for one lookup and pread, by an append only to publish: never across an fsync.
        self._state_guard = threading.Lock()
        self._segments = loaded.segments
        self._bases = [segment.base_offset for segment in loaded.segments]
        self._epochs = loaded.epochs
        self._snapshots = loaded.snapshots  # replaced, never changed: read without the guard
        self._start_offset = loaded.start_offset
        self._end_offset = loaded.end_offset
        self._appended_bytes = 0
        self._poison: str | None = None
        self._closed = False
        self.disk: Disk = perform
        self.recovery = loaded.recovery
        self.control_offsets = loaded.control_offsets
        """The first offsets of the control batches that the log had when it was opened."""

    @classmethod
    def open(
        cls,
        data_directory: Path,
        config: LogConfig | None = None,
        *,
        truncate_damaged: bool = False,
        progress: Progress | None = None,
    ) -> Self:
        """Lock `data_directory` (Kafka's `metadata.log.dir`), and create or recover the log in it.

        Every CRC in the segments and checkpoints is checked, with calls to `progress`. An incomplete last write is
        truncated. A log that ends before the latest checkpoint restarts at that checkpoint, as in Kafka. A corrupt
        checkpoint that is not needed is renamed. With `truncate_damaged`, the log is also truncated at any other
        corruption, and the removed bytes are kept in separate files. The attribute `recovery` reports these repairs.

        Raises `LogLockedError`, `CorruptLogError` for unrepaired corruption, `LogStateError` for inconsistent files,
        and `UnusableDirectoryError` if the directory cannot be written.
        """
        directory = data_directory / METADATA_DIRECTORY
        try:
            data_directory.mkdir(parents=True, exist_ok=True)
            lock = DirectoryLock(data_directory)
        except OSError as error:
            raise UnusableDirectoryError(data_directory, str(error)) from error
        try:
            if not is_dir(directory):
                directory.mkdir()
                sync_directory(data_directory)
            check_topic(directory)
            loaded = load_log(directory, truncate_damaged=truncate_damaged, progress=progress)
        except OSError as error:
            lock.release()
            raise UnusableDirectoryError(directory, str(error)) from error
        except BaseException:
            lock.release()
            raise
        return cls(directory, config or LogConfig(), lock, loaded)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the files and unlock the directory. Later reads and writes raise `LogClosedError`."""
        with self._append_guard, self._state_guard:
            if self._closed:
                return
            self._closed = True
            for segment in self._segments:
                segment.close()
            self._lock.release()

    @property
    def start_offset(self) -> int:
        """Offset of the first record in the log; earlier ones are covered by a snapshot."""
        return self._start_offset

    @property
    def end_offset(self) -> int:
        """Offset the next record gets; every record before it is on disk and fsynced."""
        return self._end_offset

    @property
    def last_epoch(self) -> int:
        """The leader epoch of the last record. Without records, it is the latest snapshot's epoch, or else 0."""
        latest = self._epochs.latest
        if latest is not None:
            return latest
        return self._snapshots[-1].epoch if self._snapshots else 0

    @property
    def epochs(self) -> list[tuple[int, int]]:
        """(leader epoch, offset of its first record), ascending."""
        with self._state_guard:
            return self._epochs.entries()

    def epoch_timestamps_ms(self) -> dict[int, int]:
        """The timestamp of the first batch of each leader epoch. Blocks. Raises `LogClosedError`."""
        with self._state_guard:
            return {
                epoch: read_header(self._segment_of(offset).read(offset, 1)[1]).max_timestamp_ms
                for epoch, offset in self._epochs.entries()
                if self._start_offset <= offset < self._end_offset
            }

    @property
    def snapshots(self) -> list[OffsetAndEpoch]:
        """The finished checkpoints in the directory, oldest first."""
        return list(self._snapshots)

    @property
    def earliest_snapshot(self) -> OffsetAndEpoch | None:
        return self._snapshots[0] if self._snapshots else None

    @property
    def latest_snapshot(self) -> OffsetAndEpoch | None:
        return self._snapshots[-1] if self._snapshots else None

    @property
    def appended_bytes(self) -> int:
        """Bytes appended since the log was opened."""
        return self._appended_bytes

    @property
    def size(self) -> int:
        """Bytes in all segments."""
        with self._state_guard:
            return sum(segment.size for segment in self._segments)

    def end_offset_for_epoch(self, epoch: int) -> OffsetAndEpoch:
        """Return the end offset of the largest epoch <= `epoch`, and that epoch; see `EpochCache.end_of_epoch`."""
        with self._state_guard:
            return self._epochs.end_of_epoch(epoch, self._end_offset, self._snapshots)

    def append(self, batches: Sequence[bytes]) -> int:
        """Writes whole batches, the first at `end_offset`; returns the new end offset once all are on disk.

        One fsync for all batches (group commit). Blocks: call it from a worker thread. Raises `CorruptBatchError`
        for batches whose offset or epoch does not continue the log, `LogWriteError` when the disk fails (none of
        the batches is then in the log), `LogClosedError`.
        """
        with self._append_guard:
            if self._closed:
                raise LogClosedError(f"{self.directory} is closed")
            if self._poison is not None:
                raise LogWriteError(self.directory, self._poison, usable=False)
            headers = self._check_next(batches)
            if headers:
                _Append(self, batches, headers).run()
            return self._end_offset

    def truncate(self, end_offset: int) -> int:
        """Truncate the log before the batch that contains `end_offset`, and return the new end offset.

        A follower does this where its log diverges from the leader's. Blocks. Raises `OffsetOutOfRangeError`,
        `LogWriteError`, `LogClosedError`.
        """
        with self._append_guard, self._state_guard:
            if end_offset == self._end_offset and not self._closed:
                return end_offset
            last = self._segment_of(end_offset)
            position = last.position_of(end_offset)
            try:
                # The last one first, so that a crash leaves a valid log.
                for segment in reversed(self._segments[self._segments.index(last) + 1 :]):
                    segment.close()
                    segment.unlink()
                    del self._segments[-1], self._bases[-1]
                self._end_offset = last.offset_at(position)
                last.cut(position)
                _sync_segment(last)
                self._epochs.truncate_from_end(self._end_offset)
                self._epochs.write(self.directory)
                sync_directory(self.directory)
            except OSError as error:
                self._poison = f"it could not be truncated ({error})"
                raise LogWriteError(self.directory, str(error), usable=False) from error
            return self._end_offset

    def read(self, offset: int, max_bytes: int) -> bytes:
        """Read whole batches, starting with the one that contains `offset`, up to `max_bytes` but at least one.

        The result is empty at the end of the log, and never spans segments. Blocks. Raises `CorruptLogError` for bytes
        that fail their CRC, `OffsetOutOfRangeError`, `LogClosedError`.
        """
        with self._state_guard:
            if offset == self._end_offset and not self._closed:
                return b""
            segment = self._segment_of(offset)
            position, data = segment.read(offset, max_bytes)
        bad = first_bad_batch(data)
        if bad is not None:
            reason = "a batch that was good when the log was opened fails its CRC"
            raise CorruptLogError(segment.path, read_header(data, bad).base_offset, position + bad, reason)
        return data

    def iter_batches(
        self,
        from_offset: int | None = None,
        progress: Progress | None = None,
        *,
        skip_no_ops: bool = False,
        end_offset: int | None = None,
    ) -> Iterator[Batch]:
        """Yield the batches from the one that contains `from_offset` up to, but excluding, the one with `end_offset`.

        The defaults are the log's start and current end. The log may be truncated at or after `end_offset` meanwhile.
        `progress` counts bytes. With `skip_no_ops`, only the first and last of consecutive NoOp batches are yielded.
        Every field is validated again. Raises `CorruptLogError`, and `OffsetOutOfRangeError`, also for a segment that
        was deleted meanwhile.
        """
        if from_offset is None:
            from_offset = self.start_offset
        if end_offset is not None and end_offset <= from_offset:
            return
        with self._state_guard:
            if from_offset == self._end_offset and not self._closed:
                return
            first = self._segment_of(from_offset)
            last, last_stop = self._segments[-1], self._segments[-1].size
            if end_offset is not None and end_offset < self._end_offset:
                last = self._segment_of(end_offset)
                last_stop = last.position_of(end_offset)
            plan = [
                (each, each.position_of(from_offset) if each is first else 0, last_stop if each is last else each.size)
                for each in self._segments[self._segments.index(first) : self._segments.index(last) + 1]
            ]
        total, done = sum(stop - start for _, start, stop in plan), 0
        for segment, start, stop in plan:
            fd = self._borrow(segment)
            try:
                for chunk, at, header, position, skipped in read_chunks(fd, start, stop, skip_no_ops=skip_no_ops):
                    yield decode_body(chunk, at, header, position)
                    done += header.size * (1 + skipped)
                    if progress is not None:
                        progress(done, total)
            except CorruptBatchError as bad:
                raise CorruptLogError(segment.path, bad.offset or 0, bad.position, bad.reason) from bad
            finally:
                os.close(fd)

    def timestamp_ms_before(self, offset: int) -> int:
        """Return the timestamp of the record before `offset`, which must not be outside the log.

        At the log start offset, it comes from the latest snapshot, or is 0 without one. Raises the errors of `read` and
        `last_contained_timestamp_ms`.
        """
        if offset > self._start_offset:
            return read_header(self.read(offset - 1, 1)).max_timestamp_ms
        latest = self.latest_snapshot
        return 0 if latest is None else last_contained_timestamp_ms(self.directory / checkpoint_name(latest))

    def begin_snapshot(
        self, snapshot: OffsetAndEpoch, timestamp_ms: int, quorum_records: Sequence[tuple[int, bytes]] = ()
    ) -> CheckpointWriter:
        """Return a writer for a new snapshot that ends before `snapshot.offset`. Pass it to `add_snapshot` later.

        `quorum_records` are the control records (type, value) that describe the voters. Raises ValueError for a point
        that is not in the log, `LogWriteError`.
        """
        end = self.end_offset_for_epoch(snapshot.epoch)
        if snapshot.offset < self._start_offset or end.epoch != snapshot.epoch or end.offset < snapshot.offset:
            raise ValueError(f"the log from {self._start_offset} to {self._end_offset} does not contain {snapshot}")
        return CheckpointWriter(
            self.directory,
            snapshot,
            timestamp_ms=timestamp_ms,
            quorum_records=quorum_records,
            last_contained_timestamp_ms=self.timestamp_ms_before(snapshot.offset),
        )

    def add_snapshot(self, writer: CheckpointWriter) -> None:
        """Finish a snapshot and add it to the log. It is discarded if the log start offset has passed it meanwhile.

        Raises `LogWriteError`, `LogClosedError`.
        """
        with self._append_guard:
            if self._closed:
                writer.abandon()
                raise LogClosedError(f"{self.directory} is closed")
            if writer.snapshot.offset < self._start_offset:
                writer.abandon()
                return
            writer.finish()
            self._snapshots = sorted({*self._snapshots, writer.snapshot}, key=lambda each: each.order)

    def receive_snapshot(self, snapshot: OffsetAndEpoch, position: int, data: bytes, *, is_last: bool) -> int:
        """Store a chunk of the leader's snapshot at byte `position`, and return the log end offset.

        After the last chunk, the log restarts empty at the snapshot's end offset. A snapshot that arrived damaged is
        discarded. Blocks. Raises `LogWriteError`, `LogClosedError`.
        """
        final = self.directory / checkpoint_name(snapshot)
        part = final.with_name(f"{final.stem}-fetched{PART_SUFFIX}")
        with self._append_guard:
            if self._closed:
                raise LogClosedError(f"{self.directory} is closed")
            try:
                with open(open_private(part, os.O_WRONLY | os.O_CREAT | (0 if position else os.O_TRUNC)), "wb") as file:
                    file.seek(position)
                    file.write(data)
                    file.flush()
                    sync_file(file.fileno(), part)
                if is_last:
                    try:
                        verify_checkpoint(part)
                    except CorruptLogError:
                        part.unlink()
                        return self._end_offset
                    part.replace(final)
                    sync_directory(self.directory)
                    self._restart_at_snapshot(snapshot)
            except OSError as error:
                raise LogWriteError(part, str(error), usable=True) from error
            return self._end_offset

    def _restart_at_snapshot(self, snapshot: OffsetAndEpoch) -> None:
        with self._state_guard:
            self._segments = start_over(self.directory, self._segments, snapshot.offset)
            self._bases, self._epochs = [snapshot.offset], EpochCache()
            self._start_offset = self._end_offset = snapshot.offset
            older, self._snapshots = [each for each in self._snapshots if each != snapshot], [snapshot]
            self._epochs.write(self.directory)
        for each in older:
            (self.directory / checkpoint_name(each)).unlink(missing_ok=True)

    def clean(self, *, retention_bytes: int, retention_ms: int, now_ms: int) -> list[OffsetAndEpoch]:
        """Enforce retention by deleting old snapshots and segments, and return the deleted snapshots.

        The oldest snapshot is deleted, with the segments before the next snapshot, as long as it is older than
        `retention_ms` or the log and all snapshots exceed `retention_bytes`. The latest snapshot is kept. A negative
        limit means no limit. Kafka: `KafkaMetadataLog.maybeClean`. Raises `CorruptLogError`, `LogWriteError`,
        `LogClosedError`.
        """
        removed: list[OffsetAndEpoch] = []
        with self._append_guard:
            try:
                sizes = {each: (self.directory / checkpoint_name(each)).stat().st_size for each in self._snapshots}
                while len(self._snapshots) > 1:
                    oldest, following = self._snapshots[:2]
                    is_large = 0 <= retention_bytes < self.size + sum(sizes.values())
                    if not is_large and not self._is_old(oldest, retention_ms, now_ms):
                        break
                    del sizes[oldest]
                    self._delete_before(following)
                    removed.append(oldest)
            except OSError as error:
                raise LogWriteError(self.directory, str(error), usable=True) from error
        return removed

    def _is_old(self, snapshot: OffsetAndEpoch, retention_ms: int, now_ms: int) -> bool:
        if retention_ms < 0:
            return False
        return now_ms - last_contained_timestamp_ms(self.directory / checkpoint_name(snapshot)) > retention_ms

    def _delete_before(self, snapshot: OffsetAndEpoch) -> None:
        """Advance the log start offset to `snapshot`, and delete older snapshots and the segments it fully covers.

        Raises `LogClosedError`, OSError.
        """
        with self._state_guard:
            if self._closed:
                raise LogClosedError(f"{self.directory} is closed")
            gone = bisect_right(self._bases, snapshot.offset) - 1
            segments, self._segments = self._segments[:gone], self._segments[gone:]
            del self._bases[:gone]
            self._start_offset = snapshot.offset
            self._epochs.truncate_from_start(snapshot.offset)
            snapshots = [each for each in self._snapshots if each.offset < snapshot.offset]
            self._snapshots = [each for each in self._snapshots if each.offset >= snapshot.offset]
            for segment in segments:
                segment.close()
        self._epochs.write(self.directory)
        for each in snapshots:
            (self.directory / checkpoint_name(each)).unlink(missing_ok=True)
        for segment in segments:
            segment.unlink()
        sync_directory(self.directory)

    def _borrow(self, segment: Segment) -> int:
        with self._state_guard:
            if self._closed:
                raise LogClosedError(f"{self.directory} is closed")
            if segment.fd < 0:
                raise OffsetOutOfRangeError(segment.base_offset, self._start_offset, self._end_offset)
            return os.dup(segment.fd)

    def _segment_of(self, offset: int) -> Segment:
        if self._closed:
            raise LogClosedError(f"{self.directory} is closed")
        if not self._start_offset <= offset < self._end_offset:
            raise OffsetOutOfRangeError(offset, self._start_offset, self._end_offset)
        return self._segments[bisect_right(self._bases, offset) - 1]

    def _check_next(self, batches: Sequence[bytes]) -> list[BatchHeader]:
        headers: list[BatchHeader] = []
        expected, epoch = self._end_offset, self._epochs.latest or 0
        for data in batches:
            header = read_header(data)
            check_header(header)
            if header.size != len(data):
                reason = f"{len(data)} bytes for a batch of {header.size}"
                raise CorruptBatchError(header.base_offset, 0, reason)
            if header.base_offset != expected:
                raise CorruptBatchError(header.base_offset, 0, f"the log ends at {expected}")
            if header.leader_epoch < epoch:
                reason = f"leader epoch {header.leader_epoch} after {epoch}"
                raise CorruptBatchError(header.base_offset, 0, reason)
            expected, epoch = header.next_offset, header.leader_epoch
            headers.append(header)
        return headers

    def _add(self, segment: Segment) -> None:
        self._segments.append(segment)
        self._bases.append(segment.base_offset)


class _Append:
    """One append in progress: which segment each batch goes to, and how to undo it."""

    def __init__(self, log: MetadataLog, batches: Sequence[bytes], headers: list[BatchHeader]) -> None:
        self._log = log
        self._batches = batches
        self._headers = headers
        self._created: list[Segment] = []
        self._in_doubt = False

    def run(self) -> None:
        log = self._log
        active = log._segments[-1]
        placed: list[tuple[Segment, int, int]] = []
        try:
            self._write_epochs()
            for first, last, rolled in self._runs(active):
                segment = active
                if rolled:
                    segment = Segment.open(log.directory, self._headers[first].base_offset, create=True)
                    self._created.append(segment)
                data = b"".join(self._batches[first:last])
                log.disk(
                    DiskOperation(DiskStep.APPEND, segment.path), partial(write_all, segment.fd, data, segment.size)
                )
                self._sync(segment)
                placed.append((segment, first, last))
            if self._created:
                sync_directory(log.directory)
        except OSError as error:
            self._undo(active, error)
        with log._state_guard:
            for segment in self._created:
                log._add(segment)
            for segment, first, last in placed:
                for header in self._headers[first:last]:
                    segment.add_batch(header, segment.size)
                    log._epochs.assign(header.leader_epoch, header.base_offset)
            log._end_offset = self._headers[-1].next_offset
            log._appended_bytes += sum(header.size for header in self._headers)

    def _write_epochs(self) -> None:
        """Write each new leader epoch to `leader-epoch-checkpoint` before its batches are appended.

        This is safe, because readers of that file drop the final entries that have no records.
        """
        latest = self._log._epochs.latest
        pending: list[tuple[int, int]] = []
        for header in self._headers:
            if latest is None or header.leader_epoch > latest:
                latest = header.leader_epoch
                pending.append((latest, header.base_offset))
                write = partial(self._log._epochs.write, self._log.directory, *pending)
                self._log.disk(DiskOperation(DiskStep.REPLACE, self._log.directory / EPOCHS_NAME), write)

    def _runs(self, active: Segment) -> Iterator[tuple[int, int, bool]]:
        """Group the batches by target segment, and yield (start index, stop index, whether to roll a new segment)."""
        config = self._log._config
        first, rolled = 0, False
        size, begun_ms = active.size, active.first_timestamp_ms
        for i, header in enumerate(self._headers):
            late = begun_ms is not None and header.max_timestamp_ms - begun_ms > config.segment_ms
            if size and (late or size + header.size > config.segment_bytes):
                if i > first:
                    yield first, i, rolled
                first, rolled, size, begun_ms = i, True, 0, None
            size += header.size
            begun_ms = header.max_timestamp_ms if begun_ms is None else begun_ms
        yield first, len(self._headers), rolled

    def _sync(self, segment: Segment) -> None:
        try:
            self._log.disk(DiskOperation(DiskStep.FSYNC, segment.path), partial(_sync_segment, segment))
        except OSError:
            # The kernel may have dropped the pages it could not write: the file's content is unknown even if it
            # reads well. Only opening the log again, which checks it, makes it usable.
            self._in_doubt = True
            raise

    def _undo(self, active: Segment, error: OSError) -> None:
        """Restores the files to their previous state; marks the log as unusable where that is not certain."""
        log = self._log
        usable = not self._in_doubt
        try:
            for segment in reversed(self._created):
                segment.path.unlink(missing_ok=True)
                segment.close()
            sync_directory(log.directory)
            os.ftruncate(active.fd, active.size)
            sync_file(active.fd, active.path)
        except OSError:
            usable = False
        if not usable:
            log._poison = f"an earlier append failed ({error}) and could not be undone"
        with contextlib.suppress(OSError):
            log._epochs.write(log.directory)
        raise LogWriteError(active.path, str(error), usable=usable) from error


def _sync_segment(segment: Segment) -> None:
    if is_synced(segment.path):
        sync_data(segment.fd)
