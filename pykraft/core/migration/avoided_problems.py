"""Finds the problems that Kafka's controller would cause with a committed change. Pure.

Each change is examined at its commit. The code that plans ZooKeeper writes and broker requests cannot detect these
problems, because it may see several changes merged into one.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from pykraft.common.wording import inflected, some
from pykraft.core.controller.migration_differences import Difference
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ResourceType
from pykraft.core.migration import client_entities
from pykraft.core.migration.propagator import gets_requests
from pykraft.protocol.uuids import Uuid
from pykraft.zookeeper import paths

STRAYS_MAX: Final = 10_000
"""The maximum number of stray replicas (whose deletion a broker has missed) tracked per broker."""
TOPICS_NAMED_MAX: Final = 5

type Problem = tuple[Difference, str]
"""A problem that Kafka's controller would have caused: the Difference, and a description of the affected entity."""
type Replica = tuple[str, int, Uuid]
"""A topic's name, a partition, and the topic's id."""


class AvoidedProblems:
    """Detects the problems that Kafka's controller would have caused during dual write, and that pykraft avoids.

    It tracks the stray replicas that brokers would keep under Kafka. `undeleted` returns the replicas whose deletion a
    broker has not acknowledged.
    """

    def __init__(self, undeleted: Callable[[MetadataImage, int], Iterable[Replica]]) -> None:
        self._undeleted = undeleted
        self._away: set[int] = set()
        self._strays: defaultdict[int, dict[tuple[str, int], Uuid]] = defaultdict(dict)

    def of_change(self, image: MetadataImage, delta: MetadataDelta) -> list[Problem]:
        """Return the problems that Kafka's controller would cause with `delta`. `image` is the state after it."""
        self._note_lost_requests(image, delta)
        self._note_removed_replicas(image, delta)
        return [*self._of_strays(image, delta), *_of_brokers(image, delta), *_of_znodes(image, delta)]

    def note_failover(self, image: MetadataImage) -> None:
        """Handle a controller failover: forget the stray replicas of unfenced ZooKeeper-mode brokers.

        The new controller sends FULL requests to these brokers.
        """
        for broker in filter(gets_requests, image.brokers.values()):
            self._strays.pop(broker.id, None)

    def continue_from(self, earlier: AvoidedProblems) -> None:
        """Carry over the fenced ZooKeeper-mode brokers and their stray replicas from before a controller restart."""
        for broker_id in earlier._away:
            self._strays[broker_id].update(earlier._strays[broker_id])
        self._away |= earlier._away

    def _note_stray(self, broker_id: int, name: str, number: int, topic_id: Uuid) -> None:
        if len(strays := self._strays[broker_id]) < STRAYS_MAX:
            strays.setdefault((name, number), topic_id)

    def _note_lost_requests(self, image: MetadataImage, delta: MetadataDelta) -> None:
        """Record the unacknowledged deletions of newly fenced brokers as stray replicas.

        A crashed broker is unreachable before it is fenced, and Kafka drops its queued requests when it fences it.
        """
        for broker_id, before in delta.brokers.items():
            now = image.brokers.get(broker_id)
            if before is not None and now is not None and gets_requests(before) and now.fenced:
                for replica in self._undeleted(image, broker_id):
                    self._note_stray(broker_id, *replica)

    def _note_removed_replicas(self, image: MetadataImage, delta: MetadataDelta) -> None:
        away = self._away = {each.id for each in image.brokers.values() if each.is_migrating_zk_broker and each.fenced}
        if not away:
            return
        for topic_id, change in delta.topics.items():
            topic = image.topics_by_id.get(topic_id)
            for number, before in (change.partitions if change.removed is None else change.partitions_before()).items():
                remaining = () if topic is None else topic.partitions[number].replicas
                if before is not None and before.replicas != remaining:
                    for broker_id in away.intersection(before.replicas).difference(remaining):
                        self._note_stray(broker_id, change.name, number, topic_id)

    def _of_strays(self, image: MetadataImage, delta: MetadataDelta) -> Iterator[Problem]:
        if not delta.topics and not delta.brokers:
            return
        for broker_id, strays in list(self._strays.items()):
            broker = image.brokers.get(broker_id)
            if broker is None or not broker.is_migrating_zk_broker:
                del self._strays[broker_id]  # In KRaft mode a broker finds its stray replicas in the log.
            elif not broker.fenced:
                if recreated := _take_assigned_again(image, broker_id, strays):
                    yield Difference.RECREATED_TOPIC, f"{named_topics(recreated)} on broker {broker_id}"
                if strays and not gets_requests(delta.brokers.get(broker_id, broker)):
                    yield (
                        Difference.STRAY_REPLICA,
                        f"{named_topics({name for name, _ in strays})} on broker {broker_id}",
                    )


