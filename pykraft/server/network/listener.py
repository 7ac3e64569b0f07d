"""A listener: accepts connections and handles their requests, each connection's in order, one at a time.

As in Kafka, a connection's next request is read once the last one has its response. So at most one response waits for a
peer that does not read. A throttled connection is not read until its throttle time is over. A bad frame closes only
its own connection.

When there are too many connections, a new one takes the place of the one that has been open the longest without ever
sending a request, or else of the one whose last request is the longest ago. If all are in use, it is closed. So is a
connection of an address that has as many as `max.connections.per.ip` allows.
"""

from __future__ import annotations

import errno
import logging
from collections import Counter, OrderedDict
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

import trio

from pykraft.gate import KilledError, NoResponseError
from pykraft.image.model import Endpoint
from pykraft.protocol.api import ApiKey
from pykraft.security.settings import HandshakeError
from pykraft.server.diagnostics import diagnostic
from pykraft.server.dispatch import BadRequestError, Connection, handle_request
from pykraft.server.network.accept import serve_connections
from pykraft.server.network.arrivals import ARRIVALS_AT_ONCE, HANDSHAKES_AT_ONCE, Arrivals
from pykraft.server.network.connection_limits import ConnectionLimits, ListenError
from pykraft.server.services import Services
from pykraft.transport import FrameError, FrameStream, KafkaRequest

if TYPE_CHECKING:
    from pykraft.security.login import Login
    from pykraft.server.network.listener_security import ListenerSecurity

log = logging.getLogger(__name__)

LISTEN_BACKLOG: Final = 128
IDLE_S_MIN: Final = 10.0
"""A connection without a request for so long can be closed for another one. Brokers send heartbeats more often."""
LOGIN_S_MAX: Final = 10.0
"""How long a peer that has not authenticated may take for its next request."""
_FETCH: Final = ApiKey.FETCH.to_bytes(2)
"""How a Fetch begins. The connection on which a replica sends one has nothing but Fetches."""
_REGISTRATION: Final = ApiKey.BROKER_REGISTRATION.to_bytes(2)


_Waiting: TypeAlias = OrderedDict[trio.CancelScope, tuple[str, float]]
"""Connections that wait for their peers, and since when, in seconds of trio's clock; the first one first."""


class BoundListener(NamedTuple):
    """One of Kafka's listeners: its sockets, its advertised endpoint, and its TLS and SASL, if any."""

    sockets: list[trio.SocketListener]
    endpoint: Endpoint
    security: ListenerSecurity | None = None


