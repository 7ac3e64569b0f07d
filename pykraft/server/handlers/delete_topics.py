"""DeleteTopics (20): v0–6. Deletes topics by name or, in v6, by id.

- Waits at most the request's timeoutMs in the controller's queue.
- A request-level error is repeated in each topic's result, without a message.
- Needs DELETE on the cluster or the topic; without DESCRIBE the response does not show whether a topic exists.
- Limited by the controller mutation quota of the requester's user and client id: from v5 on with
  THROTTLING_QUOTA_EXCEEDED, before that only with throttleTimeMs.
"""

from typing import Final

from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.migration_differences import Difference
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.topics import delete_topics
from pykraft.core.image.model import ZkMigrationState
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData
from pykraft.protocol.messages.delete_topics_response import DeletableTopicResult, DeleteTopicsResponseData
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext, RequestError

STRICT_SINCE: Final = 5


def _place_error(
    context: RequestContext, request: DeleteTopicsRequestData, error: RequestError
) -> DeleteTopicsResponseData:
    results = [DeletableTopicResult(name=name, error_code=error.code) for name in request.topic_names]
    results += [
        DeletableTopicResult(name=topic.name, topic_id=topic.topic_id, error_code=error.code)
        for topic in request.topics
    ]
    return DeleteTopicsResponseData(responses=results)


@handles(ApiKey.DELETE_TOPICS, place_error=_place_error, forwardable=True)
async def handle(context: RequestContext, request: DeleteTopicsRequestData) -> DeleteTopicsResponseData:
    quota = context.mutation_quota(STRICT_SINCE)
    # Kafka looks the topics up first, and finds none until the copy has begun.
    as_kafka = context.services.config.differences.as_kafka(Difference.PRE_MIGRATION)

    def delete(ctx: OperationContext) -> ControllerResult[DeleteTopicsResponseData]:
        if as_kafka and ctx.image.zk_migration_state is ZkMigrationState.PRE_MIGRATION and ctx.image.topics_by_id:
            raise ApiError(ErrorCode.NOT_CONTROLLER, "The controller is in pre-migration mode.")
        return delete_topics(ctx, request, context.api_version, context.authorize, quota)

    response = await context.services.writer.write(
        delete,
        runs_in_premigration=as_kafka,
        name="deleteTopics",
        timeout_ms=request.timeout_ms,
    )
    response.throttle_time_ms = quota.throttle_time_ms(context.services.now_ms())
    return response
