"""A recorded metadata log: its files, its batches and records in order, and the cluster at any point of it."""

from __future__ import annotations

import logging
import os
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cache
from itertools import repeat
from pathlib import Path
from typing import Final, NamedTuple, Self

from pykraft.image.delta import MetadataDelta
from pykraft.image.errors import ReplayError
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.replay import apply_values
from pykraft.log.batch import HEADER_SIZE, Batch, check_header, read_header
from pykraft.log.checkpoint import BOOTSTRAP_NAME, iter_checkpoint, last_contained_timestamp_ms
from pykraft.log.epochs import OffsetAndEpoch
from pykraft.log.errors import CorruptBatchError, CorruptLogError, LogError
from pykraft.log.recovery import not_torn_because
from pykraft.log.segment import iter_file
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.message import Message
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.record_frame import decode_record

log = logging.getLogger(__name__)

SEGMENT_NAME = re.compile(r"(\d{20})\.log")
CHECKPOINT_NAME = re.compile(r"(\d{20})-(\d{10})\.checkpoint")

OFFSET_DIGITS_MAX: Final = 19
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)

Progress = Callable[[int, int], None]
"""Called with (bytes done, bytes in all)."""

Point = int | str | datetime
"""An offset or a time, each also as text: `1200`, `2024-05-01T12:00:00Z`. A time without a zone is UTC."""


class NotALogError(LogError):
    """A path holds no metadata log, or not the requested part of the log. The message says what to do."""


class DamagedLogError(CorruptLogError):
    """Damage in the middle of a recorded log; `later` is a checkpoint of the cluster after it, if there is one."""

    def __init__(self, damage: CorruptLogError, start_offset: int, later: Path | None) -> None:
        super().__init__(damage.path, damage.offset, damage.position, damage.reason)
        last = damage.offset - 1
        remedy = "there is nothing before it"
        if last >= start_offset:
            remedy = f"up to offset {last} it can be read (`pykraft log image --until {last}`, or --salvage)"
        if later is not None:
            remedy += f"; {later.name} has a later state of the cluster"
        self.args = (f"{self.path} is corrupt at byte {self.position}, offset {self.offset}: {self.reason}; {remedy}",)


class PointError(LogError, ValueError):
    """A text or number is neither an offset nor a time."""


class RecordError(LogError):
    """A record cannot be decoded, or contradicts earlier records. The message names the file, offset and batch."""

    def __init__(self, path: Path, offset: int, position: int, reason: str) -> None:
        self.path, self.offset, self.position, self.reason = path, offset, position, reason
        super().__init__(f"{path}: offset {offset}, batch at byte {position}: {reason}")


class Checkpoint(NamedTuple):
    """A snapshot of everything before `end.offset`."""

    end: OffsetAndEpoch
    path: Path


class LogRecord(NamedTuple):
    """A metadata record. `epoch` is that of the leader that wrote it, `timestamp_ms` is in ms since 1970, `version`
    is the version that `message` was written in."""

    offset: int
    epoch: int
    timestamp_ms: int
    version: int
    message: Message


class Place(NamedTuple):
    """Where a batch begins: its file, its byte there and its first offset."""

    path: Path
    position: int
    offset: int


class LoggedBatch(NamedTuple):
    """A batch, its file and its byte position there."""

    path: Path
    position: int
    batch: Batch

    @property
    def end(self) -> Place:
        """The position at which the next batch begins."""
        return Place(self.path, self.position + self.batch.header.size, self.batch.header.next_offset)


def open_log(path: str | os.PathLike[str]) -> RecordedLog:
    """Open the metadata log at a path: a data directory, a `__cluster_metadata-0`, a segment or a checkpoint.

    A file with any other name is read as a segment. Takes no lock and changes nothing. Raises LogError, OSError.
    """
    return RecordedLog.at(Path(path))


