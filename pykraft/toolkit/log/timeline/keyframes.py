"""Random access to the cluster's state after each change in a log, using keyframes as a video player does.

Records can only be applied forwards, and an image for every step would take too much memory. So the log is read once,
and a copy of the image, a keyframe, is kept every KEYFRAME_RECORDS records. Any step is then reached by replaying from
the keyframe before it. Keyframes share unchanged topics. If they grow too large, every second one is discarded.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.detached import copied_image
from pykraft.core.image.difference import difference
from pykraft.core.image.fast_forward import PartitionStep
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.log.joined import Joined
from pykraft.core.raft.voter_set import VoterSet
from pykraft.toolkit.log.files.reader import BatchLocation, LoggedBatch, Progress, Replay, StoredLog
from pykraft.toolkit.log.timeline.playback import Entry, Playback, RecordPlayer, Step, Watch
from pykraft.toolkit.log.timeline.points import Window

KEYFRAME_RECORDS: Final = 2_500
"""The initial number of records between two saved images. Replaying that many takes about 50 ms."""
KEPT_PARTITIONS_MAX: Final = 2_000_000
"""The limit on partitions in all saved images together. Each partition takes 100 to 250 bytes."""
KEYFRAMES_MIN: Final = 4


type Observer = Callable[[int, Entry, MetadataImage], None]
"""A callback for each replayed change, with the number of its step, the change, and the image after it."""


class Series(NamedTuple):
    """Consecutive replay steps, starting at `number`, that each change one partition.

    `image` is the state after the last of them, and is valid only until the replay continues.
    """

    number: int
    steps: list[PartitionStep]
    image: MetadataImage


class _Keyframe(NamedTuple):
    """A saved image after step `number`. `place` is the next batch's position, or None if the log has no segments."""

    number: int
    image: MetadataImage
    place: BatchLocation | None


class History:
    """Gives random access to the steps of a log, numbered from 0.

    A step is a batch or a transaction, which brokers see atomically, and has the offset of its last record. One thread
    may `read` while others use the steps read so far.
    """

    def __init__(self) -> None:
        self.first_voters: VoterSet | None = None
        self._first_offsets = array("q")
        self._offsets = array("q")
        self._times = array("q")
        self._keyframes: list[_Keyframe] = []
        self._interval = KEYFRAME_RECORDS
        self._kept = 0

    def __len__(self) -> int:
        return len(self._times)

    def time_ms(self, number: int) -> int:
        """Return the timestamp of replay step `number`, in ms since 1970."""
        return self._times[number]

    def offset(self, number: int) -> int:
        """Return the last log offset of replay step `number`."""
        return self._offsets[number]

    def first_offset(self, number: int) -> int:
        """Return the first log offset of replay step `number`."""
        return self._first_offsets[number]

    def number_at(self, offset: int) -> int:
        """Return the index of the replay step (batch or transaction) that has `offset`, or else of the one before it.

        The result is 0 for an offset before the first step.
        """
        return max(0, bisect_right(self._first_offsets, offset, hi=len(self)) - 1)

    @property
    def first_image(self) -> MetadataImage:
        """The metadata image before the log's first record.

        It is available once `read` has begun. `first_voters` has the voters of the same snapshot.
        """
        return self._keyframes[0].image

    def keyframe_numbers(self) -> list[int]:
        """Return the numbers of the steps that have a keyframe: a saved image from which a replay can resume."""
        return [each.number for each in self._keyframes]

    @property
    def last_keyframe_number(self) -> int:
        """The step number of the newest saved image."""
        return self._keyframes[-1].number

    def read(
        self,
        log: StoredLog,
        progress: Progress | None = None,
        *,
        as_series: bool = False,
        observer: Observer | None = None,
        watch: Watch | None = None,
    ) -> Iterator[Step | Series | None]:
        """Yield each change of a log, which may still be growing, and index it so that `steps()` can replay it.

        Yields None whenever the end is reached, then continues with new records. `as_series` groups consecutive
        partition changes, which is faster. Raises LogError, OSError.
        """
        self.log = log
        """The log with the segments that it had at the latest look."""
        begin = BatchLocation(log.segments[0], 0, log.start_offset) if log.segments else None
        start = Playback(log, Window(), None, is_whole=True)
        if log.has_records_up_to(start.image.offset):
            begin = log.place_of(start.image.offset + 1)
        self._keyframes, self.first_voters = [_Keyframe(-1, start.image, begin)], start.voters
        player = _Player(self._keyframes[0], observer, watch)
        while True:
            for step in player.play(self.log, progress, is_live=True, as_series=as_series):
                marks = step.steps if isinstance(step, Series) else [(step.offset, step.time_ms)]
                firsts = [each[0] for each in marks] if isinstance(step, Series) else [player.first_offset]
                self._first_offsets.extend(firsts)
                self._offsets.extend([each[0] for each in marks])
                self._times.extend([each[1] for each in marks])
                yield step
                last = self._keyframes[-1].image.offset
                if step.image.offset - last >= self._interval and not step.image.in_transaction:
                    self._keep(step.image, player.place)
            yield None
            self.log = log.reopened()  # it may have another segment

    def _keep(self, image: MetadataImage, place: BatchLocation | None) -> None:
        """Save a copy of the image as a keyframe. Over the memory limit, discard every second keyframe."""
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

    def steps(self, first: int, last: int, observer: Observer | None = None) -> Iterator[Step]:
        """Replay and yield the steps `first` to `last`, inclusive, as far as the log has been read.

        Raises LogError, OSError.
        """
        last = min(last, len(self) - 1)
        if last < first:
            return
        keyframes = self._keyframes
        player = _Player(keyframes[bisect_left(keyframes, first, key=lambda each: each.number) - 1], observer)
        for step in player.play(self.log):
            assert isinstance(step, Step)
            if step.number >= first:
                yield step
            if step.number >= last:
                return

    def between(self, first: int, last: int) -> tuple[Step, Step]:
        """Return step `first`, and one step that combines all later changes through `last`.

        Raises LogError, OSError.
        """
        [before], [after] = self.steps(first, first), self.steps(last, last)
        return before, after._replace(delta=difference(before.image, after.image), election=None, voters=None)


