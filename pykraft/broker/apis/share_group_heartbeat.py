"""ShareGroupHeartbeat (76): rejected, as by a Kafka that has share groups switched off.

It is in ApiVersions only because librdkafka, which gives up on this error, would otherwise retry in silence.
"""

from __future__ import annotations

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.server.registry import top_level_error


@handles(ApiKey.SHARE_GROUP_HEARTBEAT, place_error=top_level_error)
async def handle(context: ClientContext, request: Message) -> Message:
    raise ApiError(ErrorCode.UNSUPPORTED_VERSION, "pykraft's brokers do not support share groups")
