"""A recorded log in which one can go back and forth: the cluster after each change of its metadata.

The log is read once. Every KEYFRAME_RECORDS records a copy of the image is kept, from which the steps after it are
played again. Copies share the topics that did not change between them; where they become too large, every other one
goes.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from copy import copy
from itertools import count, islice
from typing import Final, NamedTuple

from pykraft.image.delta import MetadataDelta
from pykraft.image.difference import difference
from pykraft.image.fast_forward import FastForward, PartitionStep
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import TopicImage
from pykraft.log.batch import ControlRecordType
from pykraft.log.joined import Joined
from pykraft.log_tools.recorded import LoggedBatch, Place, Progress, RecordedLog, Replay
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage

KEYFRAME_RECORDS: Final = 2_500
"""To play so many again takes about 50 ms."""
KEPT_PARTITIONS_MAX: Final = 2_000_000
"""In all copies together; each takes 100 to 250 bytes."""
KEYFRAMES_MIN: Final = 4


class Step(NamedTuple):
    """What brokers see at once: a batch that changes something, or a transaction; also the beginning of an epoch.

    `offset` is that of its last record, `time_ms` in ms since 1970. `election` says who begins to lead. The
    image is that after the step, until the next one is taken.
    """

    number: int
    offset: int
    time_ms: int
    delta: MetadataDelta
    election: LeaderChangeMessage | None
    image: MetadataImage


class Series(NamedTuple):
    """Steps from `number` on that change one partition each, with their offsets and times. The image is that after the
    last, until the next step is taken."""

    number: int
    steps: list[PartitionStep]
    image: MetadataImage


class _Keyframe(NamedTuple):
    """The image after the step `number`, and where the log goes on; None in a log of checkpoints only."""

    number: int
    image: MetadataImage
    place: Place | None


class History:
    """The steps of a log, numbered from 0. One thread may `read` while others use what was read so far."""

    def __init__(self) -> None:
        self._offsets = array("q")
        self._times = array("q")
        self._keyframes: list[_Keyframe] = []
        self._interval = KEYFRAME_RECORDS
        self._kept = 0

    def __len__(self) -> int:
        return len(self._times)

    def time_ms(self, number: int) -> int:
        """When a step was written, in ms since 1970."""
        return self._times[number]

    def offset(self, number: int) -> int:
        """The last offset of a step."""
        return self._offsets[number]

    def number_at(self, offset: int) -> int:
        """The last step up to an offset, 0 for an earlier one."""
        return max(0, bisect_right(self._offsets, offset, hi=len(self)) - 1)

    def keyframe_numbers(self) -> list[int]:
        """Return the steps after which a replay can begin."""
        return [each.number for each in self._keyframes]

    @property
    def last_keyframe_number(self) -> int:
        """The last of `keyframe_numbers`."""
        return self._keyframes[-1].number

    def read(
        self, log: RecordedLog, progress: Progress | None = None, *, as_series: bool = False
    ) -> Iterator[Step | Series | None]:
        """Read a log, also while a controller writes it; each step can be gone back to once it was taken.

        Gives None at its end, and after that what is new. `as_series` is faster. Raises LogError, OSError.
        """
        self._log = log
        begin = Place(log.segments[0], 0, log.start_offset) if log.segments else None
        self._keyframes = [_Keyframe(-1, Replay.starting(log, _earliest_offset(log)).image, begin)]
        player = _Player(self._keyframes[0])
        while True:
            for step in player.play(self._log, progress, is_live=True, as_series=as_series):
                marks = step.steps if isinstance(step, Series) else [(step.offset, step.time_ms)]
                self._offsets.extend([each[0] for each in marks])
                self._times.extend([each[1] for each in marks])
                yield step
                last = self._keyframes[-1].image.offset
                if step.image.offset - last >= self._interval and not step.image.in_transaction:
                    self._keep(step.image, player.place)
            yield None
            self._log = log.reopened()  # it may have another segment

    def _keep(self, image: MetadataImage, place: Place | None) -> None:
        """Add a copy of the image, and make room when that is too much."""
        earlier = self._keyframes[-1].image
        copied = copied_image(image, earlier)
        keyframes = [*self._keyframes, _Keyframe(len(self) - 1, copied, place)]
        shared = earlier.topics_by_id
        self._kept += sum(
            len(each.partitions) for key, each in copied.topics_by_id.items() if shared.get(key) is not each
        )
        while self._kept > KEPT_PARTITIONS_MAX and len(keyframes) > KEYFRAMES_MIN:
            keyframes = keyframes[::2]
            self._interval *= 2
            self._kept = _kept_partitions(keyframes)
        self._keyframes = keyframes

    def steps(self, first: int, last: int) -> Iterator[Step]:
        """The steps from `first` to `last`, both included, as far as they were read. Raises LogError, OSError."""
        last = min(last, len(self) - 1)
        if last < first:
            return
        keyframes = self._keyframes
        player = _Player(keyframes[bisect_left(keyframes, first, key=lambda each: each.number) - 1])
        for step in player.play(self._log):
            assert isinstance(step, Step)
            if step.number >= first:
                yield step
            if step.number >= last:
                return

    def between(self, first: int, last: int) -> Step:
        """All that changed after the step `first` up to `last`, as if it was one. Raises LogError, OSError."""
        [before], [after] = self.steps(first, first), self.steps(last, last)
        return after._replace(delta=difference(before.image, after.image), election=None)


class _Player:
    """Plays a log from a keyframe on."""

    def __init__(self, start: _Keyframe) -> None:
        self._replay = Replay(copied_image(start.image))
        self._fast = FastForward(self._replay.image)
        self._number = start.number
        self.place = start.place
        """Where the log goes on."""

    def play(
        self, log: RecordedLog, progress: Progress | None = None, *, is_live: bool = False, as_series: bool = False
    ) -> Iterator[Step | Series]:
        """The next steps, up to the end of the log."""
        image = self._replay.image
        if self._number < 0 and not image.is_blank:
            # What a checkpoint has was there before the first record.
            yield self._step(image.offset, 0, MetadataDelta(), None)
        for logged in log.batches(progress, start=self.place, is_live=is_live, no_ops="last", joined=as_series):
            if isinstance(logged.batch.header, Joined):
                yield from self._series(logged, logged.batch.header)
            elif (step := self._batch(logged)) is not None:
                yield step

    def _batch(self, logged: LoggedBatch) -> Step | None:
        self.place, header = logged.end, logged.batch.header
        if header.next_offset <= self._replay.image.offset + 1:
            return None
        delta, election = self._replay.apply(logged), election_of(logged)
        if delta is None and election is None:
            return None
        return self._step(header.next_offset - 1, header.max_timestamp_ms, delta or MetadataDelta(), election)

    def _series(self, logged: LoggedBatch, header: Joined) -> Iterator[Step | Series]:
        """Play joined batches at once, unless they are in a transaction or a snapshot, or one does not fit."""
        image, base = self._replay.image, header.base_offset
        end = base
        if not image.in_transaction and image.offset < base:
            steps: list[PartitionStep] = []
            left = self._fast.change(zip(count(base), header.times, header.values), steps)
            self._fast.flush()
            image.take_delta()
            end = header.next_offset if left is None else left[0]
            if end > base:
                image.offset, image.epoch = end - 1, header.leader_epoch
                self.place = logged.end if left is None else Place(logged.path, logged.position_of(end), end)
            if steps:
                self._number += len(steps)
                yield Series(self._number - len(steps) + 1, steps, image)
        if end < header.next_offset:
            for position, batch in islice(header.parts(logged.position), end - base, None):
                if (step := self._batch(LoggedBatch(logged.path, position, batch))) is not None:
                    yield step

    def _step(self, offset: int, time_ms: int, delta: MetadataDelta, election: LeaderChangeMessage | None) -> Step:
        self._number += 1
        return Step(self._number, offset, time_ms, delta, election, self._replay.image)


def _earliest_offset(log: RecordedLog) -> int | None:
    """Return the last offset of the oldest snapshot that the segments continue, or None."""
    return next((end.offset - 1 for end, _ in log.checkpoints if end.offset >= log.start_offset), None)


def election_of(logged: LoggedBatch) -> LeaderChangeMessage | None:
    """Return the election of the leader whose epoch the batch begins, if it begins one."""
    for kind, value in zip(logged.batch.control_types, logged.batch.values, strict=False):
        if kind == ControlRecordType.LEADER_CHANGE:
            return LeaderChangeMessage.decode(value, int.from_bytes(value[:2], "big"))
    return None


def _kept_partitions(keyframes: list[_Keyframe]) -> int:
    topics = {id(topic): topic for keyframe in keyframes for topic in keyframe.image.topics_by_id.values()}
    return sum(len(topic.partitions) for topic in topics.values())


def copied_image(image: MetadataImage, earlier: MetadataImage | None = None) -> MetadataImage:
    """A copy that later records leave as it is, outside a transaction. It shares with `earlier` the topics that are the
    same there; without it, it can take records itself."""
    copied = MetadataImage()
    for name, value in vars(image).items():
        if not name.startswith("_"):
            setattr(copied, name, copy(value))
    copied.configs = {key: dict(values) for key, values in image.configs.items()}
    copied.client_quotas = {key: dict(values) for key, values in image.client_quotas.items()}
    known = {} if earlier is None else earlier.topics_by_id
    for key, topic in image.topics_by_id.items():
        same = known.get(key)
        if same is None or same.partitions != topic.partitions:
            same = TopicImage(topic.name, topic.id, dict(topic.partitions))
        copied.topics_by_id[key] = copied.topics_by_name[topic.name] = same
    return copied
