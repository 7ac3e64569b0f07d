"""AssignReplicasToDirs (73): v0. A broker says which of its directories hold which replicas.

- Needs CLUSTER_ACTION on the cluster.
- A request-level error sets the top-level code.
"""

from pykraft.core.controller.assign_replicas import assign_replicas_to_dirs
from pykraft.core.controller.authorizer import AclOperation
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.assign_replicas_to_dirs_request import AssignReplicasToDirsRequestData
from pykraft.protocol.messages.assign_replicas_to_dirs_response import AssignReplicasToDirsResponseData
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext


@handles(ApiKey.ASSIGN_REPLICAS_TO_DIRS, needs=AclOperation.CLUSTER_ACTION)
async def handle(context: RequestContext, request: AssignReplicasToDirsRequestData) -> AssignReplicasToDirsResponseData:
    return await context.services.writer.write(
        lambda ctx: assign_replicas_to_dirs(ctx, request), name="assignReplicasToDirs"
    )
