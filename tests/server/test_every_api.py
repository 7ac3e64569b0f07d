"""Sends random requests in every API and version, and checks that they are handled without an unexpected error."""

import logging
import random
from typing import Any

import pytest

from pykraft.core.controller.releases import DEFAULT_RELEASE
from pykraft.protocol.api import ApiKey, request_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import decode_response, encode_request
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.server.node import Node
from tests.protocol.values import message_value
from tests.server.client import Client, header, register

APIS = DEFAULT_RELEASE.apis
VALUES_PER_VERSION = 6
RAFT = {ApiKey.VOTE, ApiKey.BEGIN_QUORUM_EPOCH, ApiKey.END_QUORUM_EPOCH}
"""The election APIs. They are sent last, because a random request can depose the leader."""
MAY_CLOSE = {ApiKey.CREATE_ACLS, ApiKey.DELETE_ACLS, ApiKey.DESCRIBE_ACLS}
"""The APIs that may close the connection, because Kafka refuses to parse unknown enum codes."""


async def answer(node: Node, client: Client, request: Any, version: int) -> tuple[Client, Any]:
    """Send a request. Return a usable connection and the response, which is None if the old connection was closed."""
    key = ApiKey(request.API_KEY)
    await client.send(encode_request(header(key, version), request))
    try:
        frame = await client.receive()
    except EOFError:
        assert key in MAY_CLOSE, f"{key.name} version {version} closed the connection: {request}"
        await client.stream.aclose()
        return await Client.open(node), None
    return client, decode_response(frame, key, version)[2]


def random_request(key: ApiKey, version: int, rng: random.Random) -> Any:
    request = message_value(request_class(key), version, rng)
    if isinstance(request, FetchRequestData):
        request.max_wait_ms = min(request.max_wait_ms, 1)
    return request


@pytest.mark.integration
@pytest.mark.parametrize("seed", range(2))
async def test_random_requests_in_every_api_version_are_handled_without_logging_an_error(
    node: Node, caplog: pytest.LogCaptureFixture, seed: int
) -> None:
    rng = random.Random(seed)
    topic = CreatableTopic(name="a", num_partitions=2, replication_factor=1)
    keys = [key for key in APIS if key not in RAFT] + sorted(RAFT)
    client = await Client.open(node)
    await register(client, node, 1)
    await client.ask(CreateTopicsRequestData(topics=[topic]))
    for key in keys:
        lowest, highest = APIS[key]
        for version in range(lowest, highest + 1):
            for _ in range(VALUES_PER_VERSION):
                client, _ = await answer(node, client, random_request(key, version, rng), version)
    await client.stream.aclose()
    surprises = [
        record.getMessage() + (f" {record.exc_info[1]!r}" if record.exc_info else "")
        for record in caplog.records
        if record.levelno >= logging.ERROR
    ]
    assert surprises == []


def codes(message: Any) -> list[ErrorCode]:
    """Every error code in a response."""
    found = []
    for name in message.__struct_fields__:
        value = getattr(message, name)
        if name == "error_code":
            found.append(ErrorCode(value))
        for item in value if isinstance(value, list) else [value]:
            if hasattr(item, "__struct_fields__"):
                found += codes(item)
    return found


REFUSED = [
    ApiKey.CREATE_TOPICS,
    ApiKey.DELETE_TOPICS,
    ApiKey.CREATE_ACLS,
    ApiKey.DELETE_ACLS,
    ApiKey.ALTER_CONFIGS,
    ApiKey.CREATE_PARTITIONS,
    ApiKey.CREATE_DELEGATION_TOKEN,
    ApiKey.RENEW_DELEGATION_TOKEN,
    ApiKey.EXPIRE_DELEGATION_TOKEN,
    ApiKey.ELECT_LEADERS,
    ApiKey.INCREMENTAL_ALTER_CONFIGS,
    ApiKey.ALTER_PARTITION_REASSIGNMENTS,
    ApiKey.ALTER_CLIENT_QUOTAS,
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS,
    ApiKey.ALTER_PARTITION,
    ApiKey.UPDATE_FEATURES,
    ApiKey.BROKER_REGISTRATION,
    ApiKey.BROKER_HEARTBEAT,
    ApiKey.UNREGISTER_BROKER,
    ApiKey.ALLOCATE_PRODUCER_IDS,
    ApiKey.CONTROLLER_REGISTRATION,
    ApiKey.ASSIGN_REPLICAS_TO_DIRS,
]


def has_no_place(request: Any, version: int) -> bool:
    """Return whether the request has no entries, so that a response without a top-level code cannot carry an error."""
    if isinstance(request, ElectLeadersRequestData):
        return version == 0 and not any(topic.partitions for topic in request.topic_partitions or ())
    lists = [value for name in request.__struct_fields__ if isinstance(value := getattr(request, name), list)]
    return not any(lists)


@pytest.mark.parametrize("key", REFUSED, ids=lambda key: key.name)
async def test_a_resigned_leader_responds_to_every_write_api_with_not_controller(node: Node, key: ApiKey) -> None:
    rng = random.Random(7)
    lowest, highest = APIS[key]
    node.writer.resign()
    client = await Client.open(node)
    for version in range(lowest, highest + 1):
        for _ in range(VALUES_PER_VERSION):
            request = random_request(key, version, rng)
            client, response = await answer(node, client, request, version)
            if response is None:
                continue
            found = codes(response)
            assert set(found) <= {ErrorCode.NOT_CONTROLLER, ErrorCode.NONE}, response
            assert ErrorCode.NOT_CONTROLLER in found or has_no_place(request, version), (request, response)
    await client.stream.aclose()
