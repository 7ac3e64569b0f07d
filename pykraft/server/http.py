"""A small HTTP/1.1 server for a controller's JSON API, web pages and metrics.

At the connection limit, a new connection evicts the one that has waited longest for its client to send a request or to
read a response.
"""

import hmac
import logging
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import parse_qsl, unquote, urlsplit

import h11
import msgspec
import trio

from pykraft.common.accept import serve_connections
from pykraft.common.address import is_loopback
from pykraft.common.descriptors import DESCRIPTORS_RESERVED
from pykraft.common.documents import DocumentError, decode_json
from pykraft.errors import PykraftError

log = logging.getLogger(__name__)

_JOINED_BYTES_MAX: Final = 1024 * 1024
"""A larger body is sent apart from its head, since copying it would keep other threads waiting."""
CONNECTIONS_MAX: Final = 100
HEAD_BYTES_MAX: Final = 16 * 1024
BODY_BYTES_MAX: Final = 256 * 1024
WAITING_S_MAX: Final = 60.0
"""How long a client may take to send a request or read a response. It is also the idle timeout."""
RECEIVE_BYTES_MAX: Final = 64 * 1024
_ABSOLUTE_TARGET: Final = re.compile(r"https?://([^/?]*)", re.IGNORECASE)


class HttpError(PykraftError):
    """A request that is rejected. The message and `details` go to the client."""

    def __init__(self, status: HTTPStatus, message: str, **details: object) -> None:
        super().__init__(message)
        self.status = status
        self.details = details
        self.headers = {"WWW-Authenticate": 'Bearer realm="pykraft"'} if status is HTTPStatus.UNAUTHORIZED else {}


class MethodNotAllowedError(HttpError):
    """The request's path does not support its HTTP method. HEAD is allowed wherever GET is."""

    def __init__(self, message: str, methods: Sequence[str]) -> None:
        super().__init__(HTTPStatus.METHOD_NOT_ALLOWED, message)
        self.headers = {"Allow": ", ".join("GET, HEAD" if method == "GET" else method for method in methods)}


@dataclass(frozen=True, slots=True)
class HttpRequest:
    """A parsed HTTP request. `path` has the path's segments; `body` is the decoded JSON, or None without a body."""

    method: str
    path: tuple[str, ...]
    query: Mapping[str, str]
    body: Any


@dataclass(frozen=True, slots=True)
class Content:
    """A response that is not JSON. `type` is its media type."""

    type: str
    body: bytes
    headers: Mapping[str, str] = field(default_factory=dict)
    status: HTTPStatus = HTTPStatus.OK


type Handle = Callable[[HttpRequest], Awaitable[object]]
"""Returns the response: Content, a value to encode as JSON, or None for an empty object. Raises HttpError."""


