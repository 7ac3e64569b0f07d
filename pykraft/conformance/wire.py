"""Connections to the target. Their bytes are recorded, so that a failure can show the requests and responses."""

import socket
import struct
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from typing import Any, Final

import trio

from pykraft.common.address import HostPort
from pykraft.conformance.case import FailedError
from pykraft.conformance.waits import waiting_for
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.frame import decode_response, encode_request
from pykraft.protocol.message import Message
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.security.client import ClientSecurity
from pykraft.transport import FrameError, FrameStream, secured

CLIENT_ID: Final = "pykraft-conformance"
CONNECT_TIMEOUT_S: Final = 10.0
CLOSED_WITHIN_S: Final = 1.0
"""How soon the target must close a connection when a case expects that."""
NO_TAGS: Final = b"\0"
KEPT_BYTES_MAX: Final = 1 << 20
"""The most bytes that are recorded for one case."""


@dataclass(frozen=True, slots=True)
class Sent:
    """Bytes sent in one direction on a connection, `time_s` after the case began.

    Empty `data` means that the sender closed the connection. With `target_is_client`, the target opened the connection
    and sends the requests.
    """

    time_s: float
    connection: int
    to_target: bool
    data: bytes
    target_is_client: bool = False

    @property
    def is_request(self) -> bool:
        """Whether frames in this direction are requests."""
        return self.to_target != self.target_is_client


class EarlierFailedError(FailedError):
    """A failure from before the case that it fails. `traffic` was recorded then."""

    traffic: Sequence[Sent] = ()


class Traffic:
    """The recorded bytes of a case, on all of its connections."""

    def __init__(self) -> None:
        self._begun_s = trio.current_time()
        self._kept: list[Sent] = []
        self._size = 0
        self._connections = 0

    def __iter__(self) -> Iterator[Sent]:
        return iter(self._kept)

    def include(self, earlier: Iterable[Sent]) -> None:
        """Prepend traffic that was recorded before the case began, but on which its verdict depends."""
        self._kept[:0] = earlier

    def clear(self) -> None:
        """Forget the bytes that were recorded so far."""
        self._kept, self._size = [], 0

    def connection(self) -> int:
        """Return the number for a new connection."""
        self._connections += 1
        return self._connections

    def add(self, connection: int, data: bytes, *, to_target: bool) -> None:
        """Record these bytes, unless the total exceeds KEPT_BYTES_MAX."""
        self._size += len(data)
        if self._size <= KEPT_BYTES_MAX:
            self._kept.append(Sent(trio.current_time() - self._begun_s, connection, to_target, data))


class RecordedStream(trio.abc.Stream):
    """A stream that records its bytes, as plaintext if there is TLS. `socket_stream` is the stream below TLS."""

    def __init__(self, stream: trio.abc.Stream, socket_stream: trio.SocketStream, traffic: Traffic) -> None:
        self._stream = stream
        self._socket = socket_stream
        self._traffic = traffic
        self._number = traffic.connection()

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        self._traffic.add(self._number, bytes(data), to_target=True)
        await self._stream.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        await self._stream.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        data = bytes(await self._stream.receive_some(max_bytes))
        self._traffic.add(self._number, data, to_target=False)
        return data

    def reset(self) -> None:
        """Make `aclose` send a TCP reset."""
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

    async def send_eof(self) -> None:
        """Half-close the connection: the target can still send."""
        await self._socket.send_eof()

    async def aclose(self) -> None:
        await self._stream.aclose()


