"""Tests how a controller handles malformed frames, invalid requests, and idle or excess connections."""

import logging
from typing import Any

import pytest
import trio
import trio.testing

from pykraft.core.image.model import ResourceType
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import encode_request
from pykraft.protocol.messages import vote_request
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData, Listener
from pykraft.protocol.messages.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequestData,
)
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.server.network.connection_limits import ListenError
from pykraft.server.network.listener import IDLE_S_MIN
from pykraft.server.node import Node
from pykraft.testing import serve_controller
from tests.server.client import Client, connected, header, heartbeat, register, registration

SET, DELETE = 0, 1
HELLO = encode_request(header(ApiKey.API_VERSIONS, 0), ApiVersionsRequestData())


def framed(frame: bytes) -> bytes:
    return len(frame).to_bytes(4, "big") + frame


def a_registration() -> bytes:
    return encode_request(header(ApiKey.BROKER_REGISTRATION, 4), BrokerRegistrationRequestData(cluster_id="c"))


CLOSING = {
    "over the limit": (b"\x7f\xff\xff\xff", "socket.request.max.bytes"),
    "negative length": (b"\xff\xff\xff\xff", "socket.request.max.bytes"),
    "http": (b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", "speak Kafka's protocol"),
    "tls": (bytes.fromhex("160301020001") + bytes(507), "without TLS"),
    "empty frame": (framed(b""), "no request header"),
    "three bytes": (framed(b"\x00\x12\x00"), "no request header"),
    "header cut": (framed(HELLO[:9]), "no request header"),
    "unknown api": (framed(b"\x03\xe7\x00\x00" + bytes(6)), "999"),
    "negative api": (framed(b"\xff\xff\x00\x00" + bytes(6)), "-1"),
    "not on this listener": (
        framed(encode_request(header(ApiKey.METADATA, 12), MetadataRequestData())),
        "METADATA is not offered",
    ),
    "unknown version": (framed(header(ApiKey.BROKER_REGISTRATION, 9).encode(2) + bytes(40)), "0 to 4"),
    "negative version": (framed(header(ApiKey.BROKER_REGISTRATION, -1).encode(1) + bytes(40)), "0 to 4"),
    "body cut": (framed(a_registration()[:-3]), "cannot be decoded"),
    "garbage body": (framed(header(ApiKey.BROKER_REGISTRATION, 4).encode(2) + b"\xff" * 64), "cannot be decoded"),
}


@pytest.mark.parametrize("name", CLOSING)
async def test_invalid_bytes_close_only_their_connection_and_log_the_reason(
    node: Node, caplog: pytest.LogCaptureFixture, name: str
) -> None:
    data, reason = CLOSING[name]
    caplog.set_level(logging.INFO)
    async with connected(node) as bystander, connected(node) as client:
        epoch = await register(bystander, node)
        caplog.clear()
        host, port = client.stream.socket.getsockname()
        await client.stream.send_all(data)
        assert await client.is_closed()
        lines = [record.getMessage() for record in caplog.records if f"{host}:{port}" in record.getMessage()]
        assert len(lines) == 1
        assert reason in lines[0]
        assert (await heartbeat(bystander, 1, epoch, node)).error_code == ErrorCode.NONE


async def test_an_incomplete_frame_is_not_executed(node: Node, caplog: pytest.LogCaptureFixture) -> None:
    frame = framed(encode_request(header(ApiKey.BROKER_REGISTRATION, 4), registration(node, 5)))
    async with connected(node) as client:
        await client.stream.send_all(frame[:-1])
        await client.stream.send_eof()
        assert await client.is_closed()
    assert await node.writer.read(lambda image: list(image.brokers)) == []
    assert any("1 bytes before the end of a frame" in record.getMessage() for record in caplog.records)


async def test_frames_may_come_in_pieces_and_several_at_once(node: Node) -> None:
    async with connected(node) as client:
        for byte in framed(HELLO):
            await client.stream.send_all(bytes([byte]))
        assert await client.receive()
        await client.stream.send_all(framed(HELLO) * 3)
        responses = [await client.receive() for _ in range(3)]
        assert len(set(responses)) == 1


async def test_new_connections_are_closed_while_max_connections_is_reached(
    nursery: trio.Nursery, caplog: pytest.LogCaptureFixture
) -> None:
    node = await serve_controller(nursery, max_connections=2)
    async with connected(node) as first:
        async with connected(node) as second:
            await first.ask(ApiVersionsRequestData(), 0)
            await second.ask(ApiVersionsRequestData(), 0)
            async with connected(node) as third:
                assert await third.is_closed()
            assert any("max.connections" in record.getMessage() for record in caplog.records)
            await first.ask(ApiVersionsRequestData(), 0)
        again = await until_accepted(node)
        await again.stream.aclose()


@pytest.mark.parametrize(
    "limits",
    [{"max_connections_per_ip": 2}, {"max_connections_per_ip_overrides": "localhost:2", "max_connections_per_ip": 9}],
)
async def test_connections_beyond_the_per_ip_limit_are_closed(
    nursery: trio.Nursery, caplog: pytest.LogCaptureFixture, limits: dict[str, Any]
) -> None:
    """Unlike max.connections, the per-IP limit does not evict idle connections."""
    node = await serve_controller(nursery, **limits)
    async with connected(node), connected(node) as second:
        await second.ask(ApiVersionsRequestData(), 0)
        async with connected(node) as third:
            assert await third.is_closed()
        assert "address already has the configured maximum of 2 connections" in caplog.text
        await second.ask(ApiVersionsRequestData(), 0)
    again = await until_accepted(node)
    await again.stream.aclose()


async def set_limit(client: Client, name: str, value: str | None) -> None:
    """Set a cluster-wide dynamic broker config, or delete it if `value` is None."""
    change = AlterableConfig(name, SET if value is not None else DELETE, value)
    resource = AlterConfigsResource(ResourceType.BROKER, "", [change])
    (changed,) = (await client.ask(IncrementalAlterConfigsRequestData([resource]))).responses
    assert changed.error_code == ErrorCode.NONE, changed.error_message


@pytest.mark.parametrize(
    ("name", "value"),
    [("max.connections.per.ip", "1"), ("max.connections.per.ip.overrides", "localhost:1"), ("max.connections", "1")],
)
async def test_a_connection_limit_can_be_changed_while_the_controller_runs(
    nursery: trio.Nursery, name: str, value: str
) -> None:
    node = await serve_controller(nursery)
    async with connected(node) as first:
        await set_limit(first, name, value)
        with trio.fail_after(10):
            while await is_accepted(node):
                pass
        await set_limit(first, name, None)
        await (await until_accepted(node)).stream.aclose()


async def is_accepted(node: Node) -> bool:
    async with connected(node) as another:
        try:
            await another.ask(ApiVersionsRequestData(), 0)
        except EOFError, trio.BrokenResourceError:
            return False
        return True


@pytest.mark.parametrize("host", ["nowhere.invalid", "no..name"])
async def test_a_dynamic_override_for_an_unresolvable_host_keeps_the_old_connection_limits(
    nursery: trio.Nursery, caplog: pytest.LogCaptureFixture, host: str
) -> None:
    node = await serve_controller(nursery, max_connections_per_ip=2)
    async with connected(node) as first:
        await set_limit(first, "max.connections.per.ip.overrides", f"{host}:1")
        with trio.fail_after(30):
            while "The limits of connections stay as they are" not in caplog.text:
                await first.ask(ApiVersionsRequestData(), 0)
        assert f"{host} has no address" in caplog.text
        assert await is_accepted(node)


async def test_a_connection_limit_for_an_unresolvable_host_fails_the_start(nursery: trio.Nursery) -> None:
    with pytest.raises(ExceptionGroup) as refused:
        await serve_controller(nursery, max_connections_per_ip_overrides="nowhere.invalid:2")
    assert refused.group_contains(ListenError, match=r"overrides=nowhere\.invalid:2: nowhere\.invalid has no address")


async def test_connections_without_a_request_are_evicted_at_max_connections(
    nursery: trio.Nursery, caplog: pytest.LogCaptureFixture
) -> None:
    """The oldest connection that never sent a request is closed first. Connections that sent one stay open."""
    node = await serve_controller(nursery, max_connections=4)
    async with connected(node) as active, connected(node) as silent, connected(node) as half, connected(node) as later:
        await active.ask(ApiVersionsRequestData(), 0)
        await half.stream.send_all(framed(HELLO)[:-1])
        async with connected(node) as first, connected(node) as second:
            for client, older in ((first, silent), (second, half)):
                assert (await client.ask(ApiVersionsRequestData(), 0)).error_code == ErrorCode.NONE
                assert await older.is_closed()
                host, port = older.stream.socket.getsockname()
                assert f"{host}:{port}: connection closed: no request for 0 s" in caplog.text
            await active.ask(ApiVersionsRequestData(), 0)
            await later.ask(ApiVersionsRequestData(), 0)


async def test_idle_connections_are_evicted_at_max_connections(
    mock_clock: trio.testing.MockClock, nursery: trio.Nursery
) -> None:
    node = await serve_controller(nursery, max_connections=2)
    async with connected(node) as unused, connected(node) as used:
        await unused.ask(ApiVersionsRequestData(), 0)
        await used.ask(ApiVersionsRequestData(), 0)
        async with connected(node) as refused:
            assert await refused.is_closed()
        mock_clock.jump(IDLE_S_MIN)
        await used.ask(ApiVersionsRequestData(), 0)
        async with connected(node) as client:
            await client.ask(ApiVersionsRequestData(), 0)
            assert await unused.is_closed()
            await used.ask(ApiVersionsRequestData(), 0)


async def until_accepted(node: Node) -> Client:
    while True:
        client = await Client.open(node)
        try:
            await client.ask(ApiVersionsRequestData(), 0)
        except EOFError, OSError:
            await client.stream.aclose()
        else:
            return client


@pytest.mark.integration
@pytest.mark.parametrize("sent", [b"", framed(HELLO), framed(HELLO)[:-1]], ids=["nothing", "one request", "a half"])
async def test_an_idle_connection_is_closed(
    nursery: trio.Nursery, caplog: pytest.LogCaptureFixture, sent: bytes
) -> None:
    caplog.set_level(logging.INFO)
    node = await serve_controller(nursery, connections_max_idle_ms=100)
    async with connected(node) as client:
        await client.stream.send_all(sent)
        if sent == framed(HELLO):
            assert await client.receive()
        assert await client.is_closed()
    assert any("idle for 100 ms (connections.max.idle.ms)" in record.getMessage() for record in caplog.records)


async def test_a_broker_id_in_use_is_refused_while_its_session_lasts(node: Node) -> None:
    async with connected(node) as client:
        epoch = await register(client, node)
        other = await client.ask(registration(node, 1, incarnation_id=b"another incarnat"))
        assert other.error_code == ErrorCode.DUPLICATE_BROKER_REGISTRATION
        assert other.broker_epoch == -1
        assert (await heartbeat(client, 1, epoch, node)).error_code == ErrorCode.NONE


@pytest.mark.parametrize("epoch", [2, 2**31 - 2, 2**31 - 1])
async def test_a_vote_request_from_a_non_voter_does_not_depose_the_leader(node: Node, epoch: int) -> None:
    requested = vote_request.PartitionData(
        candidate_epoch=epoch, candidate_id=7, last_offset=2**40, last_offset_epoch=1
    )
    topic = vote_request.TopicData(topic_name="__cluster_metadata", partitions=[requested])
    async with connected(node) as client:
        broker_epoch = await register(client, node)
        result = (await client.ask(vote_request.VoteRequestData(topics=[topic]))).topics[0].partitions[0]
        assert (result.vote_granted, result.leader_epoch) == (False, 1)
        assert (await heartbeat(client, 1, broker_epoch, node)).error_code == ErrorCode.NONE


async def test_a_registration_with_another_cluster_id_is_rejected(node: Node) -> None:
    async with connected(node) as client:
        refused = await client.ask(registration(node, 1, cluster_id="another-cluster-id-0000"))
        assert refused.error_code == ErrorCode.INCONSISTENT_CLUSTER_ID
        await register(client, node)


@pytest.mark.integration
async def test_a_registration_with_another_brokers_directory_id_is_rejected(node: Node) -> None:
    async with connected(node) as client:
        await register(client, node)
        same = registration(node, 1).log_dirs
        refused = await client.ask(registration(node, 2, log_dirs=same))
        assert refused.error_code == ErrorCode.INVALID_REGISTRATION


async def test_a_heartbeat_with_an_old_epoch_gets_stale_broker_epoch(node: Node) -> None:
    async with connected(node) as client:
        epoch = await register(client, node)
        assert (await heartbeat(client, 1, epoch - 1, node)).error_code == ErrorCode.STALE_BROKER_EPOCH


async def test_the_controller_keeps_serving_after_a_registration_with_an_invalid_listener(node: Node) -> None:
    listeners = [Listener(name="a b\nc", host="", port=0, security_protocol=99)]
    async with connected(node) as client:
        await client.ask(registration(node, 1, listeners=listeners))
        assert (await client.ask(ApiVersionsRequestData(), 0)).error_code == ErrorCode.NONE
