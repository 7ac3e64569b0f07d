"""ConsumerGroupDescribe (69): a group's epochs, and each member's partitions and share of the target assignment.

Needs DESCRIBE on the group and on the topics of those partitions.
"""

from collections.abc import Iterable

from pykraft.broker.context import ClientContext
from pykraft.broker.groups.consumer.group import ConsumerGroup
from pykraft.broker.groups.consumer_environment import enabled_environment
from pykraft.broker.groups.coordinator import authorized_shard
from pykraft.broker.registry import handles
from pykraft.common.partitions import by_topic
from pykraft.core.controller.authorizer import AclOperation, AclResourceType, authorized_operations
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.model import TopicPartition
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import consumer_group_describe_response as r
from pykraft.protocol.messages.consumer_group_describe_request import ConsumerGroupDescribeRequestData
from pykraft.server.services import RequestError


def _place_error(
    context: object, request: ConsumerGroupDescribeRequestData, error: RequestError
) -> r.ConsumerGroupDescribeResponseData:
    groups = [r.DescribedGroup(error.code, error.message, each) for each in request.group_ids]
    return r.ConsumerGroupDescribeResponseData(groups=groups)


@handles(ApiKey.CONSUMER_GROUP_DESCRIBE, place_error=_place_error)
async def handle(
    context: ClientContext, request: ConsumerGroupDescribeRequestData
) -> r.ConsumerGroupDescribeResponseData:
    enabled_environment(context)
    response = r.ConsumerGroupDescribeResponseData()
    for group_id in request.group_ids:
        try:
            described = _describe(context, _find(context, group_id))
        except ApiError as error:
            described = r.DescribedGroup(error.code, error.message, group_id)
        if request.include_authorized_operations and not described.error_code:
            described.authorized_operations = authorized_operations(context.authorize, AclResourceType.GROUP, group_id)
        response.groups.append(described)
    return response


def _find(context: ClientContext, group_id: str) -> ConsumerGroup:
    shard = authorized_shard(context, AclOperation.DESCRIBE, group_id)
    if isinstance(group := shard.visible(group_id), ConsumerGroup):
        return group
    reason = "is not a consumer group" if group is not None else "not found"
    raise ApiError(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} {reason}.")


def _describe(context: ClientContext, group: ConsumerGroup) -> r.DescribedGroup:
    state, shows_revoking = group.state, context.services.config.release.describes_partitions_being_revoked
    described = r.DescribedGroup(
        group_id=group.id,
        group_state=group.state_name,
        group_epoch=state.epoch,
        assignment_epoch=state.assignment_epoch,
        assignor_name=group.assignor,
    )
    for member_id, subscription in group.members.items():
        member = state.ownerships[member_id]
        described.members.append(
            r.Member(
                member_id,
                subscription.instance_id,
                subscription.rack_id,
                member.epoch,
                subscription.client_id,
                subscription.client_host,
                sorted(subscription.topics),
                subscription.pattern,
                _assignment(context, [*member.assigned, *(member.revoking if shows_revoking else ())]),
                _assignment(context, state.targets.get(member_id, ())),
                member_type=int(subscription.classic is None),
            )
        )
    return described


def _assignment(context: ClientContext, partitions: Iterable[TopicPartition]) -> r.Assignment:
    assignment = r.Assignment()
    for topic_id, indexes in by_topic(partitions).items():
        if (topic := context.image.topics_by_id.get(topic_id)) is not None:
            context.check_topic_operation(AclOperation.DESCRIBE, topic.name)
            assignment.topic_partitions.append(r.TopicPartitions(topic_id, topic.name, indexes))
    return assignment
