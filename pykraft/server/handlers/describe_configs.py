"""DescribeConfigs (32): v0–4. The configs of topics, brokers and this controller.

- Read from the committed image. A resource that is named several times is described once.
- After CONFIGS_DESCRIBED_MAX configs, the other resources get INVALID_REQUEST (42); Kafka has no limit.
- A request-level error is repeated in each resource's result.
- Needs DESCRIBE_CONFIGS on the topic or, for other resources, on the cluster.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from typing import Final

import trio
from msgspec.structs import replace

from pykraft.core.controller.authorizer import Authorize
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.describe_configs import describe_configs
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.messages.describe_configs_response import DescribeConfigsResponseData, DescribeConfigsResult
from pykraft.server.registry import at_each, handles
from pykraft.server.services import RequestContext

CONFIGS_DESCRIBED_MAX: Final = 200_000
"""The number of configs in a response after which further resources are rejected. It is enough for 6 000 topics."""
RESOURCES_PER_READ: Final = 10
"""The resources described per read of the image, before other tasks run. A broker has 300 configs, a topic 30."""
REJECTED_AT_ONCE: Final = 2_000
DISTINCT_AT_ONCE: Final = 20_000
"""The number of resources to deduplicate before yielding to other tasks.

That takes about 5 ms, as does rejecting REJECTED_AT_ONCE resources.
"""


place_error = at_each("resources", "results", DescribeConfigsResult, "resource_type", "resource_name")


@handles(ApiKey.DESCRIBE_CONFIGS, place_error=place_error)
async def handle(context: RequestContext, request: DescribeConfigsRequestData) -> DescribeConfigsResponseData:
    return await describe_in_parts(context.services.writer.read, context.services.config, request, context.authorize)


async def describe_in_parts(
    read: Callable[[Callable[[MetadataImage], DescribeConfigsResponseData]], Awaitable[DescribeConfigsResponseData]],
    config: ControllerConfig,
    request: DescribeConfigsRequestData,
    authorize: Authorize,
) -> DescribeConfigsResponseData:
    """Describe the resources a few at a time; `read` calls a function with the image."""
    resources = await _distinct(request)
    results: list[DescribeConfigsResult] = []
    described = 0
    while len(results) < len(resources):
        if results:
            await trio.lowlevel.checkpoint()
        if described >= CONFIGS_DESCRIBED_MAX:
            results += _rejected(resources[len(results) : len(results) + REJECTED_AT_ONCE], described)
            continue
        part = replace(request, resources=resources[len(results) : len(results) + RESOURCES_PER_READ])
        response = await read(partial(describe_configs, config=config, request=part, authorize=authorize))
        described += sum(len(result.configs) for result in response.results)
        results += response.results
    return DescribeConfigsResponseData(results=results)


async def _distinct(request: DescribeConfigsRequestData) -> list[DescribeConfigsResource]:
    """Return the request's resources without duplicates, yielding to other tasks regularly."""
    found: dict[tuple[int, str], DescribeConfigsResource] = {}
    for number, each in enumerate(request.resources, 1):
        found[each.resource_type, each.resource_name] = each
        if number % DISTINCT_AT_ONCE == 0:
            await trio.lowlevel.checkpoint()
    return [*found.values()]


def _rejected(resources: Iterable[DescribeConfigsResource], described: int) -> Iterator[DescribeConfigsResult]:
    for resource in resources:
        yield DescribeConfigsResult(
            error_code=ErrorCode.INVALID_REQUEST,
            error_message=f"The response has {described} configs already: describe this resource in another request",
            resource_type=resource.resource_type,
            resource_name=resource.resource_name,
        )
