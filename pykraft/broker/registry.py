"""The handlers of the client APIs, and the decorators that register them. Every module in `apis` is imported."""

from __future__ import annotations

import pkgutil
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeVar

from pykraft.controller.authorizer import AclOperation
from pykraft.protocol.api import ApiKey
from pykraft.server.services import Handle, PlaceError

HandleT = TypeVar("HandleT", bound=Handle)
ClassT = TypeVar("ClassT", bound=type)

_ANY_VERSION: Final = 2**15 - 1


class ClientHandler(NamedTuple):
    """How a broker handles an API; `handles` describes the fields."""

    handle: Handle
    place_error: PlaceError | None
    needs: AclOperation | None
    min_version: int
    max_version: int
    versions: range | None
    injects: bool


@dataclass
class Registry:
    """The handlers by API, the classes of the parts, and the Kafka settings that they obey."""

    handlers: dict[ApiKey, ClientHandler] = field(default_factory=dict)
    parts: list[type[Any]] = field(default_factory=list)
    settings: set[str] = field(default_factory=set)


_registry: Final = Registry()


def handles(
    *keys: ApiKey,
    place_error: PlaceError | None = None,
    needs: AclOperation | None = None,
    min_version: int = 0,
    max_version: int = _ANY_VERSION,
    versions: range | None = None,
    settings: Iterable[str] = (),
    injects: bool = False,
) -> Callable[[HandleT], HandleT]:
    """Register `handle(context, request)`, which returns the response or raises ApiError.

    `place_error(context, request, error)` builds the response for an error of the whole request; by default the error
    is where the controller has it for a forwarded API, and otherwise at the top. `needs` is the cluster operation
    that the client must be allowed. `min_version` and `max_version` narrow the versions of the release, and
    `versions` replaces them. `settings` are the Kafka settings that the handler obeys. A handler that `injects` is
    also called for a request with an injected error, and applies `context.injected` itself.
    """

    def register(handle: HandleT) -> HandleT:
        for key in keys:
            _registry.handlers[key] = ClientHandler(
                handle, place_error, needs, min_version, max_version, versions, injects
            )
        _registry.settings.update(settings)
        return handle

    return register


def part(*, settings: Iterable[str] = ()) -> Callable[[ClassT], ClassT]:
    """Register a class of which each incarnation of a broker builds one instance, with its `BrokerServices`."""

    def register(cls: ClassT) -> ClassT:
        _registry.parts.append(cls)
        _registry.settings.update(settings)
        return cls

    return register


@cache
def registry() -> Registry:
    """Return everything that the modules in `apis` and the log cleaner register."""
    import_module(f"{__package__}.log_cleaner")
    for module in pkgutil.iter_modules([str(Path(__file__).with_name("apis"))]):
        import_module(f"{__package__}.apis.{module.name}")
    return _registry
