"""OffsetCommit (8): the response comes when the ISR of `__consumer_offsets` has the offsets.

Version 0 stored them in ZooKeeper. Needs READ on the group and on the topic.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import repeat
from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.groups.coordinator import GroupCoordinator
from pykraft.broker.groups.injected import raise_injected
from pykraft.broker.groups.offsets import PartitionName
from pykraft.broker.groups.topics import partition_error, topic_name
from pykraft.broker.registry import handles
from pykraft.broker.settings import number
from pykraft.controller.authorizer import AclOperation, AclResourceType
from pykraft.controller.errors import ApiError, default_error
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.offset_commit_request import OffsetCommitRequestData
from pykraft.protocol.messages.offset_commit_response import (
    OffsetCommitResponseData,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)
from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue
from pykraft.server.services import RequestError

GROUP_NOT_FOUND_SINCE: Final = 9
METADATA_BYTES: Final = "offset.metadata.max.bytes"
_TIMESTAMP_MAX: Final = 2**63 - 1


def _response(request: OffsetCommitRequestData, errors: Iterator[ErrorCode]) -> OffsetCommitResponseData:
    """Return the response with an error for each partition, in the order of the request."""
    response = OffsetCommitResponseData()
    for topic in request.topics:
        results = [OffsetCommitResponsePartition(each.partition_index, next(errors)) for each in topic.partitions]
        response.topics.append(OffsetCommitResponseTopic(name=topic.name, topic_id=topic.topic_id, partitions=results))
    return response


def _place_error(context: object, request: OffsetCommitRequestData, error: RequestError) -> OffsetCommitResponseData:
    return _response(request, repeat(error.code))


@handles(ApiKey.OFFSET_COMMIT, place_error=_place_error, min_version=1, settings=(METADATA_BYTES,), injects=True)
async def handle(context: ClientContext, request: OffsetCommitRequestData) -> OffsetCommitResponseData:
    raise_injected(context, request)
    if not context.authorize(AclOperation.READ, AclResourceType.GROUP, request.group_id):
        raise default_error(ErrorCode.GROUP_AUTHORIZATION_FAILED)
    entries: list[tuple[PartitionName, OffsetCommitValue]] = []
    errors: list[ErrorCode] = []
    now_ms = context.services.replicas.wall_time_ms()
    expire_ms = -1 if request.retention_time_ms == -1 else min(now_ms + request.retention_time_ms, _TIMESTAMP_MAX)
    for topic in request.topics:
        name = topic_name(context, topic.name, topic.topic_id)
        for each in topic.partitions:
            errors.append(partition_error(context, name, each.partition_index))
            if name is not None and not errors[-1]:
                commit_ms = now_ms if each.commit_timestamp == -1 else each.commit_timestamp
                value = OffsetCommitValue(
                    each.committed_offset,
                    each.committed_leader_epoch,
                    each.committed_metadata or "",
                    commit_ms,
                    expire_ms,
                )
                entries.append(((name, each.partition_index), value))
    if not context.services.config.release.has_new_group_coordinator:  # A repeated partition has its last offset.
        last = dict(entries)
        entries = [(name, last[name]) for name, _ in entries]
    results = iter(await _commit(context, request, entries) if entries else ())
    return _response(request, (each or next(results) for each in errors))


async def _commit(
    context: ClientContext, request: OffsetCommitRequestData, entries: list[tuple[PartitionName, OffsetCommitValue]]
) -> list[ErrorCode]:
    """Return the result of each entry."""
    group_id, generation, config = request.group_id, request.generation_id_or_member_epoch, context.services.config
    errors = [ErrorCode.NONE] * len(entries)
    try:
        shard = context.part(GroupCoordinator).shard(group_id)
        if generation >= 0 and not shard.has_group(group_id):
            says_so = config.release.has_new_group_coordinator and context.api_version >= GROUP_NOT_FOUND_SINCE
            return [ErrorCode.GROUP_ID_NOT_FOUND if says_so else ErrorCode.ILLEGAL_GENERATION] * len(entries)
        shard.create(group_id)
        with shard.changing(group_id) as (group, now_s):
            if error := group.check_commit(request.member_id, request.group_instance_id, generation, now_s):
                return [error] * len(entries)
        limit = number(config, METADATA_BYTES)
        errors = [
            ErrorCode.OFFSET_METADATA_TOO_LARGE if len(each.metadata) > limit else ErrorCode.NONE for _, each in entries
        ]
        if valid := {name: value for (name, value), error in zip(entries, errors, strict=True) if not error}:
            await shard.commit(group_id, valid)
    except ApiError as failure:
        return [each or failure.code for each in errors]
    return errors
