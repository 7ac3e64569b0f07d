"""Heartbeat (12): renews a member's session, and tells it of a rebalance. Needs READ on the group."""

from pykraft.broker.context import ClientContext
from pykraft.broker.groups.coordinator import authorized_shard
from pykraft.broker.groups.injected import raise_injected
from pykraft.broker.registry import handles
from pykraft.core.controller.authorizer import AclOperation
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.heartbeat_request import HeartbeatRequestData
from pykraft.protocol.messages.heartbeat_response import HeartbeatResponseData


@handles(ApiKey.HEARTBEAT, injects=True)
async def handle(context: ClientContext, request: HeartbeatRequestData) -> HeartbeatResponseData:
    raise_injected(context, request)
    shard = authorized_shard(context, AclOperation.READ, request.group_id)
    with shard.changing(request.group_id) as (group, now_s):
        error = group.heartbeat(request.member_id, request.group_instance_id, request.generation_id, now_s)
    if error in (ErrorCode.NONE, ErrorCode.REBALANCE_IN_PROGRESS):
        await shard.writer.wait_stored()
    return HeartbeatResponseData(error_code=error)
