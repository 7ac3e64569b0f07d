"""The objects that client API handlers use: a broker's services and a request's context."""

from __future__ import annotations  # noqa: TID251 - reading the annotations would run the lazy imports

from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from typing import Any, NamedTuple, cast

import trio

from pykraft.broker.controller_client.forwarder import Forwarder
from pykraft.broker.metadata.followed_log import Subscriber
from pykraft.broker.metadata.metadata_cache import controller_id
from pykraft.broker.replication.log_dirs import LogDirs
from pykraft.broker.replication.replica_manager import ReplicaManager
from pykraft.broker.state import BrokerState
from pykraft.broker.wakeup import Wakeup
from pykraft.core.controller.authorizer import CLUSTER_NAME, AclOperation, AclResourceType, Authorizer
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.configs.effective import broker_configs
from pykraft.core.controller.errors import ApiError, default_error
from pykraft.core.controller.result import Requester
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import decode_request_header, decode_response, encode_request
from pykraft.protocol.message import Message
from pykraft.protocol.messages.request_header import RequestHeaderData
lazy from pykraft.security.login import SaslServerAuthenticator


class BrokerServices:
    """The components that request handlers use, from one start of a broker until it stops.

    Tasks in `nursery` are cancelled when the broker stops. `config` has the broker's id and settings; `log_dirs` are
    its log directories. `metadata_changed` is notified after each change of the metadata image.
    """

    def __init__(
        self,
        broker: BrokerState,
        config: ControllerConfig,
        replicas: ReplicaManager,
        forwarder: Forwarder,
        log_dirs: LogDirs,
        nursery: trio.Nursery,
    ) -> None:
        self.broker, self.config, self.replicas, self.forwarder = broker, config, replicas, forwarder
        self.log_dirs, self.nursery = log_dirs, nursery
        self.authorizer = Authorizer(config)
        self.metadata_changed = Wakeup()
        self.startup: trio.Event | None = None
        """The event that Metadata requests wait for, while a broker outside KRaft mode is still starting."""
        self._subscribers: list[Subscriber] = []
        self._parts: dict[type, object] = {}
        self._has_caught_up = False

    @property
    def image(self) -> MetadataImage:
        """The broker's current metadata image. Loading a snapshot replaces it with a new object."""
        return self.broker.image

    def controller_id(self, alive: Collection[int], *, may_draw: bool) -> int:
        """Return the id of the broker to which clients are to send their admin requests."""
        broker, metadata = self.broker, self.broker.zk_replicas.metadata
        if broker.is_zk_broker and not metadata.has_kraft_controller:
            return metadata.controller_id
        return controller_id(alive, broker.broker_id, broker.draw_controller if may_draw else None)

    def setting(self, key: str) -> str | None:
        """Return the value of a broker config: the dynamic one, else the static one, else Kafka's default."""
        value = broker_configs(self.image, self.config).merged().get(key, BROKER_CONFIGS[key].default)
        return None if value is None else value.strip()

    def part[PartT](self, cls: type[PartT]) -> PartT:
        """Return the running broker's instance of a component class (see `registry.part`), created on first use."""
        if cls not in self._parts:
            self._parts[cls] = cast("Callable[[BrokerServices], PartT]", cls)(self)
        return cast("PartT", self._parts[cls])

    def subscribe(self, subscriber: Subscriber) -> None:
        """Register a callback for metadata changes. It runs after the broker's replicas have applied each change."""
        self._subscribers.append(subscriber)

    def publish(self, image: MetadataImage, delta: MetadataDelta | None) -> None:
        """Pass a metadata change to the authorizer, the replicas and the subscribers.

        As in Kafka, nothing is published until the broker has replayed its own registration.
        """
        if not self._has_caught_up:
            if not 0 <= self.broker.epoch <= image.offset:
                return
            self._has_caught_up, delta = True, None
        if delta is None:
            self.authorizer.load(image)
        else:
            self.authorizer.update(image, delta)
        if not self.broker.is_zk_broker and (delta is None or not delta.is_empty):
            self.replicas.on_metadata(image, delta)
        self.announce(delta)

    def announce(self, delta: MetadataDelta | None) -> None:
        """Tell the subscribers of a change that the image and the replicas have already."""
        if delta is None or not delta.is_empty:
            for subscriber in self._subscribers:
                subscriber(self.image, delta)
        self.metadata_changed.notify()


