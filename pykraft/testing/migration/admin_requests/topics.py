"""CreateTopics, CreatePartitions and DeleteTopics in ZooKeeper mode. Sources: KafkaApis, ZkAdminManager (Kafka 3.9).

Unlike in KRaft mode:

* A new topic's assignment may name brokers that do not exist, and a request may have more than 10,000 partitions.
* DeleteTopics may name a topic twice.
* Nothing is placed while only some brokers have a rack, and CreatePartitions then rejects even its own assignments.
* A topic that is being reassigned gets no new partitions, and one that waits for its deletion keeps its name.
"""

from collections import Counter
from collections.abc import Mapping, Sized
from contextlib import suppress
from functools import cache, partial
from typing import Final

from msgspec.structs import replace

from pykraft.common.java.znode_paths import is_znode_path
from pykraft.common.topic_names import topic_name_problem
from pykraft.core.controller.configs.effective import describe_topic_configs
from pykraft.core.controller.configs.topic_definitions import topic_configs
from pykraft.core.controller.describe_configs import normalized
from pykraft.core.controller.errors import ApiError, default_error
from pykraft.core.controller.topics import (
    CONFIGS_SINCE_VERSION,
    USE_DEFAULT,
    TopicNames,
    check_deletion_enabled,
    new_topic_configs,
    own_topic_refusal,
)
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_partitions_request import CreatePartitionsRequestData, CreatePartitionsTopic
from pykraft.protocol.messages.create_partitions_response import (
    CreatePartitionsResponseData,
    CreatePartitionsTopicResult,
)
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.create_topics_response import (
    CreatableTopicConfigs,
    CreatableTopicResult,
    CreateTopicsResponseData,
)
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.delete_topics_response import DeletableTopicResult, DeleteTopicsResponseData
from pykraft.protocol.metadata_topic import METADATA_TOPIC
from pykraft.protocol.uuids import ZERO_UUID, random_uuid, uuid_to_text
from pykraft.testing.migration.admin_requests.context import AdminContext, outcome
from pykraft.testing.migration.admin_requests.placement import check_racks, place
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.port import ANY_VERSION, Create, SetData

PLACED_PARTITIONS_MAX: Final = 100_000
"""The partitions that one request may have placed. About as many fit into a topic's znode, which has at most 1 MB."""


def create_topics(ctx: AdminContext, request: CreateTopicsRequestData) -> CreateTopicsResponseData:
    """Write the znodes of new topics."""
    config = ctx.operation.config
    _check_size(
        [
            config.num_partitions if each.num_partitions == USE_DEFAULT else each.num_partitions
            for each in request.topics
        ]
    )
    occurrences = Counter(each.name for each in request.topics)
    names = TopicNames(ctx.tree.nodes[paths.BROKER_TOPICS].children)
    defaults = cache(partial(_described, ctx, {}))

    def create(topic: CreatableTopic, result: CreatableTopicResult) -> None:
        if topic.name == METADATA_TOPIC and not config.release.refuses_own_topic_as_invalid:
            result.topic_config_error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        if occurrences[topic.name] > 1:
            raise ApiError(ErrorCode.INVALID_REQUEST, "Found multiple entries for this topic.")
        if topic.name == METADATA_TOPIC:
            raise own_topic_refusal(config.release)
        own, assignment = _checked(ctx, topic, names)
        if not request.validate_only:
            ctx.quota.record(len(assignment), ctx.operation.now_ms)
            ctx.write_config(paths.topic_config(topic.name), own)
            topic_id = random_uuid(ctx.operation.rng)
            stored = znodes.TopicAssignment(topic_id=uuid_to_text(topic_id), partitions=assignment)
            ctx.write([Create(paths.topic(topic.name), znodes.encode_topic_assignment(stored))])
            names.add(topic.name)
            result.topic_id = topic_id
        result.num_partitions, result.replication_factor = len(assignment), len(assignment[0])
        if ctx.version >= CONFIGS_SINCE_VERSION:
            result.configs = _described(ctx, own) if own else defaults()

    results = [CreatableTopicResult(name=each.name) for each in request.topics]
    for topic, result in zip(request.topics, results, strict=True):
        result.error_code, result.error_message = outcome(create, topic, result)
    return CreateTopicsResponseData(topics=results)


