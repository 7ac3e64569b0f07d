"""The listener of controllers and brokers: accepts connections, and handles each one's requests in sequence.

As in Kafka, a connection's next request is read only after the previous response is sent, so at most one response is
pending for a peer that does not read. A throttled connection is not read until its throttle time is over. A bad frame
closes only its own connection.

At the connection limit, a new connection evicts the oldest one that has never sent a request, or else the longest idle
one if that has been idle for IDLE_S_MIN. The new connection is closed if none can be evicted, or if its address has
reached `max.connections.per.ip`. Source: SocketServer.scala.
"""

from __future__ import annotations  # noqa: TID251 - reading the annotations would run the lazy imports

import errno
import logging
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from math import inf
from typing import Final, NamedTuple, Protocol

import trio

from pykraft.common.accept import serve_connections
from pykraft.common.address import HostPort
from pykraft.common.ports import open_listeners
from pykraft.core.image.model import Endpoint
from pykraft.gate import KilledError, NoResponseError, OneWayRequestError
from pykraft.protocol.api import ApiKey
from pykraft.security.settings import ANONYMOUS, HandshakeError
from pykraft.server.network.arrivals import ARRIVALS_AT_ONCE, HANDSHAKES_AT_ONCE, Arrivals
from pykraft.server.network.connection import Connection
from pykraft.server.network.connection_limits import ConnectionLimits, ListenError
from pykraft.server.network.own_connections import OwnConnections
from pykraft.server.unsent import UnsentResponses
from pykraft.transport import FRAME_BYTES_MAX, FrameStream
lazy from pykraft.security.login import SaslServerAuthenticator
lazy from pykraft.server.network.listener_security import ListenerSecurity

log = logging.getLogger(__name__)

LISTEN_BACKLOG: Final = 128
IDLE_S_MIN: Final = 10.0
"""The idle time after which a connection may be closed to admit a new one. Brokers send heartbeats more often."""
LOGIN_S_MAX: Final = 10.0
"""How long a peer that has not authenticated may take for its next request."""
_FETCH: Final = ApiKey.FETCH.to_bytes(2)
"""The first two bytes of a Fetch request. A replica uses its Fetch connection for nothing else."""


class BoundListener(NamedTuple):
    """A listener's sockets, advertised endpoint, optional TLS and SASL, and the principal of unauthenticated peers."""

    sockets: list[trio.SocketListener]
    endpoint: Endpoint
    security: ListenerSecurity | None = None
    principal: str = ANONYMOUS
    own_connections: OwnConnections | None = None


class Responder(Protocol):
    """The controller or the broker behind a listener."""

    def now_ms(self) -> int:
        """Return the current time in ms since 1970, against which SASL sessions expire."""

    async def admit(self, connection: Connection) -> bool:
        """Wait until a new connection may be read and return True, or return False to close it."""

    async def respond(self, connection: Connection, frame: bytes) -> bytes:
        """Handle a request frame and return the response frame.

        Raises NoResponseError, OneWayRequestError. Any other exception closes the connection.
        """

    def report(self, connection: Connection, error: Exception) -> None:
        """Log the error that has ended a connection, or raise it."""