class InjectedError(NamedTuple):
    """An error code that a fault rule injects into a whole request, or only into one topic or partition."""

    code: ErrorCode
    topic: str | None
    partition: int | None

    def as_error(self) -> ApiError:
        """Return the exception for handlers to raise."""
        return ApiError(self.code, f"{self.code.name} was injected by a fault rule.")


@dataclass(slots=True)
class ClientContext:
    """A request as a handler sees it. `wait_disconnected` returns when the client closes its connection."""

    services: BrokerServices
    api_key: ApiKey
    api_version: int
    requester: Requester
    frame: bytes
    wait_disconnected: Callable[[], Awaitable[None]] = trio.sleep_forever
    injected: InjectedError | None = None
    login: SaslServerAuthenticator | None = None
    """The connection's SASL exchange, if the listener has SASL."""
    has_fault: bool = False
    """Whether a fault rule has fired on the request."""
    gets_random_controller: bool = False

    @property
    def image(self) -> MetadataImage:
        """The broker's current metadata."""
        return self.services.image

    def part[PartT](self, cls: type[PartT]) -> PartT:
        """Return this broker's instance of a component class that is registered with `registry.part`."""
        return self.services.part(cls)

    def injected_error(self, topic: str | None, partition: int | None = None) -> ErrorCode:
        """Return the error injected for a partition, or for the whole topic if `partition` is None; else NONE."""
        injected = self.injected
        if injected is None or injected.topic not in (None, topic) or injected.partition not in (None, partition):
            return ErrorCode.NONE
        return injected.code

    def check_injected(self, topic: str | None, partition: int | None = None) -> None:
        """Raise ApiError if a fault rule has injected an error for this topic or partition."""
        if self.injected is not None and self.injected_error(topic, partition):
            raise self.injected.as_error()

    def authorize(self, operation: AclOperation, resource_type: AclResourceType, name: str) -> bool:
        """Return whether the client may do the operation on a resource."""
        requester = self.requester
        return self.services.authorizer.authorize(
            requester.principal, requester.client_host, operation, resource_type, name
        )

    def may_on_cluster(self, operation: AclOperation) -> bool:
        """Return whether the client may do the operation on the cluster."""
        return self.authorize(operation, AclResourceType.CLUSTER, CLUSTER_NAME)

    def check_cluster_operation(self, needed: AclOperation) -> None:
        """Raise ApiError CLUSTER_AUTHORIZATION_FAILED unless the client may do the operation on the cluster."""
        if not self.may_on_cluster(needed):
            raise default_error(ErrorCode.CLUSTER_AUTHORIZATION_FAILED)

    def check_topic_operation(self, needed: AclOperation, topic: str) -> None:
        """Raise ApiError TOPIC_AUTHORIZATION_FAILED unless the client may do the operation on a topic."""
        if not self.authorize(needed, AclResourceType.TOPIC, topic):
            raise default_error(ErrorCode.TOPIC_AUTHORIZATION_FAILED)

    async def forward(self, request: Message | None = None) -> Any:
        """Return the controller's response to the client's request, or to `request` on the client's behalf.

        A request of another API is sent in its highest version. Raises ApiError, NoResponseError.
        """
        forwarder, frame, key, version = self.services.forwarder, self.frame, self.api_key, self.api_version
        if request is not None:
            if key != request.API_KEY:
                key = ApiKey(request.API_KEY)
                version = forwarder.version(key) or 0
            correlation_id = decode_request_header(frame)[0].correlation_id
            frame = encode_request(RequestHeaderData(key, version, correlation_id, self.requester.client_id), request)
        return decode_response(await forwarder.forward(frame, self.requester), key, version).body
