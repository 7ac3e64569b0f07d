"""DescribeCluster on the controller's listener: the registered controllers (KIP-919).

Sources: core/.../ControllerApis.scala handleDescribeCluster, AuthHelper.scala computeDescribeClusterResponse,
metadata/.../image/publisher/ControllerRegistrationsPublisher.java.
"""

from enum import IntEnum

from pykraft.core.controller.authorizer import (
    CLUSTER_NAME,
    AclOperation,
    AclResourceType,
    Authorize,
    allow_all,
    authorized_operations,
)
from pykraft.core.controller.errors import ApiError, default_error
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.protocol.messages.describe_cluster_response import DescribeClusterBroker, DescribeClusterResponseData


class EndpointType(IntEnum):
    BROKER = 1
    CONTROLLER = 2


def describe_cluster(
    image: MetadataImage,
    cluster_id: str,
    leader_id: int,
    listener: str,
    request: DescribeClusterRequestData,
    api_version: int,
    authorize: Authorize = allow_all,
) -> DescribeClusterResponseData:
    """Handle DescribeCluster: list the controllers' endpoints for `listener`. Needs ALTER on the cluster.

    `leader_id` is −1 while no leader is known. Raises ApiError UNSUPPORTED_VERSION when controllers do not register
    at this metadata.version, CLUSTER_AUTHORIZATION_FAILED.
    """
    version = image.metadata_version
    if not version.is_controller_registration_supported:
        raise ApiError(
            ErrorCode.UNSUPPORTED_VERSION,
            "Direct-to-controller communication is not supported with the current MetadataVersion. It is"
            f" {version.text}.",
        )
    if not authorize(AclOperation.ALTER, AclResourceType.CLUSTER, CLUSTER_NAME):
        raise default_error(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "DescribeCluster of controllers needs ALTER.")
    if request.endpoint_type != EndpointType.CONTROLLER:
        return endpoint_mismatch(EndpointType.CONTROLLER, request.endpoint_type, api_version)
    nodes = []
    for controller in image.controllers.values():
        endpoint = next((endpoint for endpoint in controller.listeners if endpoint.name == listener), None)
        if endpoint is not None:
            nodes.append(
                DescribeClusterBroker(broker_id=controller.id, host=endpoint.host, port=endpoint.port, rack=None)
            )
    response = DescribeClusterResponseData(
        endpoint_type=EndpointType.CONTROLLER,
        cluster_id=cluster_id,
        controller_id=leader_id if any(node.broker_id == leader_id for node in nodes) else -1,
        brokers=nodes,
    )
    if request.include_cluster_authorized_operations:
        response.cluster_authorized_operations = cluster_operations(authorize)
    return response


def cluster_operations(authorize: Authorize) -> int:
    """What the requester may do to the cluster, as a bit field of operation codes; nothing without DESCRIBE."""
    if not authorize(AclOperation.DESCRIBE, AclResourceType.CLUSTER, CLUSTER_NAME):
        return 0
    return authorized_operations(authorize, AclResourceType.CLUSTER, CLUSTER_NAME)


def endpoint_mismatch(own: EndpointType, endpoint_type: int, api_version: int) -> DescribeClusterResponseData:
    """Build the error response to a DescribeCluster request whose endpoint type is not the listener's (`own`)."""
    if endpoint_type in set(EndpointType):
        wanted = EndpointType(endpoint_type).name
        code = ErrorCode.MISMATCHED_ENDPOINT_TYPE
        message = f"The request was sent to an endpoint of type {own.name}, but we wanted an endpoint of type {wanted}"
    else:
        code, message = ErrorCode.UNSUPPORTED_ENDPOINT_TYPE, f"Unsupported endpoint type {endpoint_type}"
    if api_version == 0:
        code = ErrorCode.INVALID_REQUEST
    return DescribeClusterResponseData(
        error_code=code,
        error_message=message,
    )
