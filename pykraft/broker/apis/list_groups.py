"""ListGroups (16): the groups that this broker coordinates. Needs DESCRIBE on the cluster or on the group."""

from pykraft.broker.context import ClientContext
from pykraft.broker.groups.coordinator import GroupCoordinator
from pykraft.broker.registry import handles
from pykraft.core.controller.authorizer import AclOperation, AclResourceType
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.list_groups_request import ListGroupsRequestData
from pykraft.protocol.messages.list_groups_response import ListedGroup, ListGroupsResponseData


@handles(ApiKey.LIST_GROUPS)
async def handle(context: ClientContext, request: ListGroupsRequestData) -> ListGroupsResponseData:
    trims = context.services.config.release.has_new_group_coordinator
    states = {(each.strip() if trims else each).lower() for each in request.states_filter}
    types = {each.lower() for each in request.types_filter}
    sees_all = context.may_on_cluster(AclOperation.DESCRIBE)
    groups = [
        ListedGroup(group.id, group.protocol_type or "", group.state_name, group.type)
        for group in context.part(GroupCoordinator).groups()
        if (not states or group.state_name.lower() in states)
        and (not types or group.type in types)
        and (sees_all or context.authorize(AclOperation.DESCRIBE, AclResourceType.GROUP, group.id))
    ]
    return ListGroupsResponseData(groups=groups)
