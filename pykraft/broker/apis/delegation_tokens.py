"""The four APIs of delegation tokens, which Kafka rejects on a listener without authentication, as this one is."""

from __future__ import annotations

from typing import Any, Final, cast

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.controller.errors import ApiError
from pykraft.protocol.api import ApiKey, response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.server.services import RequestError

_REQUESTER_SINCE: Final = 3


def _place_error(context: ClientContext, request: Message, error: RequestError) -> Message:
    response: Any = response_class(context.api_key)()
    response.error_code = error.code
    for name in ("issue_timestamp_ms", "expiry_timestamp_ms", "max_timestamp_ms"):
        if hasattr(response, name):
            setattr(response, name, -1)
    if context.api_key is ApiKey.CREATE_DELEGATION_TOKEN:
        kind, _, name = context.requester.principal.partition(":")
        owner = getattr(request, "owner_principal_name", None)
        response.principal_type = getattr(request, "owner_principal_type", None) or kind if owner else kind
        response.principal_name = owner or name
        if context.api_version >= _REQUESTER_SINCE:
            response.token_requester_principal_type, response.token_requester_principal_name = kind, name
    return cast("Message", response)


@handles(
    ApiKey.CREATE_DELEGATION_TOKEN,
    ApiKey.RENEW_DELEGATION_TOKEN,
    ApiKey.EXPIRE_DELEGATION_TOKEN,
    ApiKey.DESCRIBE_DELEGATION_TOKEN,
    place_error=_place_error,
)
async def handle(context: ClientContext, request: Message) -> Message:
    raise ApiError(ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, "The listener has no authentication.")
