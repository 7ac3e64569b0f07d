"""Tracks the changes of topics that can destroy messages or redundancy, and that leave the cluster healthy."""

import math
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from pykraft.core.controller.configs.topic_values import topic_integer
from pykraft.core.image.delta import TopicDelta
from pykraft.core.image.fast_forward import PartitionStep
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ConfigResource, PartitionRegistration, ResourceType, TopicImage, ZkMigrationState
from pykraft.core.image.partition_tallies import PartitionKey
from pykraft.toolkit.log.diagnosis.problems import Mark
from pykraft.toolkit.log.records.formatting import DAY_MS
from pykraft.toolkit.log.timeline.partial_image import PartialImage, is_unknown
from pykraft.toolkit.log.timeline.playback import Step

RETENTION_MS: Final = "retention.ms"
RETENTION_BYTES: Final = "retention.bytes"
CLEANUP_POLICY: Final = "cleanup.policy"
_DEFAULTS: Final = {RETENTION_MS: str(7 * DAY_MS), RETENTION_BYTES: "-1", CLEANUP_POLICY: "delete"}
"""Kafka's defaults. A broker's server.properties can have others, which the log does not show."""
_CLUSTER: Final = ConfigResource(ResourceType.BROKER, "")

SHARP_FACTOR: Final = 10
"""A retention has fallen sharply if the old value is at least this many times the new one."""
SET_UP_MS: Final = 10 * 60_000
"""Configs that a topic gets this soon after its creation count as part of that creation."""
USUAL_REPLICAS: Final = 3
"""Removing one replica is routine if this many are left: tools move a replica by adding one and removing another."""
DELETED_TOPICS_MAX: Final = 10_000


class Shape(NamedTuple):
    """A topic's number of partitions, and the lowest replication factor among them."""

    partitions: int
    replicas: int


class Recreation(NamedTuple):
    """A deleted topic that was created again at `mark`. `lost_configs` names the configs that it did not get back."""

    mark: Mark
    old: Shape
    new: Shape
    lost_configs: frozenset[str]

    @property
    def is_harmful(self) -> bool:
        return bool(self.lost_configs) or any(new < old for old, new in zip(self.old, self.new, strict=True))


class Reduction(NamedTuple):
    """A reduction of a partition's replication factor from `old` to `new`."""

    mark: Mark
    topic: str
    old: int
    new: int


class Value(NamedTuple):
    """The value of a topic config. `is_assumed` means that it is Kafka's default, since the log has no value."""

    text: str
    is_assumed: bool


class ConfigChange(NamedTuple):
    """A change of a config that lets brokers delete messages. `deletes` is false if the topic is only compacted."""

    mark: Mark
    old: Value
    new: Value
    deletes: bool


