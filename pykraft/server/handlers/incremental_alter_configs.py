"""IncrementalAlterConfigs (44): v0–1. Set, delete, append to and subtract from configs.

- A request-level error is repeated in each resource's result.
- Needs ALTER_CONFIGS on the topic or, for other resources, on the cluster.
"""

from pykraft.core.controller.alter_configs import incremental_alter_configs
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.incremental_alter_configs_request import IncrementalAlterConfigsRequestData
from pykraft.protocol.messages.incremental_alter_configs_response import (
    AlterConfigsResourceResponse,
    IncrementalAlterConfigsResponseData,
)
from pykraft.server.registry import at_each, handles
from pykraft.server.services import RequestContext

_place_error = at_each("resources", "responses", AlterConfigsResourceResponse, "resource_type", "resource_name")


@handles(ApiKey.INCREMENTAL_ALTER_CONFIGS, place_error=_place_error, forwardable=True)
async def handle(
    context: RequestContext, request: IncrementalAlterConfigsRequestData
) -> IncrementalAlterConfigsResponseData:
    return await context.services.writer.write(
        lambda ctx: incremental_alter_configs(ctx, request, context.authorize, forwarded=context.requester.forwarded),
        name="incrementalAlterConfigs",
    )
