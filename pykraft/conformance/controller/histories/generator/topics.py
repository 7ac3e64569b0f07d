"""Generates the requests that create, extend and delete topics."""

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from pykraft.conformance.controller.histories.generator import configs
from pykraft.conformance.controller.histories.generator.history import TIMEOUT_MS, History, unified
from pykraft.conformance.controller.target import DELETES_BY_ID_SINCE_VERSION
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.create_partitions_request import (
    CreatePartitionsAssignment,
    CreatePartitionsRequestData,
    CreatePartitionsTopic,
)
from pykraft.protocol.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequestData,
)
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState

TOPICS_MAX: Final = 5
"""A random step that finds this many topics deletes one before it creates more."""
PARTITIONS_MAX: Final = 12
VALIDATES_SINCE_VERSION: Final = 1
HUGE_FACTOR: Final = 30_000


def assigned(name: str, replicas: Sequence[Sequence[int]], settings: Mapping[str, str]) -> CreatableTopic:
    """Build a topic with a partition for each of `replicas`."""
    assignments = [CreatableReplicaAssignment(number, list(each)) for number, each in enumerate(replicas)]
    return CreatableTopic(name, -1, -1, assignments, [CreatableTopicConfig(*each) for each in settings.items()])


async def send_creation(history: History, topics: list[CreatableTopic], *, validate_only: bool = False) -> None:
    """Send CreateTopics, unless it needs ValidateOnly and the controller has no version with that field."""
    oldest = VALIDATES_SINCE_VERSION if validate_only else 0
    version = history.version(ApiKey.CREATE_TOPICS, oldest)
    if topics and version >= oldest:
        await history.send(CreateTopicsRequestData(topics, TIMEOUT_MS, validate_only), version)


async def create(history: History, replicas: Sequence[Sequence[int]], settings: Mapping[str, str]) -> str:
    """Create a topic with a partition for each of `replicas`, and return its name."""
    name = history.rng.choice(history.free_names() or history.own.topics)
    await send_creation(history, [assigned(name, replicas, settings)])
    return name


async def delete(history: History, *names: str) -> None:
    """Delete topics, each by its name or its id.

    A topic that has had eligible leader replicas stays. Kafka 4.0 and 4.1 keep it in an index, and their leader would
    resign at the next registration of one of its brokers.
    """
    ids = {topic.name: topic.id for topic in history.topics() if topic.name in names}
    chosen = [name for name in names if ids.get(name) not in history.had_elr]
    if not chosen:
        return
    request, version = DeleteTopicsRequestData(timeout_ms=TIMEOUT_MS), history.version(ApiKey.DELETE_TOPICS)
    if version < DELETES_BY_ID_SINCE_VERSION:
        request.topic_names = chosen
    else:
        request.topics = [
            DeleteTopicState(None, ids[name]) if name in ids and history.chance(0.5) else DeleteTopicState(name)
            for name in chosen
        ]
        if history.chance(0.3):
            request.topics.insert(0, DeleteTopicState(None, history.deleted_topic_id))
    await history.send(request, version)
    for topic_id in ids.values():
        if topic_id not in history.image.topics_by_id:
            history.deleted_topic_id = topic_id


def any_topic(history: History, name: str) -> CreatableTopic:
    """Build a topic with random configs, whose partitions have random replicas and are listed in random order."""
    rng, factor = history.rng, history.rng.randint(1, 4)
    replicas = [rng.sample(history.own.broker_ids, factor) for _ in range(rng.randint(1, 3))]
    topic = assigned(name, replicas, configs.any_topic_settings(history))
    rng.shuffle(topic.assignments)
    return topic


