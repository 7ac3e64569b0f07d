"""DescribeConfigs (32): the configs of topics and of this broker, with the controller's rules and limits."""

from __future__ import annotations

from collections.abc import Callable

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.image.metadata_image import MetadataImage
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData
from pykraft.protocol.messages.describe_configs_response import DescribeConfigsResponseData
from pykraft.server.handlers.describe_configs import describe_in_parts, place_error


@handles(ApiKey.DESCRIBE_CONFIGS, place_error=place_error)
async def handle(context: ClientContext, request: DescribeConfigsRequestData) -> DescribeConfigsResponseData:
    async def read(describe: Callable[[MetadataImage], DescribeConfigsResponseData]) -> DescribeConfigsResponseData:
        return describe(context.image)

    return await describe_in_parts(read, context.services.config, request, context.authorize)
