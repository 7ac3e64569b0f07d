"""Replays a log once, in steps that keep every change apart and know the offsets of their records.

A controller writes several operations in one batch. The changes of a whole batch would hide a partition that lost and
regained its leader in it, so a batch is cut wherever two records could concern the same subject.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Sequence
from typing import Final

from pykraft.answers.words import clock
from pykraft.image.delta import MetadataDelta
from pykraft.log.checkpoint import last_contained_timestamp_ms
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.uuids import Uuid
from pykraft.replay.history import Step, election_of
from pykraft.replay.points import NEVER, Window
from pykraft.replay.recorded import LoggedBatch, NotALogError, Progress, RecordedLog, Replay

log = logging.getLogger(__name__)

KIND: Final = slice(1, 2)
"""The API key in the bytes of a record."""
PARTITION: Final = slice(3, 23)
"""The partition id and the topic id in the bytes of a PartitionRecord or PartitionChangeRecord."""
_TOPIC, _PARTITION, _CHANGE, _CONFIG = (
    bytes([each.API_KEY]) for each in (TopicRecord, PartitionRecord, PartitionChangeRecord, ConfigRecord)
)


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

    def __iter__(self) -> Iterator[Step]:
        """Raises LogError, OSError."""
        replay, image, last = self._replay, self.image, self._window.last
        if self.time_ms > self._window.last_ms:
            raise self._too_early(self.time_ms)
        is_read = replay.place is None or image.offset >= last
        for logged in () if is_read else self._window.batches(self._log, self._progress, replay.place):
            header = logged.batch.header
            if header.base_offset + header.last_offset_delta <= image.offset:
                continue
            self.time_ms = time_ms = header.max_timestamp_ms
            if header.last_offset_delta and not header.is_control:
                yield from self._pieces(logged, last)
                continue
            self._first = offset = header.base_offset
            delta = replay.apply(logged)
            if delta is not None:
                yield Step(0, offset, time_ms, delta, None, image)
            elif logged.batch.control_types and (election := election_of(logged)) is not None:
                yield Step(0, offset, time_ms, MetadataDelta(), election, image)
        self._window.require_reached(self._log, image.offset)
        if image.offset < 0 and self._window.last_ms != NEVER and (first := next(self._log.batches(), None)):
            raise self._too_early(first.batch.header.max_timestamp_ms)
        if image.in_transaction:
            start = image.transaction_start_offset
            log.warning("the transaction that begins at offset %s has not ended, so its changes are left out", start)

    def _too_early(self, begin_ms: int) -> NotALogError:
        begin = clock(begin_ms, with_day=True, with_ms=True)
        return NotALogError(f"{self._log.root} has nothing that early: it begins at {begin} UTC")

    def _pieces(self, logged: LoggedBatch, last: int) -> Iterator[Step]:
        base, image = logged.batch.header.base_offset, self.image
        values = logged.batch.values[: last + 1 - base]
        begin = max(0, image.offset + 1 - base)
        while begin < len(values):
            end = self._piece_end(values, begin, base)
            if image.in_transaction:
                self._offsets = {}  # Brokers see all its changes at the record that ends it.
            self._first = base + begin
            delta = self._replay.apply(logged, base + end - 1)
            if delta is not None:
                yield Step(0, base + begin, self.time_ms, delta, None, image)
            self._offsets, begin = {}, end

    def _piece_end(self, values: Sequence[bytes], begin: int, base: int) -> int:
        """Find the end of the records that go together: a new topic, or records of distinct partitions."""
        kind, end = values[begin][KIND], begin + 1
        if kind == _TOPIC:
            for at in range(end, len(values)):
                if values[at][KIND] == _PARTITION:
                    self._offsets[values[at][PARTITION]], end = base + at, at + 1
                elif values[at][KIND] != _CONFIG or end > begin + 1:
                    break
        elif kind in (_PARTITION, _CHANGE):
            offsets = self._offsets = {values[begin][PARTITION]: base + begin}
            while end < len(values) and values[end][KIND] == kind and values[end][PARTITION] not in offsets:
                offsets[values[end][PARTITION]] = base + end
                end += 1
        return end

    def offset_of(self, topic_id: Uuid, partition: int) -> int:
        """Return the offset of the record that changed a partition in the current step."""
        if not self._offsets:
            return self._first
        return self._offsets.get(partition.to_bytes(4, "big", signed=True) + topic_id, self._first)
