"""CreateTopics (19): v0–7. Creates topics from a partition count or a replica assignment, or only validates them.

- Waits at most the request's timeoutMs in the controller's queue.
- A request-level error is repeated in each topic's result.
- Needs CREATE on the cluster or the topic; DESCRIBE_CONFIGS to see the configs of the new topic.
- Limited by the controller mutation quota of the requester's user and client id: from v6 on with
  THROTTLING_QUOTA_EXCEEDED, before that only with throttleTimeMs.
"""

from typing import Final

from pykraft.core.controller.topics import create_topics
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.create_topics_request import CreateTopicsRequestData
from pykraft.protocol.messages.create_topics_response import CreatableTopicResult, CreateTopicsResponseData
from pykraft.server.registry import at_each, handles
from pykraft.server.services import RequestContext

STRICT_SINCE: Final = 6


_place_error = at_each("topics", "topics", CreatableTopicResult, "name")


@handles(ApiKey.CREATE_TOPICS, place_error=_place_error, forwardable=True)
async def handle(context: RequestContext, request: CreateTopicsRequestData) -> CreateTopicsResponseData:
    quota = context.mutation_quota(STRICT_SINCE)
    response = await context.services.writer.write(
        lambda ctx: create_topics(ctx, request, context.api_version, context.authorize, quota),
        name="createTopics",
        timeout_ms=request.timeout_ms,
    )
    response.throttle_time_ms = quota.throttle_time_ms(context.services.now_ms())
    return response
