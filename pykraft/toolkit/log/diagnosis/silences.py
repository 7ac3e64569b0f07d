"""Detects quorum outages as pauses in the log, since an active controller writes NoOpRecords at regular intervals.

The interval is measured anew in each epoch, since each controller has its own metadata.max.idle.interval.ms.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from operator import sub
from typing import Final, NamedTuple

from pykraft.common.wording import counted
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.log.batch import read_header
from pykraft.core.log.joined import Joined
from pykraft.core.log.no_ops import NO_OP_BATCH_BYTES, NO_OP_VALUE, run_rows
from pykraft.toolkit.log.diagnosis.problems import Explanation, Mark, Problem, Subject
from pykraft.toolkit.log.files.reader import LoggedBatch
from pykraft.toolkit.log.timeline.points import Window

OUTAGE_MS_MIN: Final = 10_000
"""The shortest pause in the log that counts as an outage. An ordinary failover takes a few seconds."""
MISSED_NO_OPS_MIN: Final = 5
_RHYTHM_MS_MAX: Final = 30_000
KEPT_MAX: Final = 10_000
SHOWN_MAX: Final = 5
_SAMPLE_BYTES: Final = 16 * NO_OP_BATCH_BYTES


class Silence(NamedTuple):
    """A period without log records after the record at `began`. The leader epoch rose by `epochs` in that time."""

    began: Mark
    length_ms: int
    epochs: int


class Silences:
    """Detects unusually long pauses between consecutive records. `found` holds the latest KEPT_MAX."""

    def __init__(self) -> None:
        self.found = deque[Silence](maxlen=KEPT_MAX)
        self._offset, self._time_ms, self._epoch = -2, 0, -1
        self._no_op_ms: int | None = None
        self._rhythm_ms: int | None = None
        self._image: MetadataImage | None = None

    def add(self, offset: int, time_ms: int, epoch: int, *, is_no_op: bool) -> None:
        """Track the next record, and note an unusually long pause before it unless records are missing in between."""
        length_ms, epochs = time_ms - self._time_ms, epoch - self._epoch
        if length_ms >= OUTAGE_MS_MIN and offset == self._offset + 1 and not self._is_cluster_stopped():
            if self._rhythm_ms is None:  # One NoOpRecord shows that they are on, but not how far apart.
                is_outage = self._no_op_ms is not None and epochs > 0 and length_ms >= _RHYTHM_MS_MAX
            else:
                is_outage = length_ms >= MISSED_NO_OPS_MIN * self._rhythm_ms
            if is_outage:
                self.found.append(Silence(Mark(self._offset, self._time_ms), length_ms, epochs))
        if epochs:
            self._no_op_ms = self._rhythm_ms = None
        if is_no_op:
            if self._no_op_ms is not None and (pause_ms := time_ms - self._no_op_ms) > 0:
                self._rhythm_ms = min(self._rhythm_ms or pause_ms, pause_ms)
            self._no_op_ms = time_ms
        self._offset, self._time_ms, self._epoch = offset, time_ms, epoch

    def within(self, window: Window) -> list[Silence]:
        """Return the pauses in the log that end inside `window`. Safe to call while another thread adds records."""
        return [
            each
            for each in tuple(self.found)
            if window.first <= each.began.offset + 1 <= window.last
            and each.began.time_ms + each.length_ms >= window.first_ms
        ]

    def _is_cluster_stopped(self) -> bool:
        brokers = [] if self._image is None else [*self._image.brokers.values()]
        return bool(brokers) and all(each.fenced or each.in_controlled_shutdown for each in brokers)

    def watched(self, batches: Iterable[LoggedBatch], image: MetadataImage) -> Iterator[LoggedBatch]:
        """Pass batches through while looking for pauses.

        The caller must apply each batch to `image` before taking the next. Raises OSError.
        """
        self._image = image
        for logged in batches:
            header, values, _ = logged.batch
            first, epoch = header.base_offset, header.leader_epoch
            if logged.skipped:
                self._add_run(logged)
            if not isinstance(header, Joined):
                self.add(first, header.max_timestamp_ms, epoch, is_no_op=NO_OP_VALUE in values)
            elif not self._try_skip(header.times, epoch):
                for offset, (time_ms, value) in enumerate(zip(header.times, values, strict=True), first):
                    self.add(offset, time_ms, epoch, is_no_op=value == NO_OP_VALUE)
            self._offset = header.next_offset - 1
            yield logged

    def _add_run(self, logged: LoggedBatch) -> None:
        with logged.path.open("rb", 0) as file:
            file.seek(logged.begin.position)
            run = file.read(logged.skipped * NO_OP_BATCH_BYTES)
        if len(run) < logged.skipped * NO_OP_BATCH_BYTES:
            return  # A running node has truncated its log.
        header = logged.batch.header
        samples = [read_header(run, at).max_timestamp_ms for at in range(0, len(run), _SAMPLE_BYTES)]
        if not self._try_skip([*samples, header.max_timestamp_ms], header.leader_epoch):
            for offset, _, time_ms in run_rows(run):
                self.add(offset, time_ms, header.leader_epoch, is_no_op=True)

    def _try_skip(self, times: list[int], epoch: int) -> bool:
        """Skip records with these timestamps and return True, if they cannot affect the detection of outages."""
        if epoch != self._epoch or (self._rhythm_ms or OUTAGE_MS_MIN) * MISSED_NO_OPS_MIN > OUTAGE_MS_MIN:
            return False
        if max(map(sub, times, [self._time_ms, *times], strict=False)) >= OUTAGE_MS_MIN:
            return False
        self._time_ms = times[-1]
        return True


def quorum_outages(silences: Iterable[Silence], qualifier: str = "") -> Iterator[Problem]:
    """Report each of the longest periods without log records as a past outage of the quorum."""
    longest = sorted(silences, key=lambda silence: -silence.length_ms)
    for silence in sorted(longest[:SHOWN_MAX]):
        cause = "the quorum wrote no record, not even its regular NoOpRecords"
        if silence.epochs > 1:
            cause += ", and elections failed"
        if silence is longest[0] and len(longest) > SHOWN_MAX:
            cause += f" ({counted(len(longest) - SHOWN_MAX, 'shorter outage')} not shown)"
        predicate = f"had no working controller for {round(silence.length_ms / 1000):,} s from {{when}} on"
        repair = "Read the controllers' logs from that time: a majority must run and reach each other."
        yield Explanation("past-quorum-outage", predicate, cause + qualifier, repair).of(Subject(silence.began))
