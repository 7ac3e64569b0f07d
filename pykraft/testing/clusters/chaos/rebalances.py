"""Forces a consumer group to rebalance, using only requests that a client or an admin could send."""

import threading
from contextlib import suppress
from typing import Any, Final
from uuid import uuid4

import trio
from msgspec.structs import replace

from pykraft.broker import registry
from pykraft.broker.broker import clients_of
from pykraft.broker.context import ClientContext
from pykraft.broker.groups.consumer.state import JOIN_EPOCH, LEAVE_EPOCH
from pykraft.broker.groups.group import STABLE, Group
from pykraft.broker.groups.members import CONSUMER_PROTOCOL_TYPE
from pykraft.broker.groups.shard import AnyGroup
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.result import Requester
from pykraft.core.image.model import TopicPartition
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.message import Message
from pykraft.protocol.messages.consumer_group_heartbeat_request import (
    ConsumerGroupHeartbeatRequestData,
    TopicPartitions,
)
from pykraft.protocol.messages.consumer_protocol_subscription import ConsumerProtocolSubscription
from pykraft.protocol.messages.heartbeat_request import HeartbeatRequestData
from pykraft.protocol.messages.join_group_request import JoinGroupRequestData, JoinGroupRequestProtocol
from pykraft.protocol.messages.leave_group_request import LeaveGroupRequestData
from pykraft.protocol.messages.sync_group_request import SyncGroupRequestData
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers
from pykraft.testing.clusters.cluster_groups import assignment_of

CLIENT_ID: Final = "pykraft-rebalance"
HEARTBEAT_INTERVAL_S: Final = 0.1
RESPONSE_TIMEOUT_S: Final = 5.0
LEAVE_TIMEOUT_S: Final = 20.0
"""How long to keep trying to remove a group member. After that, the member stays until its session expires."""
_VERSIONS: Final = {
    ApiKey.JOIN_GROUP: 5,
    ApiKey.SYNC_GROUP: 3,
    ApiKey.HEARTBEAT: 3,
    ApiKey.LEAVE_GROUP: 2,
    ApiKey.CONSUMER_GROUP_HEARTBEAT: 1,
}
_STICKY_ASSIGNORS: Final = ("sticky", "cooperative-sticky")
"""The assignors whose user data is only the previous assignment, so that a new member can leave it empty."""
_VERSION_BYTES: Final = 2
_SUBSCRIPTION_VERSION_MAX: Final = 3
_GONE: Final = (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.GROUP_ID_NOT_FOUND)


class _AllowedContext(ClientContext):
    """A request context that passes every authorization check."""

    def authorize(self, *_operation_on_resource: object) -> bool:
        return True


