"""The HTTP server of the control interface: authentication, parsing and connection limits."""

import json
from collections.abc import Callable
from typing import Any

import pytest
import trio
from trio.testing import MockClock, memory_stream_pair

from pykraft.server import http
from pykraft.server.http import (
    BODY_BYTES_MAX,
    HEAD_BYTES_MAX,
    RECEIVE_BYTES_MAX,
    WAITING_S_MAX,
    HttpRequest,
    HttpServer,
)

LOCAL = "Host: localhost:1\r\n"
type Stream = trio.StapledStream[Any, Any]
type Connect = Callable[[], Stream]


@pytest.fixture
def connect(request: pytest.FixtureRequest, nursery: trio.Nursery) -> Connect:
    """Return a function that connects to a server that echoes requests. The fixture's parameter is the token."""

    async def answer(http_request: HttpRequest) -> object:
        if http_request.path == ("slow",):
            await trio.sleep(2 * WAITING_S_MAX)
        if http_request.path == ("broken",):
            raise ValueError
        return {
            "method": http_request.method,
            "path": http_request.path,
            "query": http_request.query,
            "body": http_request.body,
        }

    server = HttpServer(answer, getattr(request, "param", None))

    def open_one() -> Stream:
        client, its_end = memory_stream_pair()
        nursery.start_soon(server.talk, its_end)
        return client

    return open_one


async def ask(stream: Stream, text: str) -> tuple[int, object]:
    """Send an HTTP request, and return the response's status and decoded JSON body."""
    await stream.send_all(text.encode())
    received = b""
    while b"\r\n\r\n" not in received:
        piece = await stream.receive_some()
        assert piece, "closed without an answer"
        received += piece
    head, _, body = received.partition(b"\r\n\r\n")
    length = int(head.lower().partition(b"content-length: ")[2].partition(b"\r\n")[0])
    while len(body) < length:
        body += await stream.receive_some()
    return int(head.split()[1]), json.loads(body)


async def is_closed(stream: Stream) -> bool:
    return not await stream.receive_some()


async def test_one_connection_serves_several_requests_until_connection_close(connect: Connect) -> None:
    async with connect() as stream:
        body = '{"a": 1}'
        text = f"POST /on/3?x=%20y&z= HTTP/1.1\r\n{LOCAL}Content-Length: {len(body)}\r\n\r\n{body}"
        for _ in range(2):
            status, response_body = await ask(stream, text)
            assert (status, response_body) == (
                200,
                {"method": "POST", "path": ["on", "3"], "query": {"x": " y", "z": ""}, "body": {"a": 1}},
            )
        assert (await ask(stream, f"GET / HTTP/1.1\r\n{LOCAL}Connection: close\r\n\r\n"))[0] == 200
        assert await is_closed(stream)


async def test_a_head_request_gets_no_body(connect: Connect) -> None:
    """Health checks send HEAD requests. The connection stays usable afterwards."""
    async with connect() as stream:
        await stream.send_all(f"HEAD /a HTTP/1.1\r\n{LOCAL}\r\n".encode())
        head, _, body = (await stream.receive_some()).partition(b"\r\n\r\n")
        assert (head.split()[1], body) == (b"200", b"")
        assert (await ask(stream, f"GET /a HTTP/1.1\r\n{LOCAL}\r\n"))[0] == 200


@pytest.mark.defect("GET /broken failed")
@pytest.mark.parametrize("connect", ["secret"], indirect=True)
async def test_the_log_does_not_show_the_token(connect: Connect, caplog: pytest.LogCaptureFixture) -> None:
    async with connect() as stream:
        assert (await ask(stream, f"GET /secret/broken HTTP/1.1\r\n{LOCAL}\r\n"))[0] == 500
    assert "GET /broken failed" in caplog.text
    assert "secret" not in caplog.messages[0]


async def test_an_offer_of_http_2_is_ignored(connect: Connect) -> None:
    """Java's HTTP client offers an upgrade to HTTP/2 in its first request."""
    offer = "Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAEAAEAA\r\n"
    async with connect() as stream:
        for _ in range(2):
            assert (await ask(stream, f"POST / HTTP/1.1\r\n{LOCAL}{offer}Content-Length: 2\r\n\r\n{{}}"))[0] == 200


