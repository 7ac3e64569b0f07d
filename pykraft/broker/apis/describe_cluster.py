"""DescribeCluster (60): the brokers of this broker's image. Source: AuthHelper.scala."""

from pykraft.broker.context import ClientContext
from pykraft.broker.metadata.metadata_cache import nodes
from pykraft.broker.registry import handles
from pykraft.core.controller.describe_cluster import EndpointType, cluster_operations, endpoint_mismatch
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.protocol.messages.describe_cluster_response import DescribeClusterBroker, DescribeClusterResponseData
from pykraft.server.registry import top_level_error


@handles(ApiKey.DESCRIBE_CLUSTER, place_error=top_level_error)
async def handle(context: ClientContext, request: DescribeClusterRequestData) -> DescribeClusterResponseData:
    if request.endpoint_type != EndpointType.BROKER:
        return endpoint_mismatch(EndpointType.BROKER, request.endpoint_type, context.api_version)
    broker = context.services.broker
    listed = nodes(context.image, context.requester.listener, with_fenced=request.include_fenced_brokers).values()
    alive = [node.id for node in listed if not node.is_fenced]
    response = DescribeClusterResponseData(
        cluster_id=broker.cluster_id,
        controller_id=context.services.controller_id(alive, may_draw=True),
        brokers=[DescribeClusterBroker(*node) for node in listed],
    )
    if request.include_cluster_authorized_operations:
        response.cluster_authorized_operations = cluster_operations(context.authorize)
    return response
