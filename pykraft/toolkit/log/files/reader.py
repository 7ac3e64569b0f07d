"""Reads a metadata log on disk: its batches, its records, and the metadata image at any offset or time.

`StoredLog` yields validated batches, and `Replay` applies them to an image, starting from offset 0 or a snapshot.

Most batches of a real log hold a single record, so the cost per batch dominates. `StoredLog.batches` has two bulk modes
for that. With `no_ops="last"`, it yields only the last of consecutive NoOpRecord batches. With `joined`, it presents
consecutive single-record batches as one batch with a `Joined` header. A caller that must stop inside such a group reads
the group again, batch by batch, from `LoggedBatch.begin`.
"""

import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import islice, repeat
from pathlib import Path
from typing import Final, Literal, NamedTuple, Self

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.errors import ReplayError
from pykraft.core.image.fast_forward import FastForward
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.replay import apply_values
from pykraft.core.log.batch import Batch
from pykraft.core.log.checkpoint import iter_checkpoint, last_contained_timestamp_ms
from pykraft.core.log.errors import CorruptBatchError, CorruptLogError, MisplacedBatchError
from pykraft.core.log.joined import Joined
from pykraft.core.log.no_ops import NO_OP_BATCH_BYTES
from pykraft.core.log.recovery import not_torn_because
from pykraft.core.log.segment import read_chunks
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.message import Message
from pykraft.protocol.record_frame import decode_record
from pykraft.toolkit.log.errors import (
    EARLY_REMEDY,
    ContradictionError,
    DamagedLogError,
    NotALogError,
    PointError,
    RecordError,
    log,
    warn_once,
)
from pykraft.toolkit.log.files.locate import SEGMENT_NAME, Checkpoint, base_offset, log_files
from pykraft.toolkit.log.files.seek import first_batch, last_batch, next_batch
from pykraft.toolkit.log.files.text.source import coverage_of, doubts_of, files_as_read
from pykraft.toolkit.log.records.tolerance import tolerant_batch_of
from pykraft.toolkit.log.records.unknown_types import REMEDY, SKIPPED, UnknownTypes, unknown_type

OFFSET_DIGITS_MAX: Final = 19
_FIRST_BATCHES: Final = 16
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)

Progress = Callable[[int, int], None]
"""Called with (bytes done, bytes in all)."""

Point = int | str | datetime
"""An offset or a time, each also as text: `1200`, `2024-05-01T12:00:00Z`. A time without a zone is UTC."""


class LogRecord(NamedTuple):
    """A metadata record. `epoch` is that of the leader that wrote it, `timestamp_ms` is in ms since 1970, `version`
    is the version that `message` was written in."""

    offset: int
    epoch: int
    timestamp_ms: int
    version: int
    message: Message


class BatchLocation(NamedTuple):
    """The location of a batch: its file, byte position and base offset."""

    path: Path
    position: int
    offset: int


class _BatchInFile(NamedTuple):
    path: Path
    position: int
    batch: Batch


class LoggedBatch(_BatchInFile):
    """A batch, its file and its byte position there."""

    skipped = 0
    """The number of NoOp batches directly before this one that were checked and not yielded."""

    @property
    def end(self) -> BatchLocation:
        """The position at which the next batch begins."""
        return BatchLocation(self.path, self.position + self.batch.header.size, self.batch.header.next_offset)

    @property
    def begin(self) -> BatchLocation:
        """The position of this batch or, if NoOp batches directly before it were skipped, of the first of those."""
        position = self.position - self.skipped * NO_OP_BATCH_BYTES
        return BatchLocation(self.path, position, self.batch.header.base_offset - self.skipped)

    def position_of(self, offset: int) -> int:
        """Return the file position of the batch that holds `offset`; this object may join several batches."""
        header = self.batch.header
        return self.position + (header.distance(offset) if isinstance(header, Joined) else 0)


