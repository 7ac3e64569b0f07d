"""BeginQuorumEpoch (53): v0–1. A new leader announces itself.

- Handled by `pykraft.raft.node`; errors of the partition name the leader and its epoch.
- The only voter of a quorum rejects a later epoch of another node with INCONSISTENT_VOTER_SET (94), where Kafka 3.9 and
  later step down.
- Needs CLUSTER_ACTION on the cluster.
"""

from __future__ import annotations

from pykraft.controller.authorizer import AclOperation
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.begin_quorum_epoch_request import BeginQuorumEpochRequestData
from pykraft.raft.events import RaftResponse
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext


@handles(ApiKey.BEGIN_QUORUM_EPOCH, needs=AclOperation.CLUSTER_ACTION)
async def handle(context: RequestContext, request: BeginQuorumEpochRequestData) -> RaftResponse:
    return await context.services.quorum.ask(request, context.api_version, context.requester.listener)
