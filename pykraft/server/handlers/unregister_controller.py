"""UnregisterController (94): v0, from release 4.4 on. Removes a controller that will not come back.

- UNSUPPORTED_VERSION (35) below metadata.version 4.4-IV2, CONTROLLER_ID_NOT_REGISTERED (136) for an unknown id,
  INVALID_REQUEST (42) for the active controller. Unregistering does not remove a controller from the voter set: see
  RemoveRaftVoter.
- Needs ALTER on the cluster.
- A request-level error sets the top-level code and message.
"""

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.controller_registration import unregister_controller
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.unregister_controller_request import UnregisterControllerRequestData
from pykraft.protocol.messages.unregister_controller_response import UnregisterControllerResponseData
from pykraft.server.registry import handles, top_level_error
from pykraft.server.services import RequestContext


@handles(ApiKey.UNREGISTER_CONTROLLER, place_error=top_level_error, needs=AclOperation.ALTER, forwardable=True)
async def handle(context: RequestContext, request: UnregisterControllerRequestData) -> UnregisterControllerResponseData:
    return await context.services.writer.write(
        lambda ctx: unregister_controller(ctx, request), name="unregisterController"
    )
