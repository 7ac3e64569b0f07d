"""Finds the record of a log at which a condition on the cluster stops being true, by binary search."""

from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple

from pykraft.core.controller.secrets import HIDDEN
from pykraft.core.image.detached import copied_image
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.jsonconv import to_json
from pykraft.protocol.record_frame import decode_record
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.uuids import Uuid
from pykraft.toolkit.log.errors import NotALogError
from pykraft.toolkit.log.files.reader import LoggedBatch, Progress, StoredLog, decoded
from pykraft.toolkit.log.records.json_text import json_text
from pykraft.toolkit.log.records.record_text import type_name
from pykraft.toolkit.log.records.secrets import HIDDEN_BASE64, record_without_secrets
from pykraft.toolkit.log.timeline.completeness import note_early_records

PROBES_MAX: Final = 64
"""The maximum number of offsets that each strategy tries when looking for one at which the condition holds.

One strategy tries the offsets just before topic deletions, and the other tries evenly spaced offsets.
"""
KEPT_IMAGES_MAX: Final = 8
"""The maximum number of images that are cached as starting points for replays."""

_NOTED: Final = frozenset(
    cls.API_KEY
    for cls in (BeginTransactionRecord, EndTransactionRecord, AbortTransactionRecord, TopicRecord, RemoveTopicRecord)
)

Fails = Callable[[MetadataImage], bool]


class Images:
    """Builds and caches the metadata images of a log at arbitrary offsets.

    Replay resumes from the nearest earlier cached image or snapshot, so a whole bisection costs about as much as one
    replay of the log.
    """

    def __init__(self, log: StoredLog) -> None:
        self.log = log
        self._kept: dict[int, MetadataImage] = {}
        """The cached images by offset, the most recently used last."""

    def at(self, offset: int) -> MetadataImage:
        """Return the metadata image after the record at `offset`. It is cached, so the caller must not modify it.

        Raises the same errors as `StoredLog.image`.
        """
        nearest = max((each for each in self._kept if each <= offset), default=-1)
        snapshots = self.log.starting_points(offset)
        if nearest < 0 or (snapshots and snapshots[0].end.offset - 1 > nearest):
            image = self.log.image(offset)
        else:
            image = self._kept[nearest] = self._kept.pop(nearest)
            if nearest < offset:
                self.log.advance(image := copied_image(image), offset)
        if not image.in_transaction:
            self._kept[offset] = image
            if len(self._kept) > KEPT_IMAGES_MAX:
                del self._kept[next(iter(self._kept))]
        return image


class Candidates(NamedTuple):
    """The offsets that a bisection may test.

    `points` are the offsets, ascending, at which brokers may see the cluster: the ends of batches outside transactions.
    `before_deletion` maps each deleted topic's name to the last point at which it existed.
    """

    points: Sequence[int]
    before_deletion: dict[str, int]


class Found(NamedTuple):
    """The result of a bisection: the record that makes the condition false.

    `record` is its text without secrets, and `topic` is the topic that it concerns, if any.
    """

    offset: int
    timestamp_ms: int
    topic: str | None
    record: str


def candidates(
    log: StoredLog, first: int | None = None, last: int | None = None, progress: Progress | None = None
) -> Candidates:
    """Return the offsets from `first` to `last`, inclusive, that a bisection may test.

    These are batch ends outside transactions, but `last` may also be in the middle of a batch. Raises NotALogError if
    there is no such offset or the log ends before `last`, and the errors of `StoredLog.batches`.
    """
    found = Candidates(points := array("q"), {})
    names: dict[Uuid, str] = {}
    start, offset, is_open = None, log.start_offset - 1, False
    if log.start_offset > 0:  # The cluster is known from the oldest snapshot on.
        oldest_offset, names = _oldest_snapshot(log)
        if log.has_records_up_to(oldest_offset):
            start, offset = log.place_of(oldest_offset + 1), oldest_offset
        if first is None or first <= oldest_offset:
            if first != oldest_offset:
                note_early_records(log, "the search", oldest_offset)
            first = oldest_offset
            points.append(first)
    ends_by_snapshot = last is not None and last <= offset
    for logged in () if ends_by_snapshot else log.batches(progress, start=start, no_ops="last"):
        header = logged.batch.header
        if last is not None and logged.skipped and header.base_offset > last and not is_open:
            points.append(last)
        is_open = _follow_records(logged, found, names, is_open=is_open)
        offset = header.next_offset - 1
        if not is_open and first is not None and logged.begin.offset <= first < header.base_offset:
            points.insert(0, first)
        is_new = not points or offset > points[-1]
        if not is_open and is_new and (first is None or offset >= first) and (last is None or offset <= last):
            points.append(offset)
        elif not is_open and last is not None and header.base_offset <= last < offset:
            points.append(last)
        if last is not None and offset >= last:
            break
    else:
        if last is not None and last > offset:
            raise NotALogError(f"{log.root} has no offset {last}: it ends with {offset}")
    if not points or (first is not None and last is not None and first > last):
        raise NotALogError(f"{log.root} has no batch that ends between offsets {first} and {last}")
    return found


