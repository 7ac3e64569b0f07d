"""Steps through a recorded log, releasing its batches (making them fetchable) and reporting what they change."""

import os
from collections.abc import Callable, Iterator
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.log.batch import Batch, read_header
from pykraft.core.log.no_ops import NO_OP_BATCH_BYTES, NO_OP_VALUE, RUN_BATCHES_MAX, run_length
from pykraft.toolkit.log.errors import PointError
from pykraft.toolkit.log.files.reader import BatchLocation, LoggedBatch, Replay, StoredLog
from pykraft.toolkit.log.records.secrets import withheld, without_placeholders
from pykraft.toolkit.log.timeline.changes import Change
from pykraft.toolkit.log.timeline.completeness import note_early_records
from pykraft.toolkit.log.timeline.history import Selection
from pykraft.toolkit.log.timeline.points import Window
from pykraft.toolkit.replay.addresses import Addresses
from pykraft.toolkit.replay.served_log import ServedLog
from pykraft.toolkit.replay.upcoming import Upcoming

IDLE_BATCHES_MIN: Final = 8
IDLE_BATCHES_MAX: Final = 32_768
"""The most NoOp batches that a replay advances over in one step, which blocks the event loop for about 10 ms."""


class Released(NamedTuple):
    """The changes made by one replayed batch or transaction, as an image delta and as `log history` entries."""

    delta: MetadataDelta
    changes: list[Change]