class TopicTracker:
    """Remembers the latest harmful change of each kind, for each topic or partition that still exists.

    Changes up to `forgotten_offset` are no longer events, but can still be the cause of a later outage. A key of
    `config_changes` is a topic, or None for the cluster's defaults, and the name of the topic config.
    """

    def __init__(self) -> None:
        self.recreations: dict[str, Recreation] = {}
        self.reductions: dict[PartitionKey, Reduction] = {}
        self.config_changes: dict[tuple[str | None, str], ConfigChange] = {}
        self.forgotten_offset = self._last_offset = -1
        self._created_ms: dict[str, int] = {}
        self._deleted: dict[str, tuple[Shape, frozenset[str], Recreation | None]] = {}

    def forget_events(self) -> None:
        """Stop reporting the changes so far as events."""
        self.forgotten_offset = self._last_offset

    def add_steps(self, steps: Iterable[PartitionStep]) -> None:
        """Track many partition changes, of which few change the replicas."""
        for offset, time_ms, topic, number, before, after in steps:
            if after.replicas is not before.replicas:
                self._add_partition(topic, number, before, after, Mark(offset, time_ms))

    def add(self, step: Step) -> None:
        """Track a change of topics or configs."""
        mark, image, delta = Mark(step.offset, step.time_ms), step.image, step.delta
        self._last_offset = step.offset
        if ZkMigrationState.PRE_MIGRATION in (delta.zk_migration_state, image.zk_migration_state):
            return  # A migration copies topics and configs that the cluster has had all along.
        for topic_id, change in delta.topics.items():
            if change.removed is not None:
                self._remove(change.removed, delta.configs, image)
            elif change.existed:
                self._add_partitions(image.topics_by_id[topic_id], change, mark)
            elif not step.may_lack_partitions:
                self._create(image.topics_by_id[topic_id], image, mark)
        new_or_gone = {change.name for change in delta.topics.values() if change.removed or not change.existed}
        for resource, before in delta.configs.items():
            if resource == _CLUSTER:
                self._add_configs(None, {}, before, image, mark)
            elif resource.type == ResourceType.TOPIC and resource.name not in new_or_gone:
                self._add_configs(resource.name, before, image.configs.get(_CLUSTER, {}), image, mark)

    def _remove(
        self, topic: TopicImage, configs: Mapping[ConfigResource, Mapping[str, str]], image: MetadataImage
    ) -> None:
        name = topic.name
        for number in topic.partitions:
            self.reductions.pop((topic.id, number), None)
        for key in _DEFAULTS:
            self.config_changes.pop((name, key), None)
        self._created_ms.pop(name, None)
        earlier = self.recreations.pop(name, None)
        if isinstance(image, PartialImage) and topic.id not in image.created_topic_ids:
            return  # The remaining records do not show the whole topic.
        keys = configs.get(ConfigResource(ResourceType.TOPIC, name), {})
        self._deleted[name] = _shape(topic), frozenset(key for key in keys if "throttled" not in key), earlier
        if len(self._deleted) > DELETED_TOPICS_MAX:
            del self._deleted[next(iter(self._deleted))]

    def _create(self, topic: TopicImage, image: MetadataImage, mark: Mark) -> None:
        self._created_ms[topic.name] = mark.time_ms
        if topic.name in self._deleted and topic.partitions:
            shape, keys, earlier = self._deleted.pop(topic.name)
            latest = Recreation(mark, shape, _shape(topic), keys.difference(image.topic_configs(topic.name)))
            # The operator who repairs a mistake deletes the topic once more, and the first loss is still worth naming.
            if found := latest if latest.is_harmful else earlier:
                self.recreations[topic.name] = found

    def _add_partitions(self, topic: TopicImage, change: TopicDelta, mark: Mark) -> None:
        for number, before in change.partitions.items():
            if before is not None:
                self._add_partition(topic, number, before, topic.partitions[number], mark)

    def _add_partition(
        self, topic: TopicImage, number: int, before: PartitionRegistration, after: PartitionRegistration, mark: Mark
    ) -> None:
        old, new = replication_factor(before), replication_factor(after)
        is_routine = new >= old or (new == old - 1 and new >= USUAL_REPLICAS)
        if not is_routine and not any(
            map(is_unknown, (before.replicas, before.adding_replicas, after.adding_replicas))
        ):
            self._last_offset = mark.offset
            self.reductions[topic.id, number] = Reduction(mark, topic.name, old, new)

    def _add_configs(
        self, name: str | None, own: Mapping[str, str], cluster: Mapping[str, str], image: MetadataImage, mark: Mark
    ) -> None:
        """Track the configs of a topic, or of the cluster. `own` and `cluster` are those before the change."""
        names, first_ms = image.topics_by_name if name is None else [name], mark.time_ms - SET_UP_MS
        is_set_up = all(self._created_ms.get(each, -math.inf) >= first_ms for each in names)
        for key in _DEFAULTS:
            old, new = _value(key, own, cluster), value_of(key, name, image)
            is_first = old.is_assumed if name is None else key not in own
            if old != new and _loses_messages(key, old.text, new.text) and not (is_set_up and is_first):
                deletes = name is None or _policies(value_of(CLEANUP_POLICY, name, image).text) != {"compact"}
                self.config_changes[name, key] = ConfigChange(mark, old, new, deletes)
        if is_set_up and name is not None and (found := self.recreations.pop(name, None)):
            if found.mark.time_ms == self._created_ms[name]:
                found = found._replace(lost_configs=found.lost_configs.difference(image.topic_configs(name)))
            if found.is_harmful:
                self.recreations[name] = found


def replication_factor(state: PartitionRegistration) -> int:
    """Return the number of a partition's replicas, without those that a reassignment is still adding."""
    return len(state.replicas) - len(state.adding_replicas)


def value_of(key: str, topic: str | None, image: MetadataImage) -> Value:
    """Return the value of a topic config that applies to a topic, or with None to the topics that do not set it."""
    return _value(key, {} if topic is None else image.topic_configs(topic), image.configs.get(_CLUSTER, {}))


def _value(key: str, own: Mapping[str, str], cluster: Mapping[str, str]) -> Value:
    text = own.get(key, cluster.get(f"log.{key}"))
    return Value(_DEFAULTS[key], True) if text is None else Value(text, False)


def _shape(topic: TopicImage) -> Shape:
    return Shape(len(topic.partitions), min(map(replication_factor, topic.partitions.values()), default=0))


def _policies(text: str) -> set[str]:
    return {each.strip() for each in text.split(",")}


def _loses_messages(key: str, old: str, new: str) -> bool:
    """Return whether brokers delete far more with the new value. A first limit on a topic's size is routine."""
    if key == CLEANUP_POLICY:
        return _policies(old) == {"compact"} and "delete" in _policies(new)
    before, after = topic_integer({key: old}, key), topic_integer({key: new}, key)
    if before is None or after is None or after < 0 or before == after or (before < 0 and key == RETENTION_BYTES):
        return False
    return (math.inf if before < 0 else before) >= SHARP_FACTOR * after