class Rebalancer:
    """Forces a non-empty consumer group to rebalance. Create it and start `run` in the brokers' thread.

    An extra member joins with the same subscription, consumes nothing, and leaves when `stop` is called. An existing
    member is removed instead if there is no partition for an extra member, or if the group's assignor needs data that
    only the application has.
    """

    def __init__(self, brokers: ClusterBrokers, group: AnyGroup, offsets_partition: TopicPartition) -> None:
        self.has_moved = False
        """Whether the forced rebalance has taken partitions away from one of the application's consumers."""
        self.done = threading.Event()
        self._brokers = brokers
        self._group_id = group.id
        self._offsets_partition = offsets_partition
        self._is_classic = isinstance(group, Group)
        self._membership = trio.CancelScope()
        assignment = assignment_of(brokers, group)
        busiest = max(group.members, key=lambda member_id: len(assignment.get(member_id, ())))
        self._join = _join_like(group, busiest) if len(assignment.get(busiest, ())) > 1 else None
        self._member_id = busiest if self._join is None else self._join.member_id

    async def run(self, task_status: trio.TaskStatus[None]) -> None:
        task_status.started()
        try:
            if self._join is None:
                self.has_moved = await self._leave()
                return
            with self._membership:
                await self._stay(self._join)
            await self._leave()
        finally:
            self.done.set()

    def stop(self) -> None:
        """Make the extra member leave the consumer group. Call this in the brokers' thread."""
        self._membership.cancel()

    async def _stay(self, join: JoinGroupRequestData | ConsumerGroupHeartbeatRequestData) -> None:
        while True:
            try:
                if isinstance(join, JoinGroupRequestData):
                    await self._one_generation(join)
                else:
                    await self._follow_assignments(join)
            except ApiError as error:
                if self._is_classic and error.code in _GONE:
                    self._member_id = ""
            await trio.sleep(HEARTBEAT_INTERVAL_S)

    async def _one_generation(self, join: JoinGroupRequestData) -> None:
        joined = await self._send(replace(join, member_id=self._member_id), ErrorCode.MEMBER_ID_REQUIRED)
        self._member_id = joined.member_id
        if joined.error_code:
            return
        if joined.leader == self._member_id:  # Only the application can assign its partitions.
            self.stop()
            return
        generation = self._group_id, joined.generation_id, self._member_id
        await self._send(SyncGroupRequestData(*generation))
        self.has_moved = True
        while True:
            await trio.sleep(HEARTBEAT_INTERVAL_S)
            await self._send(HeartbeatRequestData(*generation))

    async def _follow_assignments(self, request: ConsumerGroupHeartbeatRequestData) -> None:
        while True:
            response = await self._send(request)
            request = replace(request, member_epoch=response.member_epoch)
            if response.assignment is not None:
                topics = response.assignment.topic_partitions
                request.topic_partitions = [TopicPartitions(topic.topic_id, topic.partitions) for topic in topics]
                self.has_moved |= bool(topics)
            await trio.sleep(HEARTBEAT_INTERVAL_S)

    async def _leave(self) -> bool:
        """Make the extra member, or the member chosen for eviction, leave the consumer group.

        Returns False if it was already gone, or if LEAVE_TIMEOUT_S passes without success.
        """
        request: Message = LeaveGroupRequestData(self._group_id, self._member_id)
        if not self._is_classic:
            request = ConsumerGroupHeartbeatRequestData(self._group_id, self._member_id, LEAVE_EPOCH)
        with trio.move_on_after(LEAVE_TIMEOUT_S):
            while True:
                try:
                    await self._send(request)
                except ApiError as error:
                    if error.code in _GONE:
                        return False
                    await trio.sleep(HEARTBEAT_INTERVAL_S)
                else:
                    return True
        return False

    async def _send(self, request: Message, expected: ErrorCode = ErrorCode.NONE) -> Any:
        """Return the coordinator's response. Raises ApiError for any error but the `expected` one."""
        key = ApiKey(request.API_KEY)
        leader = self._brokers.leader_of(self._offsets_partition)
        if leader is None or self._brokers.is_frozen(leader.state.leader):
            raise ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "")
        services = clients_of(self._brokers[leader.state.leader]).services
        handler = registry.handler(key)
        assert services is not None
        assert handler is not None
        context = _AllowedContext(services, key, _VERSIONS[key], Requester(client_id=CLIENT_ID), b"")
        with trio.move_on_after(RESPONSE_TIMEOUT_S):
            response = await handler.handle(context, request)
            if response.error_code not in (ErrorCode.NONE, expected):
                raise ApiError(ErrorCode(response.error_code), "")
            return response
        raise ApiError(ErrorCode.REQUEST_TIMED_OUT, "")


def _join_like(group: AnyGroup, member_id: str) -> JoinGroupRequestData | ConsumerGroupHeartbeatRequestData | None:
    """Return the join request of a new member configured like `member_id`, or None if it cannot be imitated."""
    if not isinstance(group, Group):
        return ConsumerGroupHeartbeatRequestData(
            group.id,
            str(uuid4()),
            JOIN_EPOCH,
            rebalance_timeout_ms=group.members[member_id].rebalance_timeout_ms,
            subscribed_topic_names=sorted(group.subscribed),
            topic_partitions=[],
        )
    member = group.members[member_id]
    protocol = group.protocol or ""
    with suppress(KeyError, ProtocolError):  # Every version starts with the fields of version 0.
        member_metadata = member.protocols[protocol]
        subscription, end = ConsumerProtocolSubscription.decode_prefix(member_metadata, 0, _VERSION_BYTES)
        if not subscription.user_data or protocol in _STICKY_ASSIGNORS:
            version = min(int.from_bytes(member_metadata[:_VERSION_BYTES]), _SUBSCRIPTION_VERSION_MAX)
            # kafka-go states version 1 with the fields of version 0, and as a leader rejects any further field.
            layout = 0 if end == len(member_metadata) else version
            new_subscription = ConsumerProtocolSubscription(subscription.topics, b"")
            metadata = version.to_bytes(_VERSION_BYTES) + new_subscription.encode(layout)
            return JoinGroupRequestData(
                group.id,
                member.session_timeout_ms,
                member.rebalance_timeout_ms,
                protocol_type=CONSUMER_PROTOCOL_TYPE,
                protocols=[JoinGroupRequestProtocol(protocol, metadata)],
            )
    return None


def application_members(brokers: ClusterBrokers) -> set[str]:
    """Return the member ids of all groups, except members added by a `Rebalancer`. Runs in the brokers' thread."""
    groups = (group for group, _ in brokers.groups())
    return {key for group in groups for key, member in group.members.items() if member.client_id != CLIENT_ID}


def are_groups_stable(brokers: ClusterBrokers) -> bool:
    """Return whether all non-empty consumer groups are stable. Runs in the brokers' thread."""
    return all(group.state_name == STABLE for group, _ in brokers.groups() if group.members)