@dataclass(frozen=True, slots=True)
class RecordedLog:
    """The segments and checkpoints of a metadata log, oldest first.

    Iteration yields the metadata records of the segments as LogRecord, without control records. A log without segments
    yields the records of its newest checkpoint. Raises LogError or OSError at the first unreadable record.

    The log of a running or killed controller may end with an incomplete append. Reading stops there with a warning.
    """

    root: Path
    segments: tuple[Path, ...]
    checkpoints: tuple[Checkpoint, ...]

    @classmethod
    def at(cls, path: Path) -> Self:
        """The log at a path: a checkpoint, a `__cluster_metadata-0`, the directory that holds one, or a segment.

        Raises NotALogError, OSError.
        """
        if path.is_dir():
            return cls._of_directory(path)
        if not path.exists():
            raise NotALogError(f"{path} does not exist")
        checkpoint = _checkpoint(path)
        if checkpoint is not None:
            return cls(path, (), (checkpoint,))
        base_offset(path)
        return cls(path, (path,), ())

    @classmethod
    def _of_directory(cls, path: Path) -> Self:
        directory = path / METADATA_DIRECTORY if (path / METADATA_DIRECTORY).is_dir() else path
        entries = sorted(directory.iterdir())
        segments = tuple(entry for entry in entries if SEGMENT_NAME.fullmatch(entry.name))
        checkpoints = tuple(filter(None, (_checkpoint(entry) for entry in entries if entry.name != BOOTSTRAP_NAME)))
        if not segments and not checkpoints:
            raise NotALogError(
                f"{path} holds neither segments nor checkpoints of a metadata log: name the {METADATA_DIRECTORY} of a"
                " controller or broker, or the directory that holds it"
            )
        return cls(directory, segments, checkpoints)

    def __repr__(self) -> str:
        return (
            f"<RecordedLog {self.root} start_offset={self.start_offset} segments={len(self.segments)}"
            f" checkpoints={len(self.checkpoints)}>"
        )

    def __iter__(self) -> Iterator[LogRecord]:
        if not self.segments:
            end, path = self.checkpoints[-1]
            for batch in iter_checkpoint(path):
                yield from _records(LoggedBatch(path, 0, batch), repeat(end.offset - 1))
        for logged in self.batches():
            header = logged.batch.header
            yield from _records(logged, range(header.base_offset, header.next_offset))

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
        self, progress: Progress | None = None, *, start: Place | None = None, is_live: bool = False
    ) -> Iterator[LoggedBatch]:
        """Yield the validated batches of all segments, up to an incomplete append at the end.

        `start` is the position of the first batch to read. With `is_live` an incomplete append logs no warning. Raises
        DamagedLogError at any other damage, NotALogError if `start` was deleted from the log, and OSError.
        """
        if start is not None and start.path not in self.segments:
            raise NotALogError(f"{start.path} was removed: {self.root} begins at offset {self.start_offset} now")
        if start is not None and start.path.stat().st_size < start.position:
            # As a controller does with what no majority had when another one was elected.
            raise NotALogError(f"{start.path} was cut off before offset {start.offset}: open it again")
        first = 0 if start is None else self.segments.index(start.path)
        expected = self.start_offset if start is None else start.offset
        done, total = sum(path.stat().st_size for path in self.segments[:first]), self.size
        for path in self.segments[first:]:
            begin = position = start.position if start is not None and path == start.path else 0
            try:
                for position, batch in iter_file(path, start=begin):
                    if batch.header.base_offset != expected:
                        raise CorruptBatchError(
                            batch.header.base_offset, position,
                            f"base offset {batch.header.base_offset}, not {expected}",
                        )  # fmt: skip
                    expected = batch.header.next_offset
                    yield LoggedBatch(path, position, batch)
                    if progress is not None:
                        progress(done + position + batch.header.size, total)
            except CorruptBatchError as bad:
                if path != self.segments[-1] or not is_unfinished(path, bad.position, expected):
                    damage = CorruptLogError(path, expected, bad.position, bad.reason)
                    later = next((found.path for found in self.checkpoints[::-1] if found.end.offset > expected), None)
                    raise DamagedLogError(damage, self.start_offset, later) from bad
                if not is_live:
                    _report_unfinished(path, bad.position, bad.reason)
            done += path.stat().st_size

    def checkpoint_before(self, offset: int | None, time_ms: int | None = None) -> Checkpoint | None:
        """Return the newest checkpoint from which a replay can reach `offset` (inclusive) or `time_ms`.

        Returns None if the log goes back to its beginning, which is the better start. Raises CorruptLogError, OSError.
        """
        if self.segments and self.start_offset == 0:
            return None
        for found in reversed(self.checkpoints):
            if (
                found.end.offset >= self.start_offset
                and (offset is None or found.end.offset <= offset + 1)
                and (time_ms is None or last_contained_timestamp_ms(found.path) <= time_ms)
            ):
                return found
        return None

    def image(
        self, at: Point | None = None, *, salvage: bool = False, progress: Progress | None = None
    ) -> MetadataImage:
        """Return the metadata image after the record at an offset, or after the last batch not newer than a time.

        Without `at`, the whole log is replayed. With `salvage`, damage logs a warning and the image is that of the last
        record before the damage. Raises PointError, NotALogError for a point outside the log, CorruptLogError,
        RecordError, OSError.
        """
        offset, time_ms = _offset_or_time(at)
        replay = Replay.starting(self, offset, time_ms)
        try:
            for logged in self.batches(progress):
                header = logged.batch.header
                if time_ms is not None and header.max_timestamp_ms > time_ms:
                    if replay.image.offset < 0:
                        begin = _time_text(header.max_timestamp_ms)
                        raise NotALogError(f"{self.root} has nothing that early: it begins at {begin}")
                    break
                replay.apply(logged, offset)
                if offset is not None and replay.image.offset >= offset:
                    break  # without a look at the next batch, which may be damaged
        except (CorruptLogError, RecordError) as damage:
            if not salvage:
                raise
            where = f"{damage.path} is corrupt at byte {damage.position}, offset {damage.offset}: {damage.reason}"
            log.warning("%s; this is the cluster before it, at offset %d", where, replay.image.offset)
            return replay.image
        if offset is not None and offset > replay.image.offset:
            raise NotALogError(f"{self.root} has no offset {offset}: it ends with {replay.image.offset}")
        return replay.image


