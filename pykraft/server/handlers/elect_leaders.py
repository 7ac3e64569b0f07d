"""ElectLeaders (43): v0–2. Runs preferred or unclean leader elections for the given partitions, or for all.

- Waits at most the request's timeoutMs in the controller's queue.
- Needs ALTER on the cluster.
- A request-level error sets the top-level code (v1+) and that of every named partition.
- A request with more than PARTITIONS_NAMED_MAX partitions gets only a top-level POLICY_VIOLATION (44), or in v0 an
  empty response. Kafka has no such limit.
"""

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.election import elect_leaders
from pykraft.core.controller.errors import partition_limit_error
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData
from pykraft.protocol.messages.elect_leaders_response import (
    ElectLeadersResponseData,
    PartitionResult,
    ReplicaElectionResult,
)
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext, RequestError


def _place_error(
    context: RequestContext, request: ElectLeadersRequestData, error: RequestError
) -> ElectLeadersResponseData:
    results = [
        ReplicaElectionResult(
            topic=topic.topic,
            partition_result=[
                PartitionResult(partition_id=partition, error_code=error.code, error_message=error.message)
                for partition in topic.partitions
            ],
        )
        for topic in request.topic_partitions or ()
    ]
    code = error.code if context.api_version >= 1 else 0
    return ElectLeadersResponseData(error_code=code, replica_election_results=results)


@handles(ApiKey.ELECT_LEADERS, place_error=_place_error, needs=AclOperation.ALTER, forwardable=True)
async def handle(context: RequestContext, request: ElectLeadersRequestData) -> ElectLeadersResponseData:
    error = partition_limit_error(topic.partitions for topic in request.topic_partitions or ())
    if error is not None:
        return ElectLeadersResponseData(error_code=error.code if context.api_version >= 1 else 0)
    return await context.services.writer.write(
        lambda ctx: elect_leaders(ctx, request), name="electLeaders", timeout_ms=request.timeout_ms
    )