def _described(ctx: AdminContext, own: Mapping[str, str]) -> list[CreatableTopicConfigs]:
    config = ctx.operation.config
    definitions = topic_configs(config.release)
    shown = {name for name, each in definitions.items() if not each.internal} | own.keys()
    texts = {name: normalized(name, text, definitions[name].type) or "" for name, text in own.items()}
    return [each for each in describe_topic_configs(ctx.operation.image, config, texts) if each.name in shown]


def _checked(
    ctx: AdminContext, topic: CreatableTopic, names: TopicNames
) -> tuple[dict[str, str], dict[int, list[int]]]:
    """Return a new topic's config and assignment. The order of the checks decides which of two mistakes is named."""
    if topic.name in ctx.metadata.topics:
        raise ApiError(ErrorCode.TOPIC_ALREADY_EXISTS, f"Topic '{topic.name}' already exists.")
    own = new_topic_configs(topic)
    if not topic.assignments:
        assignment = _placed(ctx, topic)
    elif (topic.num_partitions, topic.replication_factor) == (USE_DEFAULT, USE_DEFAULT):
        assignment = {each.partition_index: each.broker_ids for each in topic.assignments}
    else:
        raise ApiError(ErrorCode.INVALID_REQUEST, "With assignments, numPartitions and replicationFactor must be -1.")
    if topic_name_problem(topic.name) is None and paths.delete_topic(topic.name) in ctx.tree.nodes:
        raise ApiError(ErrorCode.TOPIC_ALREADY_EXISTS, f"Topic '{topic.name}' is marked for deletion.")
    names.check(topic.name)
    if sorted(assignment) != [*range(len(assignment))]:
        raise ApiError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT, "partitions should be a consecutive 0-based integer sequence"
        )
    _check_replicas(assignment, assignment[0])
    ctx.check_topic_config(own)
    return own, assignment


def _placed(ctx: AdminContext, topic: CreatableTopic) -> dict[int, list[int]]:
    config, racks = ctx.operation.config, _racks(ctx)
    partitions = config.num_partitions if topic.num_partitions == USE_DEFAULT else topic.num_partitions
    factor = config.default_replication_factor if topic.replication_factor == USE_DEFAULT else topic.replication_factor
    start, shift = (ctx.operation.rng.randrange(len(racks) or 1) for _ in range(2))
    return place(racks, range(partitions), factor, start, shift)


def _racks(ctx: AdminContext) -> dict[int, str | None]:
    return {each.id: each.rack for each in ctx.metadata.brokers.values()}


def _check_replicas(assignment: Mapping[int, list[int]], first: Sized) -> None:
    for number, replicas in assignment.items():
        if not len(replicas) == len({*replicas}) == len(first):
            reason = f"Partition {number} needs {len(first)} distinct replicas, as partition 0 has: {replicas}"
            raise ApiError(ErrorCode.INVALID_REPLICA_ASSIGNMENT, reason)


def _check_size(counts: list[int]) -> None:
    if sum(max(0, each) for each in counts) > PLACED_PARTITIONS_MAX:
        reason = f"A request to a simulated broker in ZooKeeper mode may have {PLACED_PARTITIONS_MAX:,} partitions."
        raise ApiError(ErrorCode.POLICY_VIOLATION, reason)


