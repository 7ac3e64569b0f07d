"""CreatePartitions (37): v0–3. Adds partitions to topics.

- Waits at most the request's timeoutMs in the controller's queue.
- A request-level error is repeated in each topic's result.
- Needs ALTER on the topic.
- Limited by the controller mutation quota of the requester's user and client id: from v3 on with
  THROTTLING_QUOTA_EXCEEDED, before that only with throttleTimeMs.
"""

from typing import Final

from pykraft.core.controller.partitions import create_partitions
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.create_partitions_request import CreatePartitionsRequestData
from pykraft.protocol.messages.create_partitions_response import (
    CreatePartitionsResponseData,
    CreatePartitionsTopicResult,
)
from pykraft.server.registry import at_each, handles
from pykraft.server.services import RequestContext

STRICT_SINCE: Final = 3


_place_error = at_each("topics", "results", CreatePartitionsTopicResult, "name")


@handles(ApiKey.CREATE_PARTITIONS, place_error=_place_error, forwardable=True)
async def handle(context: RequestContext, request: CreatePartitionsRequestData) -> CreatePartitionsResponseData:
    quota = context.mutation_quota(STRICT_SINCE)
    response = await context.services.writer.write(
        lambda ctx: create_partitions(ctx, request, context.authorize, quota),
        name="createPartitions",
        timeout_ms=request.timeout_ms,
    )
    response.throttle_time_ms = quota.throttle_time_ms(context.services.now_ms())
    return response
