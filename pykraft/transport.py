"""Kafka's framing and connections over trio, for all servers and clients in pykraft.

A frame is a length (int32, big-endian) and that many bytes: a request or a response, as `pykraft.protocol.frame` reads
and writes them.
"""

import os
import re
import socket
import ssl
import struct
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from math import inf
from typing import Any, Final, Self

import msgspec
import trio

from pykraft.errors import PykraftError, root_causes
from pykraft.gate import Gate, NoResponseError
from pykraft.protocol.api import ApiKey, response_class
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.frame import decode_request_header, decode_response, encode_request, encode_response
from pykraft.protocol.message import Message
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.protocol.messages.sasl_authenticate_request import SaslAuthenticateRequestData
from pykraft.protocol.messages.sasl_authenticate_response import SaslAuthenticateResponseData
from pykraft.protocol.messages.sasl_handshake_request import SaslHandshakeRequestData
from pykraft.protocol.messages.sasl_handshake_response import SaslHandshakeResponseData
from pykraft.security.client import ClientSecurity
from pykraft.security.sasl import Messages
from pykraft.security.settings import HandshakeError
from pykraft.security.tls import connect_tls, failure_reason

FRAME_BYTES_MAX: Final = 100 * 1024 * 1024
"""Kafka's default of socket.request.max.bytes; no response may be larger either."""
RECEIVE_BYTES_MAX: Final = 65_536
JOINED_BYTES_MAX: Final = 256 * 1024
"""The largest frame that is concatenated with its size prefix and sent in a single write.

A single write lowers latency (by 1 ms for the records of 1,000 partitions), but keeps a copy of the frame in memory
until the peer has read it.
"""

CONNECT_S_MAX: Final = 30.0
"""The timeout for connecting, including TLS and SASL, like Kafka's socket.connection.setup.timeout.max.ms."""
LOGIN_CLIENT_ID: Final = "pykraft"
SESSION_PART_USED: Final = 0.85
"""The fraction of a SASL session's lifetime after which a client re-authenticates, as Kafka's clients do."""
NODE_ID_MAX: Final = 2**31 - 1

_BROKER_CLIENT_ID: Final = re.compile(r"(?:raft-client-)?([0-9]{1,10})")
_LENGTH: Final = struct.Struct(">i")


class FrameError(PykraftError):
    """The connection is unusable because of an invalid size prefix, a truncated frame or a wrong correlation id."""


class KafkaRequest(msgspec.Struct, frozen=True):
    """An encoded Kafka request with its context, as the fault-injecting interceptors of a `Gate` see it.

    `peer` is the other side as `host:port`. `is_incoming` is True for a request to this node, and False for one it
    sends. `broker_id` is the receiving broker or, for a request in an Envelope, the forwarding broker, if known.

    An interceptor sets `error` to make the response carry that error code, optionally only for `error_topic` and
    `error_partition`. `faults` lists the faults injected so far.

    For client requests to a broker, `topic_ids` maps topic names to ids, and `complete` adds the fetch session's other
    partitions to a decoded incremental Fetch.
    """

    frame: bytes
    peer: str
    is_incoming: bool
    broker_id: int | None = None
    error: ErrorCode = ErrorCode.NONE
    faults: list[str] = msgspec.field(default_factory=list)
    error_topic: str | None = None
    error_partition: int | None = None
    topic_ids: Mapping[str, bytes] | None = None
    complete: Callable[[Any], None] | None = None
    connection_number: int | None = None
    """Identifies the connection on which a controller has read the request. A later one may have the same `peer`."""


class Traffic(msgspec.Struct):
    """Counts the requests and responses of connections, and their bytes with the length prefix."""

    requests: int = 0
    responses: int = 0
    outgoing_bytes: int = 0
    incoming_bytes: int = 0


def broker_of(client_id: str | None) -> int | None:
    """Return the broker id in the client id of a broker's controller channel or Raft client, or None.

    Source: NodeToControllerChannelManager.scala, KafkaRaftManager.scala.
    """
    found = _BROKER_CLIENT_ID.fullmatch(client_id or "")
    return None if found is None or int(found[1]) > NODE_ID_MAX else int(found[1])


