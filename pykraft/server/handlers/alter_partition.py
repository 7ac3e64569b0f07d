"""AlterPartition (56): v0–3. A leader reports the ISR it sees.

- Checks and errors per partition: pykraft.core.controller.alter_partition. No timeout.
- Needs CLUSTER_ACTION on the cluster.
- A request-level error sets the top-level code.
"""

from pykraft.core.controller.alter_partition import alter_partition
from pykraft.core.controller.authorizer import AclOperation
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.alter_partition_request import AlterPartitionRequestData
from pykraft.protocol.messages.alter_partition_response import AlterPartitionResponseData
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext


@handles(ApiKey.ALTER_PARTITION, needs=AclOperation.CLUSTER_ACTION)
async def handle(context: RequestContext, request: AlterPartitionRequestData) -> AlterPartitionResponseData:
    return await context.services.writer.write(
        lambda ctx: alter_partition(ctx, request, context.api_version), name="alterPartition"
    )
