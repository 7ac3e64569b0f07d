"""B-FWD: forwarding of client requests to the controller."""

from __future__ import annotations

from ipaddress import ip_address
from typing import Final

from pykraft.conformance.broker.connections import offer
from pykraft.conformance.broker.mutants import gives_up
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, Option, expect, on, require
from pykraft.conformance.controller.quorum_requests import describe_request
from pykraft.conformance.wire import framed
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.metadata_request import MetadataRequestData

GROUP: Final = Group[Broker]("B-FWD", "forwarding (Envelope)")

TIMEOUT_S: Final = 60.0
"""How long a broker retries a forwarded request. Source: BrokerServer.startup (retryTimeoutMs)."""


async def create_topic(broker: Broker) -> None:
    """Send CreateTopics to the broker. Raises FailedError unless the topic is created."""
    broker.at_end((await Topic.create_as_client(broker, Topic.new_name())).delete)


async def leader_of_quorum(broker: Broker) -> None:
    """Send DescribeQuorum to the broker. Raises FailedError unless the response names the quorum leader."""
    response = await broker.client.send(describe_request())
    expect(response.topics[0].partitions[0], error_code=ErrorCode.NONE, leader_id=broker.controller.node_id)


@GROUP.case(
    "B-FWD-01", Level.MUST, "the broker forwards CreateTopics in an Envelope with the client's principal and address",
    source="ForwardingManager.forwardRequest; KIP-590",
    mutant=on("Envelope", change_request={"request_principal": None}),
)  # fmt: skip
async def forwards(broker: Broker) -> None:
    await broker.serving()
    latest = broker.requests.latest
    await create_topic(broker)
    envelope = (await broker.next("Envelope", latest)).message
    expect(envelope, client_host_address=ip_address("127.0.0.1").packed)
    require(envelope.request_principal, "a RequestPrincipal", "none")


@GROUP.case(
    "B-FWD-03", Level.MUST, "the broker retries an Envelope after NOT_CONTROLLER, transparently to the client",
    source="NodeToControllerRequestThread.handleResponse", mutant=gives_up("Envelope", "NOT_CONTROLLER"),
)  # fmt: skip
async def not_controller(broker: Broker) -> None:
    await broker.serving()
    rejected = broker.on("Envelope", error="NOT_CONTROLLER")
    await create_topic(broker)
    await broker.fired(rejected)


@GROUP.case(
    "B-FWD-05", Level.KAFKA, "the client gets UNKNOWN_SERVER_ERROR when the controller rejects the Envelope",
    source="ForwardingManager.forwardRequest", mutant=on("Envelope", change={"error_code": "NOT_CONTROLLER"}),
)  # fmt: skip
async def rejected(broker: Broker) -> None:
    await broker.serving()
    for error in ("PRINCIPAL_DESERIALIZATION_FAILURE", "CLUSTER_AUTHORIZATION_FAILED"):
        broker.on("Envelope", error=error)
        wanted = CreatableTopic(name=Topic.new_name(), num_partitions=1, replication_factor=1)
        response = await broker.client.send(CreateTopicsRequestData(topics=[wanted], timeout_ms=5000))
        expect(response.topics[0], error_code=ErrorCode.UNKNOWN_SERVER_ERROR)


@GROUP.case(
    "B-FWD-04", Level.KAFKA, "the broker closes the client's connection when the Envelope gets UNSUPPORTED_VERSION",
    source="ForwardingManagerTest.testUnsupportedVersions",
    mutant=on("Envelope", change={"error_code": "CLUSTER_AUTHORIZATION_FAILED"}),
)  # fmt: skip
async def unsupported(broker: Broker) -> None:
    await broker.serving()
    await broker.client.send(MetadataRequestData())  # The first request negotiates the API versions.
    broker.on("Envelope", error="UNSUPPORTED_VERSION")
    wanted = CreateTopicsRequestData(topics=[CreatableTopic(name=Topic.new_name(), num_partitions=1)])
    connection = await broker.client.connect()
    await connection.send_bytes(framed(connection.encode(wanted, broker.client.version(wanted))))
    await connection.closes()


@GROUP.case(
    "B-FWD-07", Level.SHOULD, "ApiVersions limits forwarded APIs to the versions that the controller supports",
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
    response = await (await broker.client.connect()).send(ApiVersionsRequestData(), 0)
    found = next(each.max_version for each in response.api_keys if each.api_key == ApiKey.CREATE_TOPICS)
    require(found == highest, f"CreateTopics up to v{highest}", f"up to v{found}")
    rule.remove()
    await connects_again()  # The broker negotiates the normal versions again.


@GROUP.case(
    "B-FWD-08", Level.SHOULD, "the broker forwards DescribeQuorum",
    source="KafkaApis.handle", mutant=on("Envelope", drop=True),
)  # fmt: skip
async def describe_quorum(broker: Broker) -> None:
    await broker.serving()
    await leader_of_quorum(broker)


@GROUP.case(
    "B-FWD-06", Level.KAFKA, "an Envelope without a response gives REQUEST_TIMED_OUT and does not block other clients",
    source="ForwardingManagerTest.testForwardingTimeoutAfterRetry", needs=Option.SLOW,
    mutant=on("Envelope", error="CLUSTER_AUTHORIZATION_FAILED"),
)  # fmt: skip
async def no_response(broker: Broker) -> None:
    await broker.serving()
    topic = await Topic.create(broker)
    await topic.accepts()
    broker.on("Envelope", drop=True, times=None)
    wanted = CreateTopicsRequestData(topics=[CreatableTopic(Topic.new_name(), 1, 1)], timeout_ms=5000)
    connection, version = await broker.client.connect(), broker.client.version(wanted)
    await connection.send_bytes(framed(connection.encode(wanted, version)))
    await topic.accepts()
    timeout_s = TIMEOUT_S + broker.settings.timeout_s
    response = await connection.response(ApiKey.CREATE_TOPICS, version, timeout_s=timeout_s)
    expect(response.topics[0], error_code=ErrorCode.REQUEST_TIMED_OUT)
