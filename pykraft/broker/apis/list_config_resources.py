"""ListConfigResources (74): lists the resources that can have configs.

Version 0 is called ListClientMetricsResources. Needs DESCRIBE_CONFIGS on the cluster.
"""

from collections.abc import Iterable

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ResourceType
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.list_client_metrics_resources_request import ListClientMetricsResourcesRequestData
from pykraft.protocol.messages.list_client_metrics_resources_response import (
    ClientMetricsResource,
    ListClientMetricsResourcesResponseData,
)


@handles(ApiKey.LIST_CLIENT_METRICS_RESOURCES, needs=AclOperation.DESCRIBE_CONFIGS)
async def handle(
    context: ClientContext, request: ListClientMetricsResourcesRequestData
) -> ListClientMetricsResourcesResponseData:
    kinds = (request.resource_types or [*ResourceType]) if context.api_version else [ResourceType.CLIENT_METRICS]
    if not set(kinds) <= set(ResourceType):
        raise ApiError(ErrorCode.UNSUPPORTED_VERSION, "Unknown resource type.")
    found = [ClientMetricsResource(name, kind) for kind in dict.fromkeys(kinds) for name in _names(context.image, kind)]
    return ListClientMetricsResourcesResponseData(client_metrics_resources=found)


def _names(image: MetadataImage, kind: int) -> Iterable[str]:
    if kind == ResourceType.TOPIC:
        return image.topics_by_name
    if kind in (ResourceType.BROKER, ResourceType.BROKER_LOGGER):
        return map(str, image.brokers)
    return (resource.name for resource in image.configs if resource.type == kind)
