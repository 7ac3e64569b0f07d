"""C-TOP: CreateTopics, CreatePartitions and DeleteTopics."""

import re
import string
from collections.abc import Mapping, Sequence
from itertools import product
from typing import Any, Final

from pykraft.conformance.case import (
    Group,
    Level,
    expect,
    expect_all,
    expect_equal,
    expect_errors,
    expect_success,
    if_possible,
    on,
    one_of,
    only,
    own_check,
    require,
)
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.partitions import created_partition, new_partition
from pykraft.conformance.controller.rejections import changing_nothing, responses_to
from pykraft.conformance.controller.rounds import in_rounds
from pykraft.conformance.controller.situations import fenced_brokers
from pykraft.conformance.controller.target import Controller, assigned_topic, deletion_by_name
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ResourceType
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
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
from pykraft.protocol.messages.create_topics_response import CreatableTopicResult
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequestData,
)
from pykraft.protocol.metadata_topic import METADATA_TOPIC
from pykraft.protocol.uuids import METADATA_TOPIC_ID, ZERO_UUID, Uuid

GROUP: Final = Group[Controller]("C-TOP", "topic creation and deletion", runs=in_rounds)
NAME_LENGTH_MAX: Final = 249
CREATED: Final = on("CreateTopics", change={"topics": {"error_code": "NONE"}})
DELETED: Final = on("DeleteTopics", change={"responses": {"error_code": "NONE"}})
VALIDATE_ONLY_SINCE_VERSION: Final = 1
COUNTS_SINCE_VERSION: Final = 5
"""The first version of CreateTopics whose response has the numbers of partitions and replicas, and the configs."""
CONFIGS: Final = {
    "retention.ms": "12345",
    "cleanup.policy": "compact,delete",
    "segment.jitter.ms": "0",
    "leader.replication.throttled.replicas": "",
}
"""The configs of a new topic. The last two have their default values."""


def topic(name: str, partitions: int = 1, replicas: int = 1, **fields: Any) -> CreatableTopic:
    """Build an entry of a CreateTopics request."""
    return CreatableTopic(name=name, num_partitions=partitions, replication_factor=replicas, **fields)


async def creation_results(
    controller: Controller, *topics: CreatableTopic, version: int | None = None, **fields: Any
) -> dict[str, CreatableTopicResult]:
    """Send CreateTopics and return the results by topic name, whatever their errors. Raises FailedError."""
    response = await controller.send(CreateTopicsRequestData(topics=list(topics), **fields), version)
    results = {each.name: each for each in response.topics}
    names = {each.name for each in topics}
    require(names <= results.keys(), "CreateTopicsResponse.topics[].name", names, set(results))
    return results


async def create(controller: Controller, *topics: CreatableTopic, **options: Any) -> dict[str, CreatableTopicResult]:
    """Create topics, and return the results by topic name. Raises FailedError if one is rejected."""
    results = await creation_results(controller, *topics, **options)
    for result in results.values():
        expect_success(result)
    return results


async def expect_rejected(controller: Controller, code: object, topics: Mapping[str, CreatableTopic]) -> None:
    """Check that CreateTopics with ValidateOnly rejects each of `topics` with `code`. The keys label the topics.

    In the richer set-up (`controller.is_varied`), each version is tested with one request that has all the topics and
    two valid ones, so names must be distinct. That set-up also sends the topics with this run's name prefix without
    ValidateOnly.
    """

    async def send(checked: Mapping[str, CreatableTopic], *valid: CreatableTopic, **options: Any) -> dict[str, int]:
        results = await creation_results(controller, *valid[:1], *checked.values(), *valid[1:], **options)
        return {label: results[entry.name].error_code for label, entry in checked.items()}

    if not controller.is_varied:
        codes: dict[str, int] = {}
        for label, entry in topics.items():
            codes |= await send({label: entry}, validate_only=True)
        expect_all(codes, code)
        return
    valid = topic(controller.topic_name()), topic(controller.topic_name())
    own = {label: entry for label, entry in topics.items() if entry.name.startswith(controller.prefix)}
    if own:
        async with changing_nothing(controller):
            for version in controller.each_version(ApiKey.CREATE_TOPICS):
                expect_all(await send(own, version=version), code)
    for version in controller.each_version(ApiKey.CREATE_TOPICS)[::-1]:
        if version >= VALIDATE_ONLY_SINCE_VERSION:
            expect_all(await send(topics, *valid, version=version, validate_only=True), code)


async def deletion_errors(controller: Controller, *states: DeleteTopicState) -> list[int]:
    """Send DeleteTopics and return the error code of each entry of the response."""
    response = await controller.send(DeleteTopicsRequestData(topics=list(states), timeout_ms=5000))
    return [each.error_code for each in response.responses]


async def delete(controller: Controller, *states: DeleteTopicState, error: ErrorCode = ErrorCode.NONE) -> None:
    """Send DeleteTopics. Raises FailedError unless each entry succeeds, or gets the given `error`."""
    found = await deletion_errors(controller, *states)
    expect_equal("DeleteTopicsResponse.responses[].errorCode", [error] * len(states), found)


