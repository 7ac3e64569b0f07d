"""C-FRM: frames and connections."""

import struct
from collections.abc import Sequence
from functools import partial
from itertools import cycle, product
from typing import Final

import trio
from msgspec.structs import replace

from pykraft.client.metadata_log import fetch_request
from pykraft.conformance.case import KEEPS_OPEN, Group, Level, concurrently, expect, expect_equal, if_possible, on
from pykraft.conformance.controller.quorum_requests import fetch_at_end
from pykraft.conformance.controller.samples import CORRELATION_IDS, answered_samples, error_codes_in
from pykraft.conformance.controller.target import Controller
from pykraft.conformance.wire import CLIENT_ID, framed
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import encode_request
from pykraft.protocol.message import Message
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.protocol.uuids import random_uuid

GROUP: Final = Group[Controller]("C-FRM", "frames and connections", tests_listener=True)

REQUESTS_AT_ONCE: Final = 150
SEGMENT_PAUSE_S: Final = 0.003
"""The pause between TCP segments. Without it, the target's kernel joins them before the target reads them."""
FRAME_BYTES_MAX: Final = 104_857_600
"""Kafka's default of socket.request.max.bytes."""
LOST_CONNECTIONS: Final = 100
UNREAD_REQUESTS: Final = 500
MEGABYTE: Final = 1 << 20
UNKNOWN_TAG: Final = 99
PARKED_MS: Final = 100
HTTP: Final = b"GET / HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
TLS_CLIENT_HELLO: Final = bytes.fromhex("16030100ba010000b60303") + bytes(32)


async def closes(controller: Controller, data: bytes) -> None:
    """Send raw bytes on a new connection, and expect the controller to close it."""
    connection = await controller.connect()
    await connection.send_bytes(data)
    await connection.closes()
    await controller.connect()  # A process that ends closes the connection too.


async def _mixed_requests(controller: Controller) -> list[tuple[Message, int]]:
    """Return (request, version) pairs that exercise a controller's network, Raft and metadata layers."""
    keys = ApiKey.CREATE_TOPICS, ApiKey.DESCRIBE_QUORUM, ApiKey.BROKER_HEARTBEAT, ApiKey.FETCH_SNAPSHOT
    samples = await answered_samples(controller, [key for key in keys if key in controller.versions])
    newest = {request.API_KEY: (request, version) for request, version, _ in samples}
    return [(ApiVersionsRequestData(), 0), *newest.values()]


@GROUP.case(
    "C-FRM-01",
    Level.MUST,
    "a request that arrives one byte at a time gets a response",
    rule="A controller must assemble a request from any number of TCP segments, even single bytes, and respond to it.",
    source="NetworkReceive.readFrom",
    mutant=on("ApiVersions", close=True),
)
async def byte_by_byte(controller: Controller) -> None:
    connection, request = await controller.connect(), ApiVersionsRequestData()
    first, second, third = (framed(connection.encode(request, 0)) for _ in range(3))
    # One segment has the end of a request, and a part of the next one's size.
    for segment in *(bytes([byte]) for byte in first), second[:9], second[9:] + third[:2], third[2:]:
        await connection.send_bytes(segment)
        await trio.sleep(SEGMENT_PAUSE_S)
    for correlation_id in 1, 2, 3:
        await connection.response(ApiKey.API_VERSIONS, 0, correlation_id)


async def _expect_in_order(
    controller: Controller, requests: Sequence[tuple[Message, int]], correlation_ids: Sequence[int]
) -> None:
    """Pipeline one request per correlation id, cycling through `requests`.

    Raises FailedError unless the responses arrive in order.
    """
    connection, sent = await controller.connect(), list(zip(cycle(requests), correlation_ids))
    frames = [
        framed(encode_request(RequestHeaderData(request.API_KEY, version, correlation_id, CLIENT_ID), request))
        for (request, version), correlation_id in sent
    ]
    await connection.send_bytes(b"".join(frames))
    for (request, version), correlation_id in sent:
        await connection.response(ApiKey(request.API_KEY), version, correlation_id)


@GROUP.case(
    "C-FRM-02",
    Level.MUST,
    "pipelined requests get their responses in order",
    rule="When a client writes several requests without waiting, the controller must respond to all of them in the "
    "order in which they arrived.",
    source="SocketServer.processCompletedReceives",
    mutant=on("ApiVersions", nth=5, close=True),
)
async def pipelined(controller: Controller) -> None:
    requests = await _mixed_requests(controller)
    await _expect_in_order(controller, requests, controller.random.sample(range(1, 1000), REQUESTS_AT_ONCE))
    if ApiKey.BROKER_REGISTRATION in controller.versions:
        with if_possible("a request that waits for a commit"):
            broker = await controller.fenced_broker()
            write = broker.registration(incarnation_id=random_uuid(controller.random))
            requests.insert(0, (write, controller.version(write.API_KEY)))
        await _expect_in_order(controller, requests, range(1, len(requests) + 1))


