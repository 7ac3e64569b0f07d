"""SyncGroup (14): returns a member's assignment, once the group leader's assignment is replicated.

Needs READ on the group.
"""

from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.groups.coordinator import authorized_shard
from pykraft.broker.groups.injected import raise_injected
from pykraft.broker.registry import handles
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.sync_group_request import SyncGroupRequestData
from pykraft.protocol.messages.sync_group_response import SyncGroupResponseData

PROTOCOL_REQUIRED_SINCE: Final = 5


@handles(ApiKey.SYNC_GROUP, injects=True)
async def handle(context: ClientContext, request: SyncGroupRequestData) -> SyncGroupResponseData:
    raise_injected(context, request)
    if context.api_version >= PROTOCOL_REQUIRED_SINCE and None in (request.protocol_type, request.protocol_name):
        raise ApiError(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, "The request lacks the protocol's type or name.")
    shard = authorized_shard(context, AclOperation.READ, request.group_id)
    response: SyncGroupResponseData = await shard.respond(
        request.group_id, lambda group, waiter, now_s: group.sync(request, waiter, now_s)
    )
    return response