def config_entries(configs: Mapping[str, str]) -> list[CreatableTopicConfig]:
    """Convert configs to the entries of a CreateTopics request."""
    return [CreatableTopicConfig(key, value) for key, value in configs.items()]


async def delete_topics(controller: Controller, *names: str) -> None:
    """Delete topics by name, in one request. Raises FailedError."""
    response = await controller.send(deletion_by_name(names, controller.version(ApiKey.DELETE_TOPICS)))
    expect_errors(
        dict.fromkeys(names, ErrorCode.NONE), {result.name: result.error_code for result in response.responses}
    )


def _growth(name: str, count: int, *replicas: Sequence[Broker]) -> CreatePartitionsTopic:
    assignments = [CreatePartitionsAssignment([broker.id for broker in brokers]) for brokers in replicas]
    return CreatePartitionsTopic(name, count, assignments or None)


async def add_partitions(controller: Controller, name: str, count: int, *replicas: Sequence[Broker]) -> None:
    """Grow a topic to `count` partitions. Without `replicas`, the controller places them. Raises FailedError."""
    response = await controller.send(CreatePartitionsRequestData([_growth(name, count, *replicas)], timeout_ms=5000))
    expect(only(response.results), error_code=ErrorCode.NONE)


def _assignment(image: MetadataImage, name: str) -> dict[int, tuple[int, ...]]:
    """Return the replicas of each partition of a topic in the log, or nothing if the topic is not there."""
    found = image.topics_by_name.get(name)
    return {index: state.replicas for index, state in found.partitions.items()} if found else {}


@GROUP.case(
    "C-TOP-01",
    Level.MUST,
    "CreateTopics creates the topic and returns its id, counts and configs",
    rule="CreateTopics must write the topic with the requested numbers of partitions and distinct replicas to the log, "
    "and return these numbers, the topic's configs and its new id.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v7+, Fetch v13+",
    source="ReplicationControlManagerTest.testCreateTopics",
    mutant=on("CreateTopics", change={"topics": {"num_partitions": 1}}),
)
async def created(controller: Controller) -> None:
    a, b, c, _ = await controller.brokers(live=3, fenced=1)
    shapes = {controller.topic_name(): shape for shape in ((2, 3), (13, 2), (1, 1), (7, 3))}
    topics = [topic(name, *shape) for name, shape in shapes.items()]
    topics.append(assigned_topic(controller.topic_name(), [b, a], [c, b], [a, c]))
    shapes[topics[-1].name] = 3, 2
    topics[1].configs = config_entries({"retention.ms": "12345"})
    for version in controller.each_version(ApiKey.CREATE_TOPICS, COUNTS_SINCE_VERSION)[:-1]:
        name = controller.topic_name()
        result = (await creation_results(controller, topic(name, 3, 2), version=version))[name]
        expect(result, error_code=ErrorCode.NONE, num_partitions=3, replication_factor=2)
        require(result.configs, "CreateTopicsResponse.topics[].configs", "the configs of the topic", "none")
    results, image = await creation_results(controller, *topics), await controller.image()
    taken_ids, id_field = {ZERO_UUID, METADATA_TOPIC_ID}, "CreateTopicsResponse.topics[].topicId"
    for name, (partitions, replicas) in shapes.items():
        result = results[name]
        expect(result, error_code=ErrorCode.NONE, num_partitions=partitions, replication_factor=replicas)
        require(result.configs, "CreateTopicsResponse.topics[].configs", "the configs of the topic", "none")
        has_config = any(config.value == "12345" for config in result.configs or ())
        expect_equal(f"retention.ms 12345 is among the configs of {name}", name == topics[1].name, has_config)
        require(result.topic_id not in taken_ids, id_field, "a new topic id", result.topic_id)
        taken_ids.add(result.topic_id)
        sizes = {index: len(set(ids)) for index, ids in _assignment(image, name).items()}
        expect_equal("distinct replicas in the log of partition", dict.fromkeys(range(partitions), replicas), sizes)
        require(
            image.topics_by_name[name].id == result.topic_id,
            id_field,
            "the topic id of the metadata log",
            result.topic_id,
        )


@GROUP.case(
    "C-TOP-02",
    Level.SHOULD,
    "NumPartitions and ReplicationFactor of -1 use the controller's defaults",
    rule="A controller should accept -1 for NumPartitions and ReplicationFactor, use its own defaults, and return the "
    "resulting number of partitions.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v5+",
    source="ReplicationControlManager.createTopic; KIP-464",
    mutant=on("CreateTopics", change={"topics": {"num_partitions": -1}}),
)
async def default_numbers(controller: Controller) -> None:
    await controller.live_brokers(3)
    name = controller.topic_name()
    found = (await creation_results(controller, topic(name, -1, -1), validate_only=True))[name]
    expect(found, error_code=ErrorCode.NONE)
    require(found.num_partitions > 0, "CreateTopicsResponse.topics[].numPartitions", "above 0", found.num_partitions)