@GROUP.case(
    "C-FRM-03",
    Level.MUST,
    "the response echoes any CorrelationId, also a negative one",
    rule="A response must have the CorrelationId of its request, for every 32-bit value, including 0 and negative "
    "ones.",
    source="RequestHeader.toResponseHeader",
    mutant=on("ApiVersions", nth=2, close=True),
)
async def correlation_ids(controller: Controller) -> None:
    connection = await controller.connect()
    for (request, version), correlation_id in product(await _mixed_requests(controller), CORRELATION_IDS):
        header = RequestHeaderData(request.API_KEY, version, correlation_id, CLIENT_ID)
        await connection.send_bytes(framed(encode_request(header, request)))
        await connection.response(ApiKey(request.API_KEY), version, correlation_id)


@GROUP.case(
    "C-FRM-04",
    Level.SHOULD,
    "a negative frame size closes that connection and no other",
    rule="When a frame's size prefix is negative, the controller should close that connection and keep serving its "
    "other connections.",
    source="NetworkReceive.readFrom",
    mutant=KEEPS_OPEN,
)
async def negative_length(controller: Controller) -> None:
    for length in (-1, -(2**31)):
        connection, other = await controller.connect(), await controller.connect()
        await connection.send_bytes(struct.pack(">i", length))
        await other.send(ApiVersionsRequestData(), 0)
        await connection.closes()


@GROUP.case(
    "C-FRM-05",
    Level.SHOULD,
    "a frame size above socket.request.max.bytes closes the connection at once",
    rule="When a frame's size prefix exceeds socket.request.max.bytes, 100 MiB by default, the controller should close "
    "the connection without waiting for the bytes.",
    source="NetworkReceive.readFrom",
    mutant=KEEPS_OPEN,
)
async def too_long(controller: Controller) -> None:
    await closes(controller, struct.pack(">i", FRAME_BYTES_MAX + 1))


@GROUP.case(
    "C-FRM-06",
    Level.KAFKA,
    "an empty frame closes the connection",
    rule="Kafka's controller closes a connection that sends a frame of size 0.",
    source="RequestHeader.parse",
    mutant=KEEPS_OPEN,
)
async def empty(controller: Controller) -> None:
    await closes(controller, framed(b""))


@GROUP.case(
    "C-FRM-07",
    Level.SHOULD,
    "a truncated request header closes the connection",
    rule="When a frame ends inside the request header, the controller should close the connection without a response.",
    source="EdgeCaseRequestTest.testMalformedHeaderRequest",
    mutant=KEEPS_OPEN,
)
async def half_a_header(controller: Controller) -> None:
    connection = await controller.connect()
    await connection.send_bytes(framed(connection.encode(ApiVersionsRequestData(), 0)[:6]))
    await connection.closes()


@GROUP.case(
    "C-FRM-08",
    Level.SHOULD,
    "EOF inside a frame closes the connection without a response",
    rule="When a client closes its side of the connection before a frame is complete, the controller should close the "
    "connection without handling the partial request.",
    source="NetworkReceive.readFrom",
    mutant=KEEPS_OPEN,
)
async def unfinished(controller: Controller) -> None:
    connection = await controller.connect()
    request = connection.encode(ApiVersionsRequestData(), 0)
    await connection.send_bytes(struct.pack(">i", len(request) + 5) + request)
    await connection.stream.send_eof()
    await connection.closes()


@GROUP.case(
    "C-FRM-09",
    Level.SHOULD,
    "HTTP or a TLS handshake on a PLAINTEXT listener closes the connection",
    rule="When an HTTP request or a TLS ClientHello arrives on a plaintext listener, the controller should close the "
    "connection: both read as an oversized frame.",
    source="NetworkReceive.readFrom",
    mutant=KEEPS_OPEN,
)
async def other_protocols(controller: Controller) -> None:
    for data in (HTTP, TLS_CLIENT_HELLO):
        await closes(controller, data)


