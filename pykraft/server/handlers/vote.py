"""Vote (52): v0–2. A candidate asks for our vote; from v2 on also for a pre-vote, which is not binding.

- Handled by `pykraft.raft.node`; errors of the partition name the leader and its epoch.
- The only voter of a quorum gives no vote to a candidate of a later epoch, and leads on. Kafka 3.9 and later step down.
- Needs CLUSTER_ACTION on the cluster.
"""

from __future__ import annotations

from pykraft.controller.authorizer import AclOperation
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.vote_request import VoteRequestData
from pykraft.raft.events import RaftResponse
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext


@handles(ApiKey.VOTE, needs=AclOperation.CLUSTER_ACTION)
async def handle(context: RequestContext, request: VoteRequestData) -> RaftResponse:
    return await context.services.quorum.ask(request, context.api_version, context.requester.listener)
