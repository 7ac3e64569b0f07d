"""Finds all defects in a metadata log, from wrong CRCs to records that contradict earlier ones.

Unlike the normal readers, it continues after a damaged batch, so that one run reports everything.
"""

import os
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple

from pykraft.common.path_checks import exists, is_dir
from pykraft.core.image.errors import ReplayError
from pykraft.core.image.fast_forward import FastForward
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.log.batch import HEADER_SIZE, Batch, ControlRecordType
from pykraft.core.log.epochs import FILE_NAME as EPOCHS_FILE_NAME
from pykraft.core.log.epochs import EpochCache
from pykraft.core.log.errors import CorruptBatchError, IncompleteBatchError, LogStateError
from pykraft.core.log.files import read_state_file
from pykraft.core.log.joined import Joined
from pykraft.core.log.quorum_state import FILE_NAME as QUORUM_STATE_NAME
from pykraft.core.log.quorum_state import read_quorum_state
from pykraft.core.log.segment import read_chunks, segment_name
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.message import Message
from pykraft.protocol.record_frame import decode_record
from pykraft.toolkit.log.errors import RecordError
from pykraft.toolkit.log.files.locate import Checkpoint, base_offset
from pykraft.toolkit.log.files.reader import LoggedBatch, Progress, StoredLog, is_unfinished
from pykraft.toolkit.log.records.control import CONTROL_RECORDS
from pykraft.toolkit.log.records.tolerance import tolerant_batch_of

UNFINISHED: Final = "an incomplete append, as when a controller is killed or still writes; nothing else is missing"


class Finding(NamedTuple):
    """A defect at byte `position` of a file. `offset` is the actual or expected offset there, or None if unknown."""

    path: Path
    offset: int | None
    position: int
    text: str

    @property
    def line(self) -> str:
        """The defect and its place, as one line of text."""
        offset = "unknown" if self.offset is None else self.offset
        return f"{self.path}: offset {offset}, byte {self.position}: {self.text}"

    def to_json(self) -> dict[str, object]:
        """Return the object that --json prints."""
        return {"file": str(self.path), "offset": self.offset, "position": self.position, "finding": self.text}


@dataclass(frozen=True, slots=True)
class _BadBatch:
    """A batch that cannot be decoded. `next_offset` is that of its header, if the header is readable."""

    finding: Finding
    next_offset: int | None