class Replay:
    """Applies batches to an image, in order."""

    def __init__(self, image: MetadataImage) -> None:
        self.image = image

    @classmethod
    def starting(cls, log: RecordedLog, until: int | None = None, until_ms: int | None = None) -> Self:
        """At the start of the log, or with the checkpoint that stands for what was before it."""
        replay = cls(MetadataImage())
        checkpoint = log.checkpoint_before(until, until_ms)
        if checkpoint is not None:
            replay._load(checkpoint)
        elif log.start_offset > 0:
            what = "its end" if until is None else f"offset {until}"
            if until_ms is not None:
                what = _time_text(until_ms)
            usable = [found.end.offset - 1 for found in log.checkpoints if found.end.offset >= log.start_offset]
            remedy = f"its earliest point is offset {usable[0]}" if usable else "name a directory that holds one"
            raise NotALogError(
                f"{log.root} begins at offset {log.start_offset} and has no checkpoint to begin with for {what}:"
                f" {remedy}"
            )
        return replay

    def _load(self, checkpoint: Checkpoint) -> None:
        end, path = checkpoint
        for batch in iter_checkpoint(path):
            if not batch.header.is_control:
                self._apply(batch.values, repeat(end.offset - 1), end.epoch, path, 0)
        self.image.offset, self.image.epoch = end.offset - 1, end.epoch

    def apply(self, logged: LoggedBatch, until: int | None = None) -> MetadataDelta | None:
        """Apply the new records of a batch, up to `until`, and return the changes that brokers see. Raises
        RecordError."""
        path, position, batch = logged
        header, image = batch.header, self.image
        if header.is_control:
            if header.next_offset - 1 > image.offset:
                image.offset, image.epoch = header.next_offset - 1, header.leader_epoch
            return None
        first = max(header.base_offset, image.offset + 1)
        last = header.next_offset if until is None else min(header.next_offset, until + 1)
        values = batch.values[first - header.base_offset : max(last - header.base_offset, 0)]
        return self._apply(values, range(first, last), header.leader_epoch, path, position)

    def _apply(
        self, values: Sequence[bytes], offsets: Iterable[int], epoch: int, path: Path, position: int
    ) -> MetadataDelta | None:
        image, before = self.image, self.image.offset
        try:
            apply_values(image, values, offsets, epoch)
        except (ReplayError, ProtocolError) as error:
            # The image stands at the last record that went well.
            offset = image.offset + 1 if image.offset != before else next(iter(offsets))
            reason = str(error).removeprefix(f"offset {offset}: ")
            if isinstance(error, ProtocolError):
                reason = f"no readable record: {reason}"
            raise RecordError(path, offset, position, reason) from error
        return image.take_delta()  # taken each time, as it would grow to the size of the image