class FrameStream:
    """Frames over a byte stream. Buffers only bytes that have arrived, at most one frame of `bytes_max`."""

    def __init__(self, stream: trio.abc.Stream, bytes_max: int = FRAME_BYTES_MAX) -> None:
        self._stream = stream
        self.bytes_max = bytes_max
        """The size limit for incoming frames, which may be changed between reads."""
        self._buffer = bytearray()

    @property
    def has_more(self) -> bool:
        """Whether any bytes of the next frame are already buffered."""
        return bool(self._buffer)

    async def read(self) -> bytes | None:
        """Read the next frame, without its size prefix. Return None if the peer closed between two frames.

        Raises FrameError for an invalid size or a truncated frame, and trio.BrokenResourceError.
        """
        buffer, end = self._buffer, _LENGTH.size
        while True:
            if len(buffer) >= _LENGTH.size:
                (size,) = _LENGTH.unpack_from(buffer)
                if not 0 <= size <= self.bytes_max:
                    raise FrameError(
                        f"a frame of {size} bytes, allowed are 0 to {self.bytes_max} (socket.request.max.bytes): does"
                        " the other side speak Kafka's protocol, without TLS?"
                    )
                if len(buffer) >= (end := _LENGTH.size + size):
                    frame = bytes(memoryview(buffer)[_LENGTH.size : end])
                    del buffer[:end]
                    return frame
            data = await self._stream.receive_some(RECEIVE_BYTES_MAX)
            if not data:
                if not buffer:
                    return None
                raise FrameError(f"the connection ended {end - len(buffer)} bytes before the end of a frame")
            buffer += data

    async def write(self, frame: bytes) -> None:
        """Send one frame. Raises trio.BrokenResourceError."""
        length = _LENGTH.pack(len(frame))
        if len(frame) <= JOINED_BYTES_MAX:
            await self._stream.send_all(length + frame)
        else:
            await self._stream.send_all(length)
            await self._stream.send_all(frame)

    async def break_off(self, fault: NoResponseError) -> None:
        """Simulate a lost or truncated response by sending only the bytes in `fault.beginning`, if any.

        Unless `fault.closes` is set, then discard incoming data until the peer disconnects. Raises
        trio.BrokenResourceError.
        """
        if fault.beginning:
            await self._stream.send_all(fault.beginning)
        if not fault.closes:
            self._buffer.clear()
            while await self._stream.receive_some(RECEIVE_BYTES_MAX):
                pass


class Connection:
    """A client connection to a Kafka listener. It sends one request at a time, through the interceptors of `gate`."""

    def __init__(
        self,
        stream: trio.abc.Stream,
        peer: str,
        client_id: str,
        gate: Gate | None = None,
        broker_id: int | None = None,
        *,
        traffic: Traffic | None = None,
    ) -> None:
        self.peer = peer
        self._traffic = traffic or Traffic()
        self._broker_id = broker_id
        self._frames = FrameStream(stream)
        self._client_id = client_id
        self._gate = gate or Gate()
        self._correlation_id = 0

    async def ask[ResponseT: Message](self, request: Message, version: int, response: type[ResponseT]) -> ResponseT:
        """Send a request in `version` and return the response; there is no timeout.

        Raises FrameError, ProtocolError for a response that cannot be decoded, trio.BrokenResourceError when the
        connection is lost.
        """
        self._correlation_id += 1
        header = RequestHeaderData(request.API_KEY, version, self._correlation_id, self._client_id)
        message = KafkaRequest(encode_request(header, request), self.peer, False, self._broker_id)
        try:
            frame = await self._gate.pass_on(message, self._exchange)
        except NoResponseError as fault:
            await self._frames.break_off(fault)
            raise trio.BrokenResourceError(f"{self.peer}: {fault}") from fault
        except trio.BrokenResourceError as error:
            if isinstance(cause := error.__cause__, ssl.SSLError) and self._correlation_id == 1:
                # With TLS 1.3, a client learns only from the first response that its certificate is rejected.
                raise trio.BrokenResourceError(failure_reason(cause)) from cause
            raise
        return _response(frame, request, version, self._correlation_id, response)

    async def _exchange(self, request: KafkaRequest) -> bytes:
        if request.error:
            return _refusal(request)
        await self._frames.write(request.frame)
        self._traffic.requests += 1
        self._traffic.outgoing_bytes += _LENGTH.size + len(request.frame)
        frame = await self._frames.read()
        if frame is None:
            raise trio.BrokenResourceError(f"{self.peer} closed the connection")
        self._traffic.responses += 1
        self._traffic.incoming_bytes += _LENGTH.size + len(frame)
        return frame


