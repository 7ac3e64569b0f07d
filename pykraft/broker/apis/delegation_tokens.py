"""The four APIs of delegation tokens, which Kafka rejects on a listener without authentication, as this one is."""

from __future__ import annotations

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message


@handles(
    ApiKey.CREATE_DELEGATION_TOKEN,
    ApiKey.RENEW_DELEGATION_TOKEN,
    ApiKey.EXPIRE_DELEGATION_TOKEN,
    ApiKey.DESCRIBE_DELEGATION_TOKEN,
)
async def handle(context: ClientContext, request: Message) -> Message:
    raise ApiError(ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, "The listener has no authentication.")
