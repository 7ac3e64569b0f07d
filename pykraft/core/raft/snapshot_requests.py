"""Builds FetchSnapshot responses: `admit` validates the request, and `add_chunk` adds the snapshot bytes.

The caller reads the file between the two steps.

Source: raft/src/main/java/org/apache/kafka/raft/KafkaRaftClient.java (`handleFetchSnapshotRequest`).
"""

from collections.abc import Callable, Collection

from pykraft.core.raft.divergence import BOOTSTRAP_SNAPSHOT
from pykraft.core.raft.responses import Leader, node_endpoints
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import fetch_snapshot_response as m
from pykraft.protocol.messages.fetch_snapshot_request import FetchSnapshotRequestData
from pykraft.protocol.metadata_topic import METADATA_PARTITION, METADATA_TOPIC


def admit(
    request: FetchSnapshotRequestData,
    cluster_id: str,
    leader: Leader,
    leader_only_error: Callable[[int], ErrorCode],
    snapshots: Collection[tuple[int, int]],
) -> m.FetchSnapshotResponseData:
    """Validate a FetchSnapshot request. Return an error response, or one that `add_chunk` must complete.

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
    """Return the partition of a FetchSnapshot response, with its snapshot id and position, or None for an error."""
    if response.error_code or response.topics[0].partitions[0].error_code:
        return None
    return response.topics[0].partitions[0]


def add_chunk(partition: m.PartitionSnapshot, size: int, chunk: bytes) -> None:
    """Add the snapshot's size and the requested bytes to a FetchSnapshot response, or set POSITION_OUT_OF_RANGE."""
    partition.size = size
    if 0 <= partition.position < size:
        partition.unaligned_records = chunk
    else:
        partition.error_code = ErrorCode.POSITION_OUT_OF_RANGE
