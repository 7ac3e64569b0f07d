"""AllocateProducerIds (67): v0. Allocates a block of 1000 producer ids to a broker.

- Needs CLUSTER_ACTION on the cluster.
- A request-level error sets the top-level code.
"""

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.producer_ids import allocate_producer_ids
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData
from pykraft.protocol.messages.allocate_producer_ids_response import AllocateProducerIdsResponseData
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext


@handles(ApiKey.ALLOCATE_PRODUCER_IDS, needs=AclOperation.CLUSTER_ACTION, forwardable=True)
async def handle(context: RequestContext, request: AllocateProducerIdsRequestData) -> AllocateProducerIdsResponseData:
    return await context.services.writer.write(
        lambda ctx: allocate_producer_ids(ctx, request), name="allocateProducerIds"
    )
