"""ConsumerGroupHeartbeat (68) and ConsumerGroupDescribe (69), whose handlers are imported with the first request.

Before release 4.0 both are rejected, as Kafka does by default. The heartbeat has version 1 there too: librdkafka needs
it to give up on the error, and would otherwise retry in silence.
"""

from __future__ import annotations

from typing import Any

from pykraft.broker.consumer_group_settings import SETTINGS
from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.protocol.api import ApiKey
from pykraft.protocol.message import Message
from pykraft.server.registry import top_level_error
from pykraft.server.services import RequestError


@handles(
    ApiKey.CONSUMER_GROUP_HEARTBEAT, place_error=top_level_error, versions=range(2), settings=SETTINGS, injects=True
)
async def heartbeat(context: ClientContext, request: Any) -> Message:
    from pykraft.broker.groups import consumer_heartbeat

    return await consumer_heartbeat.handle(context, request)


def _place_error(context: object, request: Any, error: RequestError) -> Message:
    from pykraft.broker.groups import consumer_describe

    return consumer_describe.failed(request, error)


@handles(ApiKey.CONSUMER_GROUP_DESCRIBE, place_error=_place_error)
async def describe(context: ClientContext, request: Any) -> Message:
    from pykraft.broker.groups import consumer_describe

    return consumer_describe.handle(context, request)
