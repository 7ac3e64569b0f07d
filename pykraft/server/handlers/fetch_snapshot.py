"""FetchSnapshot (59): v0–1. A piece of a snapshot file.

- SNAPSHOT_NOT_FOUND (98) for one that is not here (and for the bootstrap snapshot 0-0), POSITION_OUT_OF_RANGE (99)
  outside the file, 3 for any other partition; 74, 75 and 6 as a Fetch. The leader is named in every response, from v1
  on with its address.
- A piece has at most the request's MaxBytes and RECORDS_BYTES_MAX (1 MB), less while many responses are not read.
- A request-level error sets the top-level code.
- Needs CLUSTER_ACTION on the cluster.
Source: KafkaRaftClient.java (handleFetchSnapshotRequest).
"""

from __future__ import annotations

from pathlib import Path

import trio

from pykraft.controller.authorizer import AclOperation
from pykraft.log.checkpoint import checkpoint_name
from pykraft.log.epochs import OffsetAndEpoch
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import fetch_snapshot_request as requests
from pykraft.protocol.messages import fetch_snapshot_response as responses
from pykraft.protocol.metadata_topic import METADATA_PARTITION, METADATA_TOPIC
from pykraft.raft.divergence import BOOTSTRAP_SNAPSHOT
from pykraft.raft.responses import Leader, node_endpoints
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext


@handles(ApiKey.FETCH_SNAPSHOT, needs=AclOperation.CLUSTER_ACTION)
async def handle(
    context: RequestContext, request: requests.FetchSnapshotRequestData
) -> responses.FetchSnapshotResponseData:
    if request.cluster_id is not None and request.cluster_id != context.services.cluster_id:
        return responses.FetchSnapshotResponseData(error_code=ErrorCode.INCONSISTENT_CLUSTER_ID)
    requested = [(topic.name, partition) for topic in request.topics for partition in topic.partitions]
    if len(request.topics) != 1 or len(requested) != 1:
        return responses.FetchSnapshotResponseData(error_code=ErrorCode.INVALID_REQUEST)
    name, partition = requested[0]
    quorum = context.services.quorum
    endpoint = quorum.leader_endpoint(context.requester.listener) if context.api_version >= 1 else None
    leader = Leader(-1 if quorum.leader_id is None else quorum.leader_id, quorum.epoch, endpoint)
    result = responses.PartitionSnapshot(
        index=partition.partition,
        current_leader=responses.LeaderIdAndEpoch(leader_id=leader.id, leader_epoch=leader.epoch),
        unaligned_records=b"",
    )
    if name != METADATA_TOPIC or partition.partition != METADATA_PARTITION:
        result.error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    else:
        await _fill(context, partition, request.max_bytes, result)
    topics = [responses.TopicSnapshot(name=name, partitions=[result])]
    return responses.FetchSnapshotResponseData(
        topics=topics, node_endpoints=node_endpoints(leader, responses.NodeEndpoint)
    )


async def _fill(
    context: RequestContext, requested: requests.PartitionSnapshot, bytes_max: int, result: responses.PartitionSnapshot
) -> None:
    services = context.services
    quorum = services.quorum
    result.error_code = _leader_error(requested.current_leader_epoch, quorum.epoch, quorum.leads)
    if result.error_code:
        return
    wanted = OffsetAndEpoch(requested.snapshot_id.end_offset, requested.snapshot_id.epoch)
    if wanted not in services.log.snapshots or wanted == BOOTSTRAP_SNAPSHOT:
        result.error_code = ErrorCode.SNAPSHOT_NOT_FOUND
        return
    path = services.log.directory / checkpoint_name(wanted)
    try:
        async with services.unsent.reading:
            bytes_max = max(0, min(bytes_max, services.unsent.records_bytes_max))  # -1 would read the whole file
            size, piece = await trio.to_thread.run_sync(_read, path, requested.position, bytes_max)
    except FileNotFoundError:
        # The retention removed it after the check above.
        result.error_code = ErrorCode.SNAPSHOT_NOT_FOUND
        return
    result.snapshot_id = responses.SnapshotId(end_offset=wanted.offset, epoch=wanted.epoch)
    result.size, result.position = size, requested.position
    if not 0 <= requested.position < size:
        result.error_code = ErrorCode.POSITION_OUT_OF_RANGE
        return
    result.unaligned_records = piece


def _leader_error(epoch: int, ours: int, leads: bool) -> ErrorCode:
    if epoch != ours:
        return ErrorCode.FENCED_LEADER_EPOCH if epoch < ours else ErrorCode.UNKNOWN_LEADER_EPOCH
    return ErrorCode.NONE if leads else ErrorCode.NOT_LEADER_OR_FOLLOWER


def _read(path: Path, position: int, bytes_max: int) -> tuple[int, bytes]:
    with path.open("rb") as file:
        size = path.stat().st_size
        if not 0 <= position < size:
            return size, b""
        file.seek(position)
        return size, file.read(bytes_max)