class Verifier:
    """Verifies one log. `batches` and `records` count the valid batches and records."""

    def __init__(self, log: StoredLog, progress: Progress | None = None) -> None:
        self.batches = 0
        self.records = 0
        self._log = log
        self._progress = progress
        self._epochs = EpochCache()
        self._epoch = self._done = 0
        self._total = log.size + sum(found.path.stat().st_size for found in log.checkpoints)

    def findings(self) -> Iterator[Finding]:
        """Yield every defect of the log, file by file. Raises OSError."""
        is_sound = True
        for finding in chain(*map(self._checkpoint, self._log.checkpoints), self._segments()):
            is_sound = False
            yield finding
        if is_sound:
            yield from self._check_node_startup()
        if is_dir(self._log.root):
            yield from self._check_names()
            yield from self._check_state_files()

    def _check_names(self) -> Iterator[Finding]:
        for path in self._log.renamed_segments:
            base = base_offset(path)
            yield Finding(path, base, 0, f"a controller or broker loads this segment only as {segment_name(base)}")
        for text in self._log.left_out:
            yield Finding(self._log.root, None, 0, text)

    def _segments(self) -> Iterator[Finding]:
        log = self._log
        if not log.segments:
            return
        expected = log.start_offset
        replay = _Replay(MetadataImage())
        yield from self._beginning(replay)
        for path in log.segments:
            base = base_offset(path)
            if base != expected:
                text = f"the file begins at offset {base}, the log before it ends at {expected}"
                yield Finding(path, expected, 0, text)
                expected, replay.broken = base, True
            for item in self._batches(path, is_segment=True):
                if isinstance(item, _BadBatch):
                    replay.broken, finding = True, item.finding
                    if path == log.segments[-1] and is_unfinished(path, finding.position, expected):
                        finding = finding._replace(text=f"{finding.text}: {UNFINISHED}")
                    yield finding
                    expected = item.next_offset or expected
                    continue
                position, batch, skipped = item
                header = batch.header
                if header.base_offset != expected + skipped:
                    replay.broken = True
                    text = f"base offset {header.base_offset}, {expected} comes next"
                    yield Finding(path, header.base_offset, position, text)
                if header.leader_epoch < self._epoch:
                    text = f"leader epoch {header.leader_epoch} after {self._epoch}"
                    for back in range(skipped, -1, -1):
                        yield Finding(path, header.base_offset - back, position - back * header.size, text)
                elif header.leader_epoch > self._epoch or not position:
                    self._epoch = header.leader_epoch
                    self._epochs.assign(self._epoch, header.base_offset)
                expected = header.base_offset + header.record_count
                applied = replay.apply_batch(batch)
                self.records += skipped + applied
                if applied < header.record_count:
                    yield from self._records(path, position, batch, replay, applied)
        if log.checkpoints and (gap := log.gap_before(log.checkpoints[-1])):
            yield Finding(log.segments[-1], expected, log.segments[-1].stat().st_size, gap)
        if replay.image.in_transaction and not replay.broken:
            text = f"the log ends within the transaction that began at offset {replay.image.transaction_start_offset}"
            yield Finding(log.segments[-1], expected, log.segments[-1].stat().st_size, text)

    def _check_node_startup(self) -> Iterator[Finding]:
        """Replay from the newest snapshot like a starting node, and yield a finding if the segments contradict it."""
        points = self._log.starting_points()
        if self._log.segments and len(points) > (self._log.start_offset > 0):  # Otherwise `_segments` began there.
            try:
                self._log.image()
            except RecordError as error:
                text = f"the record cannot follow on {points[0].path.name}: {error.reason}"
                yield Finding(error.path, error.offset, error.position, text)

    def _beginning(self, replay: _Replay) -> Iterator[Finding]:
        """Load the snapshot that precedes the first segment. Yields a finding if the log needs one and has none."""
        log = self._log
        # The oldest checkpoint, so that as many records as possible are checked against the cluster.
        start = next(reversed(log.starting_points()), None) if log.start_offset > 0 else None
        if start is not None:
            counted = self.batches, self.records, self._done
            replay.broken = bool([*self._replayed_checkpoint(start, replay)])  # Already reported.
            replay.first_offset = start.end.offset
            self.batches, self.records, self._done = counted
        elif log.start_offset > 0:
            text = f"the log begins at offset {log.start_offset} and no checkpoint covers the earlier offsets"
            yield Finding(log.segments[0], log.start_offset, 0, text)
            replay.broken = True

    def _batches(self, path: Path, *, is_segment: bool = False) -> Iterator[_BadBatch | tuple[int, Batch, int]]:
        """Yield (position, batch, number of NoOp batches skipped) for an intact batch, and
        _BadBatch for a damaged one.
        """
        with path.open("rb") as file:
            end = os.fstat(file.fileno()).st_size
            try:
                chunks = read_chunks(file.fileno(), 0, end, skip_no_ops=is_segment, joined=is_segment)
                for chunk, at, header, position, skipped in chunks:
                    try:
                        if isinstance(header, Joined) and header.leader_epoch < self._epoch:  # Each is a finding.
                            yield from ((*part, 0) for part in header.parts(position))
                        else:
                            yield position, tolerant_batch_of(path, chunk, at, header, position), skipped
                        self.batches += header.record_count if isinstance(header, Joined) else 1 + skipped
                    except CorruptBatchError as bad:
                        yield _BadBatch(Finding(path, header.base_offset, position, bad.reason), header.next_offset)
                    if self._progress is not None and (skipped or not self.batches & 63 or header.record_count > 1):
                        self._progress(self._done + position + header.size, self._total)
            except CorruptBatchError as bad:
                text = bad.reason
                if end - bad.position < HEADER_SIZE:
                    text = f"{end - bad.position} bytes at the end are not a batch"
                elif not isinstance(bad, IncompleteBatchError):
                    text += "; the rest of the file cannot be read"
                yield _BadBatch(Finding(path, bad.offset, bad.position, text), None)
        self._done += end

    def _records(self, path: Path, position: int, batch: Batch, replay: _Replay, first: int) -> Iterator[Finding]:
        """Check the records of a batch one by one, from record number `first` on."""
        header, logged = batch.header, LoggedBatch(path, position, batch)
        for offset, value in enumerate(batch.values[first:], header.base_offset + first):
            try:
                if header.is_control:
                    text = _control_record_error(batch.control_types[offset - header.base_offset], value)
                    if text is not None:
                        yield Finding(path, offset, position, text)
                        continue
                else:
                    replay.apply(decode_record(value).message, offset, header.leader_epoch)
                self.records += 1
            except ProtocolError as error:
                replay.broken = True
                yield Finding(path, offset, logged.position_of(offset), f"no readable record: {error}")
            except ReplayError as error:
                yield Finding(path, offset, logged.position_of(offset), str(error).removeprefix(f"offset {offset}: "))

    def _checkpoint(self, checkpoint: Checkpoint) -> Iterator[Finding]:
        yield from self._replayed_checkpoint(checkpoint, _Replay(MetadataImage()))

    def _replayed_checkpoint(self, checkpoint: Checkpoint, replay: _Replay) -> Iterator[Finding]:
        end, path = checkpoint
        expected, last = 0, 0
        types: list[list[int]] = []
        for item in self._batches(path):
            if isinstance(item, _BadBatch):
                replay.broken, expected = True, item.next_offset or expected
                yield item.finding
                continue
            last, batch, _ = item
            types += [list(batch.control_types)]
            header = batch.header
            if header.base_offset != expected:
                yield Finding(
                    path, header.base_offset, last, f"base offset {header.base_offset}, {expected} comes next"
                )
            if header.leader_epoch != end.epoch:
                yield Finding(
                    path,
                    header.base_offset,
                    last,
                    f"leader epoch {header.leader_epoch}, the file is named for {end.epoch}",
                )
            expected = header.next_offset
            applied = replay.apply_batch(batch)
            self.records += applied
            yield from self._records(path, last, batch, replay, applied)
        if not types or types[0][:1] != [ControlRecordType.SNAPSHOT_HEADER]:
            yield Finding(path, 0, 0, "the checkpoint does not begin with a snapshot header")
        if not types or types[-1][-1:] != [ControlRecordType.SNAPSHOT_FOOTER]:
            yield Finding(path, expected, last, "the checkpoint does not end with a snapshot footer")
        replay.image.offset, replay.image.epoch = end.offset - 1, end.epoch

    def _check_state_files(self) -> Iterator[Finding]:
        """Check that leader-epoch-checkpoint and quorum-state agree with the batches."""
        path = self._log.root / EPOCHS_FILE_NAME
        if exists(path) and self._log.segments and self._log.start_offset == 0:
            stored = read_state_file(path)
            if stored != self._epochs.text():
                rows = " ".join(f"{epoch}@{start}" for epoch, start in self._epochs.entries())
                yield Finding(path, None, 0, f"the file disagrees with the batches, which have the epochs {rows}")
        try:
            state = read_quorum_state(self._log.root)
        except LogStateError as error:
            yield Finding(self._log.root / QUORUM_STATE_NAME, None, 0, error.reason)
            return
        latest = self._epochs.latest
        if state is not None and latest is not None and state.leader_epoch < latest:
            text = f"leader epoch {state.leader_epoch}, the log has been written in epoch {latest}"
            yield Finding(self._log.root / QUORUM_STATE_NAME, None, 0, text)


