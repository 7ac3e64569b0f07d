"""AlterPartitionReassignments (45): v0–1. Starts, changes and cancels reassignments.

- Waits at most the request's timeoutMs in the controller's queue.
- A request-level error sets the top-level code and message, and those of every partition.
- A request with more than PARTITIONS_NAMED_MAX partitions gets only a top-level POLICY_VIOLATION (44). Kafka has no
  such limit.
- Needs ALTER on the cluster.
"""

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import partition_limit_error
from pykraft.core.controller.reassignment import alter_partition_reassignments
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.alter_partition_reassignments_request import AlterPartitionReassignmentsRequestData
from pykraft.protocol.messages.alter_partition_reassignments_response import (
    AlterPartitionReassignmentsResponseData,
    ReassignablePartitionResponse,
    ReassignableTopicResponse,
)
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext, RequestError


def _place_error(
    context: RequestContext, request: AlterPartitionReassignmentsRequestData, error: RequestError
) -> AlterPartitionReassignmentsResponseData:
    topics = [
        ReassignableTopicResponse(
            name=topic.name,
            partitions=[
                ReassignablePartitionResponse(
                    partition_index=partition.partition_index, error_code=error.code, error_message=error.message
                )
                for partition in topic.partitions
            ],
        )
        for topic in request.topics
    ]
    return AlterPartitionReassignmentsResponseData(error_code=error.code, error_message=error.message, responses=topics)


@handles(ApiKey.ALTER_PARTITION_REASSIGNMENTS, place_error=_place_error, needs=AclOperation.ALTER, forwardable=True)
async def handle(
    context: RequestContext, request: AlterPartitionReassignmentsRequestData
) -> AlterPartitionReassignmentsResponseData:
    error = partition_limit_error(topic.partitions for topic in request.topics)
    if error is not None:
        return AlterPartitionReassignmentsResponseData(error_code=error.code, error_message=error.message)
    return await context.services.writer.write(
        lambda ctx: alter_partition_reassignments(ctx, request),
        name="alterPartitionReassignments",
        timeout_ms=request.timeout_ms,
    )