@dataclass(frozen=True, slots=True)
class StoredLog:
    """The files of a metadata log, which every log tool reads through this class. Users get a RecordedLog."""

    root: Path
    segments: tuple[Path, ...]
    checkpoints: tuple[Checkpoint, ...]
    left_out: tuple[str, ...] = ()
    """A sentence for each file in the directory that shows the log to have more records than can be read."""
    _unknown: UnknownTypes | None = field(default=None, compare=False)

    @classmethod
    def at(cls, path: Path, *, skip_unknown: bool = False) -> Self:
        """The log at a path, as for `pykraft.open_log`. Raises NotALogError, OSError."""
        return cls(*log_files(path), UnknownTypes() if skip_unknown else None)

    def reopened(self) -> Self:
        """Return a new reader for the same log, with a fresh listing of its files. Raises NotALogError, OSError."""
        return type(self)(*log_files(self.root), self._unknown)

    def __iter__(self) -> Iterator[LogRecord]:
        return self.records()

    def records(self, progress: Progress | None = None) -> Iterator[LogRecord]:
        """Yield the metadata records of the segments, or of the newest snapshot if there are no segments."""
        if not self.segments:
            end, path = self.checkpoints[-1]
            for batch in self.snapshot_batches(path):
                yield from _records(LoggedBatch(path, 0, batch), repeat(end.offset - 1))
            return
        for logged in self.batches(progress):
            header = logged.batch.header
            yield from _records(logged, range(header.base_offset, header.next_offset))

    def excerpt_batches(self) -> Iterator[LoggedBatch]:
        """Yield the batches that an incomplete text dump really contains, without the placeholders for its gaps.

        They come from the segments, or from the newest snapshot if there are no segments. Raises OSError.
        """
        suffix = ".log" if self.segments else ".checkpoint"
        for path in [path for path in files_as_read(self.root) if path.suffix == suffix][-1:]:
            with path.open("rb") as file:
                for chunk, at, header, position, _ in read_chunks(file.fileno(), 0, path.stat().st_size):
                    yield LoggedBatch(path, position, tolerant_batch_of(path, chunk, at, header, position))

    def excerpt_records(self) -> Iterator[LogRecord]:
        """Yield the records that an incomplete text dump really contains, without the placeholders for its gaps."""
        for logged in self.excerpt_batches():
            header = logged.batch.header
            if self.segments:
                yield from _records(logged, range(header.base_offset, header.next_offset))
            else:
                yield from _records(logged, repeat(self.checkpoints[-1].end.offset - 1))

    @property
    def is_excerpt(self) -> bool:
        """Whether the log was converted from an incomplete text dump."""
        return coverage_of(self.root) is not None

    @property
    def renamed_segments(self) -> list[Path]:
        """The segments in a directory that are read here, but that a controller or broker would not load."""
        return [each for each in self.segments if each != self.root and not SEGMENT_NAME.fullmatch(each.name)]

    @property
    def doubts(self) -> tuple[str, ...]:
        """A sentence for each reason why the records may be wrong or not all, apart from the gaps of an excerpt."""
        return *self.left_out, *doubts_of(self.root)

    def require_whole(self, failure: str) -> None:
        """Raise NotALogError, beginning with `failure`, unless the log is sure to give the cluster's true state.

        A trimmed log does, and so does a text that lacks only NoOpRecords and elections.
        """
        coverage = coverage_of(self.root)
        if coverage is not None and not coverage.seems_idle:
            raise NotALogError(
                f"{failure}: {self.root.name} is an excerpt; give the whole dump, or a node's data directory"
            )
        self.require_no_doubt(failure)

    def require_no_doubt(self, failure: str) -> None:
        """Raise NotALogError, beginning with `failure`, if there are `doubts`."""
        if doubts := self.doubts:
            raise NotALogError(f"{failure}: in {self.root}, {doubts[0]}")

    @property
    def start_offset(self) -> int:
        """The first offset of the segments, or the end offset of the newest checkpoint if there are no segments."""
        if self.segments:
            return base_offset(self.segments[0])
        return self.checkpoints[-1].end.offset if self.checkpoints else 0

    @property
    def size(self) -> int:
        """The total size of all segments in bytes. Raises OSError."""
        return sum(path.stat().st_size for path in self.segments)

    def batches(
        self,
        progress: Progress | None = None,
        *,
        start: BatchLocation | None = None,
        is_live: bool = False,
        no_ops: Literal["each", "last"] = "each",
        joined: bool = False,
    ) -> Iterator[LoggedBatch]:
        """Yield the validated batches of all segments, stopping at an incomplete append at the log's end.

        `start` is the position of the first batch to read. `is_live` suppresses the warning about an incomplete append.
        With `no_ops="last"`, consecutive NoOpRecord batches within one clock hour are collapsed: the last one counts
        the omitted ones in `skipped`. With `joined`, consecutive single-record batches are yielded as one batch with a
        `Joined` header.

        Raises DamagedLogError for any other damage, NotALogError if `start` was deleted from the log, and OSError.
        """
        if start is not None:
            self._require_position(start)
        first = 0 if start is None else self.segments.index(start.path)
        expected = self.start_offset if start is None else start.offset
        done, total = sum(path.stat().st_size for path in self.segments[:first]), self.size
        unknown, new = self._unknown, tuple.__new__
        for path in self.segments[first:]:
            begin = start.position if start is not None and path == start.path else 0
            fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
            try:
                size = os.fstat(fd).st_size
                chunks = read_chunks(fd, begin, size, skip_no_ops=no_ops == "last", joined=joined)
                for chunk, at, header, position, skipped in chunks:
                    batch = tolerant_batch_of(path, chunk, at, header, position)
                    if header.base_offset != expected + skipped:
                        reason = f"base offset {header.base_offset}, not {expected}"
                        raise MisplacedBatchError(header.base_offset, position, reason)
                    expected = header.base_offset + header.record_count
                    logged = new(
                        LoggedBatch, (path, position, batch if unknown is None else unknown.without(batch, path))
                    )
                    if skipped:
                        logged.skipped = skipped
                    yield logged
                    if progress is not None and (skipped or header.record_count > 1 or not expected & 63):
                        progress(done + position + header.size, total)
            except CorruptBatchError as bad:
                self._require_incomplete_append(path, expected, bad, is_live=is_live)
            finally:
                os.close(fd)
                if unknown is not None:
                    unknown.report(path)
            done += size
            if progress is not None:
                progress(done, total)
        if self.segments and self.checkpoints and self.checkpoints[-1].end.offset > expected:
            warn_once(self.gap_before(self.checkpoints[-1]) or f"{self.root} ends before its newest snapshot")

    def _require_position(self, start: BatchLocation) -> None:
        """Raise NotALogError if this position has been deleted or truncated since it was read."""
        if start.path not in self.segments:
            raise NotALogError(f"{start.path} was removed: {self.root} begins at offset {self.start_offset} now")
        if start.path.stat().st_size < start.position:
            # A controller truncates uncommitted records when another one is elected.
            raise NotALogError(f"{start.path} was cut off before offset {start.offset}: open it again")

    def _require_incomplete_append(self, path: Path, expected: int, bad: CorruptBatchError, *, is_live: bool) -> None:
        """Raise DamagedLogError unless the bad batch, at offset `expected`, is an incomplete append at the end."""
        if path != self.segments[-1] or not is_unfinished(path, bad.position, expected):
            later = next((found.path for found in self.checkpoints[::-1] if found.end.offset > expected), None)
            is_early = self.start_offset > 0 and later is not None and not self.starting_points(expected - 1)
            raise DamagedLogError(path, expected, bad, self.start_offset, later, is_early=is_early) from bad
        if not is_live:
            warn_once(f"{path} ends at byte {bad.position} with an incomplete append, which is skipped: {bad.reason}")

    def snapshot_batches(self, path: Path) -> Iterator[Batch]:
        """Yield the validated batches of a checkpoint. Raises CorruptLogError, OSError."""
        unknown = self._unknown
        try:
            for batch in iter_checkpoint(path, partial(tolerant_batch_of, path)):
                yield batch if unknown is None else unknown.without(batch, path)
        finally:
            if unknown is not None:
                unknown.report(path)

    def gap_before(self, checkpoint: Checkpoint) -> str | None:
        """Return a message if a snapshot is newer than the end of the log's segments, else None. Raises OSError.

        A node that fetched a snapshot and stopped before it removed its old segments leaves this state.
        """
        if not self.segments or base_offset(self.segments[-1]) >= checkpoint.end.offset:
            return None
        last = next(filter(None, map(last_batch, reversed(self.segments))), None)
        epoch, end = (0, self.start_offset) if last is None else (last[1].leader_epoch, last[1].next_offset)
        if checkpoint.end.order <= (epoch, end) and checkpoint.end.offset <= end:
            return None
        return (
            f"the snapshot {checkpoint.path} (offset {checkpoint.end.offset - 1}, epoch {checkpoint.end.epoch}) is"
            f" ahead of the segments, which end at offset {end - 1} in epoch {epoch}: it has the newest state, and the"
            " records that led there are missing"
        )

    def has_records_up_to(self, snapshot_offset: int) -> bool:
        """Return whether the segments have consecutive records that lead up to the snapshot with this last offset.

        Segments that end before the snapshot do not count, since their records may never have been committed.
        """
        if not self.segments or self.start_offset > snapshot_offset or self.is_excerpt:
            return False
        return not any(self.gap_before(each) for each in self.checkpoints if each.end.offset == snapshot_offset + 1)

    def place_of(self, offset: int) -> BatchLocation:
        """Seek to the batch that holds `offset`, or to the nearest position in the log, and return that position.

        The log must have segments. Raises OSError.
        """
        path = next((each for each in reversed(self.segments) if base_offset(each) <= offset), self.segments[0])
        found = last_batch(path, offset)
        if (base_offset(path) if found is None else found[1].next_offset) < offset:
            # No CRC covers a base offset, so one can mislead the search.
            found = next_batch(path, 0 if found is None else found[0], range(offset, offset + 1)) or found
        if found is None:
            return BatchLocation(path, 0, base_offset(path))
        position, header = found
        if header.next_offset > offset:
            return BatchLocation(path, position, header.base_offset)
        return BatchLocation(path, position + header.size, header.next_offset)

    def starting_points(self, offset: int | None = None) -> list[Checkpoint]:
        """Return the checkpoints from which a replay can reach `offset` (inclusive), newest first."""
        if not self.segments and offset is not None and offset + 1 < self.start_offset:
            # No records lead on from an older snapshot, so it serves only its own last offset.
            return [found for found in reversed(self.checkpoints) if found.end.offset == offset + 1]
        # The checkpoint at offset 0 holds the records that the log begins with.
        first = max(self.start_offset, 1 if self.segments else 0)
        return [
            found
            for found in reversed(self.checkpoints)
            if found.end.offset >= first and (offset is None or found.end.offset <= offset + 1)
        ]

    def offset_of_early_time(self, time_ms: int) -> int | None:
        """Return the last offset written by `time_ms`, for a time that precedes the first batch's timestamp.

        Such an offset can exist because, in Kafka 3.3 and 3.5, the first election can be a few ms older than the batch
        before it. Returns None for later times, or if none of the first few batches is old enough. Raises OSError.
        """
        first = first_batch(self.segments[0]) if self.segments and not self.start_offset else None
        if first is None or first.max_timestamp_ms <= time_ms:
            return None
        found = None
        with suppress(CorruptLogError, RecordError):
            for logged in islice(self.batches(is_live=True), _FIRST_BATCHES):
                if logged.batch.header.max_timestamp_ms <= time_ms:
                    found = logged.batch.header.next_offset - 1
        return found

    def image(
        self, at: Point | None = None, *, salvage: bool = False, progress: Progress | None = None
    ) -> MetadataImage:
        """Return the metadata image at an offset or time, by default at the log's end. See `RecordedLog.image`."""
        offset, time_ms = _offset_or_time(at)
        if time_ms is not None and (early := self.offset_of_early_time(time_ms)) is not None:
            offset, time_ms = early, None
        replay = Replay.starting(self, offset, time_ms, nearest=True, salvage=salvage)
        try:
            if replay.place is not None and (offset is None or replay.image.offset < offset):
                with replay.fast_forward():
                    self._advance(replay, replay.place, offset, time_ms, progress, "last")
        except (CorruptLogError, RecordError) as damage:
            if not salvage:
                raise
            where = f"{damage.path} is corrupt at byte {damage.position}, offset {damage.offset}: {damage.reason}"
            log.warning("%s; this is the cluster before it, at offset %d", where, replay.image.offset)
            return replay.image
        finally:
            if replay.orphans:
                log.warning("%s: skipped %d record(s) that depend on the missing beginning", self.root, replay.orphans)
        if offset is not None and offset > replay.image.offset:
            raise NotALogError(f"{self.root} has no offset {offset}: it ends with {replay.image.offset}")
        return replay.image

    def advance(self, image: MetadataImage, offset: int) -> None:
        """Replay this log's records into `image`, from the image's offset up to `offset`. Raises LogError, OSError."""
        replay = Replay(image)
        with replay.fast_forward():
            self._advance(replay, self.place_of(image.offset + 1), offset, None, None, "last")
        if offset > image.offset:
            raise NotALogError(f"{self.root} has no offset {offset}: it ends with {image.offset}")

    def _advance(
        self,
        replay: Replay,
        start: BatchLocation,
        offset: int | None,
        time_ms: int | None,
        progress: Progress | None,
        no_ops: Literal["each", "last"],
    ) -> None:
        image = replay.image
        for logged in self.batches(progress, start=start, no_ops=no_ops, joined=no_ops == "last"):
            header = logged.batch.header
            is_late = time_ms is not None and header.max_timestamp_ms > time_ms
            is_past = is_late or (offset is not None and header.base_offset > offset)
            if is_past and (logged.skipped or isinstance(header, Joined)):
                self._advance(replay, logged.begin, offset, time_ms, progress, "each")  # The point is inside the run.
                return
            if is_late:
                if image.offset < 0:
                    begin = time_text(header.max_timestamp_ms)
                    raise NotALogError(f"{self.root} has nothing that early: it begins at {begin}")
                return
            replay.advance(logged, offset)
            if logged.skipped:
                image.take_delta()  # It would keep a key for everything that was ever created.
            if offset is not None and image.offset >= offset:
                return  # without a look at the next batch, which may be damaged


