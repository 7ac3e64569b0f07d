"""The changes of a log in order, for all subjects or for one topic, partition, broker or config."""

import heapq
import logging
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from pykraft.common.spelling import nearest
from pykraft.core.image.fast_forward import PartitionStep
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, PartitionRegistration
from pykraft.core.log.errors import LogError
from pykraft.toolkit.log.files.reader import Progress, StoredLog
from pykraft.toolkit.log.files.seek import first_batch
from pykraft.toolkit.log.files.text.excerpt import EarlyChange
from pykraft.toolkit.log.files.text.source import early_changes
from pykraft.toolkit.log.records.formatting import BAD
from pykraft.toolkit.log.timeline.changes import FIRST_SEEN, Change, changes, changes_of, partition_change
from pykraft.toolkit.log.timeline.completeness import note_early_records
from pykraft.toolkit.log.timeline.early.stretches import stretches_before
from pykraft.toolkit.log.timeline.partial_image import UNKNOWN, PartialImage
from pykraft.toolkit.log.timeline.playback import Batches, Entry, Playback, Step
from pykraft.toolkit.log.timeline.points import NEVER, Window

_EARLY_WORDS: Final = {
    "leader": "leader",
    "isr": "in sync",
    "replicas": "replicas",
    "adding_replicas": "adding",
    "removing_replicas": "removing",
}

log = logging.getLogger(__name__)


class SubjectError(LogError, LookupError):
    """A query names a topic, partition or broker that is not in the log."""


def unknown_topic(name: str, known: Collection[str]) -> SubjectError:
    """Return the error for a topic that is not among the known ones."""
    hint = f"; did you mean {meant!r}?" if (meant := nearest(name, known)) else ""
    return SubjectError(f"there is no topic {name!r} in this part of the log{hint}")


class Selection(NamedTuple):
    """A filter for changes. A change must match every field that is not None."""

    topic: str | None = None
    partition: int | None = None
    broker: int | None = None
    config: str | None = None

    def has(self, change: Change) -> bool:
        """Return whether a change matches this filter. Partition changes are filtered elsewhere.

        A topic's creation, deletion and configs match any of its partitions. Cluster-wide default configs match any
        broker.
        """
        return (
            self.topic in (None, change.topic)
            and (self.broker in (None, change.broker) or change.is_broker_default)
            and self.config in (None, change.config)
        )


class ChangedPartition(NamedTuple):
    """A partition's change that is not put into words yet. A new topic's partitions are listed only on request."""

    offset: int
    time_ms: int
    topic: str
    number: int
    before: PartitionRegistration | None
    after: PartitionRegistration
    is_listed: bool = True


type Candidate = Change | ChangedPartition | EarlyChange
"""A change that some selection shows, with all that `selected_change` needs to decide."""


def candidates(source: StoredLog, window: Window) -> Iterator[Candidate]:
    """Yield the changes for all selections at once, oldest first. Raises LogError, OSError.

    `window` is a range of offsets that begins after the log's oldest snapshot.
    """

    def replayed() -> Iterator[Candidate]:
        for entry in Playback(source, window, None, is_whole=False).entries():
            if isinstance(entry, list):
                for offset, time_ms, topic, number, before, after in entry:
                    if offset >= window.first:
                        yield ChangedPartition(offset, time_ms, topic.name, number, before, after)
            elif entry.image.offset >= window.first:
                found: list[Candidate] = [*_other_changes(entry), *_changed_partitions(entry, with_new_topics=True)]
                yield from (each for each in found if each.offset >= window.first)

    early = [each for each in early_changes(source.root) if window.first <= each.offset <= window.last]
    return heapq.merge(early, replayed(), key=lambda each: each.offset) if early else replayed()


def selected_change(candidate: Candidate, selection: Selection) -> Change | None:
    """Return a candidate as `history` describes it, or None if it does not match `selection`."""
    if isinstance(candidate, Change):
        return candidate if selection.has(candidate) else None
    if isinstance(candidate, EarlyChange):
        return _early(candidate, selection, Window())
    offset, time_ms, name, number, before, after, is_listed = candidate
    topic, partition, broker, config = selection
    if config is not None or topic not in (None, name) or partition not in (None, number):
        return None
    if not (is_listed or partition is not None if broker is None else _concerns(broker, before, after)):
        return None
    change = partition_change(name, number, before, after)
    change.offset, change.timestamp_ms = offset, time_ms
    return change


def history(
    source: StoredLog,
    selection: Selection,
    window: Window,
    progress: Progress | None = None,
    *,
    batches: Batches | None = None,
) -> Iterator[Change]:
    """Yield the metadata changes in `window` that match `selection`, oldest first.

    If given, `batches` supplies the batches to replay, and the records before the oldest snapshot are left out.
    Raises SubjectError, LogError, OSError.
    """
    for entry in entries(source, selection, window, progress, batches=batches):
        yield from changes_of(entry)


