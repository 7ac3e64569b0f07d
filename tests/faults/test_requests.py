"""Fault rules for a controller's requests, as its clients see them."""

import socket
import struct
import threading
from collections import Counter
from contextlib import ExitStack
from typing import Any

import pytest
import trio
from msgspec.structs import replace

import pykraft.testing
from pykraft.faults.errors import FaultError, UnmetRuleError
from pykraft.faults.requests import Match, request_rule
from pykraft.faults.rule import Rules
from pykraft.journal.request import Request
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData as Heartbeat
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData as HeartbeatResponse
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic, ReplicaState
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.protocol.uuids import METADATA_TOPIC_ID
from pykraft.testing import Controller, ControllerError
from tests.faults.heartbeats import REFUSED, TIMEOUT_S, USUAL, c, connect, heartbeat

__all__ = ["c"]


def test_a_rule_applies_once_by_default(c: Controller) -> None:
    refused = c.on("BrokerHeartbeat", broker=2, error="NOT_CONTROLLER")
    with connect(c) as connection:
        assert [heartbeat(connection, broker) for broker in (3, 2, 2)] == [USUAL, REFUSED, USUAL]
    refused.wait()
    assert [each.broker for each in refused.requests] == [2]
    assert refused.requests[0].response.error_code == REFUSED
    assert c.requests("BrokerHeartbeat", broker=2)[0].faults == [
        "on('BrokerHeartbeat', broker=2, error='NOT_CONTROLLER')"
    ]


def test_waiting_for_a_delay_rule_returns_only_after_the_response_is_in_the_journal(c: Controller) -> None:
    slow = c.on("BrokerHeartbeat", delay_s=0.05)
    with connect(c) as connection:
        connection.send(Heartbeat(broker_id=2, broker_epoch=9), 1)
        slow.wait()
        assert slow.requests[0].response.error_code == USUAL
        assert c.requests("BrokerHeartbeat")[0].response.error_code == USUAL


def test_waiting_for_a_hold_rule_returns_as_soon_as_a_request_is_held(c: Controller) -> None:
    held = c.on("BrokerHeartbeat", hold=True)
    with connect(c) as connection:
        connection.send(Heartbeat(broker_id=2, broker_epoch=9), 1)
        held.wait()
        assert c.requests("BrokerHeartbeat")[0].answer is None
        held.release()
        connection.receive()
    held.wait()


@pytest.mark.parametrize(
    ("options", "refused"),
    [
        ({"times": 2}, "xx......"),
        ({"times": None}, "xxxxxxxx"),
        ({"nth": 3}, "..x....."),
        ({"nth": 3, "times": None}, "..xxxxxx"),
        ({"every": 3, "times": None}, "..x..x.."),
        ({"every": 3}, "..x....."),
        ({"probability": 0.5, "times": None}, "x..xxx.."),
        ({"when": lambda request: request.header.correlation_id == 4}, "...x...."),
        ({"version": 0, "optional": True}, "........"),
        ({"client_id": "2"}, "x......."),
        ({"current_metadata_offset": 0}, "x......."),
        ({"want_fence": True, "optional": True}, "........"),
    ],
)
def test_rule_options_select_the_requests_that_fail(c: Controller, options: dict[str, Any], refused: str) -> None:
    c.on("BrokerHeartbeat", error="NOT_CONTROLLER", **options)
    with connect(c) as connection:
        assert "".join("x" if heartbeat(connection) is REFUSED else "." for _ in refused) == refused


def test_rules_with_a_count_take_precedence_over_unlimited_rules(c: Controller) -> None:
    c.on("BrokerHeartbeat", error="UNKNOWN_SERVER_ERROR", times=None)
    c.on("BrokerHeartbeat", error="NOT_CONTROLLER")
    c.on("BrokerHeartbeat", error="STALE_BROKER_EPOCH")
    with connect(c) as connection:
        found = [heartbeat(connection).name for _ in range(4)]
    assert found == ["NOT_CONTROLLER", "STALE_BROKER_EPOCH", "UNKNOWN_SERVER_ERROR", "UNKNOWN_SERVER_ERROR"]


def test_a_fault_rules_callback_can_build_the_response_or_modify_the_request_or_response(c: Controller) -> None:
    def respond(request: Request) -> HeartbeatResponse:
        return HeartbeatResponse(error_code=request.message.broker_id)

    def change(request: Request, response: HeartbeatResponse) -> None:
        assert response.error_code == USUAL
        response.error_code = ErrorCode.REQUEST_TIMED_OUT

    def change_request(request: Request) -> Heartbeat:
        return Heartbeat(broker_id=77)

    c.on("BrokerHeartbeat", respond=respond)
    c.on("BrokerHeartbeat", change=change)
    changed = c.on("BrokerHeartbeat", change_request=change_request)
    with connect(c) as connection:
        assert [heartbeat(connection) for _ in range(3)] == [2, ErrorCode.REQUEST_TIMED_OUT, USUAL]
    assert changed.requests[0].message.broker_id == 2