class Replay:
    """Applies batches to a metadata image, in order.

    `starting` sets `place` to the location of the first batch to apply, or leaves it None if the segments have none.
    """

    def __init__(self, image: MetadataImage) -> None:
        self.image = image
        self._fast: FastForward | None = None
        self.place: BatchLocation | None = None
        self.checkpoint: Checkpoint | None = None
        """The snapshot that `starting` has loaded, if any."""
        self.orphans: int | None = None
        """The number of records skipped because they depend on the log's missing beginning; None for a complete log."""

    @classmethod
    def starting(
        cls,
        log: StoredLog,
        until: int | None = None,
        until_ms: int | None = None,
        *,
        nearest: bool = False,
        salvage: bool = False,
    ) -> Self:
        """Create a Replay that starts at offset 0 or, if the log begins later, at a snapshot.

        It uses the newest readable snapshot before `until` or `until_ms`. With `nearest`, a snapshot is preferred to
        offset 0. With `salvage`, a log that lacks both its beginning and a snapshot starts with an empty image. Raises
        NotALogError, CorruptLogError, RecordError, OSError.
        """
        is_whole = bool(log.segments) and log.start_offset == 0
        usable = log.starting_points(until) if nearest or not is_whole else []
        for checkpoint in usable:
            try:
                if not _is_later(checkpoint, until_ms):
                    return cls._from_checkpoint(log, checkpoint)
            except (CorruptLogError, RecordError) as damage:
                is_only_way = not log.segments or log.gap_before(checkpoint) is not None
                if (is_only_way and not salvage) or (not is_whole and checkpoint is usable[-1]):
                    raise
                warn_of_unused(checkpoint, damage)
        replay = cls(MetadataImage())
        first = first_batch(log.segments[0]) if salvage and log.segments and not log.starting_points() else None
        if first is not None and first.base_offset > 0 and (until is None or until >= first.base_offset):
            warn_once(
                f"{log.root} begins at offset {first.base_offset} and has no snapshot: the image lacks everything that"
                " earlier records created"
            )
            replay.place, replay.orphans = BatchLocation(log.segments[0], 0, first.base_offset), 0
        elif is_whole:
            replay.place = BatchLocation(log.segments[0], 0, 0)
        elif log.start_offset > 0:
            what = "its end" if until is None else f"offset {until}"
            if until_ms is not None:
                what = time_text(until_ms)
            remedy = "name a directory that holds one, or use `pykraft log image --salvage` for a partial image"
            if not log.segments and len(log.checkpoints) > 1:
                offsets = ", ".join(str(checkpoint.end.offset - 1) for checkpoint in log.checkpoints)
                remedy = f"it has only snapshots, so give one of the offsets {offsets}"
            elif points := log.starting_points():
                remedy = f"its earliest point is offset {points[-1].end.offset - 1}"
                precedes_records = until is not None and until < log.start_offset
                if not precedes_records and log.has_records_up_to(points[-1].end.offset - 1):
                    remedy += f"; {EARLY_REMEDY}"
            raise NotALogError(
                f"{log.root} begins at offset {log.start_offset} and has no checkpoint to begin with for {what}:"
                f" {remedy}"
            )
        return replay

    @classmethod
    def _from_checkpoint(cls, log: StoredLog, checkpoint: Checkpoint) -> Self:
        replay = cls(MetadataImage())
        end, path = replay.checkpoint = checkpoint
        for batch in log.snapshot_batches(path):
            if not batch.header.is_control:
                replay._apply(
                    batch.values, [end.offset - 1] * len(batch.values), end.epoch, LoggedBatch(path, 0, batch)
                )
                replay.image.take_delta()
        replay.image.offset, replay.image.epoch = end.offset - 1, end.epoch
        if (gap := log.gap_before(checkpoint)) is not None:
            warn_once(gap)
        elif log.segments:
            replay.place = log.place_of(end.offset)
        return replay

    @contextmanager
    def fast_forward(self) -> Iterator[None]:
        """Speed up `advance` inside a `with` block by deferring the image's partition updates until the block ends."""
        fast = self._fast = FastForward(self.image) if self.orphans is None else None
        try:
            yield
        finally:
            self._fast = None
            if fast is not None:
                fast.flush()
            self.image.take_delta()

    def apply(self, logged: LoggedBatch, until: int | None = None) -> MetadataDelta | None:
        """Apply a batch's new records, up to `until`, and return the changes that brokers see. Raises RecordError."""
        self.advance(logged, until)
        return self.image.take_delta()

    def advance(self, logged: LoggedBatch, until: int | None = None) -> None:
        """Apply a batch's new records up to offset `until`, accumulating the image's delta. Raises RecordError."""
        path, _, (header, values, control_types) = logged
        image, first = self.image, header.base_offset
        end = first + header.record_count
        if control_types:
            last = end - 1 if until is None else min(end - 1, until)
            if last > image.offset:
                image.offset, image.epoch = last, header.leader_epoch
            return
        if first <= image.offset or (until is not None and until < end - 1):
            first, end = max(first, image.offset + 1), end if until is None else min(end, until + 1)
            values = values[first - header.base_offset : max(end - header.base_offset, 0)]
        if self.orphans is None:
            self._apply(values, range(first, end), header.leader_epoch, logged)
            return
        for offset, value in enumerate(values, first):
            try:
                image.apply(decoded(value, path, offset, logged.position_of(offset)), offset, header.leader_epoch)
            except ReplayError:
                self.orphans += 1
                image.offset, image.epoch = offset, header.leader_epoch

    def _apply(self, values: Sequence[bytes], offsets: Sequence[int], epoch: int, logged: LoggedBatch) -> None:
        image = self.image
        try:
            if self._fast is None:
                apply_values(image, values, offsets, epoch)
            else:
                self._fast.apply(values, offsets, epoch)
        except (ReplayError, ProtocolError) as error:
            # The offset of the image is that of the last record that was applied.
            offset = min(max(image.offset + 1, offsets[0]), offsets[-1])
            path, position = logged.path, logged.position_of(offset)
            if isinstance(error, ProtocolError):
                raise _unreadable(path, offset, position, error, values) from error
            reason = str(error).removeprefix(f"offset {offset}: ")
            raise ContradictionError(path, offset, position, reason) from error


