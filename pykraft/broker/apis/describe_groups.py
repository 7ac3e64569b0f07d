"""DescribeGroups (15): a group's state and members; their assignments only while it is stable.

A group that is unknown or not classic is Dead, and from version 6 also has an error. Needs DESCRIBE on the group.
"""

from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.groups.coordinator import authorized_shard
from pykraft.broker.groups.group import STABLE, Group
from pykraft.broker.registry import handles
from pykraft.core.controller.authorizer import AclOperation, AclResourceType, authorized_operations
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.describe_groups_request import DescribeGroupsRequestData
from pykraft.protocol.messages.describe_groups_response import (
    DescribedGroup,
    DescribedGroupMember,
    DescribeGroupsResponseData,
)
from pykraft.server.services import RequestError

NOT_FOUND_SINCE: Final = 6
_CONFIG_OPERATIONS: Final = 1 << AclOperation.DESCRIBE_CONFIGS | 1 << AclOperation.ALTER_CONFIGS


def _place_error(
    context: object, request: DescribeGroupsRequestData, error: RequestError
) -> DescribeGroupsResponseData:
    return DescribeGroupsResponseData(groups=[DescribedGroup(error.code, group_id=each) for each in request.groups])


@handles(ApiKey.DESCRIBE_GROUPS, place_error=_place_error)
async def handle(context: ClientContext, request: DescribeGroupsRequestData) -> DescribeGroupsResponseData:
    groups = [_find(context, group_id) for group_id in request.groups]
    if request.include_authorized_operations:
        for group in groups:
            if not group.error_code:
                operations = authorized_operations(context.authorize, AclResourceType.GROUP, group.group_id)
                has_configs = context.services.config.release.has_group_configs
                group.authorized_operations = operations if has_configs else operations & ~_CONFIG_OPERATIONS
    return DescribeGroupsResponseData(groups=groups)


def _find(context: ClientContext, group_id: str) -> DescribedGroup:
    try:
        shard = authorized_shard(context, AclOperation.DESCRIBE, group_id, needs_id=False)
    except ApiError as error:
        return DescribedGroup(error.code, group_id=group_id)
    if isinstance(group := shard.visible(group_id), Group):
        return _describe(group)
    dead = DescribedGroup(group_id=group_id, group_state="Dead")
    if context.api_version >= NOT_FOUND_SINCE:
        reason = "not found" if group is None else "is not a classic group"
        dead.error_code, dead.error_message = ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} {reason}."
    return dead


def _describe(group: Group) -> DescribedGroup:
    protocol = group.protocol if group.state is STABLE else None
    described = DescribedGroup(
        group_id=group.id,
        group_state=group.state.value,
        protocol_type=group.protocol_type or "",
        protocol_data=protocol or "",
    )
    for member in group.members.values():
        entry = DescribedGroupMember(member.id, member.instance_id, member.client_id, member.client_host)
        if protocol is not None:
            entry.member_metadata, entry.member_assignment = member.protocols[protocol], member.assignment
        described.members.append(entry)
    return described