class WireConnection:
    """A connection to the target, for requests and for raw bytes. `timeout_s` is the response timeout."""

    def __init__(self, stream: RecordedStream, timeout_s: float, client_id: str = CLIENT_ID) -> None:
        self.stream = stream
        self.is_usable = True
        self.has_timed_out = False
        self._frames = FrameStream(stream)
        self._timeout_s = timeout_s
        self._client_id = client_id
        self._correlation_id = 0

    def encode(self, request: Message, version: int) -> bytes:
        """Return the frame of a request, without its size prefix."""
        self._correlation_id += 1
        header = RequestHeaderData(request.API_KEY, version, self._correlation_id, self._client_id)
        return encode_request(header, request)

    async def send(self, request: Message, version: int, timeout_s: float | None = None) -> Any:
        """Send a request and return the response. Raises FailedError for a missing, malformed or too long response."""
        await self.send_bytes(framed(self.encode(request, version)))
        return await self.response(ApiKey(request.API_KEY), version, self._correlation_id, timeout_s)

    async def response(
        self,
        key: ApiKey,
        version: int,
        correlation_id: int | None = None,
        timeout_s: float | None = None,
        *,
        sent_version: int | None = None,
    ) -> Any:
        """Read the next response and decode it as this API and version. Raises FailedError.

        `sent_version` is the version of the request, if that differs.
        """
        name, field = api_name(key), f"{api_name(key)} v{version if sent_version is None else sent_version}"
        try:
            with waiting_for(f"a response to {name}"):
                frame = await self.frame(timeout_s)
        except FailedError as failure:
            cause = unanswered(key) if self.has_timed_out else f"the connection closes after {name}"
            raise FailedError(failure.expected, failure.got, field, cause=cause) from None
        try:
            header, _, body = decode_response(frame, key, version)
        except ProtocolError as error:
            got = f"{len(frame)} bytes that cannot be decoded: {error}"
            raise FailedError("a response", got, field, cause=f"{name} responses cannot be decoded") from error
        if correlation_id is not None and header.correlation_id != correlation_id:
            self.is_usable = False
            raise FailedError(correlation_id, header.correlation_id, "ResponseHeader.correlationId")
        return body

    async def send_bytes(self, data: bytes) -> None:
        """Send raw bytes. If the connection is closed, the error is not raised until the next read."""
        try:
            await self.stream.send_all(data)
        except trio.BrokenResourceError:
            self.is_usable = False

    async def frame(self, timeout_s: float | None = None) -> bytes:
        """Read the next frame. Raises FailedError when the connection closes or the timeout passes."""
        timeout_s = self._timeout_s if timeout_s is None else timeout_s
        got = f"no response within {timeout_s:g} s"
        with trio.move_on_after(timeout_s) as waiting:
            try:
                frame = await self._frames.read()
                if frame is not None:
                    return frame
                got = "a closed connection"
            except (FrameError, trio.BrokenResourceError) as error:
                got = str(error) or "a connection reset"
        self.is_usable, self.has_timed_out = False, waiting.cancelled_caught
        raise FailedError("a response", got, "connection")

    async def closes(self, within_s: float = CLOSED_WITHIN_S) -> None:
        """Wait until the target closes the connection. Raises FailedError when it responds or keeps it open."""
        self.is_usable = False
        within_s = min(within_s, self._timeout_s)
        got: object = f"an open connection after {within_s:g} s"
        with trio.move_on_after(within_s):
            try:
                data = await self.stream.receive_some()
                if not data:
                    return
                got = "a response"
            except trio.BrokenResourceError:
                return
        raise FailedError("a closed connection", got, "connection")


def unanswered(key: int) -> str:
    """Return the text `API gets no response`, under which a report groups all timeouts of this API."""
    return f"{api_name(key)} gets no response"


@asynccontextmanager
async def connected(
    address: str, traffic: Traffic, timeout_s: float, security: ClientSecurity | None = None
) -> AsyncIterator[WireConnection]:
    """Open a recorded connection to HOST:PORT. Raises OSError, AddressError."""
    host, port = HostPort.parse(address)
    try:
        with trio.fail_after(CONNECT_TIMEOUT_S):
            stream = await trio.open_tcp_stream(host, port)
    except trio.TooSlowError:
        raise TimeoutError(f"{address} accepted no connection within {CONNECT_TIMEOUT_S:g} s") from None
    async with stream:
        inside, _ = await secured(stream, host, security)
        async with RecordedStream(inside, stream, traffic) as recorded:
            yield WireConnection(recorded, timeout_s)


def raw_request(
    key: int,
    version: int,
    body: bytes,
    *,
    correlation_id: int = 1,
    client_id: bytes | None = CLIENT_ID.encode(),
    tags: bytes = b"",
) -> bytes:
    """Build the frame of a request from raw parts, without its size prefix.

    `tags` are the header's tagged fields: absent before the first flexible version, and `NO_TAGS` when empty.
    """
    size = -1 if client_id is None else len(client_id)
    return struct.pack(">hhih", key, version, correlation_id, size) + (client_id or b"") + tags + body


def framed(frame: bytes) -> bytes:
    """Return the frame with its size prefix."""
    return struct.pack(">i", len(frame)) + frame


def frames(sent: Sequence[Sent]) -> Iterator[Sent]:
    """Reassemble the recorded bytes into frames, as far as possible. A frame has the time of its last bytes."""
    unfinished: dict[tuple[int, bool], bytes] = {}
    last: dict[tuple[int, bool], Sent] = {}
    for chunk in sent:
        if not chunk.data:
            yield chunk
            continue
        direction = chunk.connection, chunk.to_target
        data = unfinished.pop(direction, b"") + chunk.data
        while len(data) >= 4 and 0 <= (size := int.from_bytes(data[:4], "big", signed=True)) <= len(data) - 4:
            yield replace(chunk, data=data[: 4 + size])
            data = data[4 + size :]
        if data:
            unfinished[direction], last[direction] = data, chunk
    for direction, data in unfinished.items():
        yield replace(last[direction], data=data)
