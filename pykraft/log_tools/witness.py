"""Remembers since when each partition and broker has been in its state. Memory depends on the cluster, not the log."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from copy import copy
from typing import Final, NamedTuple

from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import (
    NO_LEADER,
    BrokerRegistration,
    ConfigResource,
    PartitionRegistration,
    ResourceType,
    TopicImage,
)
from pykraft.image.partition_tallies import PartitionKey
from pykraft.log_tools.changes import is_unclean
from pykraft.log_tools.formatting import HOUR_MS
from pykraft.log_tools.keyframes import Series, Step
from pykraft.protocol.uuids import Uuid

MIN_ISR: Final = "min.insync.replicas"
FLAPS_MIN: Final = 3
"""A broker flaps if it is fenced so often without a controlled shutdown, with at most FLAP_GAP_MS in between."""
FLAP_GAP_MS: Final = HOUR_MS


class Mark(NamedTuple):
    """The record at which a state began. `time_ms` is 0 if the state was in the snapshot that the log begins with."""

    offset: int
    time_ms: int


class Trouble(NamedTuple):
    """A partition that is not healthy, and since when each condition holds. `last_leader` is that before an outage."""

    topic: str
    state: PartitionRegistration
    offline: Mark | None
    under_min_isr: Mark | None
    under_replicated: Mark | None
    reassigning: Mark | None
    last_leader: int


class Unclean(NamedTuple):
    """The latest of `elections` unclean elections of a partition."""

    topic: str
    mark: Mark
    leader: int
    in_sync: tuple[int, ...]
    elections: int


class Flaps(NamedTuple):
    """A series of fencings of one broker."""

    first: Mark
    last: Mark
    times: int


class MinIsr(NamedTuple):
    """The min.insync.replicas of a partition; `is_assumed` if the log does not have the setting."""

    value: int
    is_assumed: bool


def is_unplanned_fencing(before: BrokerRegistration | None, after: BrokerRegistration | None) -> bool:
    """Return whether a serving broker was fenced without a controlled shutdown."""
    if before is None or after is None or before.fenced or before.in_controlled_shutdown:
        return False
    return after.fenced and not after.in_controlled_shutdown


class Witness:
    """Follows the steps of a log, from the image that they begin with.

    `static_min_isr` stands for the brokers' own min.insync.replicas, which is not in the log.
    """

    def __init__(self, image: MetadataImage, static_min_isr: int = 1) -> None:
        self.earlier_cause = "the log does not go back to the cause"
        """What is said of a state that the first image has already."""
        self._static = MinIsr(static_min_isr, True)
        self._min_isr: dict[str, MinIsr | None] = {}
        self.troubles: dict[PartitionKey, Trouble] = {}
        self.unclean: dict[PartitionKey, Unclean] = {}
        start = Mark(image.offset, 0)
        self.brokers = dict.fromkeys(image.brokers, start)
        """Since when each broker has been fenced, or unfenced."""
        self.starting: set[int] = set()
        """The brokers that have been fenced ever since they registered."""
        self.flapping: dict[int, Flaps] = {}
        """The latest series of each broker that has at least FLAPS_MIN fencings."""
        self._series: dict[int, Flaps] = {}
        self._review(image.topics_by_id.values(), image, start)

    def copy(self) -> Witness:
        """Return a witness that goes on independently."""
        other = copy(self)
        vars(other).update({name: copy(value) for name, value in vars(self).items()})
        return other

    def forget_events(self) -> None:
        """Forget the unclean elections and fencings so far."""
        self.unclean, self.flapping, self._series = {}, {}, {}

    def add(self, step: Step, offset_of: Callable[[Uuid, int], int] | None = None) -> None:
        """Follow a step. `offset_of` finds the record that changed a partition."""
        delta, image, mark = step.delta, step.image, Mark(step.offset, step.time_ms)
        for key, broker in delta.brokers.items():
            self._add_broker(key, broker, image.brokers.get(key), mark)
        changed = [
            resource
            for resource, before in delta.configs.items()
            if before.get(MIN_ISR) != image.configs.get(resource, {}).get(MIN_ISR)
        ]
        if changed:
            self._min_isr = {}
        for topic_id, change in delta.topics.items():
            if change.removed is not None:
                for number in change.removed.partitions:
                    self.troubles.pop((topic_id, number), None)
                    self.unclean.pop((topic_id, number), None)
                self._min_isr.pop(change.name, None)
                continue
            topic = image.topics_by_id[topic_id]
            for number, before in change.partitions.items():
                own = mark if offset_of is None else Mark(offset_of(topic_id, number), step.time_ms)
                self.add_partition(topic, number, before, topic.partitions[number], image, own)
        if any(resource.type == ResourceType.BROKER for resource in changed):
            self._review(image.topics_by_id.values(), image, mark)
        elif changed:
            self._review(filter(None, (image.topics_by_name.get(each.name) for each in changed)), image, mark)

    def add_series(self, series: Series) -> None:
        """Follow steps that change one partition each."""
        for offset, time_ms, topic, number, before, after in series.steps:
            self.add_partition(topic, number, before, after, series.image, Mark(offset, time_ms))

    def _add_broker(
        self, key: int, before: BrokerRegistration | None, after: BrokerRegistration | None, mark: Mark
    ) -> None:
        if before is None or after is None or before.fenced != after.fenced:
            self.brokers[key] = mark
        if after is None or not after.fenced:
            self.starting.discard(key)
        elif before is None or before.epoch != after.epoch:
            self.starting.add(key)
        if after is None:
            self.flapping.pop(key, None)
        elif is_unplanned_fencing(before, after):
            series = self._series.get(key)
            if series is None or mark.time_ms - series.last.time_ms > FLAP_GAP_MS:
                series = Flaps(mark, mark, 0)
            series = self._series[key] = Flaps(series.first, mark, series.times + 1)
            if series.times >= FLAPS_MIN:
                self.flapping[key] = series

    def _review(self, topics: Iterable[TopicImage], image: MetadataImage, mark: Mark) -> None:
        for topic in topics:
            for number, state in topic.partitions.items():
                self.add_partition(topic, number, state, state, image, mark)

    def add_partition(
        self,
        topic: TopicImage,
        number: int,
        before: PartitionRegistration | None,
        state: PartitionRegistration,
        image: MetadataImage,
        mark: Mark,
    ) -> None:
        """Follow the change of one partition from `before` to `state`."""
        key = topic.id, number
        leader, in_sync = state.leader, len(state.isr)
        if before is not None and before.leader != leader and is_unclean(before, state):
            elections = self.unclean[key].elections + 1 if key in self.unclean else 1
            self.unclean[key] = Unclean(topic.name, mark, leader, before.isr or before.elr, elections)
        is_offline, is_moving = leader == NO_LEADER, bool(state.adding_replicas or state.removing_replicas)
        is_under_min = in_sync < self.min_isr(topic.name, leader, image).value
        # As in Kafka's metric and kafka-topics, replicas that are being added do not count.
        is_behind = in_sync < len(state.replicas) - len(state.adding_replicas)
        if not (is_offline or is_under_min or is_behind or is_moving):
            self.troubles.pop(key, None)
            return
        old = self.troubles.get(key) or _HEALTHY
        self.troubles[key] = Trouble(
            topic.name,
            state,
            (old.offline or mark) if is_offline else None,
            (old.under_min_isr or mark) if is_under_min else None,
            (old.under_replicated or mark) if is_behind else None,
            (old.reassigning or mark) if is_moving else None,
            old.last_leader if before is None or before.leader == NO_LEADER else before.leader,
        )

    def min_isr(self, topic: str, leader: int, image: MetadataImage) -> MinIsr:
        """Return the setting that a leader applies: the topic's, its own, the cluster's, or the assumed one."""
        if topic not in self._min_isr:
            self._min_isr[topic] = _setting(image, ResourceType.TOPIC, topic)
        return self._min_isr[topic] or self._of_broker(leader, image)

    def _of_broker(self, leader: int, image: MetadataImage) -> MinIsr:
        name = f"/{leader}"  # No topic has a slash in its name.
        found = self._min_isr.get(name)
        if found is None:
            own, cluster = (_setting(image, ResourceType.BROKER, each) for each in (str(leader), ""))
            found = self._min_isr[name] = own or cluster or self._static
        return found


_HEALTHY: Final = Trouble("", PartitionRegistration((), (), NO_LEADER, 0, 0), None, None, None, None, NO_LEADER)


def _setting(image: MetadataImage, resource_type: int, name: str) -> MinIsr | None:
    try:
        return MinIsr(int(image.configs[ConfigResource(resource_type, name)][MIN_ISR]), False)
    except (KeyError, ValueError):
        return None
