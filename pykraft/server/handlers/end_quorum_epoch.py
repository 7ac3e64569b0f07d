"""EndQuorumEpoch (54): v0–1. A leader resigns and names its preferred successors.

- Handled by `pykraft.raft.node`; errors of the partition name the leader and its epoch.
- The only voter of a quorum rejects a later epoch of another node with INCONSISTENT_VOTER_SET (94), where Kafka 3.9 and
  later step down.
- Needs CLUSTER_ACTION on the cluster.
"""

from __future__ import annotations

from pykraft.controller.authorizer import AclOperation
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.end_quorum_epoch_request import EndQuorumEpochRequestData
from pykraft.raft.events import RaftResponse
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext


@handles(ApiKey.END_QUORUM_EPOCH, needs=AclOperation.CLUSTER_ACTION)
async def handle(context: RequestContext, request: EndQuorumEpochRequestData) -> RaftResponse:
    return await context.services.quorum.ask(request, context.api_version, context.requester.listener)
