"""The changes of a log in order, for all subjects or for one topic, partition, broker or config."""

from __future__ import annotations

import heapq
import logging
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from pykraft.common.spelling import nearest
from pykraft.image.fast_forward import PartitionStep
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import NO_LEADER, PartitionRegistration
from pykraft.log.errors import LogError
from pykraft.log_tools.changes import Change, changes, changes_of, partition_change
from pykraft.log_tools.formatting import BAD
from pykraft.log_tools.playback import Batches, Playback, Step
from pykraft.log_tools.points import Window
from pykraft.log_tools.reader import Progress, StoredLog
from pykraft.log_tools.text.excerpt import EarlyChange
from pykraft.log_tools.text.source import early_changes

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


def history(
    source: StoredLog,
    selection: Selection,
    window: Window,
    progress: Progress | None = None,
    *,
    batches: Batches | None = None,
) -> Iterator[Change]:
    """Yield the metadata changes in `window` that match `selection`, oldest first.

    If given, `batches` supplies the batches to replay. Raises SubjectError, LogError, OSError.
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
    topic, partition, broker, _ = selection
    if partition is not None and topic is None:
        raise SubjectError(
            f"partition {partition!r} of which topic? Name the topic too, and the partition by its number"
        )
    playback = Playback(source, window, progress, is_whole=False)
    image = playback.image
    if not image.is_blank and image.offset >= window.first and playback.time_ms >= window.first_ms:
        log.warning("the history begins after offset %d: the log has only a snapshot of earlier changes", image.offset)
    has_broker = broker is None or broker in image.brokers
    found = image.topics_by_name.get(topic or "")
    partitions = None if found is None else found.partitions
    first, _, first_ms, _ = window
    is_all = selection == Selection() and first == 0 and first_ms == Window().first_ms
    for step in playback.entries(batches):
        if isinstance(step, list):
            chosen = step if is_all else _selected_steps(step, selection, first, first_ms)
            if chosen:
                yield chosen
            continue
        if topic is not None and (found := image.topics_by_name.get(topic)) is not None:
            partitions = found.partitions if partitions is None or partition not in partitions else partitions
        has_broker = has_broker or broker in step.delta.brokers
        if step.time_ms >= window.first_ms and image.offset >= window.first:
            for change in _selected(step, selection):
                if change.offset >= window.first:
                    change.timestamp_ms = step.time_ms
                    yield change
    _require_subjects(source, selection, image, partitions, has_broker=has_broker)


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
    for change in changes(step):
        if change.partition is None and selection.has(change):
            change.offset = step.offset
            yield change
    topic, partition, broker, config = selection
    if config is not None:
        return
    for key, delta in step.delta.topics.items():
        # The partitions of a new topic are listed only on request.
        is_listed = delta.existed or partition is not None or broker is not None
        if delta.removed is not None or not is_listed or (topic is not None and topic != delta.name):
            continue
        states = step.image.topics_by_id[key].partitions
        for number, before in delta.partitions.items():
            if partition in (None, number) and (broker is None or _concerns(broker, before, states[number])):
                change = partition_change(delta.name, number, before, states[number])
                change.offset = step.offset_of(key, number)
                yield change


def _concerns(broker: int, before: PartitionRegistration | None, after: PartitionRegistration) -> bool:
    """Return whether a change gives a broker a role in a partition, or takes one away."""
    return broker in after.replicas if before is None else _roles(broker, before) != _roles(broker, after)


def _roles(broker: int, state: PartitionRegistration) -> tuple[bool, ...]:
    return broker == state.leader, broker in state.isr, broker in state.replicas, broker in state.elr
