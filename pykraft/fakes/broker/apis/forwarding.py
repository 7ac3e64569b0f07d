"""Admin APIs, which a broker forwards to the controller in an Envelope. Source: ForwardingManager.scala."""

from __future__ import annotations

from contextlib import suppress
from ipaddress import ip_address
from typing import Any, Final

import trio
from msgspec.structs import replace

from pykraft.address import HostPort
from pykraft.controller.releases import Release
from pykraft.fakes.broker.channel import BACKOFF_S_MIN, CONNECTION_ERRORS, REQUEST_TIMEOUT_S, ControllerChannel
from pykraft.gate import NoResponseError
from pykraft.protocol.api import ApiKey, response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.default_principal_data import DefaultPrincipalData
from pykraft.protocol.messages.envelope_request import EnvelopeRequestData
from pykraft.server.dispatch import error_response
from pykraft.server.registry import handler
from pykraft.transport import KafkaRequest

FORWARDING_TIMEOUT_S: Final = 60.0


class Forwarder:
    """Sends requests to the controller on behalf of clients, and retries for up to `timeout_s`."""

    def __init__(self, channel: ControllerChannel, release: str) -> None:
        self.timeout_s = FORWARDING_TIMEOUT_S
        self._channel = channel
        self._forwardable = frozenset(key for key in Release.from_text(release).apis if handler(key).forwardable)

    def version(self, key: ApiKey) -> int | None:
        """Return the highest version in which an API can be forwarded, or None if it cannot."""
        return self._channel.usable_version(key) if key in self._forwardable else None

    async def forward(self, request: KafkaRequest) -> bytes:
        """Return the frame of the controller's response to a client's request."""
        principal = DefaultPrincipalData(type="User", name="ANONYMOUS").encode(0)
        host = ip_address(HostPort.parse(request.peer).host).packed
        try:
            response = await self.send(EnvelopeRequestData(request.frame, b"\0\0" + principal, host))
        except trio.TooSlowError:
            return error_response(replace(request, error=ErrorCode.REQUEST_TIMED_OUT))
        if response.error_code == ErrorCode.UNSUPPORTED_VERSION:
            raise NoResponseError(closes=True)  # The client reconnects and sends ApiVersions again.
        if response.error_code:
            return error_response(replace(request, error=ErrorCode.UNKNOWN_SERVER_ERROR))
        return bytes(response.response_data)

    async def send(self, request: Message) -> Any:
        """Return the active controller's response to a request. Raises trio.TooSlowError."""
        key = request.API_KEY
        with trio.fail_after(self.timeout_s):
            while True:
                with suppress(*CONNECTION_ERRORS):
                    async with self._channel.connect() as connection:
                        with trio.fail_after(REQUEST_TIMEOUT_S):
                            response: Any = await connection.ask(
                                request, self._channel.version(key), response_class(key)
                            )
                        if response.error_code != ErrorCode.NOT_CONTROLLER:
                            return response
                await trio.sleep(BACKOFF_S_MIN)
