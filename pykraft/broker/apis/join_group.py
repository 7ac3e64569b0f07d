"""JoinGroup (11): adds a member to a group, and responds once all members have joined. Needs READ on the group."""

from typing import Final
from uuid import uuid4

from pykraft.broker.context import ClientContext
from pykraft.broker.groups.coordinator import GroupCoordinator, authorize_group
from pykraft.broker.groups.group import Group, Join, join_error
from pykraft.broker.groups.injected import raise_injected
from pykraft.broker.groups.shard import AnyGroup
from pykraft.broker.registry import handles
from pykraft.broker.settings import number
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.join_group_request import JoinGroupRequestData
from pykraft.protocol.messages.join_group_response import JoinGroupResponseData
from pykraft.server.services import RequestError

NULL_PROTOCOL_SINCE: Final = 7
SESSION_TIMEOUTS: Final = ("group.min.session.timeout.ms", "group.max.session.timeout.ms")


def _for_version(response: JoinGroupResponseData, version: int) -> JoinGroupResponseData:
    if version < NULL_PROTOCOL_SINCE:
        response.protocol_name = response.protocol_name or ""
    return response


def _place_error(context: ClientContext, request: JoinGroupRequestData, error: RequestError) -> JoinGroupResponseData:
    member_id = "" if error.code is ErrorCode.GROUP_AUTHORIZATION_FAILED else request.member_id
    return _for_version(join_error(error.code, member_id), context.api_version)


def _check_session_timeout(context: ClientContext, request: JoinGroupRequestData) -> None:
    config = context.services.config
    lowest_ms, highest_ms = (number(config, key) for key in SESSION_TIMEOUTS)
    if not lowest_ms <= request.session_timeout_ms <= highest_ms:
        raise ApiError(ErrorCode.INVALID_SESSION_TIMEOUT, f"The session timeout is not {lowest_ms} to {highest_ms} ms.")


@handles(ApiKey.JOIN_GROUP, place_error=_place_error, settings=SESSION_TIMEOUTS, injects=True)
async def handle(context: ClientContext, request: JoinGroupRequestData) -> JoinGroupResponseData:
    raise_injected(context, request)
    authorize_group(context, AclOperation.READ, request.group_id)
    is_new = context.services.config.release.has_new_group_coordinator
    if is_new:
        _check_session_timeout(context, request)
    try:
        shard = context.part(GroupCoordinator).shard(request.group_id)
    except ApiError as error:
        return _for_version(join_error(error.code, "" if is_new else request.member_id), context.api_version)
    _check_session_timeout(context, request)
    found = shard.group(request.group_id)
    if request.member_id and not (shard.has_group(found.id) if isinstance(found, Group) else found.members):
        raise ApiError(ErrorCode.UNKNOWN_MEMBER_ID, "The classic group does not exist.")
    client, version = context.requester, context.api_version

    def join(group: AnyGroup, waiter: object, now_s: float) -> None:
        group.join(
            Join(request, version, client.client_id or "", f"/{client.client_host}", str(uuid4()), waiter), now_s
        )

    try:
        shard.create_classic(request.group_id)
        return _for_version(await shard.respond(request.group_id, join), version)
    except ApiError as error:
        return _for_version(join_error(error.code), version)
