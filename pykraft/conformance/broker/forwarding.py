"""B-FWD: forwarding of client requests to the controller."""

from functools import partial
from ipaddress import ip_address
from operator import attrgetter
from typing import Any, Final
from uuid import uuid4

from pykraft.broker.state import HOST
from pykraft.conformance.broker.cluster import TIMEOUT_MS
from pykraft.conformance.broker.connections import offer
from pykraft.conformance.broker.mutants import gives_up
from pykraft.conformance.broker.target import RETRIES, SASL_LISTENER, Broker
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, Option, expect, expect_errors, on, only, require
from pykraft.conformance.controller.quorum_requests import describe_request
from pykraft.conformance.wire import WireConnection, framed
from pykraft.lab.ports import free_port
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import decode_frame, decode_request
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.create_partitions_request import CreatePartitionsRequestData, CreatePartitionsTopic
from pykraft.protocol.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequestData,
)
from pykraft.protocol.messages.default_principal_data import DefaultPrincipalData
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.envelope_request import EnvelopeRequestData
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.security.client import ClientSecurity

GROUP: Final = Group[Broker]("B-FWD", "forwarding (Envelope)")

OTHER_HOST: Final = "127.0.0.2"
USERS: Final = ("alice", "bob")
TIMEOUT_S: Final = 60.0
"""How long a broker retries a forwarded request. Source: BrokerServer.startup (retryTimeoutMs)."""


async def expect_forwarded(broker: Broker, connection: WireConnection | None = None) -> EnvelopeRequestData:
    """Create two topics and an invalid one through the broker, and return the last Envelope.

    Raises FailedError unless the controller gets the client's request, and the client the controller's response.
    """
    topics = [
        CreatableTopic(Topic.new_name(), 1, 1, configs=[CreatableTopicConfig("retention.ms", "3600000")]),
        CreatableTopic(Topic.new_name(), 1, 99),
        CreatableTopic(Topic.new_name(), -1, -1, [CreatableReplicaAssignment(0, [broker.id])]),
    ]
    states = [DeleteTopicState(name=topic.name) for topic in topics]
    broker.at_end(partial(broker.cluster.send, DeleteTopicsRequestData(topics=states, timeout_ms=TIMEOUT_MS)))
    request, latest = CreateTopicsRequestData(topics, timeout_ms=5000), broker.requests.latest
    if connection is None:
        response = await broker.client.send(request)
    else:
        response = await connection.send(request, broker.client.version(request))
    errors = ErrorCode.NONE, ErrorCode.INVALID_REPLICATION_FACTOR, ErrorCode.NONE
    results = {result.name: result for result in response.topics}
    await broker.next("Envelope", latest)
    expect_errors(
        {topic.name: error for topic, error in zip(topics, errors, strict=True)},
        {name: result.error_code for name, result in results.items()},
    )
    envelopes = broker.requests.sent("Envelope", latest)  # The broker may forward requests of its own, too.
    envelope = max(reversed(envelopes), key=lambda sent: topics[0].name.encode() in bytes(sent.message.request_data))
    header, _, forwarded = decode_request(bytes(envelope.message.request_data))
    in_order: Any = forwarded
    in_order.topics.sort(key=attrgetter("name"))
    expect(in_order, topics=sorted(topics, key=attrgetter("name")), validate_only=False)
    original: Any = decode_frame(envelope.response.response_data, response_to=header)[2]
    for result in original.topics:
        require(results[result.name] == result, "CreateTopicsResponse.topics[]", result, results[result.name])
    message: EnvelopeRequestData = envelope.message
    return message


async def expect_each_version_forwarded(broker: Broker) -> None:
    """Send a validate-only CreateTopics in each version from v1. Raises FailedError unless each is forwarded."""
    latest = broker.requests.latest
    request = CreateTopicsRequestData([CreatableTopic(Topic.new_name(), 1, 1)], timeout_ms=5000, validate_only=True)
    responses = await broker.client.in_each_version(request, 1)
    for response in responses:
        expect(only(response.topics), error_code=ErrorCode.NONE)
    count = len(broker.requests.sent("Envelope", latest))
    require(count >= len(responses), "Envelope requests", f"{len(responses)}, one for each version", count)


