"""OffsetDelete (47): deletes the offsets of topics that no member subscribes to.

Needs DELETE on the group and READ on the topic.
"""

from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.groups.coordinator import authorized_shard
from pykraft.broker.groups.deletion import delete_offsets
from pykraft.broker.groups.members import CONSUMER_PROTOCOL_TYPE
from pykraft.broker.groups.topics import partition_error
from pykraft.broker.registry import handles
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.offset_delete_request import OffsetDeleteRequestData
from pykraft.protocol.messages.offset_delete_response import (
    OffsetDeleteResponseData,
    OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
)

_PARTITION_ERRORS: Final = (
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC,
)
"""The errors that Kafka reports per partition; all others are reported for the whole group."""


@handles(ApiKey.OFFSET_DELETE, injects=True)
async def handle(context: ClientContext, request: OffsetDeleteRequestData) -> OffsetDeleteResponseData:
    if (
        context.injected is not None
        and context.injected.topic is None
        and context.injected.code not in _PARTITION_ERRORS
    ):
        raise context.injected.as_error()
    shard = authorized_shard(context, AclOperation.DELETE, request.group_id)
    if not shard.has_group(request.group_id):
        raise ApiError(ErrorCode.GROUP_ID_NOT_FOUND, "The group does not exist.")
    group = shard.group(request.group_id)
    if group.members and group.protocol_type != CONSUMER_PROTOCOL_TYPE:
        raise ApiError(ErrorCode.NON_EMPTY_GROUP, "The group has members that are not consumers.")
    subscribed = group.subscribed if group.members else set()
    response, deleted = OffsetDeleteResponseData(), set()
    for topic in request.topics:
        is_consumed = subscribed is None or topic.name in subscribed
        response.topics.append(OffsetDeleteResponseTopic(topic.name))
        for index in (each.partition_index for each in topic.partitions):
            error = partition_error(context, topic.name, index)
            if not error and is_consumed:
                error = ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC
            elif not error:
                deleted.add((topic.name, index))
            response.topics[-1].partitions.append(OffsetDeleteResponsePartition(index, error))
    if deleted:
        delete_offsets(shard, group.id, deleted)
    await shard.writer.wait_stored()
    return response
