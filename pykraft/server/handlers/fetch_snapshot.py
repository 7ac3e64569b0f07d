"""FetchSnapshot (59): v0–1. A piece of a snapshot file.

- SNAPSHOT_NOT_FOUND (98) for one that is not here (and for the bootstrap snapshot 0-0), POSITION_OUT_OF_RANGE (99)
  outside the file, 3 for any other partition; 74, 75 and 6 as a Fetch. The leader is named in every answer, from v1
  on with its address.
- A piece has at most the request's MaxBytes and RECORDS_BYTES_MAX (1 MB), less while many answers are not read.
- Errors of the whole request: the code at the top.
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
    asked = [(topic.name, partition) for topic in request.topics for partition in topic.partitions]
    if len(request.topics) != 1 or len(asked) != 1:
        return responses.FetchSnapshotResponseData(error_code=ErrorCode.INVALID_REQUEST)
    name, partition = asked[0]
    quorum = context.services.quorum
    endpoint = quorum.leader_endpoint(context.requester.listener) if context.api_version >= 1 else None
    leader = Leader(-1 if quorum.leader_id is None else quorum.leader_id, quorum.epoch, endpoint)
    answer = responses.PartitionSnapshot(
        index=partition.partition,
        current_leader=responses.LeaderIdAndEpoch(leader_id=leader.id, leader_epoch=leader.epoch),
        unaligned_records=b"",
    )
    if name != METADATA_TOPIC or partition.partition != METADATA_PARTITION:
        answer.error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    else:
        await _fill(context, partition, request.max_bytes, answer)
    topics = [responses.TopicSnapshot(name=name, partitions=[answer])]
    return responses.FetchSnapshotResponseData(
        topics=topics, node_endpoints=node_endpoints(leader, responses.NodeEndpoint)
    )


async def _fill(
    context: RequestContext, asked: requests.PartitionSnapshot, bytes_max: int, answer: responses.PartitionSnapshot
) -> None:
    services = context.services
    quorum = services.quorum
    answer.error_code = _leader_error(asked.current_leader_epoch, quorum.epoch, quorum.leads)
    if answer.error_code:
        return
    wanted = OffsetAndEpoch(asked.snapshot_id.end_offset, asked.snapshot_id.epoch)
    if wanted not in services.log.snapshots or wanted == BOOTSTRAP_SNAPSHOT:
        answer.error_code = ErrorCode.SNAPSHOT_NOT_FOUND
        return
    path = services.log.directory / checkpoint_name(wanted)
    try:
        async with services.unsent.reading:
            bytes_max = max(0, min(bytes_max, services.unsent.records_bytes_max))  # -1 would read the whole file
            size, piece = await trio.to_thread.run_sync(_read, path, asked.position, bytes_max)
    except FileNotFoundError:
        # The retention removed it after the check above.
        answer.error_code = ErrorCode.SNAPSHOT_NOT_FOUND
        return
    answer.snapshot_id = responses.SnapshotId(end_offset=wanted.offset, epoch=wanted.epoch)
    answer.size, answer.position = size, asked.position
    if not 0 <= asked.position < size:
        answer.error_code = ErrorCode.POSITION_OUT_OF_RANGE
        return
    answer.unaligned_records = piece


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
