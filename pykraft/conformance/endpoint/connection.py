"""A blocking connection to one broker. A response that is missing or cannot be decoded is an outcome, not an error."""

import socket
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import pairwise
from typing import Final, NamedTuple, cast

import trio

from pykraft import transport
from pykraft.common import real_time
from pykraft.common.address import HostPort
from pykraft.common.blocking import run_blocking
from pykraft.conformance.endpoint.allow_list import AllowList, is_listing
from pykraft.conformance.endpoint.messages import ApiMessage, message
from pykraft.conformance.endpoint.outcomes import CLOSED, NO_RESPONSE, SILENT, Kind, Outcome, Unanswered, is_response
from pykraft.conformance.waits import waiting_for
from pykraft.conformance.wire import CLIENT_ID, CONNECT_TIMEOUT_S, framed
from pykraft.errors import PykraftError
from pykraft.protocol.api import ApiKey, api_name, request_class, response_class, response_header_version
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.frame import decode_response, encode_request, encode_response
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.protocol.messages.response_header import ResponseHeaderData
from pykraft.security.client import ClientSecurity

RESPONSE_BYTES_MAX: Final = 100 << 20
_CUTS: Final = (2, 7, 15)
"""The byte positions at which to split a request that is sent in pieces.

They fall inside the size prefix, the API version and the client id.
"""
_PIECE_PAUSE_S: Final = 0.05


class UnreachableError(PykraftError):
    """No connection to a broker can be opened, or a new one gets no response."""


class _InFlight(NamedTuple):
    request: ApiMessage
    version: int
    correlation_id: int