def _take_assigned_again(image: MetadataImage, broker_id: int, strays: dict[tuple[str, int], Uuid]) -> set[str]:
    """Remove the replicas that are assigned to the broker again from its stray replicas, `strays`.

    Returns the names of the affected topics that were recreated with a new topic id.
    """
    recreated = set()
    for name, number in list(strays):
        topic = image.topics_by_name.get(name)
        if topic is None or number not in topic.partitions or broker_id not in topic.partitions[number].replicas:
            continue
        if strays.pop((name, number)) != topic.id:
            recreated.add(name)
    return recreated


def recreated_at_once(delta: MetadataDelta) -> set[str]:
    """Return the topics that one change deletes and creates again."""
    deleted = {change.name for change in delta.topics.values() if change.removed is not None}
    return {change.name for change in delta.topics.values() if not change.existed and change.name in deleted}


def wrongly_replayed(image: MetadataImage, since_snapshot: MetadataDelta) -> Iterator[str]:
    """Describe the metadata that Kafka can corrupt by replaying all records since a snapshot as a single delta.

    ScramDelta.apply drops a whole mechanism if a removal leaves it temporarily empty, which can happen once none of the
    snapshot's users remains. ConfigurationsDelta deletes a topic's config only if the snapshot has it.
    """
    changed = since_snapshot.scram
    for mechanism in sorted({key.mechanism for key in changed if key not in image.scram}):
        remaining = [key for key in image.scram if key.mechanism == mechanism]
        if remaining and all(key in changed and changed[key] is None for key in remaining):
            yield f"the SCRAM credentials of {some(sorted(key.user for key in remaining))}"
    configs = since_snapshot.configs.items()
    configured = {resource.name for resource, before in configs if resource.type == ResourceType.TOPIC and not before}
    if deleted := configured - image.topics_by_name.keys():
        yield f"the config of the deleted {named_topics(deleted)}"


def named_topics(names: set[str]) -> str:
    """Format topic names for a message, such as `topic orders`. A long list is shortened."""
    return f"{inflected(len(names), 'topic')} {some(sorted(names), TOPICS_NAMED_MAX)}"


def _of_brokers(image: MetadataImage, delta: MetadataDelta) -> Iterator[Problem]:
    for broker_id, before in delta.brokers.items():
        now = image.brokers.get(broker_id)
        was_fenced_now = before is not None and not before.fenced and now is not None and now.fenced
        if was_fenced_now and any(map(gets_requests, image.brokers.values())):
            yield Difference.FENCED_BROKER_LISTED, f"fenced broker {broker_id}"


def _of_znodes(image: MetadataImage, delta: MetadataDelta) -> Iterator[Problem]:
    for entity in delta.client_quotas:
        if (path := client_entities.entity_path(entity)) is None:
            continue
        if client_entities.has_lost_last_quota(image, entity):
            yield Difference.LAST_QUOTA, f"the quota of {paths.config_entity_path(path)}"
        elif client_entities.with_escaped_address(path) != path:
            yield Difference.ESCAPED_ADDRESS, f"the quota of {paths.config_entity_path(path)}"
    for token_id, before in delta.delegation_tokens.items():
        token = image.delegation_tokens.get(token_id, before)
        if token is not None and any(map(gets_requests, image.brokers.values())):
            yield Difference.TOKEN_NOT_ANNOUNCED, f"a delegation token of {token.owner}"