class Listener:
    """All bound addresses, which share the limits of connections. `serve` runs until cancelled."""

    def __init__(
        self,
        services: Services,
        bound: Sequence[BoundListener],
        limits: ConnectionLimits,
        on_response: Callable[[bytes, float], None] | None = None,
    ) -> None:
        """`on_response` is called with each handled request and the time until its response, in seconds."""
        self._services = services
        self._config = services.config
        self._bound = bound
        self._connections = 0
        self._by_host: Counter[str] = Counter()
        self._limits = limits
        self._on_response = on_response
        self._note_registration = None
        if services.refusals is not None:
            self._note_registration = diagnostic("the report of rejected brokers", services.refusals.note_registration)
        self._arrivals = Arrivals(HANDSHAKES_AT_ONCE) if any(listener.security for listener in bound) else Arrivals()
        self._silent: _Waiting = OrderedDict()
        """Connections that have not sent a request yet."""
        self._idle: _Waiting = OrderedDict()
        """Connections whose last request is handled, or that do not read the response."""

    async def serve(self) -> None:
        """Accept connections and handle their requests."""
        with closing(self._arrivals):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._arrivals.run)
                nursery.start_soon(self._limits.run)
                for listener in self._bound:
                    if listener.security is not None:
                        nursery.start_soon(listener.security.run)
                    connect = partial(self._connect, listener)
                    nursery.start_soon(serve_connections, connect, listener.sockets, self._make_room)

    async def _connect(self, listener: BoundListener, stream: trio.SocketStream) -> None:
        async with stream:
            try:
                host, port = stream.socket.getpeername()[:2]
            except OSError:
                return
            connection = Connection(f"{host}:{port}", host, listener.endpoint.name)
            host_max = self._limits.of_host(host)
            if self._by_host[host] >= host_max:
                log.warning(
                    "Rejected connection from %s, address already has the configured maximum of %d connections"
                    " (max.connections.per.ip).",
                    connection.peer,
                    host_max,
                )
                return
            if self._connections >= self._limits.total and not self._make_room(connection.peer, "max.connections"):
                return
            self._connections += 1
            self._by_host[host] += 1
            try:
                await self._serve(stream, connection, listener.security)
            except (BadRequestError, FrameError, HandshakeError) as error:
                log.warning("%s: connection closed: %s", connection.peer, error)
            except (OSError, trio.BrokenResourceError) as error:
                log.debug("%s: connection lost: %s", connection.peer, error)
            except Exception:
                log.exception("%s: connection closed: unexpected error", connection.peer)
            finally:
                self._connections -= 1
                self._by_host[host] -= 1
                if not self._by_host[host]:
                    del self._by_host[host]

    def _make_room(self, peer: str, limit: str) -> bool:
        """Close the connection that is needed the least; False if all are in use."""
        for waiting, idle_s_min in ((self._silent, 0.0), (self._idle, IDLE_S_MIN)):
            first = next(iter(waiting), None)
            if first is None:
                continue
            idle_peer, since = waiting[first]
            idle_s = trio.current_time() - since
            if idle_s >= idle_s_min:
                del waiting[first]
                first.cancel()
                log.warning(
                    "%s: connection closed: no request for %d s, and a new connection needs the slot (%s)",
                    idle_peer,
                    idle_s,
                    limit,
                )
                return True
        log.warning(
            "%s: connection rejected: %d connections are open already (%s); close some or raise the limit",
            peer,
            self._connections,
            limit,
        )
        return False

    async def _serve(
        self, stream: trio.SocketStream, connection: Connection, security: ListenerSecurity | None
    ) -> None:
        unsent = self._services.unsent
        throttle_time_ms = 0

        async def respond(request: KafkaRequest) -> bytes:
            nonlocal throttle_time_ms
            begun_s = trio.current_time()
            handled = await handle_request(self._services, request, connection)
            if self._on_response is not None:
                self._on_response(request.frame, trio.current_time() - begun_s)
            throttle_time_ms = handled.throttle_time_ms
            return handled.frame

        # How long a peer may leave a frame unfinished, send nothing or not read a response; negative for no limit.
        idle_ms_max = self._config.connections_max_idle_ms
        idle_s_max = idle_ms_max / 1000 if idle_ms_max >= 0 else float("inf")
        with trio.CancelScope() as idle:
            waiting = self._silent
            waiting[idle] = connection.peer, trio.current_time()
            idle.deadline = trio.current_time() + idle_s_max
            can_wait = False
            try:
                await self._arrivals.wait_readable(stream.socket)
                frames = await self._open(stream, connection, security)
                while True:
                    idle.deadline = trio.current_time() + (LOGIN_S_MAX if connection.must_authenticate else idle_s_max)
                    if can_wait and self._connections > ARRIVALS_AT_ONCE and not frames.has_more:
                        await self._arrivals.wait_readable(stream.socket)
                    frame = await frames.read()
                    waiting.pop(idle, None)
                    waiting = self._idle
                    if frame is None or idle.cancel_called:
                        return
                    idle.deadline = float("inf")
                    can_wait = security is None and frame.startswith(_FETCH)  # TLS may have read it already
                    if self._note_registration is not None and frame.startswith(_REGISTRATION):
                        self._note_registration(frame)
                    request = KafkaRequest(frame, connection.peer, is_incoming=True)
                    try:
                        response = await self._services.gate.pass_on(request, respond, is_incoming=True)
                    except NoResponseError as fault:
                        idle.deadline = trio.current_time() + idle_s_max
                        await frames.break_off(fault)
                        return
                    except KilledError as end:
                        if end.response is not None:
                            await frames.write(end.response)
                        raise
                    now = trio.current_time()
                    idle.deadline = now + idle_s_max
                    waiting[idle] = connection.peer, now
                    unsent.size += len(response)
                    try:
                        await frames.write(response)
                    finally:
                        unsent.size -= len(response)
                    if connection.login is not None:
                        self._check(connection.login, frames)
                    # They can be large, and the next request may take minutes.
                    del frame, request, response
                    if throttle_time_ms > 0:
                        idle.deadline = float("inf")
                        await trio.sleep(throttle_time_ms / 1000)
            finally:
                waiting.pop(idle, None)
        if trio.current_time() >= idle.deadline:
            if connection.must_authenticate:
                raise HandshakeError(f"the client has not authenticated within {LOGIN_S_MAX:.0f} s")
            log.info("%s: connection closed: idle for %d ms (connections.max.idle.ms)", connection.peer, idle_ms_max)

    async def _open(
        self, stream: trio.SocketStream, connection: Connection, security: ListenerSecurity | None
    ) -> FrameStream:
        """The frames of a peer that has sent something, inside of TLS where the listener has that.

        Raises HandshakeError, OSError.
        """
        if security is None:
            return FrameStream(stream, self._config.socket_request_max_bytes)
        inside, connection.certified, connection.login = await security.accept(stream)
        return FrameStream(
            inside,
            security.sasl_bytes_max if connection.must_authenticate else self._config.socket_request_max_bytes,
        )

    def _check(self, login: Login, frames: FrameStream) -> None:
        """Follow the SASL exchange after each response. Raises HandshakeError when authentication has failed."""
        if login.failure is not None:
            raise HandshakeError(login.failure)
        if login.identity is not None:
            frames.bytes_max = self._config.socket_request_max_bytes


async def bind(host: str, port: int) -> list[trio.SocketListener]:
    """Listen on an address; port 0 takes a free one. Raises ListenError."""
    try:
        return await trio.open_tcp_listeners(port, host=host or None, backlog=LISTEN_BACKLOG)
    except OSError as error:
        remedy = "stop the process that uses the port, or " if error.errno == errno.EADDRINUSE else ""
        raise ListenError(
            f"cannot listen on {host}:{port}: {error.strerror or error}; {remedy}give another address"
        ) from error
