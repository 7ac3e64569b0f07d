"""The handler of each API, and the decorator that registers it.

A handler's module is imported on demand, for example `pykraft.server.handlers.create_topics` at the first CreateTopics
request.
"""

from collections.abc import Callable
from functools import partial
from importlib import import_module
from typing import Any, Final, cast

from pykraft.core.controller.authorizer import AclOperation
from pykraft.protocol.api import ApiKey, response_class
from pykraft.server.services import CheckBody, Handle, Handler, PlaceError, RequestContext, RequestError


def top_level_code(context: RequestContext, request: object, error: RequestError) -> Any:
    """Build an error response that has only a top-level error code."""
    return cast("Any", response_class(context.api_key))(error_code=error.code)


def top_level_error(context: RequestContext, request: object, error: RequestError) -> Any:
    """Build an error response with a top-level error code and message."""
    return cast("Any", response_class(context.api_key))(error_code=error.code, error_message=error.message)


def at_each(entries: str, results: str, result: Callable[..., object], *copied: str) -> PlaceError:
    """Return a function that builds an error response with one `result` for each entry of the request.

    `entries` and `results` name the lists in the request and the response. A result has the error code and message, and
    repeats the `copied` fields of its entry.
    """

    def place_error(context: RequestContext, request: object, error: RequestError) -> Any:
        failed = partial(result, error_code=error.code, error_message=error.message)
        placed = [failed(**{name: getattr(entry, name) for name in copied}) for entry in getattr(request, entries)]
        return cast("Any", response_class(context.api_key))(**{results: placed})

    return place_error


def handles[HandleT: Handle](
    *keys: ApiKey,
    place_error: PlaceError = top_level_code,
    check_body: CheckBody | None = None,
    needs: AclOperation | None = None,
    forwardable: bool = False,
) -> Callable[[HandleT], HandleT]:
    """Register the decorated function as the handler of the APIs `keys`. `Handler` describes the options."""

    def register(handle: HandleT) -> HandleT:
        for key in keys:
            _handlers[key] = Handler(handle, place_error, check_body, needs, forwardable)
        return handle

    return register


def handler(key: ApiKey) -> Handler:
    """The handler of an API that a controller offers."""
    found = _handlers.get(key)
    if found is None:
        import_module(f"pykraft.server.handlers.{_SHARED_MODULES.get(key, key.name.lower())}")
        found = _handlers[key]
    return found


_handlers: Final[dict[ApiKey, Handler]] = {}
"""The handlers of the modules imported so far."""

_SHARED_MODULES: Final = {
    ApiKey.CONTROLLED_SHUTDOWN: "not_handled",
    ApiKey.DESCRIBE_DELEGATION_TOKEN: "not_handled",
    ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS: "not_handled",
    ApiKey.SASL_HANDSHAKE: "sasl",
    ApiKey.SASL_AUTHENTICATE: "sasl",
    ApiKey.VOTE: "raft",
    ApiKey.BEGIN_QUORUM_EPOCH: "raft",
    ApiKey.END_QUORUM_EPOCH: "raft",
    ApiKey.DESCRIBE_QUORUM: "raft",
    ApiKey.ADD_RAFT_VOTER: "raft_voters",
    ApiKey.REMOVE_RAFT_VOTER: "raft_voters",
    ApiKey.UPDATE_RAFT_VOTER: "raft_voters",
}
"""The handler module of each API that has no module named after it."""
