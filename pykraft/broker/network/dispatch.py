"""Routes a client's request to its handler or the controller, and builds error responses. Source: KafkaApis.scala."""

import logging
from collections.abc import Awaitable, Mapping
from typing import Any
from weakref import WeakSet

from pykraft.broker import registry
from pykraft.broker.apis.fetch import Fetches
from pykraft.broker.client_quotas import ClientQuotas
from pykraft.broker.context import BrokerServices, ClientContext, InjectedError
from pykraft.broker.network.connection_quota import ConnectionQuota
from pykraft.broker.unsupported import HEARTBEAT_VERSIONS, NEW_HEARTBEATS, REJECTED_APIS, missing_feature
from pykraft.core.controller.errors import ApiError
from pykraft.gate import NoResponseError, OneWayRequestError
from pykraft.protocol.api import ApiKey, ApiSpec, api_name, response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import Frame
from pykraft.protocol.message import Message
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.server import registry as controller_registry
from pykraft.server.network.connection import Connection
from pykraft.server.services import PlaceError, RequestError
from pykraft.transport import KafkaRequest

log = logging.getLogger(__name__)


class Dispatcher:
    """Serves the registered APIs and the forwarded ones, for one incarnation of a broker."""

    def __init__(self, services: BrokerServices) -> None:
        self._services = services
        self._quotas = services.part(ClientQuotas)
        self.session_completion = services.part(Fetches).completion
        self._last_unsupported: dict[ApiKey, str] = {}
        """For each API, the last peer whose unsupported request was logged, so that retries do not flood the log."""
        self.random_controller_connections = WeakSet[Connection]()

    @property
    def topic_ids(self) -> Mapping[str, bytes]:
        """The ids of the topics that the broker knows, by name."""
        return self._services.replicas.topic_ids

    def forwards(self, key: ApiKey) -> bool:
        """Return whether an API may be forwarded to the controller: it is forwardable or has no broker handler."""
        return key not in registry.handled_apis() or key in self._services.forwarder.forwardable

    def versions(self, api: ApiSpec, *, for_librdkafka: bool) -> range:
        """Return the versions of an API to advertise in ApiVersions.

        These are the stable versions of the broker's release, with two exceptions for librdkafka: Produce starts at
        version 0 for all clients, and librdkafka may get newer versions of the APIs in NEW_HEARTBEATS. A forwarded API
        is limited to what the controller supports.
        """
        broker, forwarder = self._services.broker, self._services.forwarder
        lowest, highest = api.min_version, api.max_version - api.latest_version_unstable
        if ("zkBroker" if broker.is_zk_broker else "broker") not in api.listeners:
            return range(0)
        if for_librdkafka and api.key in NEW_HEARTBEATS and highest < HEARTBEAT_VERSIONS[-1]:
            return HEARTBEAT_VERSIONS
        if api.key is ApiKey.PRODUCE:
            lowest = 0  # Also in Kafka 4, or librdkafka would not compress.
        if self.forwards(api.key):
            forwarded = forwarder.version(api.key)
            highest = -1 if forwarded is None else min(highest, forwarded)
        return range(lowest, highest + 1)

    async def admit(self, connection: Connection) -> bool:
        """Return whether a new connection is within the per-IP quota. If not, first sleep for the throttle time."""
        if not self._quotas.is_active:
            return True
        return await self._services.part(ConnectionQuota).admit(connection)

    def respond(
        self, key: ApiKey, request: KafkaRequest, decoded: Frame[RequestHeaderData], connection: Connection
    ) -> Awaitable[Message | bytes]:
        """Handle a request, and return its response message or the controller's raw response frame.

        Raises NoResponseError, OneWayRequestError.
        """
        header, _, body = decoded
        context = ClientContext(
            self._services,
            key,
            header.request_api_version,
            connection.requester(header.client_id),
            request.frame,
            connection.wait_closed,
            None,
            connection.login,
            bool(request.faults),
            connection in self.random_controller_connections,
        )
        if (feature := missing_feature(key, context.api_version)) is not None:
            self._log_unsupported(context, connection.peer, feature)
            if key not in REJECTED_APIS:
                return self._reject_old_version(context, body)
        if request.error:
            context.injected = InjectedError(request.error, request.error_topic, request.error_partition)
        if self._quotas.is_active:
            return self._quotas.enforce(context, request.peer, body, self._handle(context, body))
        return self._handle(context, body)

    def _log_unsupported(self, context: ClientContext, peer: str, feature: str) -> None:
        if self._last_unsupported.get(context.api_key) != peer:
            self._last_unsupported[context.api_key] = peer
            log.warning(
                "Broker %d rejects %s version %d of the client %r: pykraft's brokers do not support %s",
                self._services.broker.broker_id,
                api_name(context.api_key),
                context.api_version,
                context.requester.client_id,
                feature,
            )

    async def _reject_old_version(self, context: ClientContext, request: Message) -> Message:
        return self._reject(context, request, RequestError(ErrorCode.UNSUPPORTED_VERSION, None))

    async def _handle(self, context: ClientContext, body: Message) -> Message | bytes:
        services, key = self._services, context.api_key
        handler = registry.handler(key)
        try:
            services.forwarder.admit(key)
            if context.injected is not None and (handler is None or not handler.injects):
                raise context.injected.as_error()
            if handler is None:
                return await services.forwarder.forward(context.frame, context.requester)
            if handler.needs is not None:
                context.check_cluster_operation(handler.needs)
            response: Message = await handler.handle(context, body)
            services.forwarder.amend(body, response)
        except ApiError as error:
            injected = context.injected
            cause = injected.as_error() if injected is not None and injected.topic is None else error
            response = self._reject(context, body, RequestError(cause.code, cause.message))
        except NoResponseError, OneWayRequestError:
            raise
        except Exception:
            log.exception("Broker %d: unexpected error in %s", services.broker.broker_id, api_name(key))
            response = self._reject(context, body, RequestError(ErrorCode.UNKNOWN_SERVER_ERROR, None))
        return response

    def _reject(self, context: ClientContext, request: Message, error: RequestError) -> Message:
        """Build the response for a request that fails as a whole. Raises NoResponseError if none can be built."""
        try:
            response: Message = self._placement(context.api_key)(context, request, error)
        except NoResponseError:
            raise
        except Exception as cause:
            log.exception("Unexpected error while rejecting %s", api_name(context.api_key))
            raise NoResponseError(closes=True) from cause
        return response

    def _placement(self, key: ApiKey) -> PlaceError:
        handler = registry.handler(key)
        if handler is not None and handler.place_error is not None:
            return handler.place_error
        if key in self._services.forwarder.forwardable:
            return controller_registry.handler(key).place_error
        return _top_level_error


def _top_level_error(context: ClientContext, request: Message, error: RequestError) -> Any:
    response: Any = response_class(context.api_key)()
    if not hasattr(response, "error_code"):
        raise NoResponseError(closes=True)
    response.error_code = error.code
    return response
