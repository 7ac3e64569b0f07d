"""DescribeQuorum (55): v0–2. Leader, epoch, high watermark, and the log ends of voters and observers.

- Handled by `pykraft.raft.node`. v1 adds the replicas' times, v2 directory ids and endpoints.
- Needs DESCRIBE on the cluster.
"""

from __future__ import annotations

from pykraft.controller.authorizer import AclOperation
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.describe_quorum_request import DescribeQuorumRequestData
from pykraft.raft.events import RaftResponse
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext


@handles(ApiKey.DESCRIBE_QUORUM, needs=AclOperation.DESCRIBE, forwardable=True)
async def handle(context: RequestContext, request: DescribeQuorumRequestData) -> RaftResponse:
    return await context.services.quorum.ask(request, context.api_version, context.requester.listener)
