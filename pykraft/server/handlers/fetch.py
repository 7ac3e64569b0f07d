"""Fetch (1): v0–18, of which observers need v13 and above. Long-polls the metadata log.

- Serves only `__cluster_metadata`-0, by its topic id. Anything else, and so any version below 13, gets a top-level
  INVALID_REQUEST (42).
- pykraft.core.raft.divergence decides between records, a diverging epoch and a snapshot. The request waits up to
  MaxWaitMs for the log or the high watermark to move. It does not wait if its HighWatermark (v18) is behind the
  leader's. Every response names the leader.
- Returns up to RECORDS_BYTES_MAX (1 MB) of records, less while many responses are unread or, from release 4.3 on, if
  MaxBytes asks for less, but always a whole batch.
- A request-level error sets the top-level code, and below v13 also each partition's. Errors about the leader and its
  epoch are always partition errors (KafkaRaftClient.java).
- Needs CLUSTER_ACTION on the cluster.
Left out: sessions (the id is ignored).
"""

from typing import Final

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.raft import responses
from pykraft.core.raft.events import RaftResponse
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.messages.fetch_response import FetchableTopicResponse, FetchResponseData, PartitionData
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext, RequestError, Services

_PARTITION_ERRORS: Final = frozenset(
    {
        ErrorCode.BROKER_NOT_AVAILABLE,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
    }
)


def _leader(services: Services | None) -> responses.Leader:
    """Return the quorum's leader and epoch, or -1 for both in a proxy, which has no services."""
    if services is None:
        return responses.Leader(-1, -1)
    quorum = services.quorum
    return responses.Leader(-1 if quorum.leader_id is None else quorum.leader_id, quorum.epoch)


def _place_error(context: RequestContext, request: FetchRequestData, error: RequestError) -> RaftResponse:
    if error.code in _PARTITION_ERRORS:
        return responses.fetch(_leader(context.services), error.code, log_start_offset=-1)
    topics = (
        []
        if context.api_version >= 13
        else [
            FetchableTopicResponse(
                topic=topic.topic,
                topic_id=topic.topic_id,
                partitions=[
                    PartitionData(partition_index=partition.partition, error_code=error.code, high_watermark=-1)
                    for partition in topic.partitions
                ],
            )
            for topic in request.topics
        ]
    )
    return FetchResponseData(error_code=error.code, session_id=request.session_id, responses=topics)


@handles(ApiKey.FETCH, place_error=_place_error, needs=AclOperation.CLUSTER_ACTION)
async def handle(context: RequestContext, request: FetchRequestData) -> RaftResponse:
    services = context.services
    response = await services.quorum.ask(request, context.api_version, context.requester.listener)
    if services.refusals is not None:
        has_leader = services.quorum.leader_id is not None
        services.refusals.note_fetch(request, response.error_code, context.requester.client_host, has_leader=has_leader)
    return response
