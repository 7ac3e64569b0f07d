"""The registry of a broker's client API handlers and components, with the decorators that register them.

A handler's module is imported on demand, for example `pykraft.broker.apis.produce` at the first Produce request.
"""

import pkgutil
from collections.abc import Callable, Iterable, Mapping
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Any, Final, NamedTuple

from pykraft.broker.unsupported import REJECTED_APIS
from pykraft.core.controller.authorizer import AclOperation
from pykraft.protocol.api import ApiKey
from pykraft.server.services import Handle, PlaceError

_SHARED_MODULES: Final = {
    "alter_configs": (ApiKey.INCREMENTAL_ALTER_CONFIGS,),
    "delegation_tokens": (
        ApiKey.CREATE_DELEGATION_TOKEN,
        ApiKey.RENEW_DELEGATION_TOKEN,
        ApiKey.EXPIRE_DELEGATION_TOKEN,
        ApiKey.DESCRIBE_DELEGATION_TOKEN,
    ),
    "forwarded": (
        ApiKey.ALTER_CLIENT_QUOTAS,
        ApiKey.ALTER_PARTITION_REASSIGNMENTS,
        ApiKey.ALTER_USER_SCRAM_CREDENTIALS,
        ApiKey.CREATE_ACLS,
        ApiKey.DELETE_ACLS,
        ApiKey.ELECT_LEADERS,
        ApiKey.UNREGISTER_BROKER,
        ApiKey.UPDATE_FEATURES,
        ApiKey.CREATE_TOPICS,
        ApiKey.DELETE_TOPICS,
        ApiKey.CREATE_PARTITIONS,
    ),
    "list_config_resources": (ApiKey.LIST_CLIENT_METRICS_RESOURCES,),
    "log_dirs": (ApiKey.DESCRIBE_LOG_DIRS, ApiKey.ALTER_REPLICA_LOG_DIRS),
    "other_groups": tuple(REJECTED_APIS),
    "sasl": (ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE),
}
"""The APIs whose module is not named after them."""
_PART_MODULES: Final = (
    "groups.coordinator",
    "transactions.coordinator",
    "log_cleaner",
    "metadata_barrier",
    "topic_creation",
)
"""The modules whose components are created at broker startup instead of on first use.

These components run background tasks or implement commonly used settings.
"""


class ClientHandler(NamedTuple):
    """The handler of one client API, with the options that were given to the `handles` decorator."""

    handle: Handle
    place_error: PlaceError | None
    needs: AclOperation | None
    injects: bool


_handlers: Final[dict[ApiKey, ClientHandler]] = {}
_parts: Final[list[type[Any]]] = []
_settings: Final[set[str]] = set()
"""The Kafka settings that the handlers and components imported so far have declared to obey."""


def handles[HandleT: Handle](
    *keys: ApiKey,
    place_error: PlaceError | None = None,
    needs: AclOperation | None = None,
    settings: Iterable[str] = (),
    injects: bool = False,
) -> Callable[[HandleT], HandleT]:
    """Register the decorated `handle(context, request)`, which returns the response or raises ApiError.

    `place_error(context, request, error)` builds the response for a request-level error. The default is the
    controller's error response for a forwarded API, and a top-level error otherwise. `needs` is the cluster permission
    that the client must have. `settings` are the Kafka settings that the handler obeys. With `injects`, the handler is
    also called for a request with an injected error, and applies `context.injected` itself.
    """

    def register(handle: HandleT) -> HandleT:
        _handlers.update(dict.fromkeys(keys, ClientHandler(handle, place_error, needs, injects)))
        _settings.update(settings)
        return handle

    return register


def part[ClassT: type](*, settings: Iterable[str] = ()) -> Callable[[ClassT], ClassT]:
    """Register a broker component: a class that each incarnation instantiates once, with its `BrokerServices`."""

    def register(cls: ClassT) -> ClassT:
        _parts.append(cls)
        _settings.update(settings)
        return cls

    return register


@cache
def handled_apis() -> Mapping[ApiKey, str]:
    """Return the APIs that have a handler, each with the name of its module in `apis`."""
    names = {module.name for module in pkgutil.iter_modules([str(Path(__file__).with_name("apis"))])}
    shared = {key: name for name, keys in _SHARED_MODULES.items() for key in keys}
    return {key: key.name.lower() for key in ApiKey if key.name.lower() in names} | shared


def handler(key: ApiKey) -> ClientHandler | None:
    """Return the handler of an API, or None if brokers only forward it or do not serve it."""
    if key not in _handlers and key in handled_apis():
        import_module(f"{__package__}.apis.{handled_apis()[key]}")
    return _handlers.get(key)


@cache
def starting_parts() -> list[type[Any]]:
    """Return the component classes that a broker instantiates at startup. The others are created on first use."""
    modules = [import_module(f"{__package__}.{each}").__name__ for each in _PART_MODULES]
    return [each for each in _parts if each.__module__ in modules]


def is_registered(setting: str) -> bool:
    """Return whether a handler or a broker component obeys a Kafka setting."""
    starting_parts()
    return setting in _settings or setting in registered_settings()


def registered_settings() -> set[str]:
    """Return the settings that the handlers and broker components obey. This imports them all."""
    starting_parts()
    for key in handled_apis():
        handler(key)
    return _settings