def warn_of_unused(checkpoint: Checkpoint, damage: CorruptLogError | RecordError) -> None:
    """Warn once that a damaged snapshot is left out."""
    warn_once(f"{checkpoint.path} is not used: at byte {damage.position}: {damage.reason}")


def _is_later(checkpoint: Checkpoint, time_ms: int | None) -> bool:
    return time_ms is not None and last_contained_timestamp_ms(checkpoint.path) > time_ms


def is_unfinished(path: Path, position: int, offset: int) -> bool:
    """Return whether the damage at byte `position` of the last segment is only a torn, unacknowledged write.

    `offset` is the offset expected there. A controller truncates such a tail when it starts. Raises OSError.
    """
    with path.open("rb") as file:
        size = os.fstat(file.fileno()).st_size
        return not_torn_because(file.fileno(), position, size, offset) is None


def time_text(time_ms: int) -> str:
    """Format a timestamp as ISO 8601 in UTC, or as `<number> ms` if it is out of range for a date."""
    try:
        return (_EPOCH + timedelta(milliseconds=time_ms)).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    except OverflowError:
        return f"{time_ms} ms"


def _records(logged: LoggedBatch, offsets: Iterable[int]) -> Iterator[LogRecord]:
    path, position, (header, values, _) = logged
    if header.is_control:
        return
    for offset, value in zip(offsets, values, strict=False):
        if value is SKIPPED:
            continue
        try:
            message, version = decode_record(value)
        except ProtocolError as error:
            raise _unreadable(path, offset, position, error, [value]) from error
        yield LogRecord(offset, header.leader_epoch, header.base_timestamp_ms, version, message)


