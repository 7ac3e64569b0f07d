"""DeleteGroups (42): deletes empty groups with their offsets. Needs DELETE on the group."""

from __future__ import annotations

from pykraft.broker.context import ClientContext
from pykraft.broker.groups.coordinator import authorized_shard
from pykraft.broker.groups.deletion import delete_offsets
from pykraft.broker.groups.group import Operation
from pykraft.broker.registry import handles
from pykraft.controller.authorizer import AclOperation
from pykraft.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.delete_groups_request import DeleteGroupsRequestData
from pykraft.protocol.messages.delete_groups_response import DeletableGroupResult, DeleteGroupsResponseData
from pykraft.server.services import RequestError


def _place_error(context: object, request: DeleteGroupsRequestData, error: RequestError) -> DeleteGroupsResponseData:
    return DeleteGroupsResponseData(results=[DeletableGroupResult(each, error.code) for each in request.groups_names])


@handles(ApiKey.DELETE_GROUPS, place_error=_place_error)
async def handle(context: ClientContext, request: DeleteGroupsRequestData) -> DeleteGroupsResponseData:
    results = [DeletableGroupResult(each, await _delete(context, each)) for each in dict.fromkeys(request.groups_names)]
    return DeleteGroupsResponseData(results=results)


async def _delete(context: ClientContext, group_id: str) -> ErrorCode:
    try:
        shard = authorized_shard(context, AclOperation.DELETE, group_id, needs_id=False)
        if not shard.has_group(group_id):
            return ErrorCode.GROUP_ID_NOT_FOUND
        if error := shard.group(group_id).error_of(Operation.DELETE):
            return error
        await delete_offsets(shard, group_id)
    except ApiError as failure:
        return failure.code
    return ErrorCode.NONE
