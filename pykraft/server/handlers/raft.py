"""The quorum's APIs that `pykraft.core.raft.node` handles. Partition-level errors include the leader and its epoch.

Vote (52): v0–2. A candidate asks for our vote; from v2 on also for a pre-vote, which is not binding.
BeginQuorumEpoch (53): v0–1. A new leader announces itself.
EndQuorumEpoch (54): v0–1. A leader resigns and names its preferred successors.
DescribeQuorum (55): v0–2. Leader, epoch, high watermark, and the log ends of voters and observers. v1 adds the
replicas' times, v2 directory ids and endpoints.

- A node that has always been the only voter remains leader when a request has a later epoch. It denies the vote, and
  rejects BeginQuorumEpoch and EndQuorumEpoch with INCONSISTENT_VOTER_SET (94). Kafka 3.8 and later step down instead.
- DescribeQuorum needs DESCRIBE on the cluster, the others CLUSTER_ACTION.
"""

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.raft.events import RaftRequest, RaftResponse
from pykraft.protocol.api import ApiKey
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext


@handles(ApiKey.VOTE, ApiKey.BEGIN_QUORUM_EPOCH, ApiKey.END_QUORUM_EPOCH, needs=AclOperation.CLUSTER_ACTION)
@handles(ApiKey.DESCRIBE_QUORUM, needs=AclOperation.DESCRIBE, forwardable=True)
async def handle(context: RequestContext, request: RaftRequest) -> RaftResponse:
    return await context.services.quorum.ask(request, context.api_version, context.requester.listener)
