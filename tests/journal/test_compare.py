"""Journals are compared by their requests and responses, ignoring values that differ in every run."""

from typing import Any

import pytest

from pykraft.journal.compare import comparable, compare, differences, summarize
from pykraft.journal.request import Request
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import encode_request, encode_response
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.messages.create_topics_response import CreatableTopicResult, CreateTopicsResponseData
from pykraft.transport import KafkaRequest
from tests.server.client import create, header


def heartbeat(*, epoch: int = 1, broker: int = 1, **answer: Any) -> Request:
    message = BrokerHeartbeatRequestData(broker_id=broker, broker_epoch=epoch, current_metadata_offset=epoch + 3)
    return request(message, 1, BrokerHeartbeatResponseData(**answer))


def request(asked: Any, version: int, answer: Any) -> Request:
    sent = KafkaRequest(encode_request(header(asked.API_KEY, version, 5), asked), "10.0.0.1:5", True)
    frame = None if answer is None else encode_response(asked.API_KEY, version, 5, answer)
    return Request(sent, 0, answer=frame, unanswered=None if frame else "the connection closes")


def topics(*errors: int, names: str = "ab", uuid: bytes = bytes(16)) -> CreateTopicsResponseData:
    found = zip(names, errors, strict=True)
    return CreateTopicsResponseData(
        topics=[CreatableTopicResult(name=name, topic_id=uuid, error_code=error) for name, error in found]
    )


def test_comparing_journals_ignores_ordering_and_differences_in_epochs_and_topic_ids() -> None:
    first = [heartbeat(), heartbeat(), request(create("a"), 7, topics(0, 36))]
    second = [request(create("a"), 7, topics(36, 0, names="ba", uuid=b"0123456789abcdef")), heartbeat(epoch=9)]
    assert not list(compare(summarize(first), summarize(second)))
    cancelled = request(create("b"), 7, None)
    cancelled.unanswered = "cancelled"
    assert not summarize([cancelled])


def test_different_responses_and_unmatched_requests_are_reported() -> None:
    first = [heartbeat(is_fenced=True), heartbeat(is_fenced=False), heartbeat(broker=3)]
    second = [heartbeat(is_fenced=False), request(create("a"), 7, None)]
    fenced, only_first, only_second = compare(summarize(first), summarize(second))
    assert (fenced.sender, fenced.api, fenced.only_in) == ("broker 1", "BrokerHeartbeat", None)
    assert fenced.answers == ([{"errorCode": 0, "isCaughtUp": False, "isFenced": True, "shouldShutDown": False}], [])
    assert (only_first.sender, only_first.only_in) == ("broker 3", 0)
    assert (only_second.sender, only_second.only_in) == ("a client", 1)
    assert only_second.answers == ([], ["the connection closes"])
    assert not list(compare(summarize(first[:1], ["isFenced"]), summarize(second[:1], ["isFenced"])))


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (topics(0, 0), topics(0, 36), ["topics[1].errorCode: NONE → TOPIC_ALREADY_EXISTS"]),
        (topics(0, names="a"), topics(0, names="b"), ['topics[0].name: "a" → "b"']),
        (topics(0, names="a"), None, ["all: "]),
    ],
)
def test_a_difference_shows_the_fields_path_and_both_values(old: Any, new: Any, expected: list[str]) -> None:
    found = list(differences(comparable(old, 7), comparable(new, 7)))
    assert len(found) == len(expected)
    assert found[0].startswith(expected[0])


def test_an_unknown_error_code_is_shown_as_a_number() -> None:
    assert 9999 not in list(ErrorCode)
    assert heartbeat(error_code=9999).errors == ["9999"]