def test_a_callback_with_a_wrong_return_type_fails_the_test(c: Controller) -> None:
    rule = c.on("BrokerHeartbeat", respond=lambda request: 7)
    with connect(c) as connection, pytest.raises(ConnectionResetError):
        heartbeat(connection)
    with pytest.raises(TypeError, match="must return a BrokerHeartbeatResponseData, not 7"):
        rule.wait()
    with pytest.raises(TypeError):
        c.rules.check()
    rule.remove()


def test_a_rule_can_change_the_response_to_an_api_versions_request_of_an_unknown_version(c: Controller) -> None:
    """The response to an unknown ApiVersions version is encoded as version 0 (KIP-511)."""
    c.on("ApiVersions", change=lambda request, response: replace(response, error_code=REFUSED))
    host, _, port = c.address.rpartition(":")
    header = RequestHeaderData(ApiKey.API_VERSIONS, 99, 7, "2")
    with socket.create_connection((host, int(port)), TIMEOUT_S) as connection:
        frame = header.encode(2)
        connection.sendall(struct.pack(">i", len(frame)) + frame)
        length, correlation_id, error = struct.unpack(">iih", connection.recv(10, socket.MSG_WAITALL))
    assert (correlation_id, error) == (7, REFUSED)
    assert length == 4 + 2 + 4 + 6


def test_close_and_truncate_rules_reset_the_connection_and_a_drop_rule_sends_no_response(c: Controller) -> None:
    c.on("BrokerHeartbeat", close=True)
    c.on("BrokerHeartbeat", truncate=3)
    c.on("BrokerHeartbeat", drop=True)
    for _ in range(2):
        with connect(c) as connection, pytest.raises(ConnectionResetError):
            heartbeat(connection)
    with connect(c) as connection:
        connection.send(Heartbeat(broker_id=2), 1)
        connection.send(Heartbeat(broker_id=3), 1)
        connection._socket.settimeout(0.1)
        with pytest.raises(TimeoutError):
            connection.receive()
    with connect(c) as connection:
        assert heartbeat(connection) is USUAL


def test_a_hold_rule_delays_the_response_until_the_rule_is_released(c: Controller) -> None:
    held = c.on("BrokerHeartbeat", hold=True)
    with connect(c) as connection:
        connection.send(Heartbeat(broker_id=2), 1)
        held.wait()
        with connect(c) as other:
            assert heartbeat(other) is USUAL
        assert held.requests[0].answer is None
        held.release()
        assert connection.receive()


def fetch(c: Controller) -> FetchRequestData:
    partition = FetchPartition(current_leader_epoch=1, last_fetched_epoch=0)
    return FetchRequestData(
        replica_state=ReplicaState(replica_id=2),
        max_bytes=1 << 20,
        topics=[FetchTopic(topic_id=METADATA_TOPIC_ID, partitions=[partition])],
        cluster_id=c.cluster_id,
    )


def test_an_injected_fetch_error_is_top_level_or_per_partition_as_in_kafka(c: Controller) -> None:
    c.on("Fetch", error="FENCED_LEADER_EPOCH")
    c.on("Fetch", error="INCONSISTENT_CLUSTER_ID")
    with connect(c) as connection:
        first, second = (connection.ask(fetch(c), 17, FetchResponseData) for _ in range(2))
    partition = first.responses[0].partitions[0]
    assert (first.error_code, partition.error_code) == (0, ErrorCode.FENCED_LEADER_EPOCH)
    assert (partition.current_leader.leader_id, partition.current_leader.leader_epoch) == (1, 1)
    assert (second.error_code, second.responses) == (ErrorCode.INCONSISTENT_CLUSTER_ID, [])


@pytest.mark.parametrize("corrupt", ["crc", "length", "offset", "epoch"])
def test_the_corrupt_option_alters_one_byte_in_the_chosen_field_of_a_fetched_batch(c: Controller, corrupt: Any) -> None:
    rule = c.on("Fetch", broker=2, corrupt=corrupt)
    with connect(c) as connection:
        responses = [connection.ask(fetch(c), 17, FetchResponseData) for _ in range(2)]
    bad, good = (response.responses[0].partitions[0].records or b"" for response in responses)
    assert len(bad) == len(good) > 0
    wrong = [position for position, (a, b) in enumerate(zip(bad, good, strict=True)) if a != b]
    assert wrong == [{"offset": 7, "length": 11, "epoch": 15, "crc": 20}[corrupt]]
    assert rule.requests