def _response[ResponseT: Message](
    frame: bytes, request: Message, version: int, correlation_id: int, response: type[ResponseT]
) -> ResponseT:
    if request.API_KEY == ApiKey.API_VERSIONS and int.from_bytes(frame[4:6]) == ErrorCode.UNSUPPORTED_VERSION:
        version = 0  # KIP-511. In every version, the error code follows the correlation id.
    header, _, body = decode_response(frame, request.API_KEY, version)
    if header.correlation_id != correlation_id:
        raise FrameError(f"the response has correlation id {header.correlation_id} instead of {correlation_id}")
    assert isinstance(body, response)
    return body


def _refusal(request: KafkaRequest) -> bytes:
    """Build a broker's error response to a whole LeaderAndIsr, UpdateMetadata or StopReplica request."""
    header = decode_request_header(request.frame)[0]
    key, version = header.request_api_key, header.request_api_version
    response: Any = response_class(key)()
    response.error_code = request.error
    return encode_response(key, version, header.correlation_id, response)


class BlockingConnection:
    """A connection for code without an event loop, such as benchmarks; responses come in the order of the requests."""

    def __init__(
        self, host: str, port: int, client_id: str, timeout_s: float, tls: ssl.SSLContext | None = None
    ) -> None:
        """Connect. Each step that takes longer than `timeout_s` raises TimeoutError, an OSError."""
        self._socket = socket.create_connection((host, port), timeout_s)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls is not None:
            self._socket = tls.wrap_socket(self._socket, server_hostname=host)
        self._client_id = client_id
        self._correlation_id = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *details: object) -> None:
        self.close()

    def close(self) -> None:
        self._socket.close()

    def ask[ResponseT: Message](self, request: Message, version: int, response: type[ResponseT]) -> ResponseT:
        """Send a request and return the response. Raises FrameError, ProtocolError, OSError."""
        self.send(request, version)
        return _response(self.receive(), request, version, self._correlation_id, response)

    def send(self, request: Message, version: int) -> None:
        """Send a request without waiting for its response. Raises OSError."""
        self._correlation_id += 1
        header = RequestHeaderData(request.API_KEY, version, self._correlation_id, self._client_id)
        self.send_frame(encode_request(header, request))

    def send_frame(self, frame: bytes) -> None:
        """Send an already encoded request, adding its size prefix. Raises OSError."""
        self._socket.sendall(_LENGTH.pack(len(frame)) + frame)

    def receive(self) -> bytes:
        """Return the frame of the next response. Raises FrameError, OSError."""
        (size,) = _LENGTH.unpack(self._read(_LENGTH.size))
        if not 0 <= size <= FRAME_BYTES_MAX:
            raise FrameError(f"a frame of {size} bytes")
        return self._read(size)

    def _read(self, size: int) -> bytes:
        data = bytearray()
        while len(data) < size:
            part = self._socket.recv(size - len(data))
            if not part:
                raise ConnectionResetError("the other side closed the connection")
            data += part
        return bytes(data)


@asynccontextmanager
async def connect(
    host: str,
    port: int,
    client_id: str,
    gate: Gate | None = None,
    broker_id: int | None = None,
    security: ClientSecurity | None = None,
) -> AsyncIterator[Connection]:
    """Connect to a Kafka listener and yield the connection, which is closed at the end of the block.

    `broker_id` identifies the peer to the interceptors of `gate`. Raises OSError if connecting fails.
    """
    async with await open_stream(host, port, security) as stream:
        yield Connection(stream, f"{host}:{port}", client_id, gate, broker_id)


