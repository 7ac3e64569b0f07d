"""OffsetFetch (9): returns committed offsets, or -1 for none. Needs DESCRIBE on the group and on the topic.

With `require_stable`, an offset that is about to change gets UNSTABLE_OFFSET_COMMIT (KIP-447). In Kafka, version 0 read
offsets from ZooKeeper. Versions before 8 have a single group, in top-level fields.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.groups.coordinator import authorized_shard
from pykraft.broker.groups.group import Group
from pykraft.broker.groups.offsets import PartitionName
from pykraft.broker.groups.topics import topic_error, topic_name
from pykraft.broker.registry import handles
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import offset_fetch_response as r
from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue
from pykraft.protocol.messages.offset_fetch_request import (
    OffsetFetchRequestData,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from pykraft.server.services import RequestError

GROUP_ERROR_SINCE: Final = 2
BATCHES_SINCE: Final = 8
TOPIC_IDS_SINCE: Final = 10
_NO_OFFSET: Final = OffsetCommitValue(offset=-1)
_PARTITION_ERRORS: Final = (
    ErrorCode.UNSTABLE_OFFSET_COMMIT,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.UNKNOWN_TOPIC_ID,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
)
"""The errors that Kafka reports per partition; all others are reported for the whole group."""


def _groups(context: ClientContext, request: OffsetFetchRequestData) -> list[OffsetFetchRequestGroup]:
    if context.api_version >= BATCHES_SINCE:
        return request.groups
    topics = [
        OffsetFetchRequestTopics(name=each.name, partition_indexes=each.partition_indexes)
        for each in request.topics or ()
    ]
    return [OffsetFetchRequestGroup(request.group_id, topics=None if request.topics is None else topics)]


def _response(context: ClientContext, groups: list[r.OffsetFetchResponseGroup]) -> r.OffsetFetchResponseData:
    if context.api_version >= BATCHES_SINCE:
        return r.OffsetFetchResponseData(groups=groups)
    response = r.OffsetFetchResponseData(error_code=groups[0].error_code)
    for topic in groups[0].topics:
        partitions = [
            r.OffsetFetchResponsePartition(
                each.partition_index, each.committed_offset, each.committed_leader_epoch, each.metadata, each.error_code
            )
            for each in topic.partitions
        ]
        response.topics.append(r.OffsetFetchResponseTopic(topic.name, partitions))
    return response


def _failed(context: ClientContext, group: OffsetFetchRequestGroup, error: ErrorCode) -> r.OffsetFetchResponseGroup:
    topics = group.topics or [] if context.api_version < GROUP_ERROR_SINCE else []
    return r.OffsetFetchResponseGroup(group.group_id, [_topic(each, "", {}, error) for each in topics], error)


def _place_error(
    context: ClientContext, request: OffsetFetchRequestData, error: RequestError
) -> r.OffsetFetchResponseData:
    return _response(context, [_failed(context, group, error.code) for group in _groups(context, request)])


@handles(ApiKey.OFFSET_FETCH, place_error=_place_error, injects=True)
async def handle(context: ClientContext, request: OffsetFetchRequestData) -> r.OffsetFetchResponseData:
    if (
        context.injected is not None
        and context.injected.topic is None
        and context.injected.code not in _PARTITION_ERRORS
    ):
        raise context.injected.as_error()
    return _response(
        context, [await _fetch(context, group, request.require_stable) for group in _groups(context, request)]
    )


async def _fetch(
    context: ClientContext, group: OffsetFetchRequestGroup, require_stable: bool
) -> r.OffsetFetchResponseGroup:
    try:
        shard = authorized_shard(context, AclOperation.DESCRIBE, group.group_id, needs_id=False)
        found = shard.group(group.group_id) if require_stable else shard.visible(group.group_id)
        if not isinstance(found, Group | None) and (stale := found.check_fetch(group.member_id, group.member_epoch)):
            return _failed(context, group, stale)
        unstable = await shard.offsets.unstable(group.group_id) if require_stable else set()
    except ApiError as failure:
        return _failed(context, group, failure.code)
    offsets, response = shard.offsets.committed(group.group_id), r.OffsetFetchResponseGroup(group.group_id)
    for topic in _all_topics(context, offsets) if group.topics is None else group.topics:
        name = topic_name(context, topic.name, topic.topic_id)
        error = topic_error(context, AclOperation.DESCRIBE, name)
        if not error or group.topics is not None:
            response.topics.append(_topic(topic, name or "", {} if error else offsets, error))
            partitions = response.topics[-1].partitions
            if context.injected or unstable:
                for position, each in enumerate(partitions):
                    code = context.injected_error(name, each.partition_index)
                    if not code and not error and (name, each.partition_index) in unstable:
                        code = ErrorCode.UNSTABLE_OFFSET_COMMIT
                    if code:
                        partitions[position] = r.OffsetFetchResponsePartitions(each.partition_index, -1, -1, "", code)
    return response


def _all_topics(context: ClientContext, names: Iterable[PartitionName]) -> Iterable[OffsetFetchRequestTopics]:
    topics: dict[str, OffsetFetchRequestTopics] = {}
    for name, index in sorted(names):
        if (topic := context.image.topics_by_name.get(name)) is not None:
            shown = name if context.api_version < TOPIC_IDS_SINCE else ""
            wanted = topics.setdefault(name, OffsetFetchRequestTopics(name=shown, topic_id=topic.id))
            wanted.partition_indexes.append(index)
    return topics.values()


def _topic(
    topic: OffsetFetchRequestTopics, name: str, offsets: Mapping[PartitionName, OffsetCommitValue], error: ErrorCode
) -> r.OffsetFetchResponseTopics:
    values = ((index, offsets.get((name, index), _NO_OFFSET)) for index in topic.partition_indexes)
    partitions = [
        r.OffsetFetchResponsePartitions(index, value.offset, value.leader_epoch, value.metadata, error)
        for index, value in values
    ]
    return r.OffsetFetchResponseTopics(name=topic.name, topic_id=topic.topic_id, partitions=partitions)
