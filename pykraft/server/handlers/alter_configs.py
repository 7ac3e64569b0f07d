"""AlterConfigs (33): v0–2. Legacy: the given configs replace all configs of a resource.

- A request-level error is repeated in each resource's result.
- Needs ALTER_CONFIGS on the topic or, for other resources, on the cluster.
"""

from pykraft.core.controller.alter_configs import alter_configs
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.alter_configs_request import AlterConfigsRequestData
from pykraft.protocol.messages.alter_configs_response import AlterConfigsResourceResponse, AlterConfigsResponseData
from pykraft.server.registry import at_each, handles
from pykraft.server.services import RequestContext

_place_error = at_each("resources", "responses", AlterConfigsResourceResponse, "resource_type", "resource_name")


@handles(ApiKey.ALTER_CONFIGS, place_error=_place_error, forwardable=True)
async def handle(context: RequestContext, request: AlterConfigsRequestData) -> AlterConfigsResponseData:
    return await context.services.writer.write(
        lambda ctx: alter_configs(ctx, request, context.authorize, forwarded=context.requester.forwarded),
        name="legacyAlterConfigs",
    )
