"""ConsumerGroupHeartbeat (68): a member joins or leaves a consumer group, or gets its current assignment.

The response waits until the group's change is replicated. Before release 4.0 the API is rejected, as Kafka does by
default. Needs READ on the group and DESCRIBE on the named topics. A pattern matches only topics that the client may
describe.
"""

import logging
from collections.abc import Iterator
from contextlib import suppress
from typing import Final
from uuid import uuid4

import trio

from pykraft.broker.consumer_group_settings import SETTINGS
from pykraft.broker.context import ClientContext
from pykraft.broker.groups.consumer.group import ConsumerGroup, Heartbeat
from pykraft.broker.groups.consumer.state import JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH, Matches
from pykraft.broker.groups.consumer_environment import BrokerEnvironment, enabled_environment
from pykraft.broker.groups.coordinator import GroupCoordinator, authorize_group
from pykraft.broker.groups.group import Group
from pykraft.broker.groups.injected import raise_injected
from pykraft.broker.groups.shard import Shard
from pykraft.broker.patterns.matching import matched
from pykraft.broker.registry import handles
from pykraft.core.controller.authorizer import AclOperation, AclResourceType
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequestData
from pykraft.protocol.messages.consumer_group_heartbeat_response import ConsumerGroupHeartbeatResponseData
from pykraft.protocol.uuids import uuid_to_text
from pykraft.server.registry import top_level_error

_BLANKS: Final = "".join(map(chr, range(33)))
"""The characters that Java's String.trim removes."""

log = logging.getLogger(__name__)


@handles(ApiKey.CONSUMER_GROUP_HEARTBEAT, place_error=top_level_error, settings=SETTINGS, injects=True)
async def handle(
    context: ClientContext, request: ConsumerGroupHeartbeatRequestData
) -> ConsumerGroupHeartbeatResponseData:
    raise_injected(context, request)
    if context.injected is not None:  # A rule for a topic.
        raise context.injected.as_error()
    group_id = request.group_id
    try:
        environment = enabled_environment(context)
    except ApiError as error:  # Clients give up, and hide this message.
        log.warning("the client %r cannot join the group %r: %s", context.requester.client_id, group_id, error.message)
        raise
    authorize_group(context, AclOperation.READ, group_id, needs_id=False)
    for topic in request.subscribed_topic_names or ():
        context.check_topic_operation(AclOperation.DESCRIBE, topic)
    if fault := next(_faults(request, context.api_version), None):
        raise ApiError(ErrorCode.INVALID_REQUEST, fault)
    if request.server_assignor not in (None, *(assignors := environment.settings(None).assignors)):
        message = f"ServerAssignor {request.server_assignor} is not supported. Supported assignors: "
        raise ApiError(ErrorCode.UNSUPPORTED_ASSIGNOR, f"{message}{', '.join(assignors)}.")
    shard, now_s = context.part(GroupCoordinator).shard(group_id), trio.current_time()
    if isinstance(group := shard.group(group_id), Group):
        if request.member_epoch != JOIN_EPOCH:
            reason = "is not a consumer group" if shard.has_group(group_id) else "not found"
            raise ApiError(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} {reason}.")
        group = ConsumerGroup.succeeding(group, environment, now_s)
    client = context.requester
    heartbeat = Heartbeat(request, client.client_id or "", f"/{client.client_host}", uuid_to_text(uuid4().bytes))
    with shard.storing(group):
        response = group.consumer_heartbeat(heartbeat, now_s)
    if request.member_epoch >= JOIN_EPOCH and (patterns := group.stale_patterns):
        await _match(context, environment, shard, group, patterns)
    await shard.writer.wait_stored()
    return response


def _faults(request: ConsumerGroupHeartbeatRequestData, version: int) -> Iterator[str]:
    epoch = request.member_epoch
    needs_id = version > 0 or epoch > 0 or epoch == LEAVE_EPOCH
    texts = {
        "MemberId": request.member_id if needs_id else None,
        "GroupId": request.group_id,
        "InstanceId": request.instance_id,
        "RackId": request.rack_id,
    }
    yield from (f"{name} can't be empty." for name, text in texts.items() if not (text is None or text.strip(_BLANKS)))
    if epoch == JOIN_EPOCH:
        if request.rebalance_timeout_ms == -1:
            yield "RebalanceTimeoutMs must be provided in first request."
        if request.topic_partitions != []:
            yield "TopicPartitions must be empty when (re-)joining."
        if request.subscribed_topic_names is None and request.subscribed_topic_regex is None:
            yield "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining."
    elif epoch == STATIC_LEAVE_EPOCH and request.instance_id is None:
        yield "InstanceId can't be null."
    elif epoch < STATIC_LEAVE_EPOCH:
        yield "MemberEpoch is invalid."


async def _match(
    context: ClientContext, environment: BrokerEnvironment, shard: Shard, group: ConsumerGroup, patterns: set[str]
) -> None:
    """Resolve a group's regex subscriptions to topic names, without blocking the broker.

    The next heartbeat assigns the matching topics.
    """
    names, offset, now_ms = list(context.image.topics_by_name), context.image.offset, environment.wall_time_ms()
    matches = {}
    group.is_matching = True
    try:
        for pattern in sorted(patterns):
            found = await matched(pattern, names)
            topics = (each for each in found if context.authorize(AclOperation.DESCRIBE, AclResourceType.TOPIC, each))
            matches[pattern] = Matches(frozenset(topics), offset, now_ms)
    finally:
        group.is_matching = False
    if shard.is_current(group):
        with suppress(ApiError), shard.storing(group):  # The next heartbeat tries again.
            group.on_matches(matches)
