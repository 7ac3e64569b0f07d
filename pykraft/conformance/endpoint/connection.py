"""A blocking connection to one broker. A response that is missing or cannot be decoded is an outcome, not an error."""

from __future__ import annotations

import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, Protocol

import trio

from pykraft import transport
from pykraft.common import real_time
from pykraft.common.address import HostPort
from pykraft.common.blocking import run_blocking
from pykraft.conformance.endpoint.messages import message
from pykraft.conformance.endpoint.outcomes import (
    CLOSED,
    NO_RESPONSE,
    SILENT,
    Kind,
    Unanswered,
    is_response,
)
from pykraft.conformance.wire import CLIENT_ID, CONNECT_TIMEOUT_S, framed
from pykraft.errors import PykraftError
from pykraft.protocol.api import ApiKey, response_class, response_header_version
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.frame import decode_response, encode_request
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.protocol.messages.response_header import ResponseHeaderData
from pykraft.security.client import ClientSecurity

RESPONSE_BYTES_MAX: Final = 100 << 20


class UnreachableError(PykraftError):
    """No connection to a broker can be opened, or a new one gets no response."""


class Guard(Protocol):
    """Sees each request before it is sent, and may raise; and then its response."""

    def check(self, request: Any, version: int) -> None: ...

    def learn(self, request: Any, response: Any) -> None: ...


class Connection:
    """A connection that is opened when needed, also after the broker has closed it.

    `record` gets each frame, and whether it went to the broker.
    """

    def __init__(
        self, address: HostPort, guard: Guard, timeout_s: float, security: ClientSecurity | None = None,
        record: Callable[[bytes, bool], None] = lambda _frame, _is_request: None,
    ) -> None:  # fmt: skip
        self._address, self._guard, self._security, self._record = address, guard, security, record
        self._timeout_s = timeout_s
        self._socket: socket.socket | None = None
        self._received = bytearray()
        self._correlation_id = 0
        self.trailing_bytes = 0
        """The number of bytes after the end of the last response, which most clients ignore."""

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
        self._socket, self._received = None, bytearray()

    def exchange(self, request: Any, version: int) -> Any:
        """Return the response, or another outcome. Raises as `send` does."""
        self.send(request, version)
        if getattr(request, "acks", None) != 0:
            return self.receive()
        following = self.exchange(message(ApiKey.API_VERSIONS), 0)
        return SILENT if is_response(following) else following

    def send(self, request: Any, version: int) -> None:
        """Raises UnreachableError, and what the guard raises."""
        self._guard.check(request, version)
        opened = self._socket or self._open()
        self._request, self._version, self._correlation_id = request, version, self._correlation_id + 1
        header = RequestHeaderData(request.API_KEY, version, self._correlation_id, CLIENT_ID)
        frame = framed(encode_request(header, request))
        self._record(frame, True)
        self.trailing_bytes = 0
        with suppress(OSError):  # `receive` notices it.
            opened.settimeout(self._timeout_s)
            opened.sendall(frame)

    def receive(self) -> Any:
        """Return the response to the last request, or another outcome."""
        if (response := self.poll(self._timeout_s)) is None:
            self.close()
            return NO_RESPONSE
        return response

    def poll(self, timeout_s: float) -> Any:
        """Like `receive`, but return None if the response takes longer."""
        try:
            response = self._decode(self._frame(real_time.monotonic() + timeout_s))
        except TimeoutError:
            return None
        except OSError:
            self._record(b"", False)
            self.close()
            return CLOSED
        except ProtocolError as error:
            self.close()
            return Unanswered(Kind.UNDECODABLE, str(error))
        self._guard.learn(self._request, response)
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
        self._record(bytes(data[:end]), False)
        return bytes(data[4:end])

    def _decode(self, frame: bytes) -> Any:
        if int.from_bytes(frame[:4]) != self._correlation_id:
            raise ProtocolError("its correlation id belongs to no request that expects a response")
        key, version = self._request.API_KEY, self._version
        try:
            return decode_response(frame, key, version).body
        except ProtocolError:
            _, begin = ResponseHeaderData.decode_prefix(frame, response_header_version(key, version))
            response, end = response_class(key).decode_prefix(frame, version, begin)
        self.trailing_bytes = len(frame) - end
        return response

    def _open(self) -> socket.socket:
        host, security = self._address.host, self._security
        try:
            self._socket = socket.create_connection(self._address, CONNECT_TIMEOUT_S)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if security is not None and security.context is not None:
                self._socket = security.context.wrap_socket(self._socket, server_hostname=host)
            if security is not None and security.log_in is not None:
                run_blocking(_log_in, self._socket, security, host)
        except OSError as error:
            self.close()
            raise UnreachableError(f"cannot connect to {self._address}: {error.strerror or error}") from error
        return self._socket


async def _log_in(opened: socket.socket, security: ClientSecurity, host: str) -> None:
    connection = transport.Connection(_BlockingStream(opened), host, CLIENT_ID)
    await transport.log_in(connection, security, host, opened.getpeername()[0])


class _BlockingStream(trio.abc.Stream):
    """A blocking socket, for an event loop that only authenticates."""

    def __init__(self, opened: socket.socket) -> None:
        self._socket = opened

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        self._socket.sendall(data)

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        return self._socket.recv(max_bytes or 1 << 16)

    async def wait_send_all_might_not_block(self) -> None:
        """`send_all` blocks instead."""

    async def aclose(self) -> None:
        """The socket's owner closes it."""