class HttpServer:
    """An HTTP server that passes each authorized request to `handle`.

    With a `token`, a request needs `Authorization: Bearer TOKEN` or, for browsers, the token as its first path segment.
    Without a token, a request must name a loopback host and must not be cross-origin. With `is_public`, every request
    is accepted.
    """

    def __init__(self, handle: Handle, token: str | None, *, is_public: bool = False) -> None:
        self._is_public = is_public
        self._handle = handle
        self._token = token
        self._connections = 0
        self._waiting: dict[trio.CancelScope, None] = {}
        """The connections that are waiting for their client, the longest-waiting first."""

    async def serve(self, listeners: list[trio.SocketListener]) -> None:
        """Accept connections until cancelled."""
        # Half of the reserve, so that health checks still work when Kafka's listener has all other descriptors.
        await serve_connections(self.talk, listeners, self._make_room, DESCRIPTORS_RESERVED // 2)

    def _make_room(self, peer: str, limit: str) -> bool:
        """Close the longest-idle connection to admit a new one. Return False if all connections are busy."""
        oldest = next(iter(self._waiting), None)
        if oldest is None:
            log.warning("%s: connection rejected: %d connections are in use (%s)", peer, self._connections, limit)
            return False
        del self._waiting[oldest]
        oldest.cancel()
        return True

    async def talk(self, stream: trio.abc.Stream) -> None:
        """Handle the requests of a connection until it ends."""
        async with stream:
            if self._connections >= CONNECTIONS_MAX and not self._make_room("HTTP", "the server's maximum"):
                return
            self._connections += 1
            try:
                await self._serve(_Connection(stream))
            except (trio.BrokenResourceError, h11.ProtocolError, OSError) as error:
                log.debug("HTTP: connection lost: %s", error)
            except Exception:
                log.exception("HTTP: connection closed: unexpected error")
            finally:
                self._connections -= 1

    async def _serve(self, connection: _Connection) -> None:
        with trio.CancelScope() as waiting:
            try:
                is_open = True
                while is_open:
                    self._wait(waiting)
                    try:
                        request = await connection.read()
                        if request is None:
                            return
                        self._waiting.pop(waiting, None)
                        waiting.deadline = float("inf")
                        status, body = await self._respond(*request)
                    except HttpError as error:
                        status, body = error.status, _json({"error": str(error), **error.details}, error.headers)
                    self._wait(waiting)
                    is_open = await connection.write(status, body)
            finally:
                self._waiting.pop(waiting, None)

    def _wait(self, connection: trio.CancelScope) -> None:
        self._waiting.setdefault(connection)
        connection.deadline = trio.current_time() + WAITING_S_MAX

    async def _respond(self, head: h11.Request, body: bytes) -> tuple[HTTPStatus, object]:
        method = "GET" if head.method == b"HEAD" else head.method.decode("latin-1")
        target = head.target.decode("latin-1")
        headers = {name: value.decode("latin-1") for name, value in head.headers}
        if absolute := _ABSOLUTE_TARGET.match(target):  # Its authority replaces the Host header: RFC 9112, 3.2.2.
            headers[b"host"], target = absolute[1], target[absolute.end() :]
        path, _, query = target.partition("?")
        parts = tuple(unquote(part) for part in path.split("/") if part)
        try:
            if self._token is not None and parts and hmac.compare_digest(parts[0].encode(), self._token.encode()):
                parts = parts[1:]
            else:
                self._check_sender(headers)
            content = decode_json(body) if body else None
            response = await self._handle(HttpRequest(method, parts, dict(parse_qsl(query, True)), content))
        except HttpError:
            raise
        except DocumentError as error:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"the body is not JSON: {error}") from None
        except Exception:
            log.exception("HTTP: %s /%s failed", method, "/".join(parts))  # without the token
            raise HttpError(HTTPStatus.INTERNAL_SERVER_ERROR, "unexpected error, see the log of pykraft") from None
        return response.status if isinstance(response, Content) else HTTPStatus.OK, {} if response is None else response

    def _check_sender(self, headers: Mapping[bytes, str]) -> None:
        """Check the bearer token or, if none is configured, the Host and Origin headers. Raises HttpError."""
        if self._is_public:
            return
        if self._token is not None:
            scheme, _, token = headers.get(b"authorization", "").partition(" ")
            if scheme.lower() != "bearer" or not hmac.compare_digest(token.encode(), self._token.encode()):
                raise HttpError(HTTPStatus.UNAUTHORIZED, "give the token: Authorization: Bearer TOKEN")
            return
        host = headers.get(b"host", "")
        if headers.get(b"origin", f"http://{host}") != f"http://{host}" or not _is_local(host):
            raise HttpError(
                HTTPStatus.FORBIDDEN,
                "without a token, the URL must name localhost or 127.0.0.1, and no other web page may send the request",
            )


def _json(value: object, headers: Mapping[str, str]) -> Content:
    return Content("application/json", msgspec.json.encode(value) + b"\n", headers)


def _is_local(host: str) -> bool:
    """Return whether a Host header names a loopback host, which rules out DNS rebinding by a remote web page."""
    try:
        return is_loopback(urlsplit(f"//{host}").hostname or "")
    except ValueError:
        return False


class _Connection:
    """Reads requests from a stream and writes responses."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        self._stream = stream
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=HEAD_BYTES_MAX)
        self._wants_body = True

    async def read(self) -> tuple[h11.Request, bytes] | None:
        """Read the next request and its body, or return None when the connection ends. Raises HttpError."""
        http, head, body = self._http, None, bytearray()
        while True:
            try:
                event = http.next_event()
            except h11.RemoteProtocolError as error:
                raise HttpError(HTTPStatus(error.error_status_hint), str(error)) from None
            match event:
                case h11.NEED_DATA:
                    if http.they_are_waiting_for_100_continue:
                        go_on = h11.InformationalResponse(status_code=HTTPStatus.CONTINUE, headers=[])
                        await self._stream.send_all(http.send(go_on) or b"")
                    http.receive_data(bytes(await self._stream.receive_some(RECEIVE_BYTES_MAX)))
                case h11.Request():
                    head = event
                    self._wants_body = event.method != b"HEAD"
                case h11.Data():
                    body += event.data
                    if len(body) > BODY_BYTES_MAX:
                        message = f"the body has more than {BODY_BYTES_MAX} bytes"
                        raise HttpError(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, message)
                case h11.EndOfMessage():
                    assert head is not None
                    return head, bytes(body)
                case _:
                    return None

    async def write(self, status: HTTPStatus, body: object) -> bool:
        """Send a response, and return whether the connection can be used for another request."""
        http = self._http
        if not isinstance(body, Content):
            body = _json(body, {})
        headers = {"Content-Type": body.type, "Content-Length": str(len(body.body)), **body.headers}
        response = h11.Response(status_code=status, headers=[*headers.items()], reason=status.phrase)
        parts = (response, h11.Data(data=body.body if self._wants_body else b""), h11.EndOfMessage())
        pieces = [piece for part in parts for piece in http.send_with_data_passthrough(part) or ()]
        for piece in pieces if len(body.body) > _JOINED_BYTES_MAX else [b"".join(pieces)]:
            await self._stream.send_all(piece)
        if http.our_state is not h11.DONE or http.their_state is not h11.DONE:
            return False
        http.start_next_cycle()
        return True
