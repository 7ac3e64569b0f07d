"""Replays a metadata log in one pass, yielding each change as a separate step with its record's offset.

A controller writes several operations in one batch. Comparing the state before and after a batch would miss a partition
that lost and regained its leader within the batch, so each record is a step. The records of a topic's creation, or of a
transaction, form a single step.
"""

import logging
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cache, partial
from itertools import islice, takewhile
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.fast_forward import FastForward, PartitionStep
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import TopicPartition
from pykraft.core.log.batch import Batch, ControlRecordType
from pykraft.core.log.checkpoint import iter_checkpoint, last_contained_timestamp_ms
from pykraft.core.log.errors import CorruptLogError
from pykraft.core.log.joined import Joined
from pykraft.core.raft.voter_set import VoterSet
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage
from pykraft.protocol.uuids import Uuid
from pykraft.toolkit.log.errors import EARLY_REMEDY, NotALogError
from pykraft.toolkit.log.files.locate import Checkpoint
from pykraft.toolkit.log.files.reader import BatchLocation, LoggedBatch, Progress, Replay, StoredLog, warn_of_unused
from pykraft.toolkit.log.files.seek import first_batch
from pykraft.toolkit.log.files.text.coverage import Coverage
from pykraft.toolkit.log.files.text.parser import UNKNOWN
from pykraft.toolkit.log.files.text.source import coverage_of
from pykraft.toolkit.log.records.formatting import clock
from pykraft.toolkit.log.records.record_bytes import CLEAR_ELR_KIND, KIND, TOPIC_KIND, new_partitions
from pykraft.toolkit.log.timeline.completeness import snapshot_point
from pykraft.toolkit.log.timeline.points import NEVER, Window

log = logging.getLogger(__name__)

PARTITION: Final = slice(3, 23)
"""The slice of an encoded PartitionRecord that holds the partition id and the topic id."""

type Batches = Callable[[BatchLocation], Iterable[LoggedBatch]]
"""A function that yields a log's batches from a given position on, for example while the log still grows."""
type Watch = Callable[[Iterable[LoggedBatch], MetadataImage], Iterable[LoggedBatch]]
"""A wrapper around the batch iterator that sees every replayed batch, even one that changes nothing."""


class Step(NamedTuple):
    """One replayed change of the metadata or the quorum.

    `time_ms` is in ms since 1970. `image` is the state after the step, valid only until the replay continues.
    `election` names a new quorum leader, and `voters` is a new voter set.

    `RecordPlayer` yields a step for each record, new topic or transaction. `History` yields numbered steps, one per
    batch.
    """

    number: int
    offset: int
    time_ms: int
    delta: MetadataDelta
    election: LeaderChangeMessage | None
    image: MetadataImage
    voters: VoterSet | None = None
    offsets: Mapping[bytes, int] = frozendict()
    """The offsets of a new topic's PartitionRecords, keyed by the encoded partition id and topic id."""
    may_lack_partitions: bool = False
    """Whether the topics that this step creates may lack partitions, because the log is an incomplete text excerpt."""

    def offset_of(self, topic_id: Uuid, partition: int) -> int:
        """Return the offset of a partition's PartitionRecord if `offsets` has it, or else this step's own offset."""
        return self.offsets.get(partition.to_bytes(4, "big", signed=True) + topic_id, self.offset)


type Entry = Step | list[PartitionStep]
"""One item of a replay: a Step, or, for speed, a list of consecutive partition changes outside a transaction."""