def _oldest_snapshot(log: StoredLog) -> tuple[int, dict[Uuid, str]]:
    """Return the last offset in the oldest snapshot, and the names of its topics by id."""
    image = log.image(next((snapshot.end.offset - 1 for snapshot in reversed(log.starting_points())), None))
    return image.offset, {topic.id: topic.name for topic in image.topics_by_id.values()}


def _follow_records(logged: LoggedBatch, found: Candidates, names: dict[Uuid, str], *, is_open: bool) -> bool:
    """Note the topics that a batch creates and deletes. Return whether a transaction is open after the batch."""
    points, before_deletion = found
    for record in _noted_records(logged):
        match record:
            case TopicRecord(name=name, topic_id=topic_id):
                names[topic_id] = name
            case RemoveTopicRecord(topic_id=topic_id):
                if topic_id in names and points:
                    before_deletion[names.pop(topic_id)] = points[-1]
            case boundary:
                is_open = isinstance(boundary, BeginTransactionRecord)
    return is_open


def _noted_records(logged: LoggedBatch) -> Iterator[object]:
    """Yield the records of a batch that create or delete a topic, or begin or end a transaction."""
    path, position, (header, values, control_types) = logged
    if not control_types:
        for offset, value in enumerate(values, header.base_offset):
            if len(value) > 1 and value[1] in _NOTED:  # The frame tells the type: other records need no decoding.
                yield decoded(value, path, offset, position)


def good_point(images: Images, found: Candidates, fails: Fails, hint: str = "") -> int | None:
    """Find an offset at which the condition holds, to start the bisection from. Return None if none is found.

    Tries the earliest candidate first. Since topics may not exist there yet, it then tries the offsets just before
    topic deletions (topics named in `hint` first), and finally evenly spaced offsets.
    """
    deleted = sorted(found.before_deletion.items(), key=lambda each: (each[0] not in hint, -each[1]))
    probes = [
        found.points[0],
        *(point for _, point in deleted[:PROBES_MAX]),
        *islice(_spread(found.points), PROBES_MAX),
    ]
    return next((at for at in dict.fromkeys(probes) if at < found.points[-1] and not fails(images.at(at))), None)


def _spread(points: Sequence[int]) -> Iterator[int]:
    """Yield items of `points` at ever finer spacing: the middle one, then those at 1/4 and 3/4, and so on."""
    parts = 2
    while parts <= 2 * len(points):
        yield from (points[part * len(points) // parts] for part in range(1, parts, 2))
        parts *= 2


def bisect(images: Images, points: Sequence[int], good: int, fails: Fails) -> Found:
    """Binary-search for the record that makes the condition false.

    The condition must hold at offset `good` and fail at the last of `points`. The search finds the batch first and then
    the record, because a condition may fail temporarily in the middle of a batch, a state that no broker sees.
    """

    def first_failing(offsets: Sequence[int], start: int) -> int:
        return bisect_left(offsets, True, start, len(offsets) - 1, key=lambda offset: fails(images.at(offset)))

    bad = first_failing(points, bisect_left(points, good) + 1)
    offsets = range(points[bad - 1] + 1, points[bad] + 1)
    return _describe(images, offsets[first_failing(offsets, 0)])


def _describe(images: Images, offset: int) -> Found:
    log = images.log
    logged = next(log.batches(start=log.place_of(offset)))
    header, values, control_types = logged.batch
    if control_types:
        return Found(offset, header.max_timestamp_ms, None, "a control record")
    message, version = decode_record(values[offset - header.base_offset])
    topic = images.at(offset - 1).topics_by_id.get(getattr(message, "topic_id", b""))
    name = message.name if isinstance(message, TopicRecord) else None if topic is None else topic.name
    data = json_text(to_json(record_without_secrets(message), version)).replace(HIDDEN_BASE64, HIDDEN)
    return Found(offset, header.max_timestamp_ms, name, f"{type_name(type(message).__name__)} {data}")