def invalid_variants(history: History, name: str) -> list[list[CreatableTopic]]:
    """Return entries of CreateTopics that have configs and one mistake each."""
    first, second = history.rng.sample(history.own.broker_ids, 2)
    settings = {configs.RETENTION: "7200000"}
    valid = assigned(name, [[first], [second]], settings)
    topics = [
        assigned(name, [[first], [history.own.unknown_broker_id]], settings),
        assigned(name, [[first, second], [first, first]], settings),
        assigned(name, [[first, second], [first]], settings),
        assigned(name, [[]], settings),
        assigned(name, [[first]], settings | {configs.MIN_ISR: configs.INVALID_VALUE}),
        assigned(name, [[first]], settings | {configs.UNKNOWN_KEY: "1"}),
        replace(valid, configs=[*valid.configs, CreatableTopicConfig(configs.MIN_ISR, None)]),
        replace(valid, assignments=valid.assignments[:1] * 2),  # Partition 0 is assigned twice.
        replace(valid, num_partitions=2),  # Assignments and counts exclude each other.
        replace(valid, replication_factor=1),
        replace(valid, assignments=[], num_partitions=0, replication_factor=1),
        replace(valid, assignments=[], num_partitions=1, replication_factor=0),
        replace(valid, assignments=[], num_partitions=1, replication_factor=HUGE_FACTOR),
        *(replace(valid, name=each) for each in history.own.illegal_topics),
    ]
    return [[valid, valid], *([each] for each in topics)]


async def add_partition(history: History, name: str, replicas: list[int]) -> None:
    """Add one partition with these replicas to a topic."""
    entry = CreatePartitionsTopic(name, len(history.partitions(name)) + 1, [CreatePartitionsAssignment(replicas)])
    await history.send(CreatePartitionsRequestData([entry], TIMEOUT_MS))


# -- random steps ------------------------------------------------------------------------------------------------


async def any_added_partitions(history: History) -> None:
    """Send CreatePartitions for a few topics, with a mistake in about half of the entries."""
    entries = []
    for name in history.some(history.names_and_an_unknown(), 3):
        existing = history.partitions(name)
        factors = {len(each.state.replicas) for each in existing} or {1}
        if len(factors) > 1 or len(existing) >= PARTITIONS_MAX:
            continue  # Kafka would take the replication factor from an arbitrary partition.
        factor = factors.pop()
        first, second = (history.shuffled(history.own.broker_ids)[:factor] for _ in range(2))
        # Each variant has the increase of the partition count, and the replicas of the new partitions.
        valid = [(1, [first]), (2, [first, second])]
        invalid = [
            (0, []),
            (-1, []),
            (2, [first]),  # An assignment is missing.
            (2, [first, second[1:]]),  # A replica is missing.
            (2, [first, [*second[1:], history.own.unknown_broker_id]]),
            (1, [[first[0]] * max(2, factor)]),  # A replica is repeated.
        ]
        more, replicas = history.deal("partitions", valid * 3 + invalid)
        assignments = [CreatePartitionsAssignment(each) for each in replicas]
        entries.append(CreatePartitionsTopic(name, len(existing) + more, assignments or None))
    if entries:
        validate_only = history.deal("validate partitions", [True, False, False])
        await history.send(CreatePartitionsRequestData(entries, TIMEOUT_MS, validate_only))


async def any_creation(history: History) -> None:
    """Create or validate a few topics, whose names may be taken. One of them is sometimes invalid."""
    if len(history.topics()) >= TOPICS_MAX:
        await any_deletion(history)
    # Kafka does not compare the names of one request with each other, so they must not collide.
    first, *others = {unified(name): name for name in history.some(history.own.topics, 3)}.values()
    topics = [any_topic(history, name) for name in (first, *others)]
    if history.chance(0.3):
        topics[:1] = history.deal("topic", invalid_variants(history, first))  # Replaces the valid entry of `first`.
    validate_only = history.deal("validate topics", [True, False, False, False])
    await send_creation(history, history.shuffled(topics), validate_only=validate_only)


async def any_deletion(history: History) -> None:
    """Delete one or two topics, sometimes together with one that does not exist."""
    existing = history.some([topic.name for topic in history.topics()], 2)
    unknown = history.some(history.free_names(), 1) if history.chance(0.3) else []
    await delete(history, *history.shuffled(existing + unknown))


async def any_placement(history: History) -> None:
    """Let the controller place replicas. The topic is deleted at once, so that no later step depends on its choice."""
    if not history.receiver.versions(ApiKey.DELETE_TOPICS) or not history.active_ids():
        return
    name, count = history.own.placed_topic, history.rng.randint(1, 6)
    usable = [each for each in history.brokers() if each.id not in history.shutting_down]
    factor = history.deal("factor", [1, min(2, len(usable)), len(history.active_ids()), len(usable)])
    await send_creation(history, [CreatableTopic(name, count, factor)])
    await history.send(CreatePartitionsRequestData([CreatePartitionsTopic(name, count + 3, None)], TIMEOUT_MS))
    await delete(history, name)