class RecordPlayer:
    """Applies batches to an image, record by record. `time_ms` is the time of the last record.

    Partition changes take a fast path. It updates the image's deltas and its counts of leaders and replicas only if
    `play` is given a `total`.
    """

    def __init__(self, replay: Replay, time_ms: int = 0) -> None:
        self.image, self.time_ms = replay.image, time_ms
        self._replay, self._fast = replay, FastForward(replay.image)
        self._coverage = cache(lambda path: coverage_of(path.parent))

    def play(self, logged: LoggedBatch, last: int = NEVER, total: MetadataDelta | None = None) -> Iterator[Entry]:
        """Apply a batch up to offset `last`, and yield its changes. Raises RecordError.

        If `total` is given, the changes are also merged into that delta.
        """
        header, values, control_types = logged.batch
        image, base = self.image, header.base_offset
        end = min(base + len(values), last + 1)
        times = header.times if isinstance(header, Joined) else [header.max_timestamp_ms] * len(values)
        rows, unread = zip(range(base, end), times, values, strict=False), base
        while image.offset + 1 < end and unread < end:
            if (applied := image.offset + 1 - unread) > 0:
                next(islice(rows, applied, applied), None)
            partition_steps: list[PartitionStep] = []
            left = next(rows) if control_types or image.in_transaction else self._fast.change(rows, partition_steps)
            offset = end if left is None else left[0]
            if offset > max(unread, image.offset + 1):
                image.offset, image.epoch, self.time_ms = offset - 1, header.leader_epoch, times[offset - 1 - base]
            if partition_steps:
                if total is not None:
                    self._fast.flush()
                    total.merge(image.take_delta() or MetadataDelta())
                coverage = self._coverage(logged.path)
                yield (
                    partition_steps
                    if coverage is None
                    else [_in_excerpt(change, coverage) for change in partition_steps]
                )
            unread = offset + 1
            if left is not None:
                self.time_ms = left[1]
                step = self._apply(logged, offset, last)
                if step is None or step.delta.topics:
                    self._fast.forget()
                if step is not None:
                    yield step
                    if total is not None:
                        total.merge(step.delta)

    def _apply(self, logged: LoggedBatch, offset: int, last: int) -> Step | None:
        """Apply the record at `offset` to the image, and return the resulting Step, or None if there is none to report.

        A TopicRecord is applied together with its configs and partitions, and a control batch as a whole, up to `last`.
        """
        header, values, control_types = logged.batch
        base, image, offsets, end = header.base_offset, self.image, {}, offset
        if control_types:
            self._replay.apply(logged, last)
            election, voters = election_of(logged.batch), voters_of(logged.batch)
            if election is None and voters is None:
                return None
            return Step(0, offset, self.time_ms, MetadataDelta(), election, image, voters)
        kind = values[offset - base][KIND]
        if kind == CLEAR_ELR_KIND:  # ClearElrRecord needs `with_elr`, which the fast path leaves stale.
            image.with_elr = {
                TopicPartition(topic.id, number)
                for topic in image.topics_by_id.values()
                for number, state in topic.partitions.items()
                if state.elr or state.last_known_elr
            }
        if kind == TOPIC_KIND:
            for index in new_partitions(values, offset - base, min(len(values), last + 1 - base)):
                offsets[values[index][PARTITION]] = end = base + index
        first = offset if image.transaction_start_offset is None else image.transaction_start_offset
        delta = self._replay.apply(logged, end)
        if delta is None:
            return None
        coverage = self._coverage(logged.path)
        may_lack = coverage is not None and coverage.may_lack_changes(first, end + 1)
        return Step(0, offset, self.time_ms, delta, None, image, None, offsets, may_lack)


def _in_excerpt(change: PartitionStep, coverage: Coverage) -> PartitionStep:
    """Return a partition change with its previous epoch set to UNKNOWN if earlier records may be missing."""
    offset, time_ms, topic, number, before, after = change
    if not coverage.may_lack_changes(coverage.records[0].offset, offset):
        return change
    return offset, time_ms, topic, number, replace(before, partition_epoch=UNKNOWN), after