async def open_stream(host: str, port: int, security: ClientSecurity | None = None) -> trio.abc.Stream:
    """Open an authenticated stream to a listener. Raises OSError, also on a timeout."""
    try:
        with trio.fail_after(CONNECT_S_MAX):
            stream = await _open_tcp_stream(host, port)
            try:
                inside, _ = await secured(stream, host, security)
                return inside
            except BaseException:
                await trio.aclose_forcefully(stream)
                raise
    except trio.TooSlowError:
        raise TimeoutError(f"no connection to {host}:{port} within {CONNECT_S_MAX:.0f} s") from None


async def _open_tcp_stream(host: str, port: int) -> trio.SocketStream:
    """Open a TCP connection. Unlike trio's own error, the OSError names the cause, such as a refused connection."""
    try:
        return await trio.open_tcp_stream(host, port)
    except OSError as error:
        if not isinstance(error.__cause__, ExceptionGroup):
            raise
        causes = root_causes(error.__cause__)
        reasons = {os.strerror(cause.errno) for cause in causes if isinstance(cause, OSError) and cause.errno}
        raise OSError(f"{error} ({', '.join(sorted(reasons))})") from error.__cause__


async def secured(stream: trio.SocketStream, host: str, security: ClientSecurity | None) -> tuple[trio.abc.Stream, int]:
    """Return the stream for requests to `host`, after the TLS handshake and SASL authentication of `security`.

    The second result is the session's lifetime, as from `log_in`. Closing either stream closes both.
    Raises OSError.
    """
    inside: trio.abc.Stream = stream
    session_ms = 0
    if security is not None and security.context is not None:
        inside = await connect_tls(stream, security.context, host)
    if security is not None and security.log_in is not None:
        connection = Connection(inside, host, LOGIN_CLIENT_ID)
        session_ms = await log_in(connection, security, host, stream.socket.getpeername()[0])
    return inside, session_ms


async def log_in(connection: Connection, security: ClientSecurity, host: str, address: str) -> int:
    """Authenticate or re-authenticate (KIP-368) a connection with SASL. `address` is the IP address of `host`.

    Returns the session's lifetime in ms, or 0 if it does not expire. Raises OSError.
    """
    assert security.log_in is not None
    try:
        return await _log_in(connection, security, security.log_in(host, address))
    except (FrameError, ProtocolError, trio.BrokenResourceError) as error:
        if isinstance(error.__cause__, ssl.SSLError):
            raise HandshakeError(failure_reason(error.__cause__)) from error
        raise HandshakeError(
            f"{security.mechanism} authentication was cut off ({error}): does the listener use SASL?"
        ) from error


def next_login_s(began_s: float, session_ms: int) -> float:
    """Return when to repeat an authentication that began at `began_s`; infinite if its session does not expire."""
    return began_s + SESSION_PART_USED * session_ms / 1000 if session_ms else inf


async def _log_in(connection: Connection, security: ClientSecurity, messages: Messages) -> int:
    """Run SaslHandshake and SaslAuthenticate, and return the session lifetime in ms.

    Raises HandshakeError if the server rejects them, and the errors of `Connection.ask`.
    """
    mechanism = security.mechanism
    chosen = await connection.ask(SaslHandshakeRequestData(mechanism), 1, SaslHandshakeResponseData)
    if chosen.error_code:
        raise HandshakeError(
            f"the listener has no SASL mechanism {mechanism}, but {', '.join(chosen.mechanisms) or 'none'}"
        )

    def step(challenge: bytes | None) -> bytes | None:
        try:
            return next(messages) if challenge is None else messages.send(challenge)
        except StopIteration:
            return None

    async def next_message(challenge: bytes | None) -> bytes | None:
        if security.blocks:
            return await trio.to_thread.run_sync(step, challenge, abandon_on_cancel=True)
        return step(challenge)

    message, session_ms = await next_message(None), 0
    while message is not None:
        response = await connection.ask(SaslAuthenticateRequestData(message), 1, SaslAuthenticateResponseData)
        if response.error_code:
            # The mechanism raises the error again, with its advice if it has any.
            messages.throw(HandshakeError(f"{mechanism} authentication failed: {response.error_message}"))
        message, session_ms = await next_message(response.auth_bytes), response.session_lifetime_ms
    return session_ms
