"""Large requests do not block other clients, and the work to locate a decode error in them is bounded."""

import threading
from collections.abc import Callable
from typing import Any

import pytest

from pykraft.core.controller import errors
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.codec import careful, wire
from pykraft.protocol.errors import DecodeError, ErrorCode
from pykraft.protocol.frame import encode_request, encode_response
from pykraft.protocol.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequestData,
    ReassignablePartition,
    ReassignableTopic,
)
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData, TopicPartitions
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.varint import varint
from pykraft.server import registry
from pykraft.server.handlers import delete_topics
from pykraft.server.node import Node
from tests.server.client import connected, header, heartbeat, register

VERSION = 6


def deletion(count: int) -> DeleteTopicsRequestData:
    topics = [DeleteTopicState(name=None, topic_id=bytes(16)) for _ in range(count)]
    return DeleteTopicsRequestData(topics=topics, timeout_ms=60_000)


async def test_heartbeats_are_served_while_a_large_request_is_being_decoded(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The patched decoder blocks until heartbeats get responses, so it would deadlock on the event loop."""
    others_served = threading.Event()
    in_time: list[bool] = []
    original = DeleteTopicsRequestData.decode

    def decode(data: bytes, version: int) -> Any:
        in_time.append(others_served.wait(2))
        return original(data, version)

    monkeypatch.setattr(DeleteTopicsRequestData, "decode", decode)
    request = encode_request(header(ApiKey.DELETE_TOPICS, VERSION), deletion(4_000))
    async with connected(node) as client, connected(node) as broker:
        epoch = await register(broker, node)
        await client.send(request[:-1] + b"\x7f")
        for _ in range(10):
            assert (await heartbeat(broker, 1, epoch, node)).error_code == ErrorCode.NONE
        others_served.set()
        assert await client.is_closed()
    assert in_time == [True]


async def test_a_large_request_is_worked_on_outside_of_the_event_loop(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Running the operation, building the error response and encoding it can each take seconds."""
    loop = threading.current_thread()
    steps: list[str] = []

    def recorded(name: str, function: Callable[..., Any]) -> Callable[..., Any]:
        def call(*args: Any, **options: Any) -> Any:
            assert threading.current_thread() is not loop
            steps.append(name)
            return function(*args, **options)

        return call

    def refuse(*args: object) -> None:
        raise ApiError(ErrorCode.POLICY_VIOLATION, "no")

    async with connected(node) as client:
        (result, *_) = (await client.ask(deletion(4_000))).responses  # imports the handler
        assert result.error_code == ErrorCode.INVALID_REQUEST
        found = registry.handler(ApiKey.DELETE_TOPICS)
        placed = found._replace(place_error=recorded("refusal", found.place_error))
        monkeypatch.setitem(registry._handlers, ApiKey.DELETE_TOPICS, placed)
        monkeypatch.setattr(delete_topics, "delete_topics", recorded("operation", refuse))
        monkeypatch.setattr("pykraft.server.dispatch.encode_response", recorded("answer", encode_response))
        results = (await client.ask(deletion(4_000))).responses
    assert [topic_result.error_code for topic_result in results] == [ErrorCode.POLICY_VIOLATION] * 4_000
    assert steps == ["operation", "refusal", "answer"]


@pytest.mark.parametrize("partitions", [[0, 1], [0, 1, 2]])
async def test_a_request_with_too_many_partitions_gets_policy_violation(
    node: Node, monkeypatch: pytest.MonkeyPatch, partitions: list[int]
) -> None:
    """The error response omits the partitions, because listing them would take as much memory as the request."""
    monkeypatch.setattr(errors, "PARTITIONS_NAMED_MAX", 2)
    moves = [ReassignablePartition(number, [1]) for number in partitions]
    async with connected(node) as client:
        elected = await client.ask(ElectLeadersRequestData(0, [TopicPartitions("t", partitions)]))
        moved = await client.ask(AlterPartitionReassignmentsRequestData(topics=[ReassignableTopic("t", moves)]))
    outcomes = [(elected.error_code, len(elected.replica_election_results)), (moved.error_code, len(moved.responses))]
    assert outcomes == ([(0, 1)] * 2 if len(partitions) == 2 else [(ErrorCode.POLICY_VIOLATION, 0)] * 2)
    assert len(partitions) == 2 or "it names 3 partitions, and 2 are allowed" in moved.error_message


def test_the_decoder_searches_at_most_5000_fields_for_the_position_of_an_error() -> None:
    """In a truncated message, the decoder finds the incomplete field only if it is among the first 5000."""
    long, short = (deletion(count).encode(VERSION) for count in (careful.FIELDS_MAX, 100))
    with pytest.raises(DecodeError, match=r"topics\[\d+\].* only 5000 fields are checked one by one"):
        DeleteTopicsRequestData.decode(long[:-1], VERSION)
    with pytest.raises(DecodeError, match=f"timeoutMs at byte {len(short) - 5}"):
        DeleteTopicsRequestData.decode(short[:-2], VERSION)


def test_unknown_tagged_fields_take_no_quadratic_time() -> None:
    """Copying all earlier tagged fields for each new one would take quadratic time."""
    tags = b"".join(wire.framed(tag, b"") for tag in range(10, 30_000))
    body = FetchRequestData().encode(17)[:-1] + varint(29_990) + tags
    with pytest.raises(DecodeError, match="fields are checked one by one"):
        FetchRequestData.decode(body, 17)
