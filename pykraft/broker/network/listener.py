"""An in-memory broker's listeners: each request passes the injected faults and rules, then goes to its handler."""

import logging
import math
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from contextlib import ExitStack
from functools import partial
from typing import Any, Final

import trio
from msgspec.structs import replace

from pykraft.broker.endpoints import NODE_LISTENER
from pykraft.broker.metadata.zk_replicas import CONTROL_APIS
from pykraft.broker.network.conditions import HEALTHY, ListenerFaults
from pykraft.broker.network.connection import Exchange, Observer
from pykraft.broker.socket_stream import LeanSocketStream
from pykraft.broker.state import BrokerState
from pykraft.broker.unsupported import gets_random_controller, is_librdkafka, served_versions
from pykraft.common import real_time
from pykraft.common.ports import open_listeners
from pykraft.core.controller.authorizer import NODE_PRINCIPAL
from pykraft.gate import Gate
from pykraft.protocol.api import ApiKey, api_name, release_apis, response_class
from pykraft.protocol.errors import EncodeError, ErrorCode, ProtocolError
from pykraft.protocol.frame import RequestHead, decode_request, decode_request_header, encode_response
from pykraft.protocol.message import Message
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import ApiVersion, ApiVersionsResponseData
from pykraft.security.settings import ANONYMOUS, HandshakeAbandonedError, HandshakeError
from pykraft.server.network.connection import BadRequestError, Connection, SessionExpiredError
from pykraft.server.network.listener import BoundListener, Listener
from pykraft.transport import FrameError, KafkaRequest
lazy from pykraft.broker.network.dispatch import Dispatcher
lazy from pykraft.server.network.listener_security import ListenerSecurity

type Handler = Callable[[Any, int], Awaitable[Message]]
"""Called with a request and its version; returns the response."""

_KEYS: Final = {each.value: each for each in ApiKey}

log = logging.getLogger(__name__)


class _UnsupportedRequestError(ProtocolError):
    def __init__(self, client_id: str | None, key: ApiKey, version: int, versions: range) -> None:
        hint = f": the client has to use version {versions[0]} to {versions[-1]}" if versions else ""
        super().__init__(f"{api_name(key)} version {version} of the client {client_id!r} is not supported{hint}")


