"""DeleteGroups (42): deletes empty groups with their offsets. Needs DELETE on the group."""

import trio

from pykraft.broker.context import ClientContext
from pykraft.broker.groups.coordinator import authorized_shard
from pykraft.broker.groups.deletion import delete_offsets
from pykraft.broker.groups.group import Operation
from pykraft.broker.groups.shard import Shard
from pykraft.broker.registry import handles
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.delete_groups_request import DeleteGroupsRequestData
from pykraft.protocol.messages.delete_groups_response import DeletableGroupResult, DeleteGroupsResponseData
from pykraft.server.services import RequestError


def _place_error(context: object, request: DeleteGroupsRequestData, error: RequestError) -> DeleteGroupsResponseData:
    return DeleteGroupsResponseData(results=[DeletableGroupResult(each, error.code) for each in request.groups_names])


@handles(ApiKey.DELETE_GROUPS, place_error=_place_error)
async def handle(context: ClientContext, request: DeleteGroupsRequestData) -> DeleteGroupsResponseData:
    results = [DeletableGroupResult(result) for result in dict.fromkeys(request.groups_names)]
    by_shard: dict[Shard, list[DeletableGroupResult]] = {}
    for result in results:
        try:
            shard = authorized_shard(context, AclOperation.DELETE, result.group_id, needs_id=False)
            by_shard.setdefault(shard, []).append(result)
        except ApiError as failure:
            result.error_code = failure.code
    async with trio.open_nursery() as nursery:
        for shard, shard_results in by_shard.items():
            nursery.start_soon(_delete, context, shard, shard_results)
    return DeleteGroupsResponseData(results=results)


async def _delete(context: ClientContext, shard: Shard, results: list[DeletableGroupResult]) -> None:
    try:
        if context.services.config.release.waits_before_deleting_groups:
            await shard.writer.wait_stored()
        for result in results:
            if not shard.has_group(result.group_id):
                result.error_code = ErrorCode.GROUP_ID_NOT_FOUND
            elif error := shard.group(result.group_id).error_of(Operation.DELETE):
                result.error_code = error
            else:
                delete_offsets(shard, result.group_id, None)
        await shard.writer.wait_stored()
    except ApiError as failure:
        for result in results:
            result.error_code = failure.code