class _Player:
    """Replays a log, starting from a keyframe (a saved metadata image and its log position)."""

    def __init__(self, start: _Keyframe, observer: Observer | None, watch: Watch | None = None) -> None:
        self._watch = watch or (lambda batches, image: batches)
        self._records = RecordPlayer(Replay(copied_image(start.image)))
        self._observer = observer or (lambda number, entry, image: None)
        self._number = start.number
        self.place = start.place
        """The position of the next batch to replay."""
        self.first_offset = -1
        """The offset at which the latest step begins."""

    def play(
        self, log: StoredLog, progress: Progress | None = None, *, is_live: bool = False, as_series: bool = False
    ) -> Iterator[Step | Series]:
        """Replay the log from the current position to its end, and yield the steps."""
        image = self._records.image
        if self._number < 0 and not image.is_blank:
            # What a checkpoint has was there before the first record.
            yield self._numbered(Step(0, image.offset, 0, MetadataDelta(), None, image))
        batches = log.batches(progress, start=self.place, is_live=is_live, no_ops="last", joined=as_series)
        for logged in self._watch(batches, image):
            if isinstance(logged.batch.header, Joined):
                yield from self._series(logged)
            elif (step := self._batch(logged)) is not None:
                yield step

    def _batch(self, logged: LoggedBatch) -> Step | None:
        self.place, header, image = logged.end, logged.batch.header, self._records.image
        total, last = MetadataDelta(), None
        begun = image.transaction_start_offset
        self.first_offset = header.base_offset if begun is None else begun
        for last in self._records.play(logged, total=total):
            self._observer(self._number + 1, last, image)
        if last is None:
            return None
        election, voters = (last.election, last.voters) if isinstance(last, Step) else (None, None)
        return self._numbered(Step(0, header.next_offset - 1, header.max_timestamp_ms, total, election, image, voters))

    def _series(self, logged: LoggedBatch) -> Iterator[Step | Series]:
        """Replay consecutive single-record batches that the reader has joined into one."""
        image = self._records.image
        begun = image.transaction_start_offset
        for entry in self._records.play(logged, total=MetadataDelta()):
            self._observer(self._number + 1, entry, image)
            end = image.offset + 1
            self.place = (
                logged.end if end == logged.end.offset else BatchLocation(logged.path, logged.position_of(end), end)
            )
            if isinstance(entry, Step):
                self.first_offset = entry.offset if begun is None else begun
                begun = None
                yield self._numbered(entry)
            else:
                self._number += len(entry)
                yield Series(self._number - len(entry) + 1, entry, image)
        self.place = logged.end

    def _numbered(self, step: Step) -> Step:
        self._number += 1
        return step._replace(number=self._number)


def _kept_partitions(keyframes: list[_Keyframe]) -> int:
    topics = {id(topic): topic for keyframe in keyframes for topic in keyframe.image.topics_by_id.values()}
    return sum(len(topic.partitions) for topic in topics.values())