@GROUP.case(
    "C-FRM-10",
    Level.MUST,
    "a request pipelined behind a waiting Fetch gets its response after the Fetch",
    rule="A request that follows a waiting Fetch on the same connection must get its response after that of the Fetch.",
    apis="Fetch v13+",
    source="SocketServer.processCompletedReceives",
    mutant=on("ApiVersions", close=True),
)
async def behind_a_fetch(controller: Controller) -> None:
    version = controller.version(ApiKey.FETCH)
    parked, prompt = await fetch_at_end(controller, PARKED_MS), await fetch_at_end(controller)
    following = [*await _mixed_requests(controller), (prompt, version)]
    await concurrently(
        *(
            partial(_expect_in_order, controller, [(parked, version), request, request], (1, 2, 3))
            for request in following
        )
    )
    connection = await controller.connect()  # Here the second request arrives while the Fetch waits.
    await connection.send_bytes(framed(connection.encode(await fetch_at_end(controller, PARKED_MS), version)))
    await trio.sleep(PARKED_MS / 1000 / 4)
    await connection.send_bytes(framed(connection.encode(ApiVersionsRequestData(), 0)))
    await connection.response(ApiKey.FETCH, version, 1)
    await connection.response(ApiKey.API_VERSIONS, 0, 2)


@GROUP.case(
    "C-FRM-11",
    Level.MUST,
    "connections that are reset during a waiting Fetch do not affect other clients",
    rule="When clients reset their connections while their Fetch requests wait for records, the controller must keep "
    "accepting connections and handling heartbeats.",
    apis="BrokerRegistration, BrokerHeartbeat, Fetch v13+",
    source="SocketServer.processDisconnected",
    mutant=on("BrokerHeartbeat", nth=2, close=True),
)
async def lost_connections(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    connections = [await controller.connect() for _ in range(LOST_CONNECTIONS)]
    fetch, version = await fetch_at_end(controller, 60_000), controller.version(ApiKey.FETCH)
    for connection in connections:
        await connection.send_bytes(framed(connection.encode(fetch, version)))
    await trio.sleep(PARKED_MS / 1000)  # A reset discards a request that the controller has not read yet.
    for connection in connections:
        connection.stream.reset()
        await connection.stream.aclose()
    for _ in "before an append completes the abandoned requests", "after it":
        await (await controller.connect()).send(ApiVersionsRequestData(), 0)
        await broker.unfence()
        expect(await (await controller.broker()).register(), error_code=ErrorCode.NONE)


@GROUP.case(
    "C-FRM-12",
    Level.SHOULD,
    "a client that never reads its responses does not block other clients",
    rule="A client that sends requests and never reads the responses should not keep the controller from handling "
    "heartbeats on other connections.",
    apis="BrokerRegistration, BrokerHeartbeat, Fetch v13+",
    source="SocketServer.processCompletedReceives",
    mutant=on("BrokerHeartbeat", nth=2, close=True),
)
async def reads_nothing(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    fetch = fetch_request(controller.log.leader_epoch, 0, 0)
    connection = await controller.connect()
    request = framed(connection.encode(fetch, controller.version(ApiKey.FETCH)))
    with trio.move_on_after(controller.settings.quiet_s):
        await connection.send_bytes(request * UNREAD_REQUESTS)
    expect(await broker.heartbeat(), error_code=ErrorCode.NONE, is_fenced=False)


@GROUP.case(
    "C-FRM-13",
    Level.SHOULD,
    "a client that half-closes its connection still gets its response",
    rule="When a client sends a whole request and then closes its side of the connection, the controller should still "
    "send the response.",
    source="SocketServer.processCompletedReceives",
    mutant=on("ApiVersions", close=True),
)
async def half_closed(controller: Controller) -> None:
    connection = await controller.connect()
    await connection.send_bytes(framed(connection.encode(ApiVersionsRequestData(), 0)))
    await connection.stream.send_eof()
    await connection.response(ApiKey.API_VERSIONS, 0, 1)


@GROUP.case(
    "C-FRM-14",
    Level.MUST,
    "a request of 1 MiB gets a response",
    rule="A controller must accept a request of 1 MiB, and respond to it as to a small one.",
    apis="BrokerHeartbeat",
    source="NetworkReceive.readFrom",
    mutant=on("BrokerHeartbeat", close=True),
)
async def large(controller: Controller) -> None:
    connection, version = await controller.connect(), controller.version(ApiKey.BROKER_HEARTBEAT)
    heartbeat = (await controller.broker()).heartbeat_request()
    usual = await connection.send(heartbeat, version)
    heartbeat.unknown_tagged_fields = ((UNKNOWN_TAG, bytes(MEGABYTE)),)
    for sender in connection, connection, await controller.connect():
        expect(await sender.send(heartbeat, version), error_code=usual.error_code)
    for request, version in await _mixed_requests(controller):
        if request.FLEXIBLE_FROM is not None and version >= request.FLEXIBLE_FROM:
            codes = error_codes_in(await connection.send(request, version))
            padded = replace(request, unknown_tagged_fields=heartbeat.unknown_tagged_fields)
            expect_equal(
                f"errorCodes of {api_name(request.API_KEY)}",
                codes,
                error_codes_in(await connection.send(padded, version)),
            )
