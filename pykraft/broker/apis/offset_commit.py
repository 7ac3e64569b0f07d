"""OffsetCommit (8): the response comes when the ISR of `__consumer_offsets` has the offsets.

Version 0 stored them in ZooKeeper. Needs READ on the group and on the topic.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.groups.coordinator import GroupCoordinator
from pykraft.broker.groups.injected import raise_injected
from pykraft.broker.groups.shard import PartitionName
from pykraft.broker.groups.topics import partition_error, topic_name
from pykraft.broker.registry import handles
from pykraft.broker.settings import number
from pykraft.controller.authorizer import AclOperation, AclResourceType
from pykraft.controller.errors import ApiError, default_error
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.offset_commit_request import OffsetCommitRequestData, OffsetCommitRequestTopic
from pykraft.protocol.messages.offset_commit_response import (
    OffsetCommitResponseData,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)
from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue
from pykraft.server.services import RequestError

METADATA_BYTES: Final = "offset.metadata.max.bytes"


def _response(
    request: OffsetCommitRequestData, error_of: Callable[[OffsetCommitRequestTopic, int], ErrorCode]
) -> OffsetCommitResponseData:
    response = OffsetCommitResponseData()
    for topic in request.topics:
        indexes = (each.partition_index for each in topic.partitions)
        results = [OffsetCommitResponsePartition(index, error_of(topic, index)) for index in indexes]
        response.topics.append(OffsetCommitResponseTopic(name=topic.name, topic_id=topic.topic_id, partitions=results))
    return response


def _place_error(context: object, request: OffsetCommitRequestData, error: RequestError) -> OffsetCommitResponseData:
    return _response(request, lambda *_: error.code)


@handles(ApiKey.OFFSET_COMMIT, place_error=_place_error, min_version=1, settings=(METADATA_BYTES,), injects=True)
async def handle(context: ClientContext, request: OffsetCommitRequestData) -> OffsetCommitResponseData:
    raise_injected(context, request)
    if not context.authorize(AclOperation.READ, AclResourceType.GROUP, request.group_id):
        raise default_error(ErrorCode.GROUP_AUTHORIZATION_FAILED)
    names = {(each.name, each.topic_id): topic_name(context, each.name, each.topic_id) for each in request.topics}
    errors: dict[tuple[str | None, int], ErrorCode] = {}
    offsets: dict[PartitionName, OffsetCommitValue] = {}
    for topic in request.topics:
        name = names[topic.name, topic.topic_id]
        for each in topic.partitions:
            errors[name, each.partition_index] = error = partition_error(context, name, each.partition_index)
            if name is not None and not error:
                offsets[name, each.partition_index] = OffsetCommitValue(
                    each.committed_offset, each.committed_leader_epoch, each.committed_metadata or ""
                )
    if offsets:
        errors.update((await _commit(context, request, offsets)).items())
    return _response(request, lambda topic, index: errors[names[topic.name, topic.topic_id], index])


async def _commit(
    context: ClientContext, request: OffsetCommitRequestData, offsets: dict[PartitionName, OffsetCommitValue]
) -> dict[PartitionName, ErrorCode]:
    """Return the errors of the offsets that were not committed."""
    group_id, generation, too_large = request.group_id, request.generation_id_or_member_epoch, {}
    try:
        shard = context.part(GroupCoordinator).shard(group_id)
        if generation >= 0 and not shard.has_group(group_id):
            return dict.fromkeys(offsets, ErrorCode.ILLEGAL_GENERATION)
        with shard.changing(group_id) as (group, now_s):
            if error := group.check_commit(request.member_id, request.group_instance_id, generation, now_s):
                return dict.fromkeys(offsets, error)
        limit = number(context.services.config, METADATA_BYTES)
        too_large = {
            name: ErrorCode.OFFSET_METADATA_TOO_LARGE for name in offsets if len(offsets[name].metadata) > limit
        }
        if valid := {name: value for name, value in offsets.items() if name not in too_large}:
            await shard.commit(group_id, valid)
    except ApiError as failure:
        return dict.fromkeys(offsets, failure.code) | too_large
    return too_large
