"""B-FWD: forwarding of client requests to the controller."""

from __future__ import annotations

from ipaddress import ip_address
from typing import Final

from pykraft.conformance.broker.connections import offer
from pykraft.conformance.broker.mutants import gives_up
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, Option, expect, on, only, require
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
    expect(only(only(response.topics).partitions), error_code=ErrorCode.NONE, leader_id=broker.controller.node_id)


@GROUP.case(
    "B-FWD-01", Level.MUST, "the broker forwards CreateTopics in an Envelope with the client's principal and address",
    rule="A broker must forward a client's CreateTopics to the controller in an Envelope with the client's principal "
    "and IP address, and pass the response back to the client.",
    apis="CreateTopics",
    source="ForwardingManager.forwardRequest; KIP-590",
    mutant=on("Envelope", change_request={"request_principal": None}), symptom="got -1 UNKNOWN_SERVER_ERROR",
)  # fmt: skip
async def forwards(broker: Broker) -> None:
    await broker.serving()
    latest = broker.requests.latest
    await create_topic(broker)
    envelope = (await broker.next("Envelope", latest)).message
    expect(envelope, client_host_address=ip_address("127.0.0.1").packed)
    require(envelope.request_principal, "EnvelopeRequest.requestPrincipal", "a RequestPrincipal", "none")


@GROUP.case(
    "B-FWD-03", Level.MUST, "the broker retries an Envelope after NOT_CONTROLLER, transparently to the client",
    rule="When an Envelope gets NOT_CONTROLLER, a broker must send it again, and the client must see only the final "
    "response.",
    apis="CreateTopics",
    source="NodeToControllerRequestThread.handleResponse",
    mutant=gives_up("Envelope", "NOT_CONTROLLER"), symptom="CreateTopics v",
)  # fmt: skip
async def not_controller(broker: Broker) -> None:
    await broker.serving()
    rejected = broker.on("Envelope", error="NOT_CONTROLLER")
    await create_topic(broker)
    await broker.fired(rejected)


@GROUP.case(
    "B-FWD-05", Level.KAFKA, "the client gets UNKNOWN_SERVER_ERROR when the controller rejects the Envelope",
    rule="When an Envelope gets PRINCIPAL_DESERIALIZATION_FAILURE or CLUSTER_AUTHORIZATION_FAILED, Kafka's broker "
    "responds to the client with UNKNOWN_SERVER_ERROR.",
    apis="CreateTopics",
    source="ForwardingManager.forwardRequest",
    mutant=on("Envelope", change={"error_code": "UNSUPPORTED_VERSION"}), symptom="got a closed connection",
)  # fmt: skip
async def rejected(broker: Broker) -> None:
    await broker.serving()
    for error in ("PRINCIPAL_DESERIALIZATION_FAILURE", "CLUSTER_AUTHORIZATION_FAILED"):
        broker.on("Envelope", error=error)
        wanted = CreatableTopic(name=Topic.new_name(), num_partitions=1, replication_factor=1)
        response = await broker.client.send(CreateTopicsRequestData(topics=[wanted], timeout_ms=5000))
        expect(only(response.topics), error_code=ErrorCode.UNKNOWN_SERVER_ERROR)


@GROUP.case(
    "B-FWD-04", Level.KAFKA, "the broker closes the client's connection when the Envelope gets UNSUPPORTED_VERSION",
    rule="When an Envelope gets UNSUPPORTED_VERSION, Kafka's broker closes the client's connection, so that the client "
    "negotiates its API versions again.",
    apis="CreateTopics, Metadata",
    source="ForwardingManagerTest.testUnsupportedVersions",
    mutant=on("Envelope", change={"error_code": "CLUSTER_AUTHORIZATION_FAILED"}),
    symptom="expected a closed connection",
)  # fmt: skip
async def unsupported(broker: Broker) -> None:
    await broker.serving()
    await broker.client.send(MetadataRequestData())  # The first request negotiates the API versions.
    broker.on("Envelope", error="UNSUPPORTED_VERSION")
    wanted = CreateTopicsRequestData(topics=[CreatableTopic(name=Topic.new_name(), num_partitions=1)])
    connection = await broker.client.connect()
    await connection.send_bytes(framed(connection.encode(wanted, broker.client.version(wanted))))
    await connection.closes(broker.settings.timeout_s)  # The broker first waits for the controller's response.


@GROUP.case(
    "B-FWD-07", Level.SHOULD, "ApiVersions limits forwarded APIs to the versions that the controller supports",
    rule="For an API that it forwards, a broker should list only the versions that the active controller supports, "
    "too.",
    apis="CreateTopics, DescribeQuorum",
    source="ApiVersionsResponse.intersectForwardableApis",
    mutant=on("ApiVersions", change=offer(ApiKey.CREATE_TOPICS, 1)), symptom="apiKeys",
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
    broker.client.version(CreateTopicsRequestData())
    found = next((each.max_version for each in response.api_keys if each.api_key == ApiKey.CREATE_TOPICS), -1)
    require(found == highest, "ApiVersionsResponse.apiKeys", f"CreateTopics up to v{highest}", f"up to v{found}")
    rule.remove()
    await connects_again()  # The broker negotiates the normal versions again.


@GROUP.case(
    "B-FWD-08", Level.SHOULD, "the broker forwards DescribeQuorum",
    rule="A broker should forward a client's DescribeQuorum to the active controller and return the response.",
    apis="DescribeQuorum",
    source="KafkaApis.handle",
    mutant=on("Envelope", drop=True), symptom="DescribeQuorum v",
)  # fmt: skip
async def describe_quorum(broker: Broker) -> None:
    await broker.serving()
    await leader_of_quorum(broker)


@GROUP.case(
    "B-FWD-06", Level.KAFKA, "an Envelope without a response gives REQUEST_TIMED_OUT and does not block other clients",
    rule="When an Envelope gets no response for a minute, Kafka's broker responds to the client with "
    "REQUEST_TIMED_OUT, and it serves other clients meanwhile.",
    apis="CreateTopics, Produce v3-12",
    source="ForwardingManagerTest.testForwardingTimeoutAfterRetry", needs=Option.SLOW,
    mutant=on("Envelope", error="CLUSTER_AUTHORIZATION_FAILED"), symptom="expected 7 REQUEST_TIMED_OUT",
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
    expect(only(response.topics), error_code=ErrorCode.REQUEST_TIMED_OUT)
