"""C-TOP: CreateTopics, CreatePartitions and DeleteTopics."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from pykraft.conformance.case import Group, Level, expect, expect_error_pairs, expect_errors, on, one_of, only, require
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.partitions import new_partition
from pykraft.conformance.controller.target import Controller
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
from pykraft.protocol.uuids import METADATA_TOPIC_ID, ZERO_UUID, uuid_to_text

GROUP: Final = Group[Controller]("C-TOP", "topic creation and deletion")
NAME_LENGTH_MAX: Final = 249
CREATED: Final = on("CreateTopics", change={"topics": {"error_code": "NONE"}})
DELETED: Final = on("DeleteTopics", change={"responses": {"error_code": "NONE"}})


def topic(name: str, partitions: int = 1, replicas: int = 1, **fields: Any) -> CreatableTopic:
    """Build an entry of a CreateTopics request."""
    return CreatableTopic(name=name, num_partitions=partitions, replication_factor=replicas, **fields)


async def create(controller: Controller, *topics: CreatableTopic, **fields: Any) -> dict[str, CreatableTopicResult]:
    """Send CreateTopics and return the results by topic name. Raises FailedError when a topic has none."""
    response = await controller.send(CreateTopicsRequestData(topics=list(topics), **fields))
    results = {each.name: each for each in response.topics}
    names = {each.name for each in topics}
    require(names <= results.keys(), "CreateTopicsResponse.topics[].name", names, set(results))
    return results


async def expect_rejected(controller: Controller, code: object, topics: Mapping[str, CreatableTopic]) -> None:
    """Expect the error `code` for each topic, with ValidateOnly. The keys describe what is invalid."""
    found = {}
    for label, each in topics.items():
        found[label] = only(list((await create(controller, each, validate_only=True)).values())).error_code
    expect_errors(dict.fromkeys(topics, code), found)


async def delete(controller: Controller, *states: DeleteTopicState) -> list[int]:
    """Send DeleteTopics and return the error code of each entry of the response."""
    response = await controller.send(DeleteTopicsRequestData(topics=list(states), timeout_ms=5000))
    return [each.error_code for each in response.responses]


@GROUP.case(
    "C-TOP-01", Level.MUST, "CreateTopics creates the topic and returns its id, counts and configs",
    rule="CreateTopics must write the topic with the requested numbers of partitions and distinct replicas to the log, "
    "and return these numbers, the topic's configs and its new id.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v7+, Fetch v13+",
    source="ReplicationControlManagerTest.testCreateTopics",
    mutant=on("CreateTopics", change={"topics": {"num_partitions": 1}}),
)  # fmt: skip
async def created(controller: Controller) -> None:
    await controller.live_brokers(3)
    name = controller.topic_name()
    found = (await create(controller, topic(name, 2, 3)))[name]
    expect(found, error_code=ErrorCode.NONE, num_partitions=2, replication_factor=3)
    require(found.configs, "CreateTopicsResponse.topics[].configs", "the configs of the topic", "none")
    require(
        found.topic_id not in (ZERO_UUID, METADATA_TOPIC_ID),
        "CreateTopicsResponse.topics[].topicId",
        "a new topic id",
        uuid_to_text(found.topic_id),
    )
    made = (await controller.image()).topics_by_name.get(name)
    replicas = made and [len(set(each.replicas)) for each in made.partitions.values()]
    require(replicas == [3, 3], "replicas of each partition in the log", [3, 3], replicas)
    require(
        made and made.id == found.topic_id,
        "CreateTopicsResponse.topics[].topicId",
        "the topic id of the metadata log",
        uuid_to_text(found.topic_id),
    )


@GROUP.case(
    "C-TOP-02", Level.SHOULD, "NumPartitions and ReplicationFactor of -1 use the controller's defaults",
    rule="A controller should accept -1 for NumPartitions and ReplicationFactor, use its own defaults, and return the "
    "resulting number of partitions.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v5+",
    source="ReplicationControlManager.createTopic; KIP-464",
    mutant=on("CreateTopics", change={"topics": {"num_partitions": -1}}),
)  # fmt: skip
async def default_numbers(controller: Controller) -> None:
    await controller.live_brokers(3)
    name = controller.topic_name()
    found = (await create(controller, topic(name, -1, -1), validate_only=True))[name]
    expect(found, error_code=ErrorCode.NONE)
    require(found.num_partitions > 0, "CreateTopicsResponse.topics[].numPartitions", "above 0", found.num_partitions)


@GROUP.case(
    "C-TOP-03", Level.MUST, "an existing name gets TOPIC_ALREADY_EXISTS, and a duplicate entry INVALID_REQUEST",
    rule="A controller must reject the creation of a topic that exists with TOPIC_ALREADY_EXISTS, and a name that "
    "occurs twice in one request with INVALID_REQUEST.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics",
    source="ControllerApisTest.testCreateTopics",
    mutant=on("CreateTopics", nth=2, change={"topics": {"error_code": "NONE"}}),
)  # fmt: skip
async def taken(controller: Controller) -> None:
    taken = (await new_partition(controller, *await controller.live_brokers(1))).topic
    twice = controller.topic_name()
    found = {
        "existing": (await create(controller, topic(taken)))[taken].error_code,
        "duplicate": (await create(controller, topic(twice), topic(twice)))[twice].error_code,
    }
    expect_errors({"existing": ErrorCode.TOPIC_ALREADY_EXISTS, "duplicate": ErrorCode.INVALID_REQUEST}, found)


@GROUP.case(
    "C-TOP-04", Level.MUST, "an illegal topic name gets INVALID_TOPIC_EXCEPTION",
    rule="A controller must reject a topic name with INVALID_TOPIC_EXCEPTION when it is empty, '.' or '..', longer "
    "than 249 characters, or has a character other than ASCII letters, digits, '.', '_' and '-'.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="ReplicationControlManagerTest.testValidateNewTopicNames",
    mutant=CREATED,
)  # fmt: skip
async def names(controller: Controller) -> None:
    await controller.live_brokers(1)
    long = controller.prefix.ljust(NAME_LENGTH_MAX, "a")
    bad = {repr(name): topic(name) for name in ("", ".", "..", "a b", "ä")}
    await expect_rejected(controller, ErrorCode.INVALID_TOPIC_EXCEPTION, {**bad, "250 characters": topic(long + "a")})
    expect((await create(controller, topic(long), validate_only=True))[long], error_code=ErrorCode.NONE)


@GROUP.case(
    "C-TOP-05", Level.MUST, "CreateTopics for __cluster_metadata is rejected",
    rule="A controller must refuse to create the topic __cluster_metadata, with INVALID_REQUEST or, as Kafka did "
    "before 3.9, with TOPIC_AUTHORIZATION_FAILED.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="ControllerApis.createTopics",
    mutant=CREATED,
)  # fmt: skip
async def own_topic(controller: Controller) -> None:
    await controller.live_brokers(1)
    code: object = one_of(ErrorCode.TOPIC_AUTHORIZATION_FAILED, ErrorCode.INVALID_REQUEST)
    if controller.settings.like_kafka is not None:
        is_invalid = controller.release.refuses_own_topic_as_invalid
        code = ErrorCode.INVALID_REQUEST if is_invalid else ErrorCode.TOPIC_AUTHORIZATION_FAILED
    await expect_rejected(controller, code, {"__cluster_metadata": topic("__cluster_metadata")})


@GROUP.case(
    "C-TOP-06", Level.MUST, "invalid counts get INVALID_PARTITIONS or INVALID_REPLICATION_FACTOR",
    rule="A controller must reject a ReplicationFactor of 0, below -1 or above the number of brokers with "
    "INVALID_REPLICATION_FACTOR, and a NumPartitions of 0 or below -1 with INVALID_PARTITIONS.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="ReplicationControlManager.createTopic",
    mutant=CREATED,
)  # fmt: skip
async def numbers(controller: Controller) -> None:
    await controller.live_brokers(1)
    name = controller.topic_name()
    factors = {f"replication factor {number}": topic(name, replicas=number) for number in (0, -2, 32_767)}
    await expect_rejected(controller, ErrorCode.INVALID_REPLICATION_FACTOR, factors)
    partitions = {f"{number} partitions": topic(name, number) for number in (0, -2)}
    await expect_rejected(controller, ErrorCode.INVALID_PARTITIONS, partitions)


@GROUP.case(
    "C-TOP-07", Level.SHOULD, "CreateTopics with an unknown config or an invalid value gets INVALID_CONFIG",
    rule="A controller should reject a new topic with INVALID_CONFIG when one of its configs is unknown, null, or has "
    "a value that does not parse.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="ReplicationControlManagerTest.testCreateTopicsWithConfigs",
    mutant=CREATED,
)  # fmt: skip
async def configs(controller: Controller) -> None:
    await controller.live_brokers(1)
    name = controller.topic_name()
    wrong = {"retention.ms": "soon", "cleanup.policy": None, "no.such.config": "1"}
    topics = {key: topic(name, configs=[CreatableTopicConfig(key, value)]) for key, value in wrong.items()}
    await expect_rejected(controller, ErrorCode.INVALID_CONFIG, topics)


def _assigned(name: str, *replicas: Sequence[int], indexes: Sequence[int] | None = None) -> CreatableTopic:
    assignments = [
        CreatableReplicaAssignment(partition_index=index, broker_ids=list(ids))
        for index, ids in zip(indexes or range(len(replicas)), replicas, strict=True)
    ]
    return topic(name, -1, -1, assignments=assignments)


@GROUP.case(
    "C-TOP-08", Level.MUST, "an invalid manual assignment gets INVALID_REPLICA_ASSIGNMENT",
    rule="A controller must reject a manual assignment with INVALID_REPLICA_ASSIGNMENT when it skips a partition, has "
    "partitions with different numbers of replicas, or has a partition with no replicas, a duplicate, an "
    "unregistered broker or only fenced brokers.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="ReplicationControlManagerTest.testValidateBadManualPartitionAssignments",
    mutant=CREATED,
)  # fmt: skip
async def assignments(controller: Controller) -> None:
    a, b = await controller.live_brokers(2)
    fenced, unknown = await controller.fenced_broker(), await controller.broker()
    name = controller.topic_name()
    topics = {
        "a partition is missing": _assigned(name, [a.id], [b.id], indexes=(0, 2)),
        "a duplicate replica": _assigned(name, [a.id, a.id]),
        "an unknown broker": _assigned(name, [a.id, unknown.id]),
        "different numbers of replicas": _assigned(name, [a.id], [a.id, b.id]),
        "no replicas": _assigned(name, []),
        "only fenced brokers": _assigned(name, [fenced.id]),
    }
    await expect_rejected(controller, ErrorCode.INVALID_REPLICA_ASSIGNMENT, topics)


@GROUP.case(
    "C-TOP-09", Level.MUST, "a fenced broker can be assigned a replica, but is neither leader nor in the ISR",
    rule="A controller must accept a manual assignment that includes a fenced broker, and leave that broker out of the "
    "ISR and the leadership.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="ReplicationControlManagerTest.testCreateTopicsISRInvariants",
    mutant=on("CreateTopics", change={"topics": {"topic_id": "AAAAAAAAAAAAAAAAAAAAAQ"}}),
)  # fmt: skip
async def fenced_replica(controller: Controller) -> None:
    (live,), fenced = await controller.live_brokers(1), await controller.fenced_broker()
    partition = await new_partition(controller, fenced, live)
    await partition.expect_state(replicas=(fenced.id, live.id), isr=(live.id,), leader=live.id)


@GROUP.case(
    "C-TOP-10", Level.MUST, "a rejected topic does not prevent the creation of the others in the request",
    rule="A controller must judge each topic of a CreateTopics request on its own, and create the valid topics even if "
    "it rejects others.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics",
    source="ReplicationControlManagerTest.testCreateTopics",
    mutant=CREATED,
)  # fmt: skip
async def errors_by_topic(controller: Controller) -> None:
    await controller.live_brokers(1)
    good, bad = controller.topic_name(), controller.topic_name()
    found = await create(controller, topic(bad, 0), topic(good))
    expect_errors(
        {bad: ErrorCode.INVALID_PARTITIONS, good: ErrorCode.NONE}, {each: found[each].error_code for each in found}
    )
    expect((await create(controller, topic(good)))[good], error_code=ErrorCode.TOPIC_ALREADY_EXISTS)


@GROUP.case(
    "C-TOP-11", Level.MUST, "CreateTopics with ValidateOnly creates no topic",
    rule="With ValidateOnly, CreateTopics must respond as if it had created the topic, and write nothing to the log.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+, Fetch v13+",
    source="ReplicationControlManagerTest.testCreateTopicsWithValidateOnlyFlag",
    mutant=on("CreateTopics", nth=2, change={"topics": {"error_code": "TOPIC_ALREADY_EXISTS"}}),
)  # fmt: skip
async def only_validated(controller: Controller) -> None:
    await controller.live_brokers(1)
    name = controller.topic_name()
    for _ in range(2):
        expect((await create(controller, topic(name), validate_only=True))[name], error_code=ErrorCode.NONE)
    require(name not in (await controller.image()).topics_by_name, "metadata log", "no such topic", "the topic")


@GROUP.case(
    "C-TOP-12", Level.KAFKA, "CreateTopics with TimeoutMs 0 gets REQUEST_TIMED_OUT and creates no topic",
    rule="Kafka's controller responds to CreateTopics with a TimeoutMs of 0 with REQUEST_TIMED_OUT, and does not "
    "create the topic.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics",
    source="QuorumControllerTest.testTimeouts",
    mutant=CREATED,
)  # fmt: skip
async def zero_timeout(controller: Controller) -> None:
    await controller.live_brokers(1)
    name = controller.topic_name()
    expect((await create(controller, topic(name), timeout_ms=0))[name], error_code=ErrorCode.REQUEST_TIMED_OUT)
    expect((await create(controller, topic(name)))[name], error_code=ErrorCode.NONE)


@GROUP.case(
    "C-TOP-13", Level.MUST, "DeleteTopics deletes a topic by name and by topic id",
    rule="DeleteTopics must delete a topic by name or by id, and respond to a second deletion with "
    "UNKNOWN_TOPIC_OR_PARTITION for a name and UNKNOWN_TOPIC_ID for an id.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v7+, DeleteTopics v6+",
    source="ReplicationControlManagerTest.testDeleteTopics",
    mutant=DELETED,
)  # fmt: skip
async def deleted(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    first, second = await new_partition(controller, broker), await new_partition(controller, broker)
    codes = {
        "by name": (only(await delete(controller, DeleteTopicState(name=first.topic))), ErrorCode.NONE),
        "by name again": (
            only(await delete(controller, DeleteTopicState(name=first.topic))),
            ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ),
        "by id": (only(await delete(controller, DeleteTopicState(topic_id=second.topic_id))), ErrorCode.NONE),
        "by id again": (
            only(await delete(controller, DeleteTopicState(topic_id=second.topic_id))),
            ErrorCode.UNKNOWN_TOPIC_ID,
        ),
    }
    expect_error_pairs(codes)


@GROUP.case(
    "C-TOP-14", Level.SHOULD, "DeleteTopics with ambiguous or duplicate entries gets INVALID_REQUEST",
    rule="A controller should reject a DeleteTopics entry with INVALID_REQUEST, and delete nothing, when it has "
    "neither or both of name and id, or when another entry names the same topic.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, DeleteTopics v6+, Fetch v13+",
    source="ControllerApisTest.testInvalidDeleteTopicsRequest",
    mutant=DELETED,
)  # fmt: skip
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
    found = {label: max(await delete(controller, *states), default=0) for label, states in requests.items()}
    expect_errors(dict.fromkeys(requests, ErrorCode.INVALID_REQUEST), found)
    await partition.state()


@GROUP.case(
    "C-TOP-15", Level.MUST, "CreatePartitions can only increase the partition count, with matching assignments",
    rule="CreatePartitions must add partitions to an existing topic. It must reject a count that is not higher with "
    "INVALID_PARTITIONS, an unknown topic with UNKNOWN_TOPIC_OR_PARTITION, and assignments of the wrong number or "
    "size with INVALID_REPLICA_ASSIGNMENT.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, CreatePartitions",
    source="ReplicationControlManagerTest.testCreatePartitions",
    mutant=on("CreatePartitions", change={"results": {"error_code": "NONE"}}),
)  # fmt: skip
async def more_partitions(controller: Controller) -> None:
    a, b = await controller.live_brokers(2)
    name = await controller.topic([a], [b])

    async def send(count: int, *brokers: Sequence[Broker], topic: str = name) -> int:
        assignments = [CreatePartitionsAssignment([each.id for each in replicas]) for replicas in brokers]
        wanted = CreatePartitionsTopic(topic, count, assignments or None)
        response = await controller.send(CreatePartitionsRequestData([wanted], timeout_ms=5000))
        return int(only(response.results).error_code)

    codes = {
        "same count": (await send(2), ErrorCode.INVALID_PARTITIONS),
        "lower count": (await send(1), ErrorCode.INVALID_PARTITIONS),
        "an unknown topic": (await send(3, topic=controller.topic_name()), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        "one new partition, two assignments": (await send(3, [a], [b]), ErrorCode.INVALID_REPLICA_ASSIGNMENT),
        "another replication factor": (await send(3, [a, b]), ErrorCode.INVALID_REPLICA_ASSIGNMENT),
        "one new partition": (await send(3, [a]), ErrorCode.NONE),
    }
    expect_error_pairs(codes)


@GROUP.case(
    "C-TOP-16", Level.MUST, "of concurrent CreateTopics requests for one name, only one succeeds",
    rule="Of several CreateTopics requests for one name that arrive at the same time, exactly one must succeed, and "
    "the others must get TOPIC_ALREADY_EXISTS.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics",
    source="ReplicationControlManager.createTopics",
    mutant=CREATED,
)  # fmt: skip
async def concurrent(controller: Controller) -> None:
    await controller.live_brokers(1)
    name = controller.topic_name()
    responses = await controller.send_concurrently(*(CreateTopicsRequestData([topic(name)]) for _ in range(5)))
    codes = sorted(only(each.topics).error_code for each in responses)
    wanted = [ErrorCode.NONE, *[ErrorCode.TOPIC_ALREADY_EXISTS] * 4]
    require(codes == wanted, "errorCode of the five requests", wanted, codes)


@GROUP.case(
    "C-TOP-17", Level.MUST, "a name that collides with another in '.' and '_' gets INVALID_TOPIC_EXCEPTION",
    rule="A controller must reject a topic name with INVALID_TOPIC_EXCEPTION when it differs from an existing one only "
    "in '.' and '_', because their metrics would collide.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="ReplicationControlManager.validateNewTopicNames",
    mutant=on("CreateTopics", nth=2, change={"topics": {"error_code": "NONE"}}),
)  # fmt: skip
async def colliding(controller: Controller) -> None:
    await controller.live_brokers(1)
    dotted = controller.topic_name(".a.b")
    expect((await create(controller, topic(dotted)))[dotted], error_code=ErrorCode.NONE)
    await expect_rejected(
        controller, ErrorCode.INVALID_TOPIC_EXCEPTION, {"'_' in place of '.'": topic(dotted.replace(".", "_"))}
    )


@GROUP.case(
    "C-TOP-18", Level.MUST, "a topic that is deleted and created again gets a new topic id",
    rule="A topic that is created with the name of a deleted topic must get a new topic id, by which brokers tell the "
    "two apart.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v7+, DeleteTopics v6+",
    source="ReplicationControlManager.createTopic; KIP-516",
    mutant=on("CreateTopics", change={"topics": {"topic_id": "AAAAAAAAAAAAAAAAAAAAzA"}}),
)  # fmt: skip
async def recreated(controller: Controller) -> None:
    await controller.live_brokers(1)
    name, ids = controller.topic_name(), []
    for _ in range(2):
        found = (await create(controller, topic(name)))[name]
        expect(found, error_code=ErrorCode.NONE)
        ids.append(found.topic_id)
        await delete(controller, DeleteTopicState(name=name))
    require(ids[0] != ids[1], "CreateTopicsResponse.topics[].topicId", "a new topic id", uuid_to_text(ids[0]))


@GROUP.case(
    "C-TOP-19", Level.SHOULD, "Assignments together with NumPartitions or ReplicationFactor gets INVALID_REQUEST",
    rule="A controller should reject a new topic with INVALID_REQUEST when it has Assignments, and NumPartitions or "
    "ReplicationFactor is not -1.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="ReplicationControlManager.createTopic",
    mutant=CREATED,
)  # fmt: skip
async def number_and_assignments(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    assignments = [CreatableReplicaAssignment(0, [broker.id])]
    topics = {
        "2 partitions": topic(controller.topic_name(), 2, -1, assignments=assignments),
        "replication factor 2": topic(controller.topic_name(), -1, 2, assignments=assignments),
    }
    await expect_rejected(controller, ErrorCode.INVALID_REQUEST, topics)


@GROUP.case(
    "C-TOP-20", Level.MUST, "a topic gets the configs of CreateTopics, and a recreated topic does not inherit them",
    rule="A controller must write the configs of CreateTopics to the log and return them, and must remove them with "
    "the topic, so that a new topic of the same name has the defaults.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v5+, DeleteTopics v6+, Fetch v13+",
    source="ReplicationControlManagerTest.testCreateTopicsWithConfigs; ConfigurationControlManager.deleteTopicConfigs",
    mutant=on("CreateTopics", change={"topics": {"configs": []}}),
)  # fmt: skip
async def own_configs(controller: Controller) -> None:
    await controller.live_brokers(1)
    name, key, value = controller.topic_name(), "retention.ms", "12345"
    for wanted in ([CreatableTopicConfig(key, value)], []):
        found = (await create(controller, topic(name, configs=wanted)))[name]
        expect(found, error_code=ErrorCode.NONE)
        returned = [each.value for each in found.configs or () if each.name == key]
        is_right = returned == [value] if wanted else returned and value not in returned
        require(
            is_right,
            "CreateTopicsResponse.topics[].configs",
            f"{key} {value if wanted else 'with its default'}",
            returned,
        )
        recorded = dict((await controller.image()).topic_configs(name))
        require(
            recorded == {each.name: each.value for each in wanted},
            "configs of the topic in the log",
            wanted or "no configs",
            recorded,
        )
        await delete(controller, DeleteTopicState(name=name))


@GROUP.case(
    "C-TOP-21", Level.KAFKA, "CreateTopics for more than 10,000 partitions gets POLICY_VIOLATION",
    rule="Kafka's controller rejects a CreateTopics request for more than 10,000 partitions with POLICY_VIOLATION.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+",
    source="ReplicationControlManager.createTopics; QuorumController.MAX_RECORDS_PER_USER_OP", since="3.5",
    mutant=CREATED,
)  # fmt: skip
async def too_many_partitions(controller: Controller) -> None:
    await controller.live_brokers(1)
    topics = {"10,001 partitions": topic(controller.topic_name(), 10_001)}
    await expect_rejected(controller, ErrorCode.POLICY_VIOLATION, topics)


@GROUP.case(
    "C-TOP-22", Level.KAFKA, "DeleteTopics with TimeoutMs 0 gets REQUEST_TIMED_OUT and deletes no topic",
    rule="Kafka's controller responds to DeleteTopics with a TimeoutMs of 0 with REQUEST_TIMED_OUT, and does not "
    "delete the topic.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, DeleteTopics v6+, Fetch v13+",
    source="QuorumControllerTest.testTimeouts",
    mutant=DELETED,
)  # fmt: skip
async def zero_timeout_deletion(controller: Controller) -> None:
    partition = await new_partition(controller, *await controller.live_brokers(1))
    response = await controller.send(DeleteTopicsRequestData([DeleteTopicState(name=partition.topic)], timeout_ms=0))
    expect(only(response.responses), error_code=ErrorCode.REQUEST_TIMED_OUT)
    await partition.expect_unchanged()


@GROUP.case(
    "C-TOP-23", Level.SHOULD, "a duplicate topic in CreatePartitions gets INVALID_REQUEST",
    rule="When a CreatePartitions request names a topic twice, a controller should respond with one result for the "
    "topic, with INVALID_REQUEST.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, CreatePartitions",
    source="ControllerApisTest.testCreatePartitionsRequest",
    mutant=on("CreatePartitions", change={"results": {"error_code": "NONE"}}),
)  # fmt: skip
async def partitions_twice(controller: Controller) -> None:
    partition = await new_partition(controller, *await controller.live_brokers(1))
    wanted = [CreatePartitionsTopic(partition.topic, count, None) for count in (2, 3)]
    response = await controller.send(CreatePartitionsRequestData(wanted, timeout_ms=5000))
    expect(only(response.results), error_code=ErrorCode.INVALID_REQUEST)