async def test_expect_100_continue_gets_an_interim_response(connect: Connect) -> None:
    async with connect() as stream:
        await stream.send_all(f"POST / HTTP/1.1\r\n{LOCAL}Expect: 100-continue\r\nContent-Length: 2\r\n\r\n".encode())
        assert (await stream.receive_some()).startswith(b"HTTP/1.1 100 ")
        assert (await ask(stream, "{}"))[0] == 200


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ("Host: 127.0.0.1:8080\r\n", 200),
        ("Host: [::1]:8080\r\n", 200),
        ("Host: localhost\r\n", 200),
        ("Host: evil.example\r\n", 403),
        ("Host: [\r\n", 403),
        ("Host: localhost\r\nOrigin: https://evil.example\r\n", 403),
        ("", 400),
    ],
)
async def test_without_a_token_only_local_requests_are_accepted(connect: Connect, headers: str, status: int) -> None:
    async with connect() as stream:
        assert (await ask(stream, f"GET / HTTP/1.1\r\n{headers}\r\n"))[0] == status


@pytest.mark.parametrize("connect", ["secret"], indirect=True)
@pytest.mark.parametrize(
    ("header", "status"),
    [
        ("", 401),
        ("Authorization: Bearer secre\r\n", 401),
        ("Authorization: Basic secret\r\n", 401),
        ("Authorization: Bearer s\u00e9cret\r\n", 401),
        ("Authorization: Bearer secret\r\n", 200),
    ],
)
async def test_only_the_configured_bearer_token_is_accepted(connect: Connect, header: str, status: int) -> None:
    async with connect() as stream:
        assert (await ask(stream, f"GET / HTTP/1.1\r\nHost: controller\r\n{header}\r\n"))[0] == status


@pytest.mark.parametrize(
    ("text", "status"),
    [
        (f"POST / HTTP/1.1\r\n{LOCAL}Content-Length: 1\r\n\r\n{{", 400),
        (f"POST / HTTP/1.1\r\n{LOCAL}Content-Length: {BODY_BYTES_MAX + 1}\r\n\r\n{'x' * (BODY_BYTES_MAX + 1)}", 413),
        (f"GET / HTTP/1.1\r\n{LOCAL}X: {'x' * (HEAD_BYTES_MAX + RECEIVE_BYTES_MAX)}\r\n\r\n", 431),
        (f"POST / HTTP/1.1\r\n{LOCAL}Content-Length: 100000\r\n\r\n{'[' * 100_000}", 400),
        ("\x16\x03\x01 is TLS\r\n\r\n", 400),
    ],
)
async def test_a_malformed_request_gets_an_error_status(connect: Connect, text: str, status: int) -> None:
    async with connect() as stream:
        assert (await ask(stream, text))[0] == status


async def test_a_malformed_request_target_is_parsed_leniently_as_a_path(connect: Connect) -> None:
    async with connect() as stream:
        status, body = await ask(stream, f"GET //[%ff?%zz&a HTTP/1.1\r\n{LOCAL}\r\n")
        assert (status, body) == (
            200,
            {"method": "GET", "path": ["[\ufffd"], "query": {"%zz": "", "a": ""}, "body": None},
        )


async def test_a_connection_without_a_request_is_evicted_at_the_limit(
    connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(http, "CONNECTIONS_MAX", 2)
    async with connect() as first, connect() as second:
        assert (await ask(first, f"GET / HTTP/1.1\r\n{LOCAL}\r\n"))[0] == 200
        async with connect() as third:
            assert (await ask(third, f"GET / HTTP/1.1\r\n{LOCAL}\r\n"))[0] == 200
            assert await is_closed(second)
            assert (await ask(first, f"GET / HTTP/1.1\r\n{LOCAL}\r\n"))[0] == 200


async def test_the_idle_timeout_does_not_close_a_connection_with_a_pending_response(
    connect: Connect, autojump_clock: MockClock
) -> None:
    async with connect() as stream:
        assert (await ask(stream, f"GET /slow HTTP/1.1\r\n{LOCAL}\r\n"))[0] == 200
        assert trio.current_time() >= 2 * WAITING_S_MAX
        assert await is_closed(stream)
        assert trio.current_time() >= 3 * WAITING_S_MAX


@pytest.mark.parametrize("connect", ["secret"], indirect=True)
async def test_a_401_names_the_authentication_scheme(connect):
    async with connect() as stream:
        await stream.send_all(f"GET / HTTP/1.1\r\n{LOCAL}\r\n".encode())
        response = await stream.receive_some()
    assert response.startswith(b"HTTP/1.1 401")
    assert b"\r\nWWW-Authenticate: Bearer " in response


async def test_an_absolute_url_in_the_request_line_sets_the_path_and_overrides_the_host_header(connect):
    async with connect() as stream:
        status, found = await ask(stream, "GET HTTP://localhost:1/brokers?id=2 HTTP/1.1\r\nHost: other.test\r\n\r\n")
        assert (status, found["path"], found["query"]) == (200, ["brokers"], {"id": "2"})
        assert (await ask(stream, f"GET http://other.test/brokers HTTP/1.1\r\n{LOCAL}\r\n"))[0] == 403
