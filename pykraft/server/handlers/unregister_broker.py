"""UnregisterBroker (64): v0. Removes a broker that will not come back.

- BROKER_ID_NOT_REGISTERED (102) for a broker that is not known. Also served in PRE_MIGRATION.
- Needs ALTER on the cluster.
- A request-level error sets the top-level code and message; tools before 4.0 show the code only.
"""

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.unregister import unregister_broker
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.unregister_broker_request import UnregisterBrokerRequestData
from pykraft.protocol.messages.unregister_broker_response import UnregisterBrokerResponseData
from pykraft.server.registry import handles, top_level_error
from pykraft.server.services import RequestContext


@handles(ApiKey.UNREGISTER_BROKER, place_error=top_level_error, needs=AclOperation.ALTER, forwardable=True)
async def handle(context: RequestContext, request: UnregisterBrokerRequestData) -> UnregisterBrokerResponseData:
    return await context.services.writer.write(
        lambda ctx: unregister_broker(ctx, request), name="unregisterBroker", runs_in_premigration=True
    )