class Connection:
    """A connection that is opened when needed, also after the broker has closed it.

    `record` gets each frame, and whether it went to the broker.
    """

    def __init__(
        self,
        address: HostPort,
        guard: AllowList,
        timeout_s: float,
        security: ClientSecurity | None = None,
        record: Callable[[bytes, bool], None] = lambda _frame, _is_request: None,
    ) -> None:
        self._address, self._guard, self._security, self._record = address, guard, security, record
        self._timeout_s = timeout_s
        self._socket: socket.socket | None = None
        self._received = bytearray()
        self.client_id: str | None = CLIENT_ID
        self.correlation_id = 1
        """The correlation id of the next request."""
        self._held: bytearray | None = None
        self._in_flight = deque[_InFlight]()
        self.session_ms = 0
        """The lifetime of the SASL session, or 0 if none expires."""
        self.fetch_sessions: dict[int, int] = {}
        """The version of Fetch with which each session was opened."""
        self.trailing_bytes = 0
        """The number of bytes after the end of the last response, which most clients ignore."""
        self.was_version_refused = False
        """Whether the last response was an ApiVersions response with UNSUPPORTED_VERSION, even if the rest was
        unreadable.
        """

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
        self._socket, self._received = None, bytearray()
        self._in_flight.clear()

    def exchange(self, request: ApiMessage, version: int, timeout_s: float | None = None) -> Outcome:
        """Send a request, and return its response or other outcome. Raises UnreachableError, RefusedError."""
        self.send(request, version)
        if getattr(request, "acks", None) != 0:
            return self.receive(timeout_s)
        following = self.exchange(message(ApiKey.API_VERSIONS), 0, timeout_s)
        return SILENT if is_response(following) else following

    def send(self, request: ApiMessage, version: int, *, in_pieces: bool = False) -> None:
        """Send a request if the allow list permits it. Raises UnreachableError, RefusedError.

        If `version` is newer than pykraft knows, the body is encoded in the latest known version.
        """
        self._guard.check(request, version)
        self._write(request, version, _CUTS if in_pieces else ())

    @contextmanager
    def in_one_write(self) -> Iterator[None]:
        """Send the requests of a block together, so that all are in flight however quickly the broker responds."""
        held = self._held = bytearray()
        try:
            yield
        finally:
            self._held = None
        self._transmit(bytes(held))

    def _write(self, request: ApiMessage, version: int, cuts: tuple[int, ...] = ()) -> None:
        if self._socket is None:
            self._open()
        known = min(version, request_class(request.API_KEY).MAX_VERSION)
        if getattr(request, "acks", None) != 0:
            self._in_flight.append(_InFlight(request, known, self.correlation_id))
        data = encode_request(RequestHeaderData(request.API_KEY, known, self.correlation_id, self.client_id), request)
        self.correlation_id += 1
        frame = framed(data[:2] + version.to_bytes(2) + data[4:])
        self._record(frame, True)
        self.trailing_bytes = 0
        if self._held is None:
            self._transmit(frame, cuts)
        else:
            self._held += frame

    def _transmit(self, data: bytes, cuts: tuple[int, ...] = ()) -> None:
        assert self._socket is not None
        with suppress(OSError):  # `receive` notices the broken connection.
            self._socket.settimeout(self._timeout_s)
            for begin, end in pairwise((0, *cuts, len(data))):
                if begin:
                    real_time.sleep(_PIECE_PAUSE_S)
                self._socket.sendall(data[begin:end])

    def receive(self, timeout_s: float | None = None) -> Outcome:
        """Return the response to the oldest request in flight, or another outcome."""
        with waiting_for(f"a response to {api_name(self._in_flight[0].request.API_KEY)} from {self._address}"):
            response = self.poll(timeout_s or self._timeout_s)
        if response is None:
            self.close()
            return NO_RESPONSE
        return response

    def poll(self, timeout_s: float) -> Outcome | None:
        """Return the outcome of the oldest request in flight, or None if there is none within `timeout_s`."""
        try:
            return self._take(self._frame(real_time.monotonic() + timeout_s))
        except TimeoutError:
            return None
        except OSError:
            self._record(b"", False)
            self.close()
            return CLOSED
        except ProtocolError as error:
            self.close()
            return Unanswered(Kind.UNDECODABLE, str(error))

    def _take(self, frame: bytes) -> ApiMessage:
        """Decode, record and return a response.

        Other users' topics, groups and transactions are removed from listings.
        """
        may_be_listing = any(is_listing(sent.request) for sent in self._in_flight)
        request, version, correlation_id = sent = self._in_flight.popleft()
        try:
            response = self._decode(frame, sent)
        except ProtocolError:
            self._record(framed(frame[:4] if may_be_listing else frame), False)
            raise
        if is_listing(request):
            self._guard.drop_others(response)
            frame = encode_response(request.API_KEY, version, correlation_id, response)
        self._record(framed(frame), False)
        self._guard.learn(request, response)
        if request.API_KEY == ApiKey.FETCH and response.session_id:
            self.fetch_sessions[response.session_id] = version
        return response

    def _frame(self, deadline_s: float) -> bytes:
        assert self._socket is not None
        data = self._received
        while len(data) < (end := 4 + int.from_bytes(data[:4])):
            if end > RESPONSE_BYTES_MAX:
                raise ProtocolError(f"its size is {end - 4} bytes")
            if real_time.monotonic() > deadline_s + 1:  # The bytes come too slowly.
                raise TimeoutError
            self._socket.settimeout(max(0.001, deadline_s - real_time.monotonic()))
            if not (more := self._socket.recv(1 << 16)):
                raise ConnectionResetError
            data += more
        self._received = data[end:]
        return bytes(data[4:end])

    def _decode(self, frame: bytes, sent: _InFlight) -> ApiMessage:
        correlation_id = int.from_bytes(frame[:4])
        if any(later.correlation_id == correlation_id for later in self._in_flight):
            raise ProtocolError("it belongs to a later request, but responses must keep the order of their requests")
        if correlation_id != sent.correlation_id:
            raise ProtocolError("its correlation id belongs to no request that expects a response")
        key = sent.request.API_KEY
        is_too_new = key == ApiKey.API_VERSIONS and int.from_bytes(frame[4:6]) == ErrorCode.UNSUPPORTED_VERSION
        self.was_version_refused = is_too_new
        version = 0 if is_too_new else sent.version
        try:
            return cast("ApiMessage", decode_response(frame, key, version).body)
        except ProtocolError:
            _, begin = ResponseHeaderData.decode_prefix(frame, response_header_version(key, version))
            response, end = response_class(key).decode_prefix(frame, version, begin)
        self.trailing_bytes = len(frame) - end
        return cast("ApiMessage", response)

    def _open(self, *, logs_in: bool = True) -> socket.socket:
        host, security = self._address.host, self._security
        try:
            self._socket = socket.create_connection(self._address, CONNECT_TIMEOUT_S)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if security is not None and security.context is not None:
                self._socket = security.context.wrap_socket(self._socket, server_hostname=host)
            if logs_in and security is not None and security.log_in is not None:
                self.log_in()
        except OSError as error:
            self.close()
            raise UnreachableError(f"cannot connect to {self._address}: {error.strerror or error}") from error
        return self._socket

    def log_in(self) -> None:
        """Authenticate or re-authenticate on the open connection. Raises OSError."""
        assert self._socket is not None
        assert self._security is not None
        self.session_ms = run_blocking(_log_in, self._socket, self._security, self._address.host)

    def open_with_bare_tokens(self) -> None:
        """Connect and authenticate the legacy way: SaslHandshake v0, then raw SASL tokens without SaslAuthenticate.

        Raises OSError, UnreachableError.
        """
        assert self._security is not None
        assert self._security.log_in is not None
        opened = self._open(logs_in=False)
        self._write(message(ApiKey.SASL_HANDSHAKE, mechanism=self._security.mechanism), 0)
        if not is_response(chosen := self.receive()) or chosen.error_code:
            raise ConnectionError(f"SaslHandshake gets {chosen}")
        tokens = self._security.log_in(self._address.host, opened.getpeername()[0])
        token = next(tokens)
        try:
            while True:
                opened.sendall(framed(token))
                token = tokens.send(self._frame(real_time.monotonic() + self._timeout_s))
        except StopIteration:
            return
        except ProtocolError as error:
            raise ConnectionError(f"a token cannot be read: {error}") from error


async def _log_in(opened: socket.socket, security: ClientSecurity, host: str) -> int:
    connection = transport.Connection(_BlockingStream(opened), host, CLIENT_ID)
    return await transport.log_in(connection, security, host, opened.getpeername()[0])


class _BlockingStream(trio.abc.Stream):
    """A blocking socket, for an event loop that only authenticates."""

    def __init__(self, opened: socket.socket) -> None:
        self._socket = opened

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        self._socket.sendall(data)

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        return self._socket.recv(max_bytes or 1 << 16)

    async def wait_send_all_might_not_block(self) -> None:
        """Do nothing, because `send_all` blocks instead."""

    async def aclose(self) -> None:
        """Do nothing, because the socket's owner closes it."""