def _expect_sender(envelope: EnvelopeRequestData, user: str = "ANONYMOUS", host: str = HOST) -> None:
    """Check the client address and the principal of an Envelope that the controller has accepted.

    The principal of an accepted Envelope is always a version followed by a DefaultPrincipalData.
    """
    expect(envelope, client_host_address=ip_address(host).packed)
    found = DefaultPrincipalData.decode((envelope.request_principal or b"")[2:], 0)
    wanted = DefaultPrincipalData("User", user)
    require(found == wanted, "EnvelopeRequest.requestPrincipal", wanted, found)


async def _authenticated(broker: Broker) -> dict[str, WireConnection]:
    """Restart the broker with a SASL/PLAIN listener, and return an authenticated connection for each user.

    Returns an empty dict if that set-up fails.
    """
    module, password = "org.apache.kafka.common.security.plain.PlainLoginModule required", uuid4().hex
    accounts = " ".join(f'user_{user}="{password}"' for user in USERS)
    address, protocols = (
        f"{HOST}:{free_port()}",
        f"PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,{SASL_LISTENER}:SASL_PLAINTEXT",
    )
    properties = {
        "listeners": f"PLAINTEXT://{HOST}:{free_port()},{SASL_LISTENER}://{address}",
        "listener.security.protocol.map": protocols,
        "sasl.enabled.mechanisms": "PLAIN",
        f"listener.name.{SASL_LISTENER.lower()}.plain.sasl.jaas.config": f"{module} {accounts};",
    }

    async def connect(user: str) -> WireConnection:
        login = {"sasl.mechanism": "PLAIN", "sasl.jaas.config": f'{module} username="{user}" password="{password}";'}
        return await broker.client.connect(
            address, ClientSecurity.of_client({"security.protocol": "SASL_PLAINTEXT", **login})
        )

    async with broker.if_possible():
        registration = await broker.restart(log_dirs=broker.new_directory(), **properties)
        if any(listener.name == SASL_LISTENER for listener in registration.message.listeners):
            await broker.serving()
            return {user: await broker.eventually(partial(connect, user)) for user in USERS}
    return {}


async def leader_of_quorum(broker: Broker) -> None:
    """Send DescribeQuorum to the broker. Raises FailedError unless the response names the quorum leader."""
    response = await broker.client.send(describe_request())
    expect(only(only(response.topics).partitions), error_code=ErrorCode.NONE, leader_id=broker.controller.node_id)


@GROUP.case(
    "B-FWD-01",
    Level.MUST,
    "the broker forwards CreateTopics in an Envelope with the client's principal and address",
    rule="A broker must forward a client's CreateTopics to the controller in an Envelope with the client's principal "
    "and IP address, and pass the response back to the client.",
    apis="CreateTopics",
    source="ForwardingManager.forwardRequest; KIP-590",
    mutant=on("Envelope", change_request={"request_principal": None}),
    symptom="got -1 UNKNOWN_SERVER_ERROR",
)
async def forwards(broker: Broker) -> None:
    connections = await _authenticated(broker)
    await broker.serving()
    _expect_sender(await expect_forwarded(broker))
    for user, connection in connections.items():
        _expect_sender(await expect_forwarded(broker, connection), user)
    if (other := await broker.client.connect_from(OTHER_HOST)) is not None:
        _expect_sender(await expect_forwarded(broker, other), host=OTHER_HOST)
    await expect_each_version_forwarded(broker)


@GROUP.case(
    "B-FWD-03",
    Level.MUST,
    "the broker retries an Envelope after NOT_CONTROLLER, transparently to the client",
    rule="When an Envelope gets NOT_CONTROLLER, a broker must send it again, and the client must see only the final "
    "response.",
    apis="CreateTopics",
    source="NodeToControllerRequestThread.handleResponse",
    mutant=gives_up("Envelope", "NOT_CONTROLLER"),
    symptom="CreateTopics v",
)
async def not_controller(broker: Broker) -> None:
    await broker.serving()
    for times in (1, RETRIES):
        rejected = broker.on("Envelope", error="NOT_CONTROLLER", times=times)
        accepted, first = await expect_forwarded(broker), (await broker.fired(rejected)).message
        expect(accepted, request_principal=first.request_principal, client_host_address=first.client_host_address)
    broker.on("Envelope", error="NOT_CONTROLLER")
    grown = CreatePartitionsTopic((await Topic.create(broker)).name, 2, None)
    if response := await broker.client.send_if_listed(CreatePartitionsRequestData([grown], TIMEOUT_MS)):
        expect(only(response.results), error_code=ErrorCode.NONE)


