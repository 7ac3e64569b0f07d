"""Replays a log once, in steps that keep every change apart and know the offsets of their records.

A controller writes several operations in one batch. The changes of a whole batch would hide a partition that lost and
regained its leader in it, so each record is a step. Only a new topic and a transaction are one step each.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

from pykraft.answers.words import clock
from pykraft.image.delta import MetadataDelta
from pykraft.image.errors import ReplayError
from pykraft.image.fast_forward import CACHED_VALUE_BYTES_MAX, CHANGE_FRAMES, CHANGE_HEAD
from pykraft.image.model import PartitionRegistration, TopicImage
from pykraft.image.partition_merge import SHARED_MAX, change_partition
from pykraft.log.checkpoint import last_contained_timestamp_ms
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.uuids import Uuid
from pykraft.replay.history import Step, election_of
from pykraft.replay.points import NEVER, Window
from pykraft.replay.recorded import LoggedBatch, NotALogError, Progress, RecordedLog, Replay, decoded

log = logging.getLogger(__name__)

KIND: Final = slice(1, 2)
"""The API key in the bytes of a record."""
PARTITION: Final = slice(3, 23)
"""The partition id and the topic id in the bytes of a PartitionRecord."""
_TOPIC, _PARTITION, _CONFIG = (bytes([each.API_KEY]) for each in (TopicRecord, PartitionRecord, ConfigRecord))
_NO_OP: Final = encode_record(NoOpRecord(), 0)


class PartitionStep(NamedTuple):
    """A PartitionChangeRecord outside a transaction."""

    offset: int
    time_ms: int
    topic: TopicImage
    number: int
    before: PartitionRegistration
    after: PartitionRegistration


class Playback:
    """The steps of a log up to the end of a window. `time_ms` is the time of the last batch that was read.

    With `is_whole` they begin at the earliest point of the log, otherwise at the last snapshot before the window.
    """

    def __init__(self, source: RecordedLog, window: Window, progress: Progress | None, *, is_whole: bool) -> None:
        """Raises LogError, OSError."""
        self._log, self._window, self._progress = source, window, progress
        points = source.starting_points(window.last)
        # Only its snapshot can stand for the beginning of a log, or for records that the segments lack.
        start = points[-1] if points and (source.start_offset or not source.segments) else None
        for each in points:
            time_ms = last_contained_timestamp_ms(each.path)
            if is_whole:
                is_better = time_ms <= window.last_ms and source.gap_before(each) is not None
            else:
                is_better = each.end.offset <= window.first or time_ms < window.first_ms
            if is_better:
                start = each
                break
        self.time_ms = 0 if start is None else last_contained_timestamp_ms(start.path)
        if start is None:
            self._replay = Replay.starting(source, None if window.last == NEVER else window.last)
        else:
            self._replay = Replay.starting(source, start.end.offset - 1, nearest=True)
        self.image = self._replay.image
        self._offsets: dict[bytes, int] = {}
        self._first = 0
        self._records: dict[bytes, Any] = {}

    def steps(self, is_wanted: Callable[[str], bool] | None = None) -> Iterator[Step | PartitionStep]:
        """Yield the steps. Most records of a real log change one partition, so they bypass the image's deltas and its
        counts of leaders and replicas, which go stale. So do the partitions of topics that are not wanted.

        Raises LogError, OSError.
        """
        replay, image, last = self._replay, self.image, self._window.last
        if self.time_ms > self._window.last_ms:
            raise self._too_early(self.time_ms)
        topics, records, new = image.topics_by_id, self._records, tuple.__new__
        is_read = replay.place is None or image.offset >= last
        for logged in () if is_read else self._window.batches(self._log, self._progress, replay.place):
            header, values, control_types = logged.batch
            base = header.base_offset
            for offset, value in enumerate(values, base):
                if not image.offset < offset <= last:
                    continue
                self.time_ms = time_ms = header.max_timestamp_ms
                if value == _NO_OP and not control_types:
                    image.offset = offset
                    continue
                is_change = value[:3] in CHANGE_FRAMES and CHANGE_HEAD.size < len(value) <= CACHED_VALUE_BYTES_MAX
                if is_change and image.transaction_start_offset is None and not control_types:
                    frame, number, topic_id = CHANGE_HEAD.unpack_from(value)
                    topic = topics.get(topic_id)
                    if topic is not None and (before := topic.partitions.get(number)) is not None:
                        if is_wanted is not None and not is_wanted(topic.name):
                            image.offset = offset
                            continue
                        key = frame + value[CHANGE_HEAD.size :]  # Many partitions get the same change.
                        record = records.get(key) or self._decode(key, value, logged, offset)
                        try:
                            after = topic.partitions[number] = change_partition(topic, before, record, offset)
                        except ReplayError:
                            pass  # The replay below words the error.
                        else:
                            image.offset = offset
                            yield new(PartitionStep, (offset, time_ms, topic, number, before, after))
                            continue
                if (step := self._apply(logged, offset, last)) is not None:
                    yield step
        self._window.require_reached(self._log, image.offset)
        if image.offset < 0 and self._window.last_ms != NEVER and (first := next(self._log.batches(), None)):
            raise self._too_early(first.batch.header.max_timestamp_ms)
        if image.in_transaction:
            start = image.transaction_start_offset
            log.warning("the transaction that begins at offset %s has not ended, so its changes are left out", start)

    def _decode(self, key: bytes, value: bytes, logged: LoggedBatch, offset: int) -> Any:
        if len(self._records) >= SHARED_MAX:
            self._records.clear()
        record = self._records[key] = decoded(value, logged.path, offset, logged.position)
        return record

    def _too_early(self, begin_ms: int) -> NotALogError:
        begin = clock(begin_ms, with_day=True, with_ms=True)
        return NotALogError(f"{self._log.root} has nothing that early: it begins at {begin} UTC")

    def _apply(self, logged: LoggedBatch, offset: int, last: int) -> Step | None:
        """Apply a record, or a new topic with its configs and partitions, or a control batch."""
        header, values, control_types = logged.batch
        base, image = header.base_offset, self.image
        self._offsets, self._first, end = {}, offset, offset
        if control_types:
            self._replay.apply(logged, last)
            election = election_of(logged)
            return None if election is None else Step(0, offset, self.time_ms, MetadataDelta(), election, image)
        kind = values[offset - base][KIND]
        for later in range(offset + 1, min(base + len(values), last + 1)) if kind == _TOPIC else ():
            value = values[later - base]
            if value[KIND] == _PARTITION:
                self._offsets[value[PARTITION]] = end = later
            elif value[KIND] != _CONFIG or end > offset:
                break
        delta = self._replay.apply(logged, end)
        return None if delta is None else Step(0, offset, self.time_ms, delta, None, image)

    def offset_of(self, topic_id: Uuid, partition: int) -> int:
        """Return the offset of the record that changed a partition in the current step."""
        return self._offsets.get(partition.to_bytes(4, "big", signed=True) + topic_id, self._first)
