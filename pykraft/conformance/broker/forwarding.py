"""B-FWD: what a broker forwards to the controller for its clients."""

from __future__ import annotations

from ipaddress import ip_address
from typing import Any, Final

from pykraft.conformance.broker.connections import offer
from pykraft.conformance.broker.mutants import gives_up
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, Option, expect, on, require
from pykraft.conformance.wire import framed
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.describe_quorum_request import DescribeQuorumRequestData, PartitionData, TopicData
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.protocol.metadata_topic import METADATA_TOPIC

GROUP: Final = Group[Broker]("B-FWD", "forwarding")

TIMEOUT_S: Final = 60.0
"""For so long a broker tries to forward a request. Source: BrokerServer.startup (retryTimeoutMs)."""


async def create_topic(broker: Broker) -> None:
    """Have the broker create a topic for a client. Raises FailedError unless it is created."""
    wanted = CreatableTopic(name=Topic.new_name(), num_partitions=1, replication_factor=1)
    answer = await broker.ask(CreateTopicsRequestData(topics=[wanted], timeout_ms=5000))
    expect(answer.topics[0], name=wanted.name, error_code=ErrorCode.NONE)
    broker.at_end(Topic(broker, wanted.name, answer.topics[0].topic_id).delete)


async def leader_of_quorum(broker: Broker) -> None:
    """Have the broker say for a client who leads the quorum. Raises FailedError unless it does."""
    topic = TopicData(topic_name=METADATA_TOPIC, partitions=[PartitionData(partition_index=0)])
    answer: Any = await broker.ask(DescribeQuorumRequestData(topics=[topic]))
    expect(answer.topics[0].partitions[0], error_code=ErrorCode.NONE, leader_id=broker.controller.node_id)


@GROUP.case(
    "B-FWD-01", Level.MUST, "it forwards what only the controller can do, and says for whom",
    source="ForwardingManager.forwardRequest; KIP-590",
    mutant=on("Envelope", change_request={"request_principal": None}),
)  # fmt: skip
async def forwards(broker: Broker) -> None:
    await broker.serving()
    latest = broker.latest
    await create_topic(broker)
    envelope = (await broker.next("Envelope", latest)).message
    expect(envelope, client_host_address=ip_address("127.0.0.1").packed)
    require(envelope.request_principal, "a principal", "none")


@GROUP.case(
    "B-FWD-03", Level.MUST, "its client does not notice that the controller has moved",
    source="NodeToControllerRequestThread.handleResponse", mutant=gives_up("Envelope", "NOT_CONTROLLER"),
)  # fmt: skip
async def not_controller(broker: Broker) -> None:
    await broker.serving()
    refused = broker.on("Envelope", error="NOT_CONTROLLER")
    await create_topic(broker)
    await broker.met(refused)


@GROUP.case(
    "B-FWD-05", Level.KAFKA, "its client gets UNKNOWN_SERVER_ERROR for an Envelope that is refused",
    source="ForwardingManager.forwardRequest", mutant=on("Envelope", change={"error_code": "NOT_CONTROLLER"}),
)  # fmt: skip
async def refused(broker: Broker) -> None:
    await broker.serving()
    for error in ("PRINCIPAL_DESERIALIZATION_FAILURE", "CLUSTER_AUTHORIZATION_FAILED"):
        broker.on("Envelope", error=error)
        wanted = CreatableTopic(name=Topic.new_name(), num_partitions=1, replication_factor=1)
        answer = await broker.ask(CreateTopicsRequestData(topics=[wanted], timeout_ms=5000))
        expect(answer.topics[0], error_code=ErrorCode.UNKNOWN_SERVER_ERROR)


@GROUP.case(
    "B-FWD-04", Level.KAFKA, "it closes the connection of a client whose version the controller does not know",
    source="ForwardingManagerTest.testUnsupportedVersions",
    mutant=on("Envelope", change={"error_code": "CLUSTER_AUTHORIZATION_FAILED"}),
)  # fmt: skip
async def unsupported(broker: Broker) -> None:
    await broker.serving()
    await broker.ask(MetadataRequestData())  # From now on its versions are known.
    broker.on("Envelope", error="UNSUPPORTED_VERSION")
    wanted = CreateTopicsRequestData(topics=[CreatableTopic(name=Topic.new_name(), num_partitions=1)])
    connection = await broker.connect()
    await connection.send(framed(connection.request(wanted, broker.version(wanted))))
    await connection.closes()


@GROUP.case(
    "B-FWD-07", Level.SHOULD, "it offers its clients no version that the controller does not have",
    source="ApiVersionsResponse.intersectForwardableApis",
    mutant=on("ApiVersions", change=offer(ApiKey.CREATE_TOPICS, 1)),
)  # fmt: skip
async def older_controller(broker: Broker) -> None:
    async def connects_again() -> None:
        broker.on("Envelope", close=True)
        await leader_of_quorum(broker)

    await broker.serving()
    highest = broker.release.apis[ApiKey.CREATE_TOPICS][1] - 1
    rule = broker.on("ApiVersions", change=offer(ApiKey.CREATE_TOPICS, -1), times=None)
    await connects_again()
    answer = await (await broker.connect()).ask(ApiVersionsRequestData(), 0)
    found = next(each.max_version for each in answer.api_keys if each.api_key == ApiKey.CREATE_TOPICS)
    require(found == highest, f"CreateTopics up to v{highest}", f"up to v{found}")
    rule.remove()
    await connects_again()  # It has the usual versions then.


@GROUP.case(
    "B-FWD-08", Level.SHOULD, "it forwards DescribeQuorum, too",
    source="KafkaApis.handle", mutant=on("Envelope", drop=True),
)  # fmt: skip
async def describe_quorum(broker: Broker) -> None:
    await broker.serving()
    await leader_of_quorum(broker)


@GROUP.case(
    "B-FWD-06", Level.KAFKA, "its client gets REQUEST_TIMED_OUT when no controller answers, and others are served",
    source="ForwardingManagerTest.testForwardingTimeoutAfterRetry", needs=Option.SLOW,
    mutant=on("Envelope", error="CLUSTER_AUTHORIZATION_FAILED"),
)  # fmt: skip
async def never_answered(broker: Broker) -> None:
    await broker.serving()
    topic = await Topic.create(broker)
    await topic.accepts()
    broker.on("Envelope", drop=True, times=None)
    wanted = CreateTopicsRequestData(topics=[CreatableTopic(Topic.new_name(), 1, 1)], timeout_ms=5000)
    connection, version = await broker.connect(), broker.version(wanted)
    await connection.send(framed(connection.request(wanted, version)))
    await topic.accepts()
    patience_s = TIMEOUT_S + broker.settings.patience_s
    answer = await connection.response(ApiKey.CREATE_TOPICS, version, patience_s=patience_s)
    expect(answer.topics[0], error_code=ErrorCode.REQUEST_TIMED_OUT)