class Listener:
    """Serves the connections on all of a node's bound addresses.

    With `limits`, the addresses share the connection limits, and new connections are read a few at a time.
    `plain_stream` wraps the sockets without TLS. `unsent` counts the responses that are being sent.
    """

    def __init__(
        self,
        responder: Responder,
        limits: ConnectionLimits | None = None,
        unsent: UnsentResponses | None = None,
        plain_stream: Callable[[trio.SocketStream], trio.abc.Stream] = lambda stream: stream,
    ) -> None:
        self.request_bytes_max = FRAME_BYTES_MAX
        self.connections: set[Connection] = set()
        self._responder, self._limits, self._plain_stream = responder, limits, plain_stream
        self._unsent = unsent or UnsentResponses()
        self._idle_s_max = inf
        self._by_host: Counter[str] = Counter()
        self._arrivals: Arrivals | None = None
        self._silent: OrderedDict[Connection, None] = OrderedDict()
        """Connections that have not sent a request yet, the oldest first."""
        self._idle: OrderedDict[Connection, None] = OrderedDict()
        """Connections that are waiting for their peer's next request, or for it to read a response; oldest first."""

    def limit_idle_time(self, idle_s_max: float) -> None:
        """Set the idle timeout, also for open connections. It covers silence, partial frames and unread responses."""
        self._idle_s_max = idle_s_max
        for each in self.connections:
            if not each.must_authenticate:
                each.scope.deadline = each.idle_since_s + idle_s_max

    async def serve(self, bound: Sequence[BoundListener]) -> None:
        """Accept connections and handle their requests until cancelled."""
        with ExitStack() as stack:
            stack.callback(self._close_connections)
            async with trio.open_nursery() as nursery:
                if self._limits is not None:
                    at_once = HANDSHAKES_AT_ONCE if any(each.security for each in bound) else ARRIVALS_AT_ONCE
                    self._arrivals = stack.enter_context(closing(Arrivals(at_once)))
                    nursery.start_soon(self._arrivals.run)
                    nursery.start_soon(self._limits.run)
                for listener in bound:
                    if listener.security is not None:
                        nursery.start_soon(listener.security.run)
                    connect = partial(self.serve_connection, listener)
                    nursery.start_soon(serve_connections, connect, listener.sockets, self._make_room)

    def _close_connections(self) -> None:
        for each in self.connections:
            each.scope.cancel()

    async def serve_connection(self, listener: BoundListener, stream: trio.SocketStream) -> None:
        """Handle a connection's requests until it ends or the listener stops. The caller closes the socket."""
        try:
            connection = Connection(stream, listener.endpoint.name, listener.principal, listener.own_connections)
        except OSError:
            return
        if self._limits is not None and not self._has_room(connection, self._limits):
            return
        self.connections.add(connection)
        self._by_host[connection.host] += 1
        try:
            with connection.scope:
                if await self._responder.admit(connection):
                    await self._serve(connection, await self._open(stream, connection, listener.security), listener)
            if trio.current_time() >= connection.scope.deadline:
                if connection.must_authenticate:
                    raise HandshakeError(f"the client has not authenticated within {LOGIN_S_MAX:.0f} s")
                idle_ms = self._idle_s_max * 1000
                log.info("%s: connection closed: idle for %.0f ms (connections.max.idle.ms)", connection.peer, idle_ms)
        except Exception as error:
            if isinstance(error, OSError | trio.BrokenResourceError) and not isinstance(error, HandshakeError):
                log.debug("%s: connection lost: %s", connection.peer, error)
            else:
                self._responder.report(connection, error)
        finally:
            self.connections.discard(connection)
            self._silent.pop(connection, None)
            self._idle.pop(connection, None)
            self._by_host[connection.host] -= 1
            if not self._by_host[connection.host]:
                del self._by_host[connection.host]

    def _has_room(self, connection: Connection, limits: ConnectionLimits) -> bool:
        host_max = limits.of_host(connection.host)
        if self._by_host[connection.host] >= host_max:
            log.warning(
                "Rejected connection from %s, address already has the configured maximum of %d connections"
                " (max.connections.per.ip).",
                connection.peer,
                host_max,
            )
            return False
        return len(self.connections) < limits.total or self._make_room(connection.peer, "max.connections")

    def _make_room(self, peer: str, limit: str) -> bool:
        """Close the oldest connection without a request, or else the longest idle one, and return True.

        Returns False if every connection has sent a request and none has been idle for IDLE_S_MIN.
        """
        for waiting, idle_s_min in ((self._silent, 0.0), (self._idle, IDLE_S_MIN)):
            first = next(iter(waiting), None)
            if first is not None and (idle_s := trio.current_time() - first.idle_since_s) >= idle_s_min:
                del waiting[first]
                first.scope.cancel()
                log.warning(
                    "%s: connection closed: no request for %d s, and a new connection needs the slot (%s)",
                    first.peer,
                    idle_s,
                    limit,
                )
                return True
        log.warning(
            "%s: connection rejected: %d connections are open already (%s); close some or raise the limit",
            peer,
            len(self.connections),
            limit,
        )
        return False

    async def _open(
        self, stream: trio.SocketStream, connection: Connection, security: ListenerSecurity | None
    ) -> FrameStream:
        """Perform a new connection's TLS handshake, if any, and return its frame stream.

        Raises HandshakeError, OSError.
        """
        self._silent[connection] = None
        connection.idle_since_s = trio.current_time()
        connection.scope.deadline = connection.idle_since_s + self._idle_s_max
        if self._arrivals is not None:
            await self._arrivals.wait_readable(stream.socket)
        if security is None:
            return FrameStream(self._plain_stream(stream), self.request_bytes_max)
        with_tls, connection.principal, connection.login = await security.accept(stream)
        bytes_max = security.sasl_bytes_max if connection.must_authenticate else self.request_bytes_max
        return FrameStream(with_tls or self._plain_stream(stream), bytes_max)

    async def _serve(self, connection: Connection, frames: FrameStream, listener: BoundListener) -> None:
        """Read and handle a connection's requests, one at a time.

        This is a hot path, so it updates the deadline only if there is a timeout.
        """
        respond, scope, login, unsent = self._responder.respond, connection.scope, connection.login, self._unsent
        arrivals = self._arrivals if listener.security is None else None  # TLS may have read the next request already.
        waiting, can_wait = self._silent, False
        while True:
            if connection.must_authenticate:
                scope.deadline = trio.current_time() + LOGIN_S_MAX
            elif self._idle_s_max < inf or login is not None:
                scope.deadline = trio.current_time() + self._idle_s_max
            if arrivals and can_wait and len(self.connections) > ARRIVALS_AT_ONCE and not frames.has_more:
                await arrivals.wait_readable(connection.socket)
            frame = await frames.read()
            waiting.pop(connection, None)
            waiting, connection.idle_since_s = self._idle, inf
            if frame is None or scope.cancel_called:
                return
            if self._idle_s_max < inf or login is not None:
                scope.deadline = inf
            can_wait = arrivals is not None and frame.startswith(_FETCH)
            try:
                if login is not None and login.has_bare_messages:
                    response = login.answer(frame, self._responder.now_ms())
                else:
                    response = await respond(connection, frame)
            except OneWayRequestError:
                response = None
            except NoResponseError as fault:
                self._begin_idle_time(connection)
                await frames.break_off(fault)
                return
            except KilledError as end:
                if end.response is not None:
                    await frames.write(end.response)
                raise
            self._begin_idle_time(connection)
            waiting[connection] = None
            if response is not None:
                unsent.size += len(response)
                try:
                    await frames.write(response)
                finally:
                    unsent.size -= len(response)
            if login is not None:
                self._follow(login, frames)
            del frame, response  # They can be large, and the next request may take minutes.
            if connection.throttle_s > 0:
                scope.deadline = inf
                await trio.sleep(connection.throttle_s)

    def _follow(self, login: SaslServerAuthenticator, frames: FrameStream) -> None:
        """Raise HandshakeError if authentication has failed, or lift the SASL frame size limit if it has succeeded."""
        if login.failure is not None:
            raise HandshakeError(login.failure)
        if login.identity is not None:
            frames.bytes_max = self.request_bytes_max

    def _begin_idle_time(self, connection: Connection) -> None:
        connection.idle_since_s = now_s = trio.current_time()
        if self._idle_s_max < inf:
            connection.scope.deadline = now_s + self._idle_s_max


async def bind(host: str, port: int) -> list[trio.SocketListener]:
    """Listen on every address of a host, as `open_listeners` does; port 0 takes a free one. Raises ListenError."""
    with as_listen_error(host, port):
        return await open_listeners(host, port, LISTEN_BACKLOG)


@contextmanager
def as_listen_error(host: str, port: int) -> Iterator[None]:
    """Turn a failure to resolve or bind an address during the block into a ListenError with advice."""
    try:
        yield
    except (OSError, UnicodeError) as error:
        is_taken = isinstance(error, OSError) and error.errno == errno.EADDRINUSE
        remedy = "stop the process that uses the port, or " if is_taken else ""
        reason = getattr(error, "strerror", None) or error
        raise ListenError(f"cannot listen on {HostPort(host, port)}: {reason}; {remedy}give another address") from error