class Playback:
    """Replays a log up to the end of a window of offsets or times. `voters` come from the starting snapshot.

    With `is_whole` the replay begins at the log's earliest point, otherwise at the last snapshot before the window.
    """

    def __init__(self, source: StoredLog, window: Window, progress: Progress | None, *, is_whole: bool) -> None:
        """Choose where the replay starts, and load the snapshot there, if any. Raises LogError, OSError."""
        self._log, self._window, self._progress = source, window, progress
        points = source.starting_points(window.last)
        # Only its snapshot can stand for the beginning of a log, or for records that the segments lack.
        start = points[-1] if points and (source.start_offset or not source.segments) else None
        for checkpoint in points:
            try:
                time_ms = last_contained_timestamp_ms(checkpoint.path)
            except CorruptLogError as damage:
                if not source.segments or source.gap_before(checkpoint) is not None:
                    raise
                warn_of_unused(checkpoint, damage)
                continue
            if is_whole:
                is_better = time_ms <= window.last_ms and source.gap_before(checkpoint) is not None
            else:
                is_better = checkpoint.end.offset <= window.first or time_ms < window.first_ms
            if is_better:
                start = checkpoint
                break
        self._replay = _replay_from(source, start, window)
        start = self._replay.checkpoint
        self.image, self.voters = self._replay.image, None if start is None else _voters_in(start.path)
        self._player = RecordPlayer(self._replay, 0 if start is None else last_contained_timestamp_ms(start.path))

    @property
    def time_ms(self) -> int:
        """The time of the last record that was read."""
        return self._player.time_ms

    def require_start(self) -> None:
        """Raise NotALogError if the window ends before the snapshot at which the replay starts."""
        if self.time_ms <= self._window.last_ms:
            return
        source = self._log
        first = first_batch(source.segments[0]) if source.has_records_up_to(self.image.offset) else None
        if first is None:
            raise self._too_early(self.time_ms)
        if first.max_timestamp_ms > self._window.last_ms:
            raise self._too_early(first.max_timestamp_ms)
        raise NotALogError(
            f"{source.root} has the cluster's state only from {snapshot_point(source, self.image.offset)} on;"
            f" {EARLY_REMEDY}"
        )

    def entries(self, batches: Batches | None = None) -> Iterator[Entry]:
        """Replay the log and yield its changes, reading one batch at a time. Raises LogError, OSError."""
        replay, image, last = self._replay, self.image, self._window.last
        self.require_start()
        if replay.place is not None and image.offset < last:
            read = batches or partial(self._window.batches, self._log, self._progress, joined=True)
            for logged in read(replay.place):
                yield from self._player.play(logged, last)
        self._window.require_reached(self._log, image.offset)
        if image.offset < 0 and self._window.last_ms != NEVER and (first := next(self._log.batches(), None)):
            raise self._too_early(first.batch.header.max_timestamp_ms)
        if image.in_transaction:
            start = image.transaction_start_offset
            log.warning("the transaction that begins at offset %s has not ended, so its changes are left out", start)

    def _too_early(self, begin_ms: int) -> NotALogError:
        begin = clock(begin_ms, with_day=True, with_ms=True)
        return NotALogError(f"{self._log.root} has nothing that early: it begins at {begin} UTC")


def _replay_from(source: StoredLog, start: Checkpoint | None, window: Window) -> Replay:
    """Begin a replay at a snapshot or, if that is damaged, at the nearest usable point. Raises LogError, OSError."""
    if start is None:
        return Replay.starting(source, None if window.last == NEVER else window.last)
    try:
        return Replay.starting(source, start.end.offset - 1, nearest=True)
    except CorruptLogError as damage:
        later = [each for each in source.starting_points(window.last) if each.end.offset > start.end.offset]
        if not later:
            raise
        warn_of_unused(start, damage)
        return _replay_from(source, later[-1], window)


def election_of(batch: Batch) -> LeaderChangeMessage | None:
    """Return the LeaderChangeMessage in a batch, or None."""
    for kind, value in zip(batch.control_types, batch.values, strict=False):
        if kind == ControlRecordType.LEADER_CHANGE:
            return LeaderChangeMessage.decode(value, int.from_bytes(value[:2], "big"))
    return None


def voters_of(batch: Batch) -> VoterSet | None:
    """Return the last voter set of a batch, if it has one."""
    pairs = zip(batch.control_types, batch.values, strict=False)
    values = [value for kind, value in pairs if kind == ControlRecordType.KRAFT_VOTERS]
    return VoterSet.decode(values[-1]) if values else None


def _voters_in(snapshot: Path) -> VoterSet | None:
    with suppress(CorruptLogError):  # The replay has reported it.
        for batch in takewhile(lambda each: each.control_types, iter_checkpoint(snapshot)):
            if (found := voters_of(batch)) is not None:
                return found
    return None