def first_new_finding(
    original: StoredLog, copy: Path, new_offset: Callable[[int], int], progress: Progress | None = None
) -> Finding | None:
    """Return the first defect of an edited copy at a place where the original log has none.

    `new_offset` maps an offset in the original's segments to the offset in the copy. Raises NotALogError, OSError.
    """
    if not is_dir(copy):  # The name of a single file does not say what it holds.
        checkpoints = tuple(Checkpoint(end, copy) for end, _ in original.checkpoints[:1])
        edited = StoredLog(copy, () if checkpoints else (copy,), checkpoints)
    else:
        edited = StoredLog.at(copy)
    findings = Verifier(edited, progress).findings()
    if (first := next(findings, None)) is None:
        return None
    earlier = {
        (True, new_offset(offset)) if path in original.segments and offset is not None else (False, offset)
        for path, offset, _, _ in Verifier(original, progress).findings()
    }
    new = (each for each in chain([first], findings) if (each.path in edited.segments, each.offset) not in earlier)
    return next(new, None)


class _Replay:
    """Applies records to an image until `broken` is set because records are missing, to avoid follow-on errors."""

    def __init__(self, image: MetadataImage) -> None:
        self.image = image
        self.broken = False
        self.first_offset = 0
        self.fast = FastForward(image)

    def apply_batch(self, batch: Batch) -> int:
        """Apply a batch's records until one fails, and return how many were applied. The caller checks the rest."""
        header, values, control_types = batch
        first = header.base_offset
        if self.broken or control_types or first < self.first_offset:
            return 0
        self.image.offset = first - 1
        try:
            self.fast.apply(values, range(first, first + len(values)), header.leader_epoch)
        except ProtocolError, ReplayError:
            self.fast.flush()
            return self.image.offset + 1 - first
        return len(values)

    def apply(self, message: Message, offset: int, epoch: int) -> None:
        if not self.broken and offset >= self.first_offset:
            self.fast.flush()
            self.image.apply(message, offset, epoch)


def _control_record_error(control_type: int, value: bytes) -> str | None:
    cls = CONTROL_RECORDS.get(control_type)
    if cls is None:
        return f"control records of type {control_type} do not belong here"
    version = int.from_bytes(value[:2], "big", signed=True)
    try:
        cls.decode(value, version)
    except ProtocolError as error:
        return f"no readable control record of type {control_type}: {error}"
    return None