def create_partitions(ctx: AdminContext, request: CreatePartitionsRequestData) -> CreatePartitionsResponseData:
    """Add partitions to the assignments in the topics' znodes."""
    _check_size([each.count for each in request.topics])
    occurrences, marked = Counter(each.name for each in request.topics), ctx.controller.marked

    def add(topic: CreatePartitionsTopic) -> None:
        if occurrences[topic.name] > 1:
            raise ApiError(ErrorCode.INVALID_REQUEST, "Duplicate topic in request.")
        if topic.name in marked:
            raise ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, "The topic is queued for deletion.")
        stored = _stored(ctx, topic.name)
        added = _added(ctx, topic, stored)
        if not request.validate_only:
            ctx.quota.record(len(added), ctx.operation.now_ms)
            grown = replace(stored, version=3, partitions=stored.partitions | added)
            ctx.write([SetData(paths.topic(topic.name), znodes.encode_topic_assignment(grown), ANY_VERSION)])

    check_racks(_racks(ctx))
    response = CreatePartitionsResponseData()
    for name, topic in {each.name: each for each in request.topics}.items():
        if occurrences[name] == 1 and not is_znode_path(paths.topic(name)):  # The earlier topics keep their changes.
            raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, f"{paths.topic(name)} is not a valid path in ZooKeeper.")
        response.results.append(CreatePartitionsTopicResult(name, *outcome(add, topic)))
    return response


def _stored(ctx: AdminContext, name: str) -> znodes.TopicAssignment:
    with suppress(znodes.ZnodeError):
        if (stored := znodes.decode_topic_assignment(name, ctx.data(paths.topic(name)))).partitions:
            return stored
    raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic '{name}' does not exist.")


def _added(ctx: AdminContext, topic: CreatePartitionsTopic, stored: znodes.TopicAssignment) -> dict[int, list[int]]:
    racks, numbers = _racks(ctx), range(len(stored.partitions), topic.count)
    if any([*stored.adding_replicas.values(), *stored.removing_replicas.values()]):
        raise ApiError(ErrorCode.REASSIGNMENT_IN_PROGRESS, f"The topic '{topic.name}' is being reassigned.")
    if not numbers:
        raise ApiError(ErrorCode.INVALID_PARTITIONS, f"Topic already has {len(stored.partitions)} partitions.")
    given = None if topic.assignments is None else [each.broker_ids for each in topic.assignments]
    if given is not None and (len(given) != len(numbers) or any({*each} - racks.keys() for each in given)):
        reason = f"Give assignments for {len(numbers)} new partitions, with only the brokers {sorted(racks)}."
        raise ApiError(ErrorCode.INVALID_REPLICA_ASSIGNMENT, reason)
    if not (first := stored.partitions.get(0)):
        raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, f"The znode of '{topic.name}' has no replicas for partition 0.")
    if given is None:
        start = next((index for index, each in enumerate(sorted(racks)) if each >= first[0]), 0)
        return place(racks, numbers, len(first), start, start)
    _check_replicas(added := dict(zip(numbers, given, strict=True)), first)
    return added


def delete_topics(ctx: AdminContext, request: DeleteTopicsRequestData) -> DeleteTopicsResponseData:
    """Write the markers with which the controller deletes topics."""
    check_deletion_enabled(ctx.operation.config, ctx.version)
    wanted = [*request.topics, *(DeleteTopicState(name=name) for name in request.topic_names)]
    if any(each.name is not None and each.topic_id != ZERO_UUID for each in wanted):
        raise ApiError(ErrorCode.INVALID_REQUEST, "Topic name and topic ID can not both be specified.")
    names = {topic.id: name for name, topic in ctx.controller.memory.topics.items()}
    results = [
        DeletableTopicResult(name=names.get(each.topic_id, each.name), topic_id=each.topic_id) for each in wanted
    ]
    for result in results:
        result.error_code, result.error_message = outcome(_mark, ctx, result)
    return DeleteTopicsResponseData(responses=results)


def _mark(ctx: AdminContext, topic: DeletableTopicResult) -> None:
    if topic.name is None:
        is_nameless = topic.topic_id == ZERO_UUID
        raise default_error(ErrorCode.TOPIC_AUTHORIZATION_FAILED if is_nameless else ErrorCode.UNKNOWN_TOPIC_ID)
    if topic.name not in ctx.metadata.topics or paths.topic(topic.name) not in ctx.tree.nodes:
        raise default_error(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    if paths.delete_topic(topic.name) not in ctx.tree.nodes:
        ctx.quota.record(len(ctx.metadata.topics[topic.name].partitions), ctx.operation.now_ms)
        ctx.write([Create(paths.delete_topic(topic.name))])
