"""ListOffsets (2): the earliest and the latest offset, and offsets by time.

Version 0 returns a list of offsets, and knows only where segments begin.
Sources: Partition.fetchOffsetForTimestamp, UnifiedLog.fetchOffsetByTimestamp and legacyFetchOffsetsBefore.
"""

import math
from collections import Counter
from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import list_offsets_response as m
from pykraft.protocol.messages.list_offsets_request import ListOffsetsPartition, ListOffsetsRequestData
from pykraft.server.services import RequestError

_LATEST, _EARLIEST, _MAX_TIMESTAMP, _EARLIEST_LOCAL = -1, -2, -3, -4
_LATEST_TIERED, _EARLIEST_PENDING_UPLOAD = -5, -6
_SINCE: Final = {
    _LATEST: 0,
    _EARLIEST: 0,
    _MAX_TIMESTAMP: 7,
    _EARLIEST_LOCAL: 8,
    _LATEST_TIERED: 9,
    _EARLIEST_PENDING_UPLOAD: 11,
}
"""Maps each special timestamp to the first ListOffsets version that supports it."""
_READ_COMMITTED: Final = 1
_CONSUMER_ID: Final = -1
_DEBUGGER_ID: Final = -2
"""The replica id with which tools read the offsets of a follower."""
_LEADER_EPOCH_SINCE: Final = 4
_OFFSET_NOT_AVAILABLE_SINCE: Final = 5
_NOT_FOUND: Final = -1, -1, -1


def _place_error(
    context: ClientContext, request: ListOffsetsRequestData, error: RequestError
) -> m.ListOffsetsResponseData:
    return m.ListOffsetsResponseData(
        topics=[
            m.ListOffsetsTopicResponse(
                topic.name,
                [m.ListOffsetsPartitionResponse(each.partition_index, error.code) for each in topic.partitions],
            )
            for topic in request.topics
        ]
    )


@handles(ApiKey.LIST_OFFSETS, place_error=_place_error, injects=True)
async def handle(context: ClientContext, request: ListOffsetsRequestData) -> m.ListOffsetsResponseData:
    counts = Counter((topic.name, each.partition_index) for topic in request.topics for each in topic.partitions)

    def result(topic: str, wanted: ListOffsetsPartition) -> m.ListOffsetsPartitionResponse:
        index = wanted.partition_index
        try:
            context.check_injected(topic, index)
            context.check_topic_operation(AclOperation.DESCRIBE, topic)
            if counts[topic, index] > 1 and context.api_version > 0:
                raise ApiError(ErrorCode.INVALID_REQUEST, f"{topic}-{index} is in the request twice.")
            if wanted.timestamp < 0 and context.api_version < _SINCE.get(wanted.timestamp, math.inf):
                raise ApiError(ErrorCode.UNSUPPORTED_VERSION, f"This version has no timestamp {wanted.timestamp}.")
            replica = context.services.replicas.find(topic, index)
            check = replica.check_epoch if request.replica_id == _DEBUGGER_ID else replica.check_leader
            check(wanted.current_leader_epoch)
            if context.api_version == 0:
                now_ms = context.services.replicas.wall_time_ms()
                offsets = _segment_offsets(replica, wanted, now_ms, is_consumer=request.replica_id == _CONSUMER_ID)
                return m.ListOffsetsPartitionResponse(index, old_style_offsets=offsets)
            timestamp_ms, offset, epoch = _find(replica, wanted.timestamp, request)
        except ApiError as error:
            code = error.code
            if code is ErrorCode.OFFSET_NOT_AVAILABLE and context.api_version < _OFFSET_NOT_AVAILABLE_SINCE:
                code = ErrorCode.LEADER_NOT_AVAILABLE
            return m.ListOffsetsPartitionResponse(index, code)
        epoch = epoch if context.api_version >= _LEADER_EPOCH_SINCE else -1
        return m.ListOffsetsPartitionResponse(index, timestamp=timestamp_ms, offset=offset, leader_epoch=epoch)

    return m.ListOffsetsResponseData(
        topics=[
            m.ListOffsetsTopicResponse(topic.name, [result(topic.name, each) for each in topic.partitions])
            for topic in request.topics
        ]
    )


def _find(replica: SimulatedPartition, timestamp: int, request: ListOffsetsRequestData) -> tuple[int, int, int]:
    """Look up a real or special timestamp, and return (timestamp, offset, leader epoch). Raises ApiError."""
    records, is_consumer = replica.log, request.replica_id == _CONSUMER_ID
    end_offset = records.high_watermark if is_consumer else records.end_offset
    if is_consumer and request.isolation_level == _READ_COMMITTED:
        end_offset = records.last_stable_offset
    if timestamp in (_EARLIEST, _EARLIEST_LOCAL):
        return -1, records.start_offset, records.epoch_at(records.start_offset)
    if timestamp >= 0 or timestamp == _MAX_TIMESTAMP:
        found = records.find_timestamp(timestamp) if timestamp >= 0 else records.find_max_timestamp()
        if found is not None and found.offset < end_offset:
            return found.timestamp_ms, found.offset, records.epoch_at(found.offset)
    if is_consumer and replica.is_committing:
        raise ApiError(ErrorCode.OFFSET_NOT_AVAILABLE, f"The high watermark of {replica} is behind its leader epoch.")
    return (-1, end_offset, replica.state.leader_epoch) if timestamp == _LATEST else _NOT_FOUND


def _segment_offsets(
    replica: SimulatedPartition, wanted: ListOffsetsPartition, now_ms: int, *, is_consumer: bool
) -> list[int]:
    """Return the offsets for ListOffsets v0, latest first: the log end and the segments' base offsets.

    Those that are newer than the requested timestamp are left out. Raises ApiError.
    """
    if wanted.max_num_offsets < 0:
        raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, "The number of offsets is negative.")
    records = replica.log
    filled = [segment for segment in records.segments.all if segment.size_bytes]
    boundaries = [(max(segment.base_offset, records.start_offset), segment.modified_ms) for segment in filled]
    boundaries.append((records.end_offset, now_ms))
    if wanted.timestamp == _EARLIEST:
        del boundaries[1:]
    elif wanted.timestamp != _LATEST:
        while boundaries and boundaries[-1][1] > wanted.timestamp:
            boundaries.pop()
    offsets = [offset for offset, _ in reversed(boundaries)][: wanted.max_num_offsets]
    if is_consumer and offsets and offsets[0] > records.high_watermark:
        return [records.high_watermark, *(offset for offset in offsets if offset <= records.high_watermark)]
    return offsets