@GROUP.case(
    "C-TOP-03",
    Level.MUST,
    "an existing name gets TOPIC_ALREADY_EXISTS, and a duplicate entry INVALID_REQUEST",
    rule="A controller must reject the creation of a topic that exists with TOPIC_ALREADY_EXISTS, and a name that "
    "occurs twice in one request with INVALID_REQUEST.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics",
    source="ControllerApisTest.testCreateTopics",
    mutant=on("CreateTopics", nth=2, change={"topics": {"error_code": "NONE"}}),
)
async def taken(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    existing = await controller.topics(*[[[broker]]] * 4)
    if controller.is_varied:
        with if_possible("a name that is used again"):
            await delete_topics(controller, existing[0])
            await create(controller, topic(existing[0]))
    topics = {
        "existing": topic(existing[0]),
        "with more partitions": topic(existing[1], 3),
        "with an assignment": assigned_topic(existing[2], [broker]),
        "with configs": topic(existing[3], configs=config_entries(CONFIGS)),
    }
    twice, other = controller.topic_name(), topics["existing"]
    duplicates = [topic(twice)] * 2, [other, *[topic(twice)] * 3], [topic(twice), other, topic(twice, 2)]
    results = await creation_results(controller, *topics.values())
    expect_all(
        {label: results[entry.name].error_code for label, entry in topics.items()}, ErrorCode.TOPIC_ALREADY_EXISTS
    )
    if controller.is_varied:
        await expect_rejected(controller, ErrorCode.TOPIC_ALREADY_EXISTS, topics)
    async with changing_nothing(controller):
        for version, entries in product(controller.tried_versions(ApiKey.CREATE_TOPICS), duplicates):
            expect(
                (await creation_results(controller, *entries, version=version))[twice],
                error_code=ErrorCode.INVALID_REQUEST,
            )


@GROUP.case(
    "C-TOP-04",
    Level.MUST,
    "an illegal topic name gets INVALID_TOPIC_EXCEPTION",
    rule="A controller must reject a topic name with INVALID_TOPIC_EXCEPTION when it is empty, '.' or '..', longer "
    "than 249 characters, or has a character other than ASCII letters, digits, '.', '_' and '-'.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="ReplicationControlManagerTest.testValidateNewTopicNames",
    mutant=CREATED,
)
async def names(controller: Controller) -> None:
    await controller.live_brokers(1)
    characters = " /ä\n"
    if not controller.is_varied:
        characters += "\t\0٣²東" + re.sub(r"[._-]", "", string.punctuation)
    bad = {repr(name): topic(name) for name in ("", ".", "..", "a b", "ä", " a", "$a")}
    bad |= {f"{character!r} at the end": topic(controller.topic_name(character)) for character in characters}
    for length in NAME_LENGTH_MAX + 1, 256:
        bad[f"{length} characters"] = topic(controller.topic_name(length=length))
    await expect_rejected(controller, ErrorCode.INVALID_TOPIC_EXCEPTION, bad)
    for name in controller.topic_name(length=NAME_LENGTH_MAX), controller.topic_name("AZaz09.._-"):
        await create(controller, topic(name), validate_only=True)


@GROUP.case(
    "C-TOP-05",
    Level.MUST,
    "CreateTopics for __cluster_metadata is rejected",
    rule="A controller must refuse to create the topic __cluster_metadata, with INVALID_REQUEST or, as Kafka did "
    "before 3.9, with TOPIC_AUTHORIZATION_FAILED.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="ControllerApis.createTopics",
    mutant=CREATED,
)
async def own_topic(controller: Controller) -> None:
    brokers = await controller.live_brokers(1)
    code: object = one_of(ErrorCode.TOPIC_AUTHORIZATION_FAILED, ErrorCode.INVALID_REQUEST)
    if controller.settings.release is not None:
        is_invalid = controller.release.refuses_own_topic_as_invalid
        code = ErrorCode.INVALID_REQUEST if is_invalid else ErrorCode.TOPIC_AUTHORIZATION_FAILED
    for entry in topic(METADATA_TOPIC), topic(METADATA_TOPIC, 3), assigned_topic(METADATA_TOPIC, brokers):
        await expect_rejected(controller, code, {METADATA_TOPIC: entry})


@GROUP.case(
    "C-TOP-06",
    Level.MUST,
    "invalid counts get INVALID_PARTITIONS or INVALID_REPLICATION_FACTOR",
    rule="A controller must reject a ReplicationFactor of 0, below -1 or above the number of brokers with "
    "INVALID_REPLICATION_FACTOR, and a NumPartitions of 0 or below -1 with INVALID_PARTITIONS.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="ReplicationControlManager.createTopic",
    mutant=CREATED,
)
async def numbers(controller: Controller) -> None:
    await controller.live_brokers(2)
    wrong_factors = [0, -2, -32_768, 32_767]
    if controller.is_varied and (image := await controller.image_if_served()) is not None:
        wrong_factors.append(len(image.brokers.keys() | controller.broker_ids) + 1)
    factors = {
        f"replication factor {number} with {partitions} partitions": topic(controller.topic_name(), partitions, number)
        for number, partitions in product(wrong_factors, (1, -1))
    }
    await expect_rejected(controller, ErrorCode.INVALID_REPLICATION_FACTOR, factors)
    counts = {
        f"{number} partitions with replication factor {factor}": topic(controller.topic_name(), number, factor)
        for number, factor in product((0, -2, -100), (1, -1))
    }
    await expect_rejected(controller, ErrorCode.INVALID_PARTITIONS, counts)


@GROUP.case(
    "C-TOP-07",
    Level.SHOULD,
    "CreateTopics with an unknown config or an invalid value gets INVALID_CONFIG",
    rule="A controller should reject a new topic with INVALID_CONFIG when one of its configs is unknown, null, or has "
    "a value that does not parse.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="ReplicationControlManagerTest.testCreateTopicsWithConfigs",
    mutant=CREATED,
)
async def configs(controller: Controller) -> None:
    await controller.live_brokers(1)
    name = controller.topic_name()
    wrong = {"retention.ms": "soon", "cleanup.policy": None, "no.such.config": "1"}
    topics = {key: topic(name, configs=[CreatableTopicConfig(key, value)]) for key, value in wrong.items()}
    await expect_rejected(controller, ErrorCode.INVALID_CONFIG, topics)


def _assigned(name: str, *replicas: Sequence[Broker], indexes: Sequence[int]) -> CreatableTopic:
    entry = assigned_topic(name, *replicas)
    for assignment, index in zip(entry.assignments, indexes, strict=True):
        assignment.partition_index = index
    return entry


@GROUP.case(
    "C-TOP-08",
    Level.MUST,
    "an invalid manual assignment gets INVALID_REPLICA_ASSIGNMENT",
    rule="A controller must reject a manual assignment with INVALID_REPLICA_ASSIGNMENT when it skips a partition, has "
    "partitions with different numbers of replicas, or has a partition with no replicas, a duplicate, an "
    "unregistered broker or only fenced brokers.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="ReplicationControlManagerTest.testValidateBadManualPartitionAssignments",
    mutant=CREATED,
)
async def assignments(controller: Controller) -> None:
    a, b, c, *fenced = await controller.brokers(live=3, fenced=2)
    unknown = await controller.broker()
    wrong: dict[str, list[list[Broker]]] = {
        "more replicas": [[a], [a, b]],
        "fewer replicas": [[a, b], [a]],
        "fewer replicas in the middle": [[a, b], [b, c], [a], [c, a]],
    }
    partitions = {
        "a duplicate replica": [a, a],
        "a duplicate replica apart": [a, b, a],
        "an unknown broker": [a, unknown, b],
        "an unknown broker first": [unknown, a],
        "an unknown broker last": [a, unknown],
        "no replicas": [],
        "only a fenced broker": fenced[:1],
        "only fenced brokers": fenced,
    }
    for label, replicas in partitions.items():
        valid = [a, b, c][: max(1, len(replicas))]
        wrong[label] = [valid, replicas, valid] if controller.is_varied else [replicas]
    topics = {label: assigned_topic(controller.topic_name(), *assignment) for label, assignment in wrong.items()}
    for indexes in (0, 2), (1,), (1, 2), (0, 1, 3), (0, 3, 2):
        topics[f"partitions {list(indexes)}"] = _assigned(
            controller.topic_name(), *[[a]] * len(indexes), indexes=indexes
        )
    await expect_rejected(controller, ErrorCode.INVALID_REPLICA_ASSIGNMENT, topics)


@GROUP.case(
    "C-TOP-09",
    Level.MUST,
    "a fenced broker can be assigned a replica, but is neither leader nor in the ISR",
    rule="A controller must accept a manual assignment that includes a fenced broker, and leave that broker out of the "
    "ISR and the leadership.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="ReplicationControlManagerTest.testCreateTopicsISRInvariants",
    mutant=on("CreateTopics", change={"topics": {"topic_id": "AAAAAAAAAAAAAAAAAAAAAQ"}}),
)
async def fenced_replica(controller: Controller) -> None:
    a, b, never_unfenced = await controller.brokers(live=2, fenced=1)
    fenced = (await fenced_brokers(controller))[-1]
    layouts = [fenced, a, b], [a, fenced, b], [b, a, fenced], [never_unfenced, fenced, a]
    with own_check():
        name = await controller.topic(*layouts)
    first, count = await created_partition(controller, name, controller.topic_ids[name]), len(layouts)
    if controller.is_varied:
        with if_possible("added partitions"):
            await add_partitions(controller, name, 2 * count, *layouts)
            count *= 2
    for index in range(count):
        replicas = layouts[index % len(layouts)]
        isr = [broker.id for broker in replicas if broker.is_active]
        await first.at(index).expect_state(
            replicas=tuple(broker.id for broker in replicas), isr=isr, leader=one_of(*isr)
        )


@GROUP.case(
    "C-TOP-10",
    Level.MUST,
    "a rejected topic does not prevent the creation of the others in the request",
    rule="A controller must judge each topic of a CreateTopics request on its own, and create the valid topics even if "
    "it rejects others.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics",
    source="ReplicationControlManagerTest.testCreateTopics",
    mutant=CREATED,
)
async def errors_by_topic(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    name = controller.topic_name
    invalid = [topic(name(), 0)]
    if controller.is_varied:
        invalid += [
            topic(name(), 1, 32_767),
            topic(name(" ")),
            topic(await controller.topic([broker])),
            assigned_topic(name(), [broker, broker]),
            topic(name(), configs=config_entries({"retention.ms": "soon"})),
            *[topic(name())] * 2,
        ]
    entries = [topic(name())]
    for entry in invalid:
        entries += [entry, topic(name())]
    results, valid = await creation_results(controller, *entries), entries[::2]
    expect(results[invalid[0].name], error_code=ErrorCode.INVALID_PARTITIONS)
    expect_all({entry.name: results[entry.name].error_code for entry in valid}, ErrorCode.NONE)
    for entry in valid:
        expect((await creation_results(controller, entry))[entry.name], error_code=ErrorCode.TOPIC_ALREADY_EXISTS)


@GROUP.case(
    "C-TOP-11",
    Level.MUST,
    "CreateTopics with ValidateOnly creates no topic",
    rule="With ValidateOnly, CreateTopics must respond as if it had created the topic, and write nothing to the log.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+, Fetch v13+",
    source="ReplicationControlManagerTest.testCreateTopicsWithValidateOnlyFlag",
    mutant=on("CreateTopics", nth=2, change={"topics": {"error_code": "TOPIC_ALREADY_EXISTS"}}),
)
async def only_validated(controller: Controller) -> None:
    brokers = await controller.live_brokers(2)
    topics = [
        topic(controller.topic_name(), 3, 2),
        topic(controller.topic_name(), 3, 2, configs=config_entries(CONFIGS)),
        assigned_topic(controller.topic_name(), brokers, brokers, brokers),
    ]
    async with changing_nothing(controller):
        for version, entries in product(controller.tried_versions(ApiKey.CREATE_TOPICS), (topics[:1], topics)):
            validated = await creation_results(controller, *entries, version=version, validate_only=True)
            expect_all({name: result.error_code for name, result in validated.items()}, ErrorCode.NONE)
    written = (await controller.image()).topics_by_name.keys() & validated.keys()
    require(not written, "metadata log", "no such topic", "the topic")
    for name, real in (await creation_results(controller, *topics, version=version)).items():
        expect(
            validated[name],
            error_code=real.error_code,
            num_partitions=real.num_partitions,
            replication_factor=real.replication_factor,
        )
        expect_equal("config in the response:", _returned_configs(real), _returned_configs(validated[name]))
    again = await creation_results(controller, *topics, validate_only=True)
    expect_all({name: result.error_code for name, result in again.items()}, ErrorCode.TOPIC_ALREADY_EXISTS)


@GROUP.case(
    "C-TOP-12",
    Level.KAFKA,
    "CreateTopics with TimeoutMs 0 gets REQUEST_TIMED_OUT and creates no topic",
    rule="Kafka's controller responds to CreateTopics with a TimeoutMs of 0 with REQUEST_TIMED_OUT, and does not "
    "create the topic.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics",
    source="QuorumControllerTest.testTimeouts",
    mutant=CREATED,
)
async def zero_timeout(controller: Controller) -> None:
    await controller.live_brokers(1)
    name = controller.topic_name()
    expect(
        (await creation_results(controller, topic(name), timeout_ms=0))[name], error_code=ErrorCode.REQUEST_TIMED_OUT
    )
    await create(controller, topic(name))


def _returned_configs(result: CreatableTopicResult) -> dict[str, str | None]:
    return {config.name: config.value for config in result.configs or ()}


@GROUP.case(
    "C-TOP-13",
    Level.MUST,
    "DeleteTopics deletes a topic by name and by topic id",
    rule="DeleteTopics must delete a topic by name or by id, and respond to a second deletion with "
    "UNKNOWN_TOPIC_OR_PARTITION for a name and UNKNOWN_TOPIC_ID for an id.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v7+, DeleteTopics v6+",
    source="ReplicationControlManagerTest.testDeleteTopics",
    mutant=DELETED,
)
async def deleted(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    names = await controller.topics(*[[[broker]] * 2] * 7)
    by_name = [DeleteTopicState(name=name) for name in names]
    by_id = [DeleteTopicState(topic_id=controller.topic_ids[name]) for name in names]
    for states in by_name[:1], by_id[1:2], [by_name[2], by_id[3], by_name[4], by_id[5]]:
        await delete(controller, *states)
    for states, code in (by_name[:-1], ErrorCode.UNKNOWN_TOPIC_OR_PARTITION), (by_id[:-1], ErrorCode.UNKNOWN_TOPIC_ID):
        await delete(controller, *states, error=code)
    if not controller.is_varied:
        return
    if (image := await controller.image_if_served()) is not None:
        left = [name for name in names[:-1] if name in image.topics_by_name]
        require(not left, "deleted topics in the log", "none", left)
    await create(controller, topic(names[0]))
    expect_all(
        {"the id of an earlier topic": only(await deletion_errors(controller, by_id[0]))}, ErrorCode.UNKNOWN_TOPIC_ID
    )
    versions = controller.each_version(ApiKey.DELETE_TOPICS)
    for version, name in zip(versions, await controller.topics(*[[[broker]]] * len(versions)), strict=True):
        for code in ErrorCode.NONE, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            results = (await controller.send(deletion_by_name([names[1], name], version), version)).responses
            wanted = {names[1]: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, name: code}
            expect_errors(wanted, {result.name: result.error_code for result in results})


@GROUP.case(
    "C-TOP-14",
    Level.SHOULD,
    "DeleteTopics with ambiguous or duplicate entries gets INVALID_REQUEST",
    rule="A controller should reject a DeleteTopics entry with INVALID_REQUEST, and delete nothing, when it has "
    "neither or both of name and id, or when another entry names the same topic.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, DeleteTopics v6+, Fetch v13+",
    source="ControllerApisTest.testInvalidDeleteTopicsRequest",
    mutant=DELETED,
)
async def unclear_deletion(controller: Controller) -> None:
    partition = await new_partition(controller, *await controller.live_brokers(1))
    by_name, by_id = DeleteTopicState(name=partition.topic), DeleteTopicState(topic_id=partition.topic_id)
    requests = {
        "neither name nor id": [DeleteTopicState()],
        "name and id in one entry": [DeleteTopicState(name=partition.topic, topic_id=partition.topic_id)],
        "duplicate name": [by_name, by_name],
        "duplicate id": [by_id, by_id],
        "name and id in two entries": [by_name, by_id],
    }
    found = {label: max(await deletion_errors(controller, *states), default=0) for label, states in requests.items()}
    expect_errors(dict.fromkeys(requests, ErrorCode.INVALID_REQUEST), found)
    await partition.state()


@GROUP.case(
    "C-TOP-15",
    Level.MUST,
    "CreatePartitions can only increase the partition count, with matching assignments",
    rule="CreatePartitions must add partitions to an existing topic. It must reject a count that is not higher with "
    "INVALID_PARTITIONS, an unknown topic with UNKNOWN_TOPIC_OR_PARTITION, and assignments of the wrong number or "
    "size with INVALID_REPLICA_ASSIGNMENT.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, CreatePartitions",
    source="ReplicationControlManagerTest.testCreatePartitions",
    mutant=on("CreatePartitions", change={"results": {"error_code": "NONE"}}),
)
async def more_partitions(controller: Controller) -> None:
    a, b, c = await controller.live_brokers(3)
    name, other = await controller.topics([[a, b], [b, c]], [[c, a]])
    unknown = _growth(controller.topic_name(), 3)
    wrong = {
        ErrorCode.INVALID_PARTITIONS: {f"count {count}": _growth(name, count) for count in (2, 1, 0, -1)},
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: {"an unknown topic": _growth(controller.topic_name(), 3)},
        ErrorCode.INVALID_REPLICA_ASSIGNMENT: {
            "too many assignments": _growth(name, 3, [a, b], [b, c]),
            "too few assignments": _growth(name, 4, [a, b]),
            "an assignment for each partition": _growth(name, 3, [a, b], [b, c], [c, a]),
            "more replicas": _growth(name, 3, [a, b, c]),
            "fewer replicas": _growth(name, 3, [a]),
            "fewer replicas in the middle": _growth(name, 5, [a, b], [c], [b, c]),
        },
    }
    earlier = [unknown] if controller.is_varied else []
    for code, entries in wrong.items():
        requests = {label: CreatePartitionsRequestData([*earlier, entry], 5000) for label, entry in entries.items()}
        responses = await responses_to(controller, requests)
        codes = {
            label: only([result for result in response.results if result.name != unknown.name]).error_code
            for label, response in responses.items()
        }
        expect_all(codes, code)
    request = CreatePartitionsRequestData([_growth(name, 4, [c, a], [b, a]), _growth(other, 4)], 5000)
    results = (await controller.send(request)).results
    expect_errors(dict.fromkeys((name, other), ErrorCode.NONE), {result.name: result.error_code for result in results})
    if controller.is_varied and (image := await controller.image_if_served()) is not None:
        wanted = dict(enumerate([(a.id, b.id), (b.id, c.id), (c.id, a.id), (b.id, a.id)]))
        expect_equal("replicas in the log of partition", wanted, _assignment(image, name))
        sizes = {index: len(set(ids)) for index, ids in _assignment(image, other).items()}
        expect_equal("distinct replicas in the log of partition", dict.fromkeys(range(4), 2), sizes)


@GROUP.case(
    "C-TOP-16",
    Level.MUST,
    "of concurrent CreateTopics requests for one name, only one succeeds",
    rule="Of several CreateTopics requests for one name that arrive at the same time, exactly one must succeed, and "
    "the others must get TOPIC_ALREADY_EXISTS.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics",
    source="ReplicationControlManager.createTopics",
    mutant=CREATED,
)
async def concurrent(controller: Controller) -> None:
    await controller.live_brokers(1)
    name = controller.topic_name()
    entries = [[topic(name)]] * 5
    if controller.is_varied:
        entries = [[topic(controller.topic_name()), topic(name, partitions)] for partitions in range(1, 6)]
    responses = await controller.send_concurrently(*map(CreateTopicsRequestData, entries))
    codes = sorted(result.error_code for response in responses for result in response.topics if result.name == name)
    expect_equal("errorCode of the five requests", [ErrorCode.NONE, *[ErrorCode.TOPIC_ALREADY_EXISTS] * 4], codes)


@GROUP.case(
    "C-TOP-17",
    Level.MUST,
    "a name that collides with another in '.' and '_' gets INVALID_TOPIC_EXCEPTION",
    rule="A controller must reject a topic name with INVALID_TOPIC_EXCEPTION when it differs from an existing one only "
    "in '.' and '_', because their metrics would collide.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="ReplicationControlManager.validateNewTopicNames",
    mutant=on("CreateTopics", nth=2, change={"topics": {"error_code": "NONE"}}),
)
async def colliding(controller: Controller) -> None:
    await controller.live_brokers(1)
    endings = ".a.b", "_a_b", ".a_b", "_a.b"
    existing = {ending: controller.topic_name(ending) for ending in endings}
    await create(controller, *map(topic, existing.values()))
    for new in endings:
        topics = {
            f"{new} beside {old}": topic(name.removesuffix(old) + new) for old, name in existing.items() if old != new
        }
        controller.delete_at_end(*(entry.name for entry in topics.values()))
        await expect_rejected(controller, ErrorCode.INVALID_TOPIC_EXCEPTION, topics)


@GROUP.case(
    "C-TOP-18",
    Level.MUST,
    "a topic that is deleted and created again gets a new topic id",
    rule="A topic that is created with the name of a deleted topic must get a new topic id, by which brokers tell the "
    "two apart.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v7+, DeleteTopics v6+",
    source="ReplicationControlManager.createTopic; KIP-516",
    mutant=on("CreateTopics", change={"topics": {"topic_id": "AAAAAAAAAAAAAAAAAAAAzA"}}),
)
async def recreated(controller: Controller) -> None:
    brokers = await controller.live_brokers(1)
    name, ids = controller.topic_name(), list[Uuid]()
    entry = assigned_topic(name, brokers, brokers) if controller.is_varied else topic(name)
    for deletes_by_id in False, True, False:
        found = (await creation_results(controller, entry))[name]
        expect(found, error_code=ErrorCode.NONE)
        require(found.topic_id not in ids, "CreateTopicsResponse.topics[].topicId", "a new topic id", found.topic_id)
        ids.append(found.topic_id)
        await delete(controller, DeleteTopicState(topic_id=ids[-1]) if deletes_by_id else DeleteTopicState(name=name))


@GROUP.case(
    "C-TOP-19",
    Level.SHOULD,
    "Assignments together with NumPartitions or ReplicationFactor gets INVALID_REQUEST",
    rule="A controller should reject a new topic with INVALID_REQUEST when it has Assignments, and NumPartitions or "
    "ReplicationFactor is not -1.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="ReplicationControlManager.createTopic",
    mutant=CREATED,
)
async def number_and_assignments(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    assignments = [CreatableReplicaAssignment(0, [broker.id])]
    topics = {
        "2 partitions": topic(controller.topic_name(), 2, -1, assignments=assignments),
        "replication factor 2": topic(controller.topic_name(), -1, 2, assignments=assignments),
    }
    await expect_rejected(controller, ErrorCode.INVALID_REQUEST, topics)


@GROUP.case(
    "C-TOP-20",
    Level.MUST,
    "a topic gets the configs of CreateTopics, and a recreated topic does not inherit them",
    rule="A controller must write the configs of CreateTopics to the log and return them, and must remove them with "
    "the topic, so that a new topic of the same name has the defaults.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v5+, DeleteTopics v6+, Fetch v13+",
    source="ReplicationControlManagerTest.testCreateTopicsWithConfigs; ConfigurationControlManager.deleteTopicConfigs",
    mutant=on("CreateTopics", change={"topics": {"configs": []}}),
)
async def own_configs(controller: Controller) -> None:
    brokers = await controller.live_brokers(1)
    topics = [
        topic(controller.topic_name()),
        assigned_topic(controller.topic_name(), brokers),
        topic(controller.topic_name()),
    ]
    generations: list[list[dict[str, str]]] = [
        [CONFIGS, CONFIGS | {"retention.ms": "23456"}, {}],
        [{}, {"retention.bytes": "7"}, CONFIGS],
    ]
    for configs_by_topic in generations:
        for entry, wanted in zip(topics, configs_by_topic, strict=True):
            entry.configs = config_entries(wanted)
        results, image = await creation_results(controller, *topics), await controller.image()
        for entry, wanted in zip(topics, configs_by_topic, strict=True):
            expect(results[entry.name], error_code=ErrorCode.NONE)
            returned = _returned_configs(results[entry.name])
            expect_equal("config in the response:", wanted, {key: returned.get(key) for key in wanted})
            if "retention.ms" not in wanted:
                found = returned.get("retention.ms")
                require(found not in (None, "12345", "23456"), "retention.ms in the response", "the default", found)
            expect_equal("config of the topic in the log:", wanted, dict(image.topic_configs(entry.name)))
        if controller.is_varied:
            with if_possible("configs that are set later"):
                later = [AlterableConfig("flush.ms", value="7")]
                resources = [AlterConfigsResource(ResourceType.TOPIC, entry.name, later) for entry in topics]
                expect_success(await controller.send(IncrementalAlterConfigsRequestData(resources)))
        states = [DeleteTopicState(name=entry.name) for entry in topics]
        if (topic_id := results[topics[1].name].topic_id) != ZERO_UUID:
            states[1] = DeleteTopicState(topic_id=topic_id)
        await delete(controller, *states)


@GROUP.case(
    "C-TOP-21",
    Level.KAFKA,
    "CreateTopics for more than 10,000 partitions gets POLICY_VIOLATION",
    rule="Kafka's controller rejects a CreateTopics request for more than 10,000 partitions with POLICY_VIOLATION.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="ReplicationControlManager.createTopics; QuorumController.MAX_RECORDS_PER_USER_OP",
    since="3.5",
    mutant=CREATED,
)
async def too_many_partitions(controller: Controller) -> None:
    await controller.live_brokers(1)
    topics = {"10,001 partitions": topic(controller.topic_name(), 10_001)}
    await expect_rejected(controller, ErrorCode.POLICY_VIOLATION, topics)


@GROUP.case(
    "C-TOP-22",
    Level.KAFKA,
    "DeleteTopics with TimeoutMs 0 gets REQUEST_TIMED_OUT and deletes no topic",
    rule="Kafka's controller responds to DeleteTopics with a TimeoutMs of 0 with REQUEST_TIMED_OUT, and does not "
    "delete the topic.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, DeleteTopics v6+, Fetch v13+",
    source="QuorumControllerTest.testTimeouts",
    mutant=DELETED,
)
async def zero_timeout_deletion(controller: Controller) -> None:
    partition = await new_partition(controller, *await controller.live_brokers(1))
    response = await controller.send(DeleteTopicsRequestData([DeleteTopicState(name=partition.topic)], timeout_ms=0))
    expect(only(response.responses), error_code=ErrorCode.REQUEST_TIMED_OUT)
    await partition.expect_unchanged()


@GROUP.case(
    "C-TOP-23",
    Level.SHOULD,
    "a duplicate topic in CreatePartitions gets INVALID_REQUEST",
    rule="When a CreatePartitions request names a topic twice, a controller should respond with one result for the "
    "topic, with INVALID_REQUEST.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, CreatePartitions",
    source="ControllerApisTest.testCreatePartitionsRequest",
    mutant=on("CreatePartitions", change={"results": {"error_code": "NONE"}}),
)
async def partitions_twice(controller: Controller) -> None:
    partition = await new_partition(controller, *await controller.live_brokers(1))
    wanted = [CreatePartitionsTopic(partition.topic, count, None) for count in (2, 3)]
    response = await controller.send(CreatePartitionsRequestData(wanted, timeout_ms=5000))
    expect(only(response.results), error_code=ErrorCode.INVALID_REQUEST)


@GROUP.case(
    "C-TOP-24",
    Level.MUST,
    "fenced brokers count for the replication factor",
    rule="A controller must accept a ReplicationFactor that is as high as the number of registered brokers while one "
    "of them is fenced, so that topics can be created while a broker restarts.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="StripedReplicaPlacer.place",
    mutant=on("CreateTopics", change={"topics": {"error_code": "INVALID_REPLICATION_FACTOR"}}),
)
async def fenced_brokers_count(controller: Controller) -> None:
    brokers = await controller.live_brokers(3)
    await brokers[-1].fence()
    entry = topic(controller.topic_name(), 4, len(brokers))
    for validate_only in True, False:
        await create(controller, entry, validate_only=validate_only)


@GROUP.case(
    "C-TOP-25",
    Level.KAFKA,
    "CreateTopics for 9,999 partitions is accepted",
    rule="Kafka's controller accepts a new topic with 9,999 partitions, which takes 10,000 records.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="ReplicationControlManager.createTopics; QuorumController.MAX_RECORDS_PER_USER_OP",
    since="3.5",
    mutant=on("CreateTopics", change={"topics": {"error_code": "POLICY_VIOLATION"}}),
)
async def most_partitions(controller: Controller) -> None:
    await controller.live_brokers(1)
    await create(controller, topic(controller.topic_name(), 9_999), validate_only=True)
