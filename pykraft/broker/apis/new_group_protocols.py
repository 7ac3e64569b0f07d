"""ConsumerGroupHeartbeat (68) and ShareGroupHeartbeat (76): rejected, as by a Kafka that has them switched off.

They are in ApiVersions only because librdkafka, which gives up on this error, would otherwise retry in silence.
It needs version 1 for that, so they have it in the releases before 4.0 too.
"""

from __future__ import annotations

from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.server.registry import top_level_error

_MESSAGES: Final = {
    ApiKey.CONSUMER_GROUP_HEARTBEAT: "pykraft's brokers have only the classic protocol: set group.protocol=classic",
    ApiKey.SHARE_GROUP_HEARTBEAT: "pykraft's brokers do not support share groups",
}


@handles(*_MESSAGES, place_error=top_level_error, versions=range(2))
async def handle(context: ClientContext, request: Message) -> Message:
    raise ApiError(ErrorCode.UNSUPPORTED_VERSION, _MESSAGES[context.api_key])
