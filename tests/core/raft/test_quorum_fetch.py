"""A leader's responses to Fetch: errors, records and divergence. Fetches that wait are tested in `scenarios/`."""

import copy
from typing import Any

import pytest

from pykraft.core.raft import node as node_module
from pykraft.core.raft.events import ReplyFetch
from pykraft.protocol.errors import ErrorCode
from tests.core.raft.quorum_samples import CLUSTER, NODE, FactLog, ask, caught_up, fetch, led, of, partition, received

# Fetch: errors


@pytest.mark.parametrize("version", [13, 17])
@pytest.mark.parametrize(
    ("request_", "error"),
    [
        (fetch(10, 5, epoch=4), ErrorCode.INVALID_REQUEST),
        (fetch(10, 4, epoch=4), ErrorCode.FENCED_LEADER_EPOCH),
        (fetch(0, 0, epoch=0), ErrorCode.FENCED_LEADER_EPOCH),
        (fetch(10, 5, epoch=6), ErrorCode.UNKNOWN_LEADER_EPOCH),
        (fetch(-1, 0, epoch=5), ErrorCode.INVALID_REQUEST),
        (fetch(0, -1, epoch=5), ErrorCode.INVALID_REQUEST),
        (fetch(0, 6, epoch=5), ErrorCode.INVALID_REQUEST),
        (fetch(0, 0, epoch=5, wait_ms=-1), ErrorCode.INVALID_REQUEST),
        (fetch(10, 5, epoch=5, replica_id=NODE), ErrorCode.UNKNOWN_SERVER_ERROR),
    ],
)
def test_a_fetch_error_includes_the_current_leader(request_: Any, error: ErrorCode, version: int) -> None:
    response = ask(led(), copy.deepcopy(request_), version=version)
    result = partition(response)
    assert (result.error_code, result.high_watermark, result.log_start_offset) == (error, -1, 0)
    assert (result.current_leader.leader_id, result.current_leader.leader_epoch) == (NODE, 5)
    assert result.records == b""
    named = [(n.node_id, n.host, n.port) for n in response.node_endpoints]
    assert named == ([(NODE, "127.0.0.1", 9093)] if version >= 17 else [])
    assert response.encode(version)


def test_a_fetch_with_a_wrong_cluster_id_gets_inconsistent_cluster_id() -> None:
    response = ask(led(), fetch(0, 0, epoch=5, cluster_id="other"))
    assert (response.error_code, response.responses) == (ErrorCode.INCONSISTENT_CLUSTER_ID, [])
    assert of(ReplyFetch, led().step(received(fetch(0, 0, epoch=5, cluster_id=None)), 0))


@pytest.mark.parametrize("change", ["topic", "partition", "no topic", "two topics", "no partition", "two partitions"])
def test_a_fetch_of_anything_but_the_metadata_partition_gets_invalid_request(change: str) -> None:
    request = fetch(0, 0, epoch=5)
    topic = request.topics[0]
    match change:
        case "topic":
            topic.topic_id = bytes(16)
        case "partition":
            topic.partitions[0].partition = 1
        case "no topic":
            request.topics = []
        case "two topics":
            request.topics = [topic, topic]
        case "no partition":
            topic.partitions = []
        case "two partitions":
            topic.partitions = topic.partitions * 2
    response = ask(led(), request)
    assert (response.error_code, response.responses) == (ErrorCode.INVALID_REQUEST, [])


def test_a_fetch_is_validated_for_cluster_id_before_topic_and_for_offset_before_epoch() -> None:
    request = fetch(-1, 0, epoch=99, cluster_id="other")
    request.topics[0].topic_id = bytes(16)
    assert ask(led(), request).error_code == ErrorCode.INCONSISTENT_CLUSTER_ID
    request.cluster_id = CLUSTER
    assert ask(led(), request).error_code == ErrorCode.INVALID_REQUEST
    assert partition(ask(led(), fetch(-1, 0, epoch=99))).error_code == ErrorCode.INVALID_REQUEST


# Fetch: records, divergence


@pytest.mark.parametrize(("offset", "epoch"), [(0, 0), (3, 1), (5, 4), (9, 5)])
def test_a_valid_fetch_gets_the_records_from_its_offset(offset: int, epoch: int) -> None:
    (reply,) = led().step(received(fetch(offset, epoch, epoch=5)), 0)
    assert isinstance(reply, ReplyFetch)
    assert (reply.token, reply.offset, reply.max_bytes) == (1, offset, 8 * 1024 * 1024)
    result = partition(reply.response)
    assert (result.error_code, result.high_watermark) == (0, 10)
    assert (result.diverging_epoch.epoch, result.snapshot_id.epoch) == (-1, -1)


@pytest.mark.parametrize(
    ("offset", "epoch", "diverging"), [(4, 1, (3, 1)), (5, 2, (3, 1)), (7, 4, (6, 4)), (11, 5, (10, 5))]
)
def test_a_diverging_fetch_gets_the_diverging_epoch_and_its_end_offset(
    offset: int, epoch: int, diverging: tuple[int, int]
) -> None:
    result = partition(ask(led(), fetch(offset, epoch, epoch=5)))
    assert (result.diverging_epoch.end_offset, result.diverging_epoch.epoch) == diverging
    assert (result.error_code, result.high_watermark, result.records) == (0, 10, b"")


def test_fetches_beyond_the_limit_of_waiting_fetches_get_an_immediate_response(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_module, "PARKED_FETCHES_MAX", 2)
    quorum = caught_up(FactLog())
    responded = [bool(quorum.step(received(fetch(1, 1, epoch=1, replica_id=-1), token=token), 0)) for token in range(4)]
    assert responded == [False, False, True, True]


@pytest.mark.parametrize(("limits", "expected"), [(False, 8 * 1024 * 1024), (True, 1024)])
def test_the_leader_keeps_to_max_bytes_from_4_3_on(limits: bool, expected: int) -> None:
    request = fetch(0, 0, epoch=5)
    request.max_bytes = 1024
    [reply] = of(ReplyFetch, led(limits_fetch_sizes=limits).step(received(request), 0))
    assert reply.max_bytes == expected


@pytest.mark.parametrize(("known", "waits"), [(-1, False), (9, False), (10, True)])
def test_a_fetch_waits_only_if_it_has_the_leaders_high_watermark(known: int, waits: bool) -> None:
    quorum, request = led(), fetch(10, 5, epoch=5)
    request.topics[0].partitions[0].high_watermark = known
    assert quorum.step(received(request, 1), 0)
    assert bool(quorum.step(received(request, 2), 0)) is not waits
