"""ListPartitionReassignments (46): v0. Lists the ongoing reassignments, from the committed image.

- A request-level error sets the top-level code and message, and lists the requested partitions without replicas.
- Needs DESCRIBE on the cluster.
"""

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.reassignment import list_partition_reassignments
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.list_partition_reassignments_request import ListPartitionReassignmentsRequestData
from pykraft.protocol.messages.list_partition_reassignments_response import (
    ListPartitionReassignmentsResponseData,
    OngoingPartitionReassignment,
    OngoingTopicReassignment,
)
from pykraft.server.registry import handles
from pykraft.server.scheduler import Scheduling
from pykraft.server.services import RequestContext, RequestError


def _place_error(
    context: RequestContext, request: ListPartitionReassignmentsRequestData, error: RequestError
) -> ListPartitionReassignmentsResponseData:
    topics = [
        OngoingTopicReassignment(
            name=topic.name,
            partitions=[OngoingPartitionReassignment(partition_index=index) for index in topic.partition_indexes],
        )
        for topic in request.topics or ()
    ]
    return ListPartitionReassignmentsResponseData(error_code=error.code, error_message=error.message, topics=topics)


@handles(ApiKey.LIST_PARTITION_REASSIGNMENTS, place_error=_place_error, needs=AclOperation.DESCRIBE, forwardable=True)
async def handle(
    context: RequestContext, request: ListPartitionReassignmentsRequestData
) -> ListPartitionReassignmentsResponseData:
    return await context.services.writer.read(
        lambda image: list_partition_reassignments(image, request), Scheduling.THREAD
    )