def entries(
    source: StoredLog,
    selection: Selection,
    window: Window,
    progress: Progress | None = None,
    *,
    batches: Batches | None = None,
) -> Iterator[Change | list[PartitionStep]]:
    """Yield the same changes as `history`, but consecutive partition changes as one list of raw tuples."""
    early = [change for each in early_changes(source.root) if (change := _early(each, selection, window))]
    found = _entries(source, selection, window, progress, batches)
    return _merged(early, found) if early else found


def _early(early: EarlyChange, selection: Selection, window: Window) -> Change | None:
    """Describe a partition change whose previous state is missing from a log excerpt; None if it is filtered out."""
    offset, time_ms, topic, number, new = early
    named = (new.get("leader"), *new.get("isr", ()), *new.get("replicas", ()))
    if not (
        window.first <= offset <= window.last
        and window.first_ms <= time_ms <= window.last_ms
        and selection.topic in (None, topic)
        and selection.partition in (None, number)
        and (selection.broker is None or selection.broker in named)
        and selection.config is None
    ):
        return None
    is_offline = new.get("leader") == NO_LEADER
    values = {"leader": "none"} if is_offline else {}
    values = {
        name: ",".join(map(str, each)) if isinstance(each, list) else str(each) for name, each in new.items()
    } | values
    text = ", ".join(f"{word} ? → {values[name] or 'none'}" for name, word in _EARLY_WORDS.items() if name in values)
    kind, tone = ("partition-offline", BAD) if is_offline else ("partition-changed", "")
    text = f"{topic}-{number}: {text or 'the leader has recovered'}"
    return Change(kind, text, tone, topic, number, new=new, offset=offset, timestamp_ms=time_ms)


def _merged(early: list[Change], found: Iterator[Change | list[PartitionStep]]) -> Iterator[Change]:
    def others() -> Iterator[Change]:
        with suppress(SubjectError):  # The selected topic, partition or broker exists: it appears in `early`.
            yield from (change for entry in found for change in changes_of(entry))

    return heapq.merge(early, others(), key=lambda change: change.offset)


def _entries(
    source: StoredLog,
    selection: Selection,
    window: Window,
    progress: Progress | None,
    batches: Batches | None,
) -> Iterator[Change | list[PartitionStep]]:
    topic, partition, _, _ = selection
    if partition is not None and topic is None:
        raise SubjectError(
            f"partition {partition!r} of which topic? Name the topic too, and the partition by its number"
        )
    if batches is None:
        window.require_records(source)
    is_early_offset = batches is None and _ends_before_snapshots(source, window)
    playback = Playback(source, Window() if is_early_offset else window, progress, is_whole=False)
    image, selector = playback.image, _Selector(selection, window)
    ends_early = is_early_offset
    if window.has_begun(image.offset, playback.time_ms):
        if source.start_offset > image.offset and not image.is_blank:
            log.warning(
                "the history begins after offset %d: the log has only a snapshot of earlier changes", image.offset
            )
        elif batches is not None or not source.has_records_up_to(image.offset):
            note_early_records(source, "the output", image.offset)
        elif _reaches_first_batch(source, window):
            note_early_records(source, "the history", image.offset, use="are listed with ? for unknown values")
            for stretch in stretches_before(source, image, progress):
                yield from selector.select(stretch.entries(window, progress), stretch.image)
            ends_early = is_early_offset or playback.time_ms > window.last_ms
    yield from selector.select(() if ends_early else playback.entries(batches), image)
    _require_subjects(source, selection, image, selector.partitions, has_broker=selector.has_broker)
    if not selector.has_config:
        raise SubjectError(f"there is no config or quota {selection.config!r} in this part of the log")


def _ends_before_snapshots(source: StoredLog, window: Window) -> bool:
    """Return whether a window's last offset is among the records before the oldest snapshot of a trimmed log."""
    points = source.starting_points()
    oldest = points[-1].end.offset - 1 if points else -1
    return 0 < source.start_offset <= window.last < oldest and source.has_records_up_to(oldest)


def _reaches_first_batch(source: StoredLog, window: Window) -> bool:
    first = None if window.last_ms == NEVER else first_batch(source.segments[0])
    return first is None or first.max_timestamp_ms <= window.last_ms


