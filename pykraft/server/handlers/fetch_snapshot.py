"""FetchSnapshot (59): v0–1. Returns a chunk of a snapshot file.

- Errors: SNAPSHOT_NOT_FOUND for a missing snapshot and for the bootstrap snapshot 0-0, POSITION_OUT_OF_RANGE outside
  the file, and UNKNOWN_TOPIC_OR_PARTITION for any other partition. FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH and
  NOT_LEADER_OR_FOLLOWER are as for Fetch. Every response names the leader, from v1 on with its address.
- A leader responds before it has committed in its epoch, since that commit may need the requesting voter.
- A chunk has at most the request's MaxBytes and RECORDS_BYTES_MAX (1 MB), and less while many responses are unread.
- A request-level error sets the top-level code.
- Needs CLUSTER_ACTION on the cluster.
Source: KafkaRaftClient.java (handleFetchSnapshotRequest).
"""

from pathlib import Path
from typing import cast

import trio

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.log.checkpoint import checkpoint_name
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.raft.snapshot_requests import add_chunk, admitted
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_snapshot_request import FetchSnapshotRequestData
from pykraft.protocol.messages.fetch_snapshot_response import FetchSnapshotResponseData, PartitionSnapshot
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext, Services


@handles(ApiKey.FETCH_SNAPSHOT, needs=AclOperation.CLUSTER_ACTION)
async def handle(context: RequestContext, request: FetchSnapshotRequestData) -> FetchSnapshotResponseData:
    services = context.services
    response = cast(
        "FetchSnapshotResponseData",
        await services.quorum.ask(request, context.api_version, context.requester.listener),
    )
    if (partition := admitted(response)) is not None:
        await _read_chunk(services, partition, request.max_bytes)
    return response


async def _read_chunk(services: Services, partition: PartitionSnapshot, bytes_max: int) -> None:
    snapshot = OffsetAndEpoch(partition.snapshot_id.end_offset, partition.snapshot_id.epoch)
    path = services.log.directory / checkpoint_name(snapshot)
    try:
        async with services.unsent.reading:
            bytes_max = max(0, min(bytes_max, services.unsent.records_bytes_max))  # -1 would read the whole file
            add_chunk(partition, *await trio.to_thread.run_sync(_read, path, partition.position, bytes_max))
    except FileNotFoundError:
        # The retention removed it after the request was admitted.
        partition.error_code = ErrorCode.SNAPSHOT_NOT_FOUND


def _read(path: Path, position: int, bytes_max: int) -> tuple[int, bytes]:
    with path.open("rb") as file:
        size = path.stat().st_size
        if not 0 <= position < size:
            return size, b""
        file.seek(position)
        return size, file.read(bytes_max)
