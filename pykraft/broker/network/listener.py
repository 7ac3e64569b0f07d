"""A fake broker's listener: reads requests, and passes each to the handler of its API. Source: SocketServer.scala."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import trio
from msgspec.structs import replace

from pykraft.broker.metadata.zk_replicas import CONTROL_APIS
from pykraft.broker.network.conditions import HEALTHY, ListenerFaults
from pykraft.broker.network.connection import ClientConnection, Exchange, Observer
from pykraft.broker.socket_stream import LeanSocketStream
from pykraft.broker.state import BrokerState
from pykraft.common.address import HostPort
from pykraft.gate import Gate, NoResponseError, OneWayRequestError
from pykraft.protocol.api import ApiKey, api_name, release_apis, response_class
from pykraft.protocol.errors import EncodeError, ErrorCode, ProtocolError
from pykraft.protocol.frame import decode_request, decode_request_header, encode_response
from pykraft.protocol.message import Message
from pykraft.protocol.messages.api_versions_response import ApiVersion, ApiVersionsResponseData
from pykraft.transport import FRAME_BYTES_MAX, FrameError, FrameStream, KafkaRequest

if TYPE_CHECKING:
    from pykraft.broker.network.dispatch import Dispatcher

Handler: TypeAlias = Callable[[Any, int], Awaitable[Message]]
"""Called with a request and its version; returns the response."""

_IDLE_CHECKS: Final = 10
"""How often connections are checked within the time for which they may be idle."""

log = logging.getLogger(__name__)


class _UnsupportedRequestError(ProtocolError):
    def __init__(self, client_id: str | None, key: ApiKey, version: int, versions: range) -> None:
        hint = f": the client has to use version {versions[0]} to {versions[-1]}" if versions else ""
        super().__init__(f"{api_name(key)} version {version} of the client {client_id!r} is not supported{hint}")


class BrokerListener:
    """Serves the APIs in `handlers`, and otherwise those of the `dispatcher`; every request passes `gate`.

    A new connection is not read until `wait_ready` returns. As in Kafka, a request that is unreadable or has an
    unsupported API or version closes its connection. `versions_max` caps the versions of some APIs, and the `observer`
    gets each request that has ended.
    """

    def __init__(self, broker: BrokerState) -> None:
        self.handlers: dict[ApiKey, Handler] = dict.fromkeys(CONTROL_APIS, self._control_request)
        self.handlers[ApiKey.API_VERSIONS] = self.api_versions
        self.dispatcher: Dispatcher | None = None
        self.gate = Gate()
        self.request_bytes_max = FRAME_BYTES_MAX
        self.wait_ready: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        self.idle_s_max = math.inf
        self.versions_max: Mapping[ApiKey, int] = {}
        self.faults = ListenerFaults(broker)
        self.observer: Observer | None = None
        self._broker = broker
        self._connections: set[ClientConnection] = set()

    async def serve_connection(self, stream: trio.SocketStream) -> None:
        """Respond to the requests on one connection, in order."""
        try:
            peer = str(HostPort(*stream.socket.getpeername()[:2]))
        except OSError:
            return  # The client has reset the connection already.
        connection = ClientConnection(stream)
        self._connections.add(connection)
        try:
            with connection.scope, suppress(trio.BrokenResourceError):
                await self.wait_ready()
                await self._serve(FrameStream(LeanSocketStream(stream), self.request_bytes_max), connection, peer)
        finally:
            self._connections.discard(connection)

    async def close_connections(self) -> None:
        """Close the connections that are idle for too long; and all, when this task ends with the broker."""
        try:
            while True:
                idle_s = min(self.idle_s_max, self.faults.current.idle_s)
                now_s = trio.current_time()
                for each in self._connections:
                    if each.idle_since_s + idle_s <= now_s:
                        each.scope.cancel()
                with trio.move_on_after(idle_s / _IDLE_CHECKS):
                    await self.faults.changed.wait()
        finally:
            for each in self._connections:
                each.scope.cancel()

    async def _serve(self, frames: FrameStream, connection: ClientConnection, peer: str) -> None:
        broker, respond = self._broker, partial(self._respond, connection.wait_closed)
        try:
            connection.idle_since_s = trio.current_time()
            while (frame := await frames.read()) is not None:
                connection.idle_since_s = math.inf
                with suppress(OneWayRequestError):
                    await frames.write(await self._exchange(frame, connection, peer, respond))
                connection.idle_since_s = trio.current_time()
                broker.notify()
        except NoResponseError as fault:
            await frames.break_off(fault)
        except (FrameError, ProtocolError) as error:
            level = logging.ERROR if isinstance(error, EncodeError) else logging.INFO
            if isinstance(error, _UnsupportedRequestError) and self.dispatcher is not None:
                level = logging.WARNING  # The client sees only that its connection is closed.
            log.log(level, "Broker %d closes the connection of %s: %s", broker.broker_id, peer, error)

    async def _exchange(
        self, frame: bytes, connection: ClientConnection, peer: str, respond: Callable[[KafkaRequest], Awaitable[bytes]]
    ) -> bytes:
        """Return the response to a request once the listener's faults and the gate let it pass."""
        broker, faults, arrived_s, sent = self._broker, self.faults, time.monotonic(), None
        was_abandoned = self.observer is not None and connection.is_closed
        try:
            if faults.current is not HEALTHY:
                await faults.admit(frame)
            if (dispatcher := self.dispatcher) is None:
                request = KafkaRequest(frame, peer, True, broker.broker_id)
            else:
                topic_ids, complete = dispatcher.topic_ids, dispatcher.session_completion(frame)
                request = KafkaRequest(frame, peer, True, broker.broker_id, topic_ids=topic_ids, complete=complete)
            response = await self.gate.pass_on(request, respond, is_incoming=True)
            if faults.current is not HEALTHY:
                await faults.release(frame)
            sent = None if self.observer is None or connection.is_closed else response
            return response
        finally:
            if self.observer is not None:
                self.observer(Exchange(broker, peer, arrived_s, frame, sent, was_abandoned))

    async def _respond(self, wait_disconnected: Callable[[], Awaitable[None]], request: KafkaRequest) -> bytes:
        broker, arrived_s = self._broker, time.monotonic()
        header = decode_request_header(request.frame)[0]
        key, version = ApiKey(header.request_api_key), header.request_api_version
        broker.requests[api_name(key)] += 1
        if broker.tap is not None and key is not ApiKey.API_VERSIONS:
            broker.tap(broker.broker_id, arrived_s, key, request.frame)
            return encode_response(key, version, header.correlation_id, response_class(key)())
        if version not in (versions := self._versions(key)):
            if key is not ApiKey.API_VERSIONS:
                raise _UnsupportedRequestError(header.client_id, key, version, versions)
            refusal = ApiVersionsResponseData(ErrorCode.UNSUPPORTED_VERSION, [ApiVersion(key, 0, versions[-1])])
            return encode_response(key, 0, header.correlation_id, refusal)
        decoded = decode_request(request.frame)
        response: Message | bytes
        if self.faults.current is not HEALTHY and not request.error:
            if (empty := self.faults.response(key, decoded.body)) is not None:
                return encode_response(key, version, header.correlation_id, empty)
            request = replace(request, error=self.faults.error(key, decoded.body))
        if self.dispatcher is not None and (request.error or key not in self.handlers):
            response = await self.dispatcher.respond(request, decoded, wait_disconnected)
        else:
            response = await self.handlers[key](decoded.body, version)
        if isinstance(response, bytes):
            return response
        if change := broker.answers.get(api_name(key)):
            response = change(decoded.body, response)
        return encode_response(key, version, header.correlation_id, response)

    def _versions(self, key: ApiKey) -> range:
        versions = self._release_versions(key)
        return range(versions.start, min(versions.stop, self.versions_max.get(key, versions.stop) + 1))

    def _release_versions(self, key: ApiKey) -> range:
        api = release_apis(self._broker.release).get(key)
        if api is not None and key in self.handlers:
            return range(api.min_version, api.max_version + 1)
        return range(0) if api is None or self.dispatcher is None else self.dispatcher.versions(api)

    async def api_versions(self, request: Message, version: int) -> ApiVersionsResponseData:
        """Handle ApiVersions. Like Kafka 4, list Produce from version 0, or librdkafka does not compress."""
        served = {key: self._versions(key) for key in release_apis(self._broker.release)}
        return ApiVersionsResponseData(
            api_keys=[
                ApiVersion(key, 0 if key is ApiKey.PRODUCE else versions[0], versions[-1])
                for key, versions in served.items()
                if versions
            ]
        )

    async def _control_request(self, request: Any, version: int) -> Message:
        return self._broker.zk_replicas.apply(request, version)