@GROUP.case(
    "B-FWD-05",
    Level.KAFKA,
    "the client gets UNKNOWN_SERVER_ERROR when the controller rejects the Envelope",
    rule="When an Envelope gets PRINCIPAL_DESERIALIZATION_FAILURE or CLUSTER_AUTHORIZATION_FAILED, Kafka's broker "
    "responds to the client with UNKNOWN_SERVER_ERROR.",
    apis="CreateTopics",
    source="ForwardingManager.forwardRequest",
    mutant=on("Envelope", change={"error_code": "UNSUPPORTED_VERSION"}),
    symptom="got a closed connection",
)
async def rejected(broker: Broker) -> None:
    await broker.serving()
    for error in ("PRINCIPAL_DESERIALIZATION_FAILURE", "CLUSTER_AUTHORIZATION_FAILED"):
        broker.on("Envelope", error=error)
        wanted = CreatableTopic(name=Topic.new_name(), num_partitions=1, replication_factor=1)
        response = await broker.client.send(CreateTopicsRequestData(topics=[wanted], timeout_ms=5000))
        expect(only(response.topics), error_code=ErrorCode.UNKNOWN_SERVER_ERROR)


@GROUP.case(
    "B-FWD-04",
    Level.KAFKA,
    "the broker closes the client's connection when the Envelope gets UNSUPPORTED_VERSION",
    rule="When an Envelope gets UNSUPPORTED_VERSION, Kafka's broker closes the client's connection, so that the client "
    "negotiates its API versions again.",
    apis="CreateTopics, Metadata",
    source="ForwardingManagerTest.testUnsupportedVersions",
    mutant=on("Envelope", change={"error_code": "CLUSTER_AUTHORIZATION_FAILED"}),
    symptom="expected a closed connection",
)
async def unsupported(broker: Broker) -> None:
    await broker.serving()
    await broker.client.send(MetadataRequestData())  # The first request negotiates the API versions.
    broker.on("Envelope", error="UNSUPPORTED_VERSION")
    wanted = CreateTopicsRequestData(topics=[CreatableTopic(name=Topic.new_name(), num_partitions=1)])
    connection = await broker.client.connect()
    await connection.send_bytes(framed(connection.encode(wanted, broker.client.version(wanted))))
    await connection.closes(broker.settings.timeout_s)  # The broker first waits for the controller's response.


@GROUP.case(
    "B-FWD-07",
    Level.SHOULD,
    "ApiVersions limits forwarded APIs to the versions that the controller supports",
    rule="For an API that it forwards, a broker should list only the versions that the active controller supports, "
    "too.",
    apis="CreateTopics, DescribeQuorum",
    source="ApiVersionsResponse.intersectForwardableApis",
    mutant=on("ApiVersions", change=offer(ApiKey.CREATE_TOPICS, 1)),
    symptom="apiKeys",
)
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
    "B-FWD-08",
    Level.SHOULD,
    "the broker forwards DescribeQuorum",
    rule="A broker should forward a client's DescribeQuorum to the active controller and return the response.",
    apis="DescribeQuorum",
    source="KafkaApis.handle",
    mutant=on("Envelope", drop=True),
    symptom="DescribeQuorum v",
)
async def describe_quorum(broker: Broker) -> None:
    await broker.serving()
    await leader_of_quorum(broker)


@GROUP.case(
    "B-FWD-06",
    Level.KAFKA,
    "an Envelope without a response gives REQUEST_TIMED_OUT and does not block other clients",
    rule="When an Envelope gets no response for a minute, Kafka's broker responds to the client with "
    "REQUEST_TIMED_OUT, and it serves other clients meanwhile.",
    apis="CreateTopics, Produce v3-12",
    source="ForwardingManagerTest.testForwardingTimeoutAfterRetry",
    needs=Option.SLOW,
    mutant=on("Envelope", error="CLUSTER_AUTHORIZATION_FAILED"),
    symptom="expected 7 REQUEST_TIMED_OUT",
)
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
