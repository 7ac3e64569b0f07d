"""Converts subscriptions, assignments and whole groups between the classic and the KIP-848 group protocol.

Sources: ConsumerProtocol.java, ConsumerGroup.fromClassicGroup, ClassicGroup.fromConsumerGroup.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from pykraft.broker.coordinator.records import encode_versioned
from pykraft.broker.groups.consumer.state import ClassicProtocols, Ownership, State, Subscription
from pykraft.broker.groups.group import Group
from pykraft.broker.groups.members import Member, select_protocol
from pykraft.common.partitions import by_topic
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import TopicPartition
from pykraft.protocol.errors import DecodeError, ErrorCode, ProtocolError
from pykraft.protocol.messages import consumer_protocol_assignment as assigned
from pykraft.protocol.messages import consumer_protocol_subscription as subscribed

_VERSION_BYTES: Final = 2
_HIGHEST_VERSION: Final = 3
"""The highest known consumer protocol version. Later versions start with the same fields."""


def _version(data: bytes) -> int | None:
    version = int.from_bytes(data[:_VERSION_BYTES], signed=True)
    return None if len(data) < _VERSION_BYTES or version < 0 else min(version, _HIGHEST_VERSION)


def _decode[EmbeddedT: (assigned.ConsumerProtocolAssignment, subscribed.ConsumerProtocolSubscription)](
    kind: type[EmbeddedT], data: bytes
) -> EmbeddedT:
    if (version := _version(data)) is None:
        raise DecodeError("version", 0, "it is missing or negative")
    return kind.decode_prefix(data, version, _VERSION_BYTES)[0]


def decode_subscription(metadata: bytes) -> subscribed.ConsumerProtocolSubscription:
    """Decode the subscription in a JoinGroup protocol's metadata. Raises ApiError INCONSISTENT_GROUP_PROTOCOL."""
    try:
        return _decode(subscribed.ConsumerProtocolSubscription, metadata)
    except ProtocolError as error:
        message = "Malformed embedded consumer protocol in subscription deserialization."
        raise ApiError(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, message) from error


def with_ids(
    image: MetadataImage, topics: Iterable[assigned.TopicPartition | subscribed.TopicPartition]
) -> Iterator[TopicPartition]:
    """Yield the given partitions with topic ids in place of names, skipping unknown topics."""
    for each in topics:
        if (topic := image.topics_by_name.get(each.topic)) is not None:
            yield from (TopicPartition(topic.id, index) for index in each.partitions)


def encode_assignment(image: MetadataImage, partitions: Iterable[TopicPartition], metadata: bytes) -> bytes:
    """Return an assignment for SyncGroup, in the version of the member's metadata, or else in version 0."""
    topics = [
        assigned.TopicPartition(image.topics_by_id[topic].name, indexes)
        for topic, indexes in by_topic(partitions).items()
        if topic in image.topics_by_id
    ]
    return encode_versioned(assigned.ConsumerProtocolAssignment(topics), _version(metadata) or 0)


def cannot_upgrade(group_id: str, reason: str) -> ApiError:
    """Return Kafka's error for a consumer that cannot join a classic group."""
    message = f"Cannot upgrade classic group {group_id} to consumer group because {reason}."
    return ApiError(ErrorCode.GROUP_ID_NOT_FOUND, message)


def upgraded_state(group: Group, image: MetadataImage) -> State:
    """Return a group of classic consumers as a consumer group, with its generation as the epoch. Raises ApiError."""
    epoch = group.generation
    state = State(epoch=epoch, assignment_epoch=epoch)
    for member in group.members.values():
        try:
            metadata = member.protocols.get(group.protocol or "") or next(iter(member.protocols.values()))
            subscription = _decode(subscribed.ConsumerProtocolSubscription, metadata)
            assignment = assigned.ConsumerProtocolAssignment()
            if member.assignment:
                assignment = _decode(assigned.ConsumerProtocolAssignment, member.assignment)
        except ProtocolError as error:
            raise cannot_upgrade(group.id, "the embedded consumer protocol is malformed") from error
        if assignment.user_data:
            raise cannot_upgrade(group.id, "an unsupported custom assignor is in use: switch to a default assignor")
        share = frozenset(with_ids(image, assignment.assigned_partitions))
        if state.unowned(share) != share:
            raise cannot_upgrade(group.id, "two of its members have the same partition")
        state.subscriptions[member.id] = Subscription(
            member.instance_id,
            subscription.rack_id or None,
            member.client_id,
            member.client_host,
            frozenset(subscription.topics),
            rebalance_timeout_ms=member.rebalance_timeout_ms,
            classic=ClassicProtocols(member.session_timeout_ms, tuple(member.protocols.items())),
        )
        state.ownerships[member.id] = Ownership(epoch, epoch, assigned=dict.fromkeys(share, epoch))
        state.targets[member.id] = share
    return state


def downgraded_members(state: State, image: MetadataImage) -> list[Member]:
    """Return the classic members, each with its share of the target assignment."""
    members = [
        Member(
            member_id,
            each.instance_id,
            each.client_id,
            each.client_host,
            each.rebalance_timeout_ms,
            each.classic.session_timeout_ms,
            dict(each.classic.protocols),
        )
        for member_id, each in state.subscriptions.items()
        if each.classic is not None
    ]
    protocol = select_protocol(members)
    for member in members:
        member.assignment = encode_assignment(image, state.targets.get(member.id, ()), member.protocols[protocol])
    return members
