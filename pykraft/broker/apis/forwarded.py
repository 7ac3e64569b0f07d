"""The forwarded APIs that change what brokers describe. The controller checks them; the broker waits for the effect."""

from __future__ import annotations

from pykraft.broker.context import ClientContext
from pykraft.broker.metadata_barrier import MetadataBarrier
from pykraft.broker.registry import handles
from pykraft.protocol.api import ApiKey
from pykraft.protocol.message import Message


@handles(
    ApiKey.ALTER_CLIENT_QUOTAS, ApiKey.ALTER_PARTITION_REASSIGNMENTS, ApiKey.ALTER_USER_SCRAM_CREDENTIALS,
    ApiKey.CREATE_ACLS, ApiKey.CREATE_PARTITIONS, ApiKey.CREATE_TOPICS, ApiKey.DELETE_ACLS, ApiKey.DELETE_TOPICS,
    ApiKey.ELECT_LEADERS, ApiKey.UNREGISTER_BROKER, ApiKey.UPDATE_FEATURES,
)  # fmt: skip
async def handle(context: ClientContext, request: Message) -> Message:
    response: Message = await context.forward()
    await context.part(MetadataBarrier).wait()
    return response
