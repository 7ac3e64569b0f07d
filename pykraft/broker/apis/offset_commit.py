"""OffsetCommit (8): stores a group's offsets in `__consumer_offsets`, and responds once the ISR has them.

In Kafka, version 0 stored them in ZooKeeper. Needs READ on the group and on the topic.
"""

from collections.abc import Iterator
from itertools import repeat
from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.groups.commits import METADATA_BYTES, Committer, commit_offsets
from pykraft.broker.groups.injected import raise_injected
from pykraft.broker.registry import handles
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.offset_commit_request import OffsetCommitRequestData, OffsetCommitRequestPartition
from pykraft.protocol.messages.offset_commit_response import (
    OffsetCommitResponseData,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)
from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue
from pykraft.server.services import RequestError

GROUP_NOT_FOUND_SINCE: Final = 9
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


@handles(ApiKey.OFFSET_COMMIT, place_error=_place_error, settings=(METADATA_BYTES,), injects=True)
async def handle(context: ClientContext, request: OffsetCommitRequestData) -> OffsetCommitResponseData:
    raise_injected(context, request)
    now_ms = context.services.replicas.wall_time_ms()
    expire_ms = -1 if request.retention_time_ms == -1 else min(now_ms + request.retention_time_ms, _TIMESTAMP_MAX)

    def value_of(each: OffsetCommitRequestPartition) -> OffsetCommitValue:
        commit_ms = now_ms if each.commit_timestamp == -1 else each.commit_timestamp
        metadata = each.committed_metadata or ""
        return OffsetCommitValue(each.committed_offset, each.committed_leader_epoch, metadata, commit_ms, expire_ms)

    committer = Committer(request.generation_id_or_member_epoch, context.api_version >= GROUP_NOT_FOUND_SINCE)
    return _response(request, iter(await commit_offsets(context, request, committer, value_of)))