@pytest.mark.parametrize(
    ("api", "options", "message"),
    [
        ("BrokerHartbeat", {"drop": True}, "'BrokerHartbeat' is not a known API: did you mean 'BrokerHeartbeat'"),
        ("Fetch", {"error": "NOT_CONTROLER"}, "did you mean 'NOT_CONTROLLER'"),
        ("Fetch", {"tiems": 2, "drop": True}, "did you mean 'times'"),
        ("BrokerHeartbeat", {"want_fense": True, "drop": True}, "did you mean 'want_fence'"),
        ("Fetch", {"corrupt": "crk"}, "did you mean 'crc'"),
        ("BrokerHeartbeat", {"corrupt": "crc"}, "only the records in the response to a Fetch"),
        ("Fetch", {}, "the rule does nothing"),
        ("Fetch", {"drop": True, "close": True}, "drop and close exclude each other"),
        ("Fetch", {"change": 6}, "give a function"),
        ("Fetch", {"drop": True, "times": 0}, "times=0: give a whole number of at least 1"),
        ("Fetch", {"drop": True, "times": float("inf")}, "times=inf: .*times=None"),
        ("Fetch", {"drop": True, "probability": 2}, "above 0, at most 1"),
    ],
)
def test_a_request_rule_with_invalid_options_is_refused(
    c: Controller, api: str, options: dict[str, Any], message: str
) -> None:
    with pytest.raises(FaultError, match=message):
        c.on(api, **options)


def test_a_rule_that_never_applied_fails_the_test() -> None:
    with ExitStack() as stack:
        c = stack.enter_context(pykraft.testing.controller())
        c.on("BrokerRegistration", broker=2, drop=True)
        with connect(c) as connection:
            heartbeat(connection)
        with pytest.raises(UnmetRuleError, match=r"BrokerRegistration.*received: 1 BrokerHeartbeat of broker 2"):
            stack.close()


def test_wait_request_finds_a_past_request_or_times_out(c: Controller) -> None:
    with connect(c) as connection:
        heartbeat(connection)
        request = c.wait_request("BrokerHeartbeat", broker=2)
        assert (request.message.broker_epoch, request.response.error_code) == (9, USUAL)
        with pytest.raises(ControllerError, match=r"no request Fetch broker=7 within 0.01 s; there were 1 BrokerHeart"):
            c.wait_request("Fetch", broker=7, timeout_s=0.01)
    with pytest.raises(FaultError):
        c.requests("Fetch", brooker=7)


def test_a_rule_that_makes_a_request_unencodable_raises_protocol_error_from_wait(c: Controller) -> None:
    rule = c.on("BrokerHeartbeat", change_request=lambda request: Heartbeat(broker_id=2**40))
    with connect(c) as connection, pytest.raises(ConnectionResetError):
        heartbeat(connection)
    with pytest.raises(ProtocolError):
        rule.wait()
    rule.remove()


async def test_a_hold_rule_does_not_block_a_request_if_another_thread_has_just_released_the_rule(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The test releases the rule in its own thread while the controller is about to hold a request."""
    rules = Rules()
    rule = request_rule(rules, "BrokerHeartbeat", hold=True)

    def released_meanwhile() -> bool:
        rule.release()
        return True

    monkeypatch.setattr(rules, "may_hold", released_meanwhile)
    with trio.fail_after(TIMEOUT_S):
        await rule.hold()
    assert not rule.held


def test_a_rules_description_includes_zero_and_false_options_but_omits_defaults() -> None:
    rule = request_rule(Rules(), "BrokerHeartbeat", broker=0, version=0, truncate=0, times=None, want_fence=False)
    assert rule.description == ("on('BrokerHeartbeat', broker=0, version=0, truncate=0, times=None, want_fence=False)")
    assert request_rule(Rules(), "Fetch", drop=True, times=1, delay_s=0.0).description == "on('Fetch', drop=True)"


def test_a_rule_for_corrupting_records_is_not_used_up_by_an_empty_fetch_response(c: Controller) -> None:
    rule = c.on("Fetch", broker=2, corrupt="crc")
    request = fetch(c)
    request.topics[0].partitions[0].fetch_offset = c.read(lambda image: image.offset) + 1
    request.topics[0].partitions[0].last_fetched_epoch = 1
    with connect(c) as connection:
        connection.ask(request, 17, FetchResponseData)
        assert not c.requests("Fetch")[0].faults
        connection.ask(fetch(c), 17, FetchResponseData)
    rule.wait()
    assert c.requests("Fetch")[1].faults == [rule.description]


def test_wait_request_examines_each_request_only_once(c: Controller, monkeypatch: pytest.MonkeyPatch) -> None:
    """Rescanning the journal for each new request would be slow with hundreds of brokers and thousands of requests."""
    looked: Counter[int] = Counter()
    usual = Match.__call__

    def count(match: Match, request: Request) -> bool:
        looked[request.number] += 1
        return usual(match, request)

    def send() -> None:
        with connect(c) as connection:
            for broker in (2, 2, 2, 2, 9):
                heartbeat(connection, broker)

    monkeypatch.setattr(Match, "__call__", count)
    sender = threading.Timer(0.1, send)
    sender.start()
    assert c.wait_request("BrokerHeartbeat", broker=9).message.broker_id == 9
    sender.join()
    assert set(looked.values()) == {1}
