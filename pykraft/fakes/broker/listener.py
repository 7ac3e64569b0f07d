"""A fake broker's listener: reads requests, and passes each to the handler of its API. Source: KafkaApis.scala."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, TypeAlias

import trio

from pykraft.address import HostPort
from pykraft.fakes.broker.state import BrokerState
from pykraft.fakes.broker.zk_replicas import CONTROL_APIS
from pykraft.gate import Gate, NoResponseError
from pykraft.protocol.api import ApiKey, api_name, release_apis, response_class
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.frame import decode_request, decode_request_header, encode_response
from pykraft.protocol.message import Message
from pykraft.protocol.messages.api_versions_response import ApiVersion, ApiVersionsResponseData
from pykraft.transport import FrameError, FrameStream, KafkaRequest

if TYPE_CHECKING:
    from pykraft.fakes.broker.apis.forwarding import Forwarder

Handler: TypeAlias = Callable[[Any, int], Awaitable[Message]]
"""Called with a request and its version; returns the response."""


class BrokerListener:
    """Serves the APIs in `handlers`, and those of the `forwarder`; every request passes `gate`.

    A new connection is not read until `wait_ready` returns. As in Kafka, an unsupported API or version closes it.
    """

    def __init__(self, broker: BrokerState) -> None:
        self.handlers: dict[ApiKey, Handler] = dict.fromkeys(CONTROL_APIS, self._control_request)
        self.handlers[ApiKey.API_VERSIONS] = self._api_versions
        self.forwarder: Forwarder | None = None
        self.gate = Gate()
        self.wait_ready: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        self._broker = broker

    async def serve_connection(self, stream: trio.SocketStream) -> None:
        """Respond to the requests on one connection, in order."""
        frames = FrameStream(stream)
        with suppress(trio.BrokenResourceError, FrameError, ProtocolError):
            try:
                peer = str(HostPort(*stream.socket.getpeername()[:2]))
            except OSError:
                return  # The client has reset the connection already.
            await self.wait_ready()
            try:
                while (frame := await frames.read()) is not None:
                    request = KafkaRequest(frame, peer, is_incoming=True)
                    await frames.write(await self.gate.pass_on(request, self._respond, is_incoming=True))
                    self._broker.notify()
            except NoResponseError as fault:
                await frames.break_off(fault)

    async def _respond(self, request: KafkaRequest) -> bytes:
        broker, arrived_s = self._broker, time.monotonic()
        header = decode_request_header(request.frame)[0]
        key, version = ApiKey(header.request_api_key), header.request_api_version
        broker.requests[api_name(key)] += 1
        response: Message
        if broker.tap is not None and key is not ApiKey.API_VERSIONS:
            broker.tap(broker.broker_id, arrived_s, key, request.frame)
            response = response_class(key)()
        elif (
            supported := self._supported(key)
        ) is None or not supported.min_version <= version <= supported.max_version:
            if supported is None or key is not ApiKey.API_VERSIONS:
                raise NoResponseError(closes=True)
            version, response = 0, ApiVersionsResponseData(ErrorCode.UNSUPPORTED_VERSION, [supported])
        elif key in self.handlers:
            body = decode_request(request.frame).body
            response = await self.handlers[key](body, version)
            if change := broker.answers.get(api_name(key)):
                response = change(body, response)
        else:
            assert self.forwarder is not None
            return await self.forwarder.forward(request)
        return encode_response(key, version, header.correlation_id, response)

    def _supported(self, key: ApiKey) -> ApiVersion | None:
        """Return the release's versions of an API; for a forwarded API, only up to the controller's."""
        spec = release_apis(self._broker.release).get(key)
        if spec is None:
            return None
        highest = spec.max_version if key in self.handlers else self.forwarder.version(key) if self.forwarder else None
        return None if highest is None or highest < spec.min_version else ApiVersion(key, spec.min_version, highest)

    async def _api_versions(self, request: Message, version: int) -> Message:
        supported = map(self._supported, release_apis(self._broker.release))
        return ApiVersionsResponseData(api_keys=[each for each in supported if each is not None])

    async def _control_request(self, request: Any, version: int) -> Message:
        return self._broker.zk_replicas.apply(request, version)
