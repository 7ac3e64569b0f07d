"""Decides the response to a FetchSnapshot: `admit` whether a chunk is sent, and `add_chunk` which bytes.

The caller reads the file between the two.

Source: raft/src/main/java/org/apache/kafka/raft/KafkaRaftClient.java (`handleFetchSnapshotRequest`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection

from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import fetch_snapshot_response as m
from pykraft.protocol.messages.fetch_snapshot_request import FetchSnapshotRequestData
from pykraft.protocol.metadata_topic import METADATA_PARTITION, METADATA_TOPIC
from pykraft.raft.divergence import BOOTSTRAP_SNAPSHOT
from pykraft.raft.responses import Leader, node_endpoints


def admit(
    request: FetchSnapshotRequestData,
    cluster_id: str,
    leader: Leader,
    leader_only_error: Callable[[int], ErrorCode],
    snapshots: Collection[tuple[int, int]],
) -> m.FetchSnapshotResponseData:
    """Return a response with an error, or one that lacks only its chunk (see `admitted`).

    `leader_only_error` gives the error for the leader epoch of a request. `snapshots` are (end offset, epoch).
    """
    if request.cluster_id is not None and request.cluster_id != cluster_id:
        return m.FetchSnapshotResponseData(error_code=ErrorCode.INCONSISTENT_CLUSTER_ID)
    if len(request.topics) != 1 or len(request.topics[0].partitions) != 1:
        return m.FetchSnapshotResponseData(error_code=ErrorCode.INVALID_REQUEST)
    name, requested = request.topics[0].name, request.topics[0].partitions[0]
    wanted = requested.snapshot_id.end_offset, requested.snapshot_id.epoch
    partition = m.PartitionSnapshot(
        index=requested.partition,
        current_leader=m.LeaderIdAndEpoch(leader_id=leader.id, leader_epoch=leader.epoch),
        unaligned_records=b"",
    )
    if name != METADATA_TOPIC or requested.partition != METADATA_PARTITION:
        partition.error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    elif error := leader_only_error(requested.current_leader_epoch):
        partition.error_code = error
    elif wanted not in snapshots or wanted == BOOTSTRAP_SNAPSHOT:
        partition.error_code = ErrorCode.SNAPSHOT_NOT_FOUND
    else:
        partition.snapshot_id, partition.position = m.SnapshotId(*wanted), requested.position
    return m.FetchSnapshotResponseData(
        topics=[m.TopicSnapshot(name=name, partitions=[partition])],
        node_endpoints=node_endpoints(leader, m.NodeEndpoint),
    )


def admitted(response: m.FetchSnapshotResponseData) -> m.PartitionSnapshot | None:
    """Return the partition of a response of `admit`, which names the snapshot and the position; None for an error."""
    if response.error_code or response.topics[0].partitions[0].error_code:
        return None
    return response.topics[0].partitions[0]


def add_chunk(partition: m.PartitionSnapshot, size: int, chunk: bytes) -> None:
    """Complete an admitted partition with the snapshot's size in bytes, and the bytes from the requested position."""
    partition.size = size
    if 0 <= partition.position < size:
        partition.unaligned_records = chunk
    else:
        partition.error_code = ErrorCode.POSITION_OUT_OF_RANGE