def decoded(value: bytes, path: Path, offset: int, position: int) -> Message:
    """Decode a metadata record. Raises RecordError with the given location."""
    try:
        return decode_record(value).message
    except ProtocolError as error:
        raise _unreadable(path, offset, position, error, [value]) from error


def _unreadable(path: Path, offset: int, position: int, error: ProtocolError, values: Sequence[bytes]) -> RecordError:
    remedy = f"; {REMEDY}" if any(unknown_type(value) is not None for value in values) else ""
    return RecordError(path, offset, position, f"no readable record: {error}{remedy}")


def _offset_or_time(at: Point | None) -> tuple[int | None, int | None]:
    """Parse `at` into (offset, None) or (None, ms since 1970); None gives (None, None). Raises PointError."""
    if isinstance(at, str):
        if at.isascii() and at.isdecimal() and len(at) <= OFFSET_DIGITS_MAX:
            at = int(at)
        else:
            try:
                at = datetime.fromisoformat(at)
            except ValueError:
                raise PointError(f"{at!r} is neither an offset nor a time such as 2024-05-01T12:00:00Z") from None
    if isinstance(at, datetime):
        moment = at if at.tzinfo is not None else at.replace(tzinfo=UTC)
        return None, (moment - _EPOCH) // timedelta(milliseconds=1)
    if at is not None and at < 0:
        raise PointError(f"offset {at} is negative: leave it out for the end of the log")
    return at, None