def base_offset(segment: Path) -> int:
    """The offset with which a segment begins, as its name says, or its first batch where the name is another.

    Raises NotALogError for a file of another name that does not begin with a batch, OSError.
    """
    match = SEGMENT_NAME.fullmatch(segment.name)
    if match is not None:
        return int(match[1])
    with segment.open("rb") as file:
        head = file.read(HEADER_SIZE)
    reason = f"it has only {len(head)} bytes"
    if len(head) == HEADER_SIZE:
        header = read_header(head)
        try:
            check_header(header)
        except CorruptBatchError as bad:
            reason = f"it begins with {bad.reason}"
        else:
            return header.base_offset
    raise NotALogError(
        f"{segment} is not a metadata log: {reason}; name the data directory of a controller or broker, or a file of"
        " its"
        f" {METADATA_DIRECTORY}"
    )


def is_unfinished(path: Path, position: int, offset: int) -> bool:
    """Whether damage in the last segment, where `offset` is expected, is an append that was never acknowledged.

    A controller cuts that off when it starts. Raises OSError.
    """
    with path.open("rb") as file:
        size = os.fstat(file.fileno()).st_size
        return not_torn_because(file.fileno(), position, size, offset) is None


@cache  # one log may be read several times
def _report_unfinished(path: Path, position: int, reason: str) -> None:
    log.warning("%s ends at byte %d with an incomplete append, which is skipped: %s", path, position, reason)


def _time_text(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _records(logged: LoggedBatch, offsets: Iterable[int]) -> Iterator[LogRecord]:
    path, position, (header, values, _) = logged
    if header.is_control:
        return
    for offset, value in zip(offsets, values, strict=False):
        try:
            message, version = decode_record(value)
        except ProtocolError as error:
            raise _unreadable(path, offset, position, error) from error
        yield LogRecord(offset, header.leader_epoch, header.base_timestamp_ms, version, message)


def decoded(value: bytes, path: Path, offset: int, position: int) -> Message:
    """The metadata record in `value`; RecordError."""
    try:
        return decode_record(value).message
    except ProtocolError as error:
        raise _unreadable(path, offset, position, error) from error


def _unreadable(path: Path, offset: int, position: int, error: ProtocolError) -> RecordError:
    return RecordError(path, offset, position, f"no readable record: {error}")


def _offset_or_time(at: Point | None) -> tuple[int | None, int | None]:
    """(offset, None), (None, ms since 1970) or, for the end, (None, None); PointError."""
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


def _checkpoint(path: Path) -> Checkpoint | None:
    match = CHECKPOINT_NAME.fullmatch(path.name)
    if match is not None:
        return Checkpoint(OffsetAndEpoch(int(match[1]), int(match[2])), path)
    return Checkpoint(OffsetAndEpoch(0, 0), path) if path.name == BOOTSTRAP_NAME else None