class BrokerListener:
    """Accepts a broker's connections, and routes each request to its entry in `handlers`, or else to `dispatcher`.

    `gate` applies fault injection rules to the requests. A new connection is not read until `wait_ready` returns. As in
    Kafka, a request that is unreadable or has an unsupported API or version closes its connection. `versions_max` caps
    the versions of some APIs, and `observer` is called with each finished request.
    """

    def __init__(self, broker: BrokerState) -> None:
        self.handlers: dict[ApiKey, Handler] = dict.fromkeys(CONTROL_APIS, self._control_request)
        self.handlers[ApiKey.API_VERSIONS] = self.api_versions
        self.dispatcher: Dispatcher | None = None
        self.gate = Gate()
        self.wait_ready: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        self.idle_s_max = math.inf
        self.versions_max: Mapping[ApiKey, int] = {}
        self.securities: Mapping[str, ListenerSecurity] = {}
        """Maps the name of each listener that uses TLS or SASL to its security configuration."""
        self.principals = {NODE_LISTENER: NODE_PRINCIPAL}
        """Maps a PLAINTEXT listener's name to the principal of all its peers, where that is not ANONYMOUS."""
        self.faults = ListenerFaults(broker, self._limit_idle_time)
        self.observer: Observer | None = None
        self.expired_sessions = Counter[str]()
        """The number of connections that were closed because a SASL session had run out, by client id."""
        self.network = Listener(self, plain_stream=LeanSocketStream)
        self._broker = broker
        self._served: dict[ApiKey, range] = {}
        """The served versions of the APIs that are not forwarded, cached until the broker's next start."""
        self._bound: list[BoundListener] = []

    async def bind(self, stack: ExitStack) -> None:
        """Bind the sockets of all listeners, and record their ports. `stack` closes the sockets. Raises OSError."""
        self._served.clear()
        sockets = []
        for address in self._broker.listener_addresses():
            sockets.append(await open_listeners(address.host, address.port))
            for listener in sockets[-1]:
                stack.enter_context(listener.socket)
            address.port = sockets[-1][0].socket.getsockname()[1]
        self._bound = [
            BoundListener(own, each, self.securities.get(each.name), self.principals.get(each.name, ANONYMOUS))
            for own, each in zip(sockets, self._broker.endpoints(), strict=True)
        ]

    async def serve(self) -> None:
        """Serve the bound listeners until cancelled."""
        self._limit_idle_time()
        await self.network.serve(self._bound)

    async def serve_connection(self, stream: trio.SocketStream) -> None:
        """Serve a connection that was accepted elsewhere as if it had arrived on the broker's first listener."""
        await self.network.serve_connection(self._bound[0], stream)

    def expire_sessions(self) -> int:
        """End all SASL sessions now, and return their number. Call this in the broker's thread.

        The next request on such a connection closes it, unless the client authenticates again first.
        """
        logins = [each.login for each in self.network.connections if each.login and each.login.identity]
        for each in logins:
            each.expires_ms = 0
        return len(logins)

    def _limit_idle_time(self) -> None:
        self.network.limit_idle_time(min(self.idle_s_max, self.faults.current.idle_s))

    # -- for the network -----------------------------------------------------------------------------------------

    def now_ms(self) -> int:
        """Return the time in ms since 1970."""
        return real_time.time_ms()

    async def admit(self, connection: Connection) -> bool:
        """Wait until the broker is ready, and apply the quota of new connections."""
        await self.wait_ready()
        return self.dispatcher is None or await self.dispatcher.admit(connection)

    def report(self, connection: Connection, error: Exception) -> None:
        """Log why a connection is closed. An unexpected error is raised, and fails the broker."""
        if not isinstance(error, FrameError | ProtocolError | BadRequestError | HandshakeError):
            raise error
        level = logging.ERROR if isinstance(error, EncodeError) else logging.INFO
        is_refused = isinstance(error, _UnsupportedRequestError | BadRequestError | HandshakeError)
        if is_refused and self.dispatcher is not None and not isinstance(error, HandshakeAbandonedError):
            level = logging.WARNING  # The client sees only that its connection is closed.
        log.log(level, "Broker %d closes the connection of %s: %s", self._broker.broker_id, connection.peer, error)

    async def respond(self, connection: Connection, frame: bytes) -> bytes:
        """Handle a request frame, applying the listener's faults and the fault rules, and return the response frame."""
        broker, faults, peer, arrived_s, sent = self._broker, self.faults, connection.peer, real_time.monotonic(), None
        was_abandoned = self.observer is not None and connection.is_closed
        try:
            if faults.current is not HEALTHY:
                await faults.admit(frame)
            try:
                head = decode_request_header(frame)
            except ProtocolError:  # The journal gets the request before the handler raises this again.
                head = None
            if (dispatcher := self.dispatcher) is None:
                request = KafkaRequest(frame, peer, True, broker.broker_id)
            else:
                topic_ids, complete = dispatcher.topic_ids, head and dispatcher.session_completion(frame, head)
                request = KafkaRequest(frame, peer, True, broker.broker_id, topic_ids=topic_ids, complete=complete)
            response = await self.gate.pass_on(
                request, partial(self._handle, connection, frame, head), is_incoming=True
            )
            if faults.current is not HEALTHY:
                await faults.release(frame)
            sent = None if self.observer is None or connection.is_closed else response
            return response
        finally:
            if self.observer is not None:
                self.observer(Exchange(broker, peer, arrived_s, frame, sent, was_abandoned))
            broker.notify()

    async def _handle(
        self, connection: Connection, frame: bytes, head: RequestHead | None, request: KafkaRequest
    ) -> bytes:
        """Decode and handle a request, and return the encoded response.

        `head` is the decoded header of the original `frame`; it is reused unless a fault rule has changed the request.
        """
        if head is None or request.frame is not frame:
            head = decode_request_header(request.frame)
        broker, header = self._broker, head[0]
        key, version = _KEYS[header.request_api_key], header.request_api_version
        broker.requests[api_name(key)] += 1
        if connection.login is not None:
            connection.login.session_ms_max = self.faults.current.session_s * 1000
            try:
                request = replace(request, error=connection.check_authenticated(key, self.now_ms()) or request.error)
            except SessionExpiredError:
                if connection.login.expires_ms:  # No client can foresee `expire_sessions`.
                    self.expired_sessions[header.client_id or ""] += 1
                raise
        if broker.tap is not None and key is not ApiKey.API_VERSIONS:
            broker.tap(broker.broker_id, real_time.monotonic(), key, request.frame)
            return encode_response(key, version, header.correlation_id, response_class(key)())
        if version not in self._served.get(key, ()) and version not in (versions := self._versions(key)):
            if key is not ApiKey.API_VERSIONS:
                raise _UnsupportedRequestError(header.client_id, key, version, versions)
            refusal = ApiVersionsResponseData(ErrorCode.UNSUPPORTED_VERSION, [ApiVersion(key, 0, versions[-1])])
            return encode_response(key, 0, header.correlation_id, refusal)
        decoded = decode_request(request.frame, head)
        if (
            self.dispatcher
            and isinstance(decoded.body, ApiVersionsRequestData)
            and gets_random_controller(decoded.body)
        ):
            self.dispatcher.random_controller_connections.add(connection)
        response: Message | bytes
        if self.faults.current is not HEALTHY and not request.error:
            if (empty := self.faults.response(key, decoded.body)) is not None:
                return encode_response(key, version, header.correlation_id, empty)
            request = replace(request, error=self.faults.error(key, decoded.body))
        if self.dispatcher is not None and (request.error or key not in self.handlers):
            response = await self.dispatcher.respond(key, request, decoded, connection)
        else:
            response = await self.handlers[key](decoded.body, version)
        if isinstance(response, bytes):
            return response
        if change := broker.answers.get(api_name(key)):
            response = change(decoded.body, response)
        return encode_response(key, version, header.correlation_id, response)

    def _versions(self, key: ApiKey) -> range:
        """Return the versions of an API that the broker accepts without closing the connection."""
        versions = self._listed_versions(key, for_librdkafka=True)
        if key is ApiKey.PRODUCE and versions:  # As in Kafka 4, the old versions close the connection.
            versions = range(served_versions(key, versions)[0], versions.stop)
        if self.dispatcher is not None and not self.dispatcher.forwards(key):
            self._served[key] = versions
        return versions

    def _listed_versions(self, key: ApiKey, *, for_librdkafka: bool) -> range:
        versions = self._release_versions(key, for_librdkafka=for_librdkafka)
        if key not in self.versions_max:
            return versions
        capped = range(versions.start, min(versions.stop, self.versions_max[key] + 1))
        return capped if served_versions(key, capped) else range(0)

    def _release_versions(self, key: ApiKey, *, for_librdkafka: bool) -> range:
        api = release_apis(self._broker.release).get(key)
        if api is not None and key in self.handlers:
            return range(api.min_version, api.max_version + 1)
        if api is None or self.dispatcher is None:
            return range(0)
        return self.dispatcher.versions(api, for_librdkafka=for_librdkafka)

    async def api_versions(self, request: ApiVersionsRequestData, version: int) -> ApiVersionsResponseData:
        """Handle ApiVersions."""
        response, for_librdkafka = ApiVersionsResponseData(), is_librdkafka(request)
        for key in release_apis(self._broker.release):
            if versions := self._listed_versions(key, for_librdkafka=for_librdkafka):
                response.api_keys.append(ApiVersion(key, versions[0], versions[-1]))
        return response

    async def _control_request(self, request: Any, version: int) -> Message:
        return self._broker.zk_replicas.apply(request, version)
