"""DescribeCluster (60): v0–2. The controllers of the quorum, for clients that talk to controllers directly.

- Below metadata.version 3.7-IV0: UNSUPPORTED_VERSION (35), as controllers do not register there.
- v0 and an endpoint type other than CONTROLLER are rejected as Kafka does.
- Controllers are never fenced, so v2's IncludeFencedBrokers adds none.
- A request-level error sets the top-level code and message.
- Needs ALTER on the cluster.
"""

from pykraft.core.controller.describe_cluster import describe_cluster
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.protocol.messages.describe_cluster_response import DescribeClusterResponseData
from pykraft.server.registry import handles, top_level_error
from pykraft.server.services import RequestContext


@handles(ApiKey.DESCRIBE_CLUSTER, place_error=top_level_error)
async def handle(context: RequestContext, request: DescribeClusterRequestData) -> DescribeClusterResponseData:
    services, listener, version = context.services, context.requester.listener, context.api_version
    leader_id = -1 if services.quorum.leader_id is None else services.quorum.leader_id
    return await services.writer.read(
        lambda image: describe_cluster(
            image, services.cluster_id, leader_id, listener, request, version, context.authorize
        )
    )
