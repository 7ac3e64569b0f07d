"""Replays a log once, in steps that keep every change apart and know the offsets of their records.

A controller writes several operations in one batch. The changes of a whole batch would hide a partition that lost and
regained its leader in it, so each record is a step. Only a new topic and a transaction are one step each.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Any, Final, TypeAlias

from pykraft.image.delta import MetadataDelta
from pykraft.image.fast_forward import WITHOUT_PARTITIONS, FastForward, PartitionStep
from pykraft.log.checkpoint import last_contained_timestamp_ms
from pykraft.log.joined import Joined
from pykraft.log_tools.formatting import clock
from pykraft.log_tools.keyframes import Step, election_of
from pykraft.log_tools.partition_lines import PartitionLines
from pykraft.log_tools.points import NEVER, Window
from pykraft.log_tools.recorded import LoggedBatch, NotALogError, Place, Progress, RecordedLog, Replay
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.uuids import Uuid

log = logging.getLogger(__name__)

KIND: Final = slice(1, 2)
"""The API key in the bytes of a record."""
PARTITION: Final = slice(3, 23)
"""The partition id and the topic id in the bytes of a PartitionRecord."""
_TOPIC, _PARTITION, _CONFIG = (bytes([each.API_KEY]) for each in (TopicRecord, PartitionRecord, ConfigRecord))

Batches: TypeAlias = Callable[[Place], Iterable[LoggedBatch]]
"""Gives the batches of a log from a place on, such as those of a log that still grows."""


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
        self._fast = FastForward(self.image)

    def steps(
        self, batches: Batches | None = None, *, as_lines: bool = False
    ) -> Iterator[Step | list[PartitionStep] | str]:
        """Yield the steps. Most records of a real log change one partition. Outside transactions they come as lists,
        with their times, and bypass the image's deltas and its counts of leaders and replicas, which go stale.
        With `as_lines` they come as lines of text, and the leaders, ISRs and epochs of the image go stale too.

        The steps of a batch are yielded before the next batch is taken from `batches`. Raises LogError, OSError.
        """
        replay, image, last = self._replay, self.image, self._window.last
        if self.time_ms > self._window.last_ms:
            raise self._too_early(self.time_ms)
        if replay.place is not None and image.offset < last:
            lines = PartitionLines(self._fast) if as_lines else None
            read = batches or partial(self._window.batches, self._log, self._progress, joined=True)
            for logged in read(replay.place):
                yield from self._batch(logged, last, lines)
        self._window.require_reached(self._log, image.offset)
        if image.offset < 0 and self._window.last_ms != NEVER and (first := next(self._log.batches(), None)):
            raise self._too_early(first.batch.header.max_timestamp_ms)
        if image.in_transaction:
            start = image.transaction_start_offset
            log.warning("the transaction that begins at offset %s has not ended, so its changes are left out", start)

    def _batch(
        self, logged: LoggedBatch, last: int, lines: PartitionLines | None
    ) -> Iterator[Step | list[PartitionStep] | str]:
        header, values, control_types = logged.batch
        image, base = self.image, header.base_offset
        end = min(base + len(values), last + 1)
        times = header.times if isinstance(header, Joined) else [header.max_timestamp_ms] * len(values)
        rows, unread = zip(range(base, end), times, values, strict=False), base
        while image.offset + 1 < end and unread < end:
            if (applied := image.offset + 1 - unread) > 0:
                next(islice(rows, applied, applied), None)
            found: list[Any] = []
            left = next(rows) if control_types or image.in_transaction else (lines or self._fast).change(rows, found)
            offset = end if left is None else left[0]
            if offset > max(unread, image.offset + 1):
                image.offset, self.time_ms = offset - 1, times[offset - 1 - base]
            if found:
                yield found if lines is None else "".join(found)
            unread = offset + 1
            if left is not None:
                self.time_ms = left[1]
                if lines is not None and left[2][:2] not in WITHOUT_PARTITIONS:
                    lines.flush()
                step = self._apply(logged, offset, last)
                if step is None or step.delta.topics:
                    self._fast.forget()
                if step is not None:
                    yield step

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
