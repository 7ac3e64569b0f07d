"""Lets admin clients inspect a replayed metadata log, through one listener that poses as all its brokers.

It runs the in-memory broker's request handlers on the replayed metadata image, so responses reflect the offset that the
replay has reached.
"""

import logging
from collections.abc import Collection
from contextlib import suppress
from copy import copy
from functools import partial
from itertools import count
from typing import Any, Final, NamedTuple, NoReturn, cast

from msgspec.structs import replace

from pykraft.broker import registry
from pykraft.broker.context import BrokerServices, ClientContext
from pykraft.broker.metadata.metadata_cache import controller_id
from pykraft.broker.state import known_release
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.controller.authorizer import Authorizer
from pykraft.core.controller.configs.controller_config import STANDARD_AUTHORIZER, ControllerConfig
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import BrokerRegistration, Endpoint, ResourceType
from pykraft.protocol.api import ApiKey, api_name, release_apis
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.protocol.uuids import ZERO_UUID
from pykraft.server.registry import top_level_code
from pykraft.server.services import Handle, Handler, RequestContext, Services
from pykraft.toolkit.replay.changes import CHANGES, read_only_handler

_BY_BROKERS: Final = (
    ApiKey.METADATA,
    ApiKey.DESCRIBE_ACLS,
    ApiKey.DESCRIBE_CLIENT_QUOTAS,
    ApiKey.DESCRIBE_CLUSTER,
    ApiKey.DESCRIBE_CONFIGS,
    ApiKey.DESCRIBE_TOPIC_PARTITIONS,
    ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS,
    ApiKey.LIST_CLIENT_METRICS_RESOURCES,
)
_BY_THE_CONTROLLER: Final = (ApiKey.API_VERSIONS, ApiKey.LIST_PARTITION_REASSIGNMENTS, *CHANGES)
_LOGINS: Final = (ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE)
_NOT_RECORDED: Final = (
    "A replay does not serve {}: a metadata log has no records, groups, transactions or disks. For brokers that do,"
    " use `pykraft cluster --from-log`."
)

log = logging.getLogger(__name__)


class _Identity(NamedTuple):
    broker_id: int
    cluster_id: str


class _ReadOnlyServices(NamedTuple):
    """A minimal stand-in for `BrokerServices`, with which the read-only broker handlers can serve a replayed log."""

    image: MetadataImage
    config: ControllerConfig
    authorizer: Authorizer
    broker: _Identity
    startup: None = None

    def controller_id(self, alive: Collection[int], *, may_draw: bool) -> int:
        """Return the id of the broker to which clients are to send their admin requests."""
        return controller_id(alive, self.broker.broker_id)


def services_for_clients(controller: Services, endpoint: Endpoint) -> Services:
    """Build the `Services` for a listener at `endpoint` that serves a replayed metadata log to admin clients.

    The result is a copy of the `controller` services that uses the brokers' handlers for Metadata and the describe
    APIs.
    """
    specs = release_apis(known_release(str(controller.config.release)))
    apis = {key: (specs[key].min_version, specs[key].max_version) for key in _BY_BROKERS}
    apis |= {key: controller.apis[key] for key in _BY_THE_CONTROLLER}
    served = (key for key in registry.handled_apis() if key in specs and key not in (*apis, *_LOGINS))
    unlisted = {key: (specs[key].min_version, specs[key].max_version) for key in served}
    # The log has no static settings. ACLs can be described, but the controller's authorizer enforces none.
    config = replace(controller.config, properties=KafkaConfig.of({}), authorizer_class_name=STANDARD_AUTHORIZER)
    return replace(controller, endpoint=endpoint, apis=apis, unlisted_apis=unlisted, handler=_handler, config=config)


def _handler(key: ApiKey) -> Handler:
    if key in _BY_THE_CONTROLLER or (found := registry.handler(key)) is None:
        return read_only_handler(key)
    handle = partial(_handle_as_broker, found.handle) if key in _BY_BROKERS else _reject_as_not_recorded
    return Handler(handle, found.place_error or top_level_code)


async def _reject_as_not_recorded(context: RequestContext, request: Message) -> NoReturn:
    text = _NOT_RECORDED.format(api_name(context.api_key))
    if text not in (warned := context.services.logged_warnings):
        warned.add(text)
        log.warning("%s", text)
    raise ApiError(ErrorCode.UNSUPPORTED_VERSION, text)


async def _handle_as_broker(handle: Handle, context: RequestContext, request: Message) -> Any:
    services = context.services
    if isinstance(request, MetadataRequestData):
        request.allow_auto_topic_creation = False
    broker_id = _addressed_broker(request, default=services.config.node_id)
    broker = _ReadOnlyServices(
        image=await services.writer.read(partial(_with_brokers_at, services.endpoint, services.config.node_id)),
        config=replace(services.config, node_id=broker_id),
        authorizer=services.authorizer,
        broker=_Identity(broker_id, services.cluster_id),
    )
    as_client = ClientContext(
        cast("BrokerServices", broker), context.api_key, context.api_version, context.requester, b""
    )
    return await handle(as_client, request)


def _addressed_broker(request: Message, default: int) -> int:
    """Return the broker id that a DescribeConfigs request names, or `default` for requests that suit any broker."""
    if isinstance(request, DescribeConfigsRequestData):
        for resource in request.resources:
            if resource.resource_type in (ResourceType.BROKER, ResourceType.BROKER_LOGGER):
                with suppress(ValueError):
                    return int(resource.resource_name)
    return default


def _with_brokers_at(endpoint: Endpoint, controller_id: int, image: MetadataImage) -> MetadataImage:
    """Return a view of the image in which `endpoint` is the only listener of every broker.

    If no broker is unfenced, a placeholder broker is added, because clients need a node to send requests to.
    """
    view = copy(image)
    view.brokers = {key: replace(broker, listeners=(endpoint,)) for key, broker in image.brokers.items()}
    if all(broker.fenced for broker in view.brokers.values()):
        free_id = next(node_id for node_id in count(controller_id) if node_id not in view.brokers)
        view.brokers[free_id] = BrokerRegistration(
            id=free_id,
            epoch=0,
            incarnation_id=ZERO_UUID,
            listeners=(endpoint,),
            features=(),
            rack=None,
            fenced=False,
            in_controlled_shutdown=False,
            is_migrating_zk_broker=False,
            directories=(),
            registration_offset=0,
        )
    return view
