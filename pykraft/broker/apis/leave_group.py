"""LeaveGroup (13): a member leaves, or an admin client removes static members. Needs READ on the group."""

from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.groups.coordinator import authorized_shard
from pykraft.broker.registry import handles
from pykraft.core.controller.authorizer import AclOperation
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.leave_group_request import LeaveGroupRequestData
from pykraft.protocol.messages.leave_group_response import LeaveGroupResponseData, MemberResponse

BATCHES_SINCE: Final = 3


@handles(ApiKey.LEAVE_GROUP)
async def handle(context: ClientContext, request: LeaveGroupRequestData) -> LeaveGroupResponseData:
    shard = authorized_shard(context, AclOperation.READ, request.group_id)
    is_batch = context.api_version >= BATCHES_SINCE
    named = [(member.member_id, member.group_instance_id) for member in request.members]
    with shard.changing(request.group_id) as (group, now_s):
        errors = group.leave_all(named if is_batch else [(request.member_id, None)], now_s)
    if shard.has_group(group.id):
        await shard.writer.wait_stored()
    if not is_batch:
        return LeaveGroupResponseData(error_code=errors[0])
    return LeaveGroupResponseData(
        members=[MemberResponse(*each, error) for each, error in zip(named, errors, strict=True)]
    )