class Cursor:
    """A replay's position in the recorded log. It releases (makes fetchable) whole batches and transactions.

    The replay stops at `last_offset`, which ends a batch. `image` is the metadata released so far. All methods raise
    LogError and OSError.
    """

    def __init__(
        self,
        recorded: StoredLog,
        directory: Path,
        addresses: Addresses,
        start: int | None,
        last_offset: int,
        *,
        serves_secrets: bool,
    ) -> None:
        """Start a replay in which brokers can fetch the log through offset `start`.

        By default they can fetch just enough to start up: through the first feature level or broker registration.
        """
        self.last_offset = last_offset
        self._recorded, self._addresses = recorded, addresses
        self._served_value = without_placeholders if serves_secrets else withheld
        points = recorded.starting_points(last_offset if start is None else start)
        if start is not None:
            snapshot = next(iter(points), None)
        else:
            snapshot = points[-1] if points and (recorded.start_offset or not recorded.segments) else None
        if snapshot is None and recorded.start_offset:
            recorded.image(start)  # Raises an error that names the earliest point.
        if start is None and snapshot is not None:
            note_early_records(recorded, "the replay")
        content = () if snapshot is None else map(self._served, recorded.snapshot_batches(snapshot.path))
        self.log = ServedLog(directory, snapshot and snapshot.end, content)
        self._replay = Replay.starting(StoredLog.at(directory))
        self.image = self._replay.image
        self.time_ms: int | None = None
        """The recorded timestamp of the last batch that was made visible to brokers."""
        self._unit_offset = self.offset
        continues = recorded.segments and (snapshot is None or recorded.gap_before(snapshot) is None)
        self._batches = recorded.batches(start=recorded.place_of(self.offset + 1)) if continues else iter(())
        self._next = self._take()
        self._upcoming = Upcoming(recorded, Window(0, -1))  # Nothing reports the changes before the start.
        self._release_first(start)
        self._upcoming = Upcoming(recorded, Window(self.offset + 1, self.last_offset))

    def _served(self, batch: Batch) -> Batch:
        batch = self._addresses.mapped(batch)
        return batch if batch.control_types else batch._replace(values=[*map(self._served_value, batch.values)])

    def _release_first(self, start: int | None) -> None:
        if start is not None:
            while self._next is not None and self.offset < start:
                self.skip_idle(start)
                self.release()
            return
        begin = self._unit_offset
        while self._next is not None and not (self.image.features or self.image.brokers):
            self.release()
        self._unit_offset = begin  # The user has passed none of these records.

    @property
    def offset(self) -> int:
        """The last offset that brokers can fetch so far."""
        return self.log.end_offset - 1

    @property
    def next_time_ms(self) -> int | None:
        """The recorded time of the next batch, or None at the end."""
        return None if self._next is None else self._next.batch.header.max_timestamp_ms

    @property
    def next_change_offset(self) -> int:
        """The offset of the next metadata change to replay, or the replay's last offset if no change is left."""
        offset = self._upcoming.next_offset
        return self.last_offset if offset is None else offset

    def release(self) -> Released:
        """Make the next recorded batch visible to brokers, or the whole transaction if the batch begins one."""
        batches, delta, self._unit_offset = list[Batch](), MetadataDelta(), self.log.end_offset
        while (logged := self._next) is not None and (not batches or self.image.in_transaction):
            batches.append(self._served(logged.batch))
            if (changed := self._replay.apply(LoggedBatch(logged.path, logged.position, batches[-1]))) is not None:
                delta.merge(changed)
            self.time_ms, self._next = logged.batch.header.max_timestamp_ms, self._take()
        self.log.append(batches)
        return Released(delta, self._upcoming.take(self.offset))

    def skip_idle(self, before: int) -> None:
        """Advance over a long sequence of NoOpRecords below the offset `before`, copying them without decoding."""
        logged, size = self._next, NO_OP_BATCH_BYTES
        if logged is None or logged.batch.values != [NO_OP_VALUE]:
            return
        most = min(min(before, self.next_change_offset) - self.log.end_offset, IDLE_BATCHES_MAX)
        if most < IDLE_BATCHES_MIN:
            return
        runs, count = list[bytes](), 0
        with logged.path.open("rb", 0) as file:
            while True:
                data = os.pread(
                    file.fileno(), min(most - count, RUN_BATCHES_MAX) * size, logged.position + count * size
                )
                if not (length := run_length(data, 0)):
                    break
                first = read_header(data)
                if (first.base_offset, first.leader_epoch) != (self.log.end_offset + count, self.log.last_epoch):
                    break
                runs.append(data[: length * size])
                count += length
        if count < IDLE_BATCHES_MIN:
            return
        self.log.append_no_ops(b"".join(runs))
        self.image.offset = self.offset
        self._batches = self._recorded.batches(
            start=BatchLocation(logged.path, logged.position + count * size, self.offset + 1)
        )
        self._next = self._take()

    def check_reachable(self, offset: int) -> None:
        """Raise PointError if `offset` is beyond the replay's end, or before its current batch or transaction."""
        if offset > self.last_offset:
            raise PointError(f"the replay has no offset {offset}: it ends with {self.last_offset}")
        if offset < self._unit_offset:
            raise PointError(f"offset {offset} is past: the replay is at {self.offset}, and cannot go back")

    def find(self, selection: Selection, matches: Callable[[Change], object]) -> int:
        """Return the offset of the next metadata change in `selection` for which `matches` is true.

        Raises SubjectError if `selection` names a topic or other entity that is not in the log, and PointError if no
        change matches.
        """
        kinds: dict[str, None] = {}
        changes = iter(()) if self._next is None else self._upcoming.search(selection, self.offset + 1)
        for change in changes:
            if matches(change):
                if not self._has_subjects(selection):
                    _require_subjects(selection, chain([change], changes))
                return change.offset
            kinds[change.kind] = None
        others = f"; the changes of this subject have the kinds {', '.join(kinds)}" if kinds else ""
        raise PointError(f"no such change follows offset {self.offset}, so nothing was released{others}")

    def _has_subjects(self, selection: Selection) -> bool:
        """Return whether the selected partition and broker exist in the metadata that was released so far."""
        topic = self.image.topics_by_name.get(selection.topic or "")
        has_partition = selection.partition is None or (topic is not None and selection.partition in topic.partitions)
        return has_partition and (selection.broker is None or selection.broker in self.image.brokers)

    def _take(self) -> LoggedBatch | None:
        """Read the next batch, unless the replay has ended."""
        is_over = self.image.offset >= self.last_offset  # What follows may be damaged.
        logged = None if is_over else next(self._batches, None)
        if logged is None:
            self.last_offset = self.image.offset
        return logged


def _require_subjects(selection: Selection, changes: Iterator[Change]) -> None:
    """Read a history until a change shows that the selected partition and broker exist.

    A change of a whole topic, or of all brokers, matches any number. If the partition or broker never exists, the
    history raises SubjectError at its end. The broker need not exist if a config is selected, because a cluster-wide
    config also applies to a broker that only reads the replay.
    """
    if selection.config is not None and selection.partition is None:
        return
    for change in changes:
        if change.partition is not None or (selection.partition is None and selection.broker in (None, change.broker)):
            return
