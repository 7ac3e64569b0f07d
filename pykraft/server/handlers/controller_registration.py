"""ControllerRegistration (70): v0. Another controller of the quorum registers.

- UNSUPPORTED_VERSION (35) below metadata.version 3.7-IV0. Also served in PRE_MIGRATION.
- Needs CLUSTER_ACTION on the cluster.
- A request-level error sets the top-level code and message.
"""

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.controller_registration import register_controller
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.controller_registration_request import ControllerRegistrationRequestData
from pykraft.protocol.messages.controller_registration_response import ControllerRegistrationResponseData
from pykraft.server.registry import handles, top_level_error
from pykraft.server.services import RequestContext


@handles(ApiKey.CONTROLLER_REGISTRATION, place_error=top_level_error, needs=AclOperation.CLUSTER_ACTION)
async def handle(
    context: RequestContext, request: ControllerRegistrationRequestData
) -> ControllerRegistrationResponseData:
    return await context.services.writer.write(
        lambda ctx: register_controller(ctx, request), name="registerController", runs_in_premigration=True
    )
