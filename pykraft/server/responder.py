"""Connects a controller's listener to its handlers, passing each request through the fault injection gate."""

import logging
from collections.abc import Callable
from functools import partial
from typing import Final

import trio

from pykraft.gate import NoResponseError
from pykraft.protocol.api import ApiKey
from pykraft.security.settings import HandshakeError
from pykraft.server.diagnostics import diagnostic
from pykraft.server.dispatch import handle_request
from pykraft.server.network.connection import BadRequestError, Connection
from pykraft.server.network.connection_limits import ConnectionLimits
from pykraft.server.network.listener import Listener
from pykraft.server.services import Services
from pykraft.transport import FrameError, KafkaRequest

log = logging.getLogger(__name__)

_HEARTBEAT: Final = ApiKey.BROKER_HEARTBEAT.to_bytes(2)
_REGISTRATION: Final = ApiKey.BROKER_REGISTRATION.to_bytes(2)


def controller_listener(
    services: Services, limits: ConnectionLimits, on_response: Callable[[bytes, float], None] | None = None
) -> Listener:
    """Return a controller's listener. `on_response` gets each handled request and its duration in seconds."""
    listener = Listener(_ControllerResponder(services, on_response), limits, services.unsent)
    listener.request_bytes_max = services.config.socket_request_max_bytes
    if (idle_ms := services.config.connections_max_idle_ms) >= 0:
        listener.limit_idle_time(idle_ms / 1000)
    return listener


class _ControllerResponder:
    def __init__(self, services: Services, on_response: Callable[[bytes, float], None] | None) -> None:
        self._services, self._on_response = services, on_response
        self._note_registration = None
        if services.refusals is not None:
            self._note_registration = diagnostic("the report of rejected brokers", services.refusals.note_registration)

    def now_ms(self) -> int:
        return self._services.now_ms()

    async def admit(self, connection: Connection) -> bool:
        return True

    async def respond(self, connection: Connection, frame: bytes) -> bytes:
        if self._note_registration is not None and frame.startswith(_REGISTRATION):
            self._note_registration(frame)
        request = KafkaRequest(frame, connection.peer, is_incoming=True, connection_number=connection.number)
        connection.throttle_s = 0.0
        return await self._services.gate.pass_on(request, partial(self._handle, connection), is_incoming=True)

    async def _handle(self, connection: Connection, request: KafkaRequest) -> bytes:
        if request.faults and request.frame.startswith(_HEARTBEAT) and connection.is_closed:
            raise NoResponseError(closes=True)  # A delayed heartbeat must not revive a broker that has stopped.
        begun_s = trio.current_time()
        handled = await handle_request(self._services, request, connection)
        if self._on_response is not None:
            self._on_response(request.frame, trio.current_time() - begun_s)
        connection.throttle_s = handled.throttle_time_ms / 1000
        return handled.frame

    def report(self, connection: Connection, error: Exception) -> None:
        if isinstance(error, BadRequestError | FrameError | HandshakeError):
            log.warning("%s: connection closed: %s", connection.peer, error)
        else:
            log.error("%s: connection closed: unexpected error", connection.peer, exc_info=error)