class _Selector:
    """Filters replayed changes, and notes whether the selected broker, config and `partitions` of the topic exist."""

    def __init__(self, selection: Selection, window: Window) -> None:
        self._selection, self._window = selection, window
        self.has_broker, self.has_config = selection.broker is None, selection.config is None
        self.partitions: Collection[int] | None = None

    def select(self, steps: Iterable[Entry], image: MetadataImage) -> Iterator[Change | list[PartitionStep]]:
        """Yield the selected changes among `steps`, which are being applied to `image`."""
        selection, (first, _, first_ms, _) = self._selection, self._window
        is_all = selection == Selection() and first == 0 and first_ms == Window().first_ms
        unseen_brokers = {*image.brokers} if isinstance(image, PartialImage) else set()
        self._look_for_subjects(image, image.brokers)
        self._look_for_config((*image.configs.values(), *image.client_quotas.values()))
        for step in steps:
            if isinstance(step, list):
                chosen = step if is_all else _selected_steps(step, selection, first, first_ms)
                if chosen:
                    yield chosen
                continue
            self._look_for_subjects(image, step.delta.brokers)
            if not self.has_config:
                self._look_for_config(image.configs.get(each, ()) for each in step.delta.configs)
                self._look_for_config(image.client_quotas.get(each, ()) for each in step.delta.client_quotas)
            if step.time_ms >= first_ms and image.offset >= first:
                for change in _selected(step, selection):
                    if change.broker in unseen_brokers and change.kind.startswith("broker-"):
                        _forget_previous_state(change)
                    if change.offset >= first:
                        yield change
            unseen_brokers.difference_update(step.delta.brokers)

    def _look_for_config(self, resources: Iterable[Collection[str]]) -> None:
        self.has_config = self.has_config or any(self._selection.config in names for names in resources)

    def _look_for_subjects(self, image: MetadataImage, brokers: Collection[int]) -> None:
        topic, partition, broker, _ = self._selection
        found = image.topics_by_name.get(topic or "")
        if found is not None and partition not in (self.partitions or ()):
            self.partitions = found.partitions
        self.has_broker = self.has_broker or broker in brokers


def _forget_previous_state(change: Change) -> None:
    """Mark a broker's first change in a trimmed log. A fencing may be no change, since Kafka 4.0 repeats fencings."""
    if change.kind == "broker-fenced":
        change.text = f"Broker {change.broker}: ? → fenced"
    change.kind, change.old = FIRST_SEEN, None


def _require_subjects(
    source: StoredLog,
    selection: Selection,
    image: MetadataImage,
    partitions: Collection[int] | None,
    *,
    has_broker: bool,
) -> None:
    """Raise SubjectError if the log never had the selected topic, partition or broker.

    `partitions` are those that the topic was seen to have, or None if it was not seen.
    """
    topic, partition, broker, _ = selection
    if topic is not None and partitions is None:
        raise unknown_topic(topic, image.topics_by_name)
    if partition is not None and partition not in (partitions or ()):
        if source.is_excerpt:
            raise SubjectError(f"the excerpt has no record of partition {partition!r} of topic {topic!r}")
        raise SubjectError(f"topic {topic!r} has no partition {partition!r}: it has {len(partitions or ())} partitions")
    if not has_broker and broker not in image.isr_counts:
        known = ", ".join(map(str, sorted(image.brokers))) or "none"
        raise SubjectError(f"there is no broker {broker!r} in this part of the log; the brokers are {known}")


def _selected_steps(steps: list[PartitionStep], selection: Selection, first: int, first_ms: int) -> list[PartitionStep]:
    topic, partition, broker, config = selection
    if config is not None:
        return []
    return [
        step
        for step in (steps if topic is None else [each for each in steps if each[2].name == topic])
        for offset, time_ms, _, number, before, after in [step]
        if offset >= first and time_ms >= first_ms and partition in (None, number)
        if broker is None or _concerns(broker, before, after)
    ]


def _selected(step: Step, selection: Selection) -> Iterator[Change]:
    yield from filter(selection.has, _other_changes(step))
    with_new_topics = selection.partition is not None or selection.broker is not None
    for each in _changed_partitions(step, with_new_topics=with_new_topics):
        if change := selected_change(each, selection):
            yield change


def _other_changes(step: Step) -> Iterator[Change]:
    for change in changes(step):
        if change.partition is None:
            change.offset, change.timestamp_ms = step.offset, step.time_ms
            yield change


def _changed_partitions(step: Step, *, with_new_topics: bool) -> Iterator[ChangedPartition]:
    for key, delta in step.delta.topics.items():
        if delta.removed is None and (delta.existed or with_new_topics):
            states = step.image.topics_by_id[key].partitions
            for number, before in delta.partitions.items():
                offset = step.offset_of(key, number)
                yield ChangedPartition(offset, step.time_ms, delta.name, number, before, states[number], delta.existed)


def _concerns(broker: int, before: PartitionRegistration | None, after: PartitionRegistration) -> bool:
    """Return whether a change gives a broker a role in a partition, or takes one away, or may have done so."""
    if before is None:
        return broker in after.replicas
    reveals_roles = before.leader == UNKNOWN != after.leader or (UNKNOWN in before.isr and UNKNOWN not in after.isr)
    return _roles(broker, before) != _roles(broker, after) or (reveals_roles and broker in after.replicas)


def _roles(broker: int, state: PartitionRegistration) -> tuple[bool, ...]:
    return broker == state.leader, broker in state.isr, broker in state.replicas, broker in state.elr
