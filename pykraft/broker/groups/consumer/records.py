"""The records of consumer groups in `__consumer_offsets`, as Kafka 4.4 writes them.

Source: GroupCoordinatorRecordHelpers.java. A key begins with the record's type, and a value with its version.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from pykraft.broker.coordinator.records import KeyAndValue, decode_versioned, encode_versioned, version_of
from pykraft.broker.groups.consumer.state import ClassicProtocols, Matches, MemberState, Ownership, State, Subscription
from pykraft.common.partitions import by_topic
from pykraft.core.image.model import TopicPartition
from pykraft.protocol.layout import layout
from pykraft.protocol.message import Message
from pykraft.protocol.messages import consumer_group_current_member_assignment_value as current
from pykraft.protocol.messages import consumer_group_member_metadata_value as member
from pykraft.protocol.messages import consumer_group_target_assignment_member_value as target
from pykraft.protocol.messages.consumer_group_current_member_assignment_key import (
    ConsumerGroupCurrentMemberAssignmentKey,
)
from pykraft.protocol.messages.consumer_group_member_metadata_key import ConsumerGroupMemberMetadataKey
from pykraft.protocol.messages.consumer_group_metadata_key import ConsumerGroupMetadataKey
from pykraft.protocol.messages.consumer_group_metadata_value import ConsumerGroupMetadataValue
from pykraft.protocol.messages.consumer_group_regular_expression_key import ConsumerGroupRegularExpressionKey
from pykraft.protocol.messages.consumer_group_regular_expression_value import ConsumerGroupRegularExpressionValue
from pykraft.protocol.messages.consumer_group_target_assignment_member_key import ConsumerGroupTargetAssignmentMemberKey
from pykraft.protocol.messages.consumer_group_target_assignment_metadata_key import (
    ConsumerGroupTargetAssignmentMetadataKey,
)
from pykraft.protocol.messages.consumer_group_target_assignment_metadata_value import (
    ConsumerGroupTargetAssignmentMetadataValue,
)

_TYPE_BYTES: Final = 2


def _subscription_value(each: Subscription) -> Message:
    classic = each.classic and member.ClassicMemberMetadata(
        each.classic.session_timeout_ms, [member.ClassicProtocol(*protocol) for protocol in each.classic.protocols]
    )
    return member.ConsumerGroupMemberMetadataValue(
        each.instance_id,
        each.rack_id,
        each.client_id,
        each.client_host,
        sorted(each.topics),
        each.pattern,
        each.rebalance_timeout_ms,
        each.assignor,
        classic,
    )


def _subscription(value: member.ConsumerGroupMemberMetadataValue) -> Subscription:
    classic = None
    if (stored := value.classic_member_metadata) is not None:
        protocols = tuple((each.name, bytes(each.metadata)) for each in stored.supported_protocols)
        classic = ClassicProtocols(stored.session_timeout_ms, protocols)
    return Subscription(
        value.instance_id,
        value.rack_id,
        value.client_id,
        value.client_host,
        frozenset(value.subscribed_topic_names),
        value.subscribed_topic_regex or "",
        value.rebalance_timeout_ms,
        value.server_assignor,
        classic,
    )


def _ownership_value(each: Ownership) -> Message:
    assigned, revoking = (
        [
            current.TopicPartitions(topic, indexes, [epochs[TopicPartition(topic, index)] for index in indexes])
            for topic, indexes in by_topic(epochs).items()
        ]
        for epochs in (each.assigned, each.revoking)
    )
    return current.ConsumerGroupCurrentMemberAssignmentValue(
        each.epoch, each.previous_epoch, each.state, assigned, revoking
    )


def _ownership(value: current.ConsumerGroupCurrentMemberAssignmentValue) -> Ownership:
    assigned, revoking = (
        {
            TopicPartition(topic.topic_id, index): epoch
            for topic in topics
            for index, epoch in zip(topic.partitions, topic.assignment_epochs or (), strict=True)
        }
        for topics in (value.assigned_partitions, value.partitions_pending_revocation)
    )
    return Ownership(value.member_epoch, value.previous_member_epoch, MemberState(value.state), assigned, revoking)


def _target_value(share: frozenset[TopicPartition]) -> Message:
    topics = [target.TopicPartition(*each) for each in by_topic(share).items()]
    return target.ConsumerGroupTargetAssignmentMemberValue(topics)


def _target(value: target.ConsumerGroupTargetAssignmentMemberValue) -> frozenset[TopicPartition]:
    return frozenset(
        TopicPartition(each.topic_id, index) for each in value.topic_partitions for index in each.partitions
    )


def _matches_value(each: Matches) -> Message:
    return ConsumerGroupRegularExpressionValue(sorted(each.topics), each.metadata_offset, each.timestamp_ms)


def _matches(value: ConsumerGroupRegularExpressionValue) -> Matches:
    return Matches(frozenset(value.topics), value.version, value.timestamp)


class _Entries(NamedTuple):
    """Describes a record type that stores a dictionary attribute of `State`, one record per entry."""

    attribute: str
    key: type[Message]
    value: type[Message]
    to_value: Callable[[Any], Message]
    from_value: Callable[[Any], object]

    def of(self, state: State | None) -> Mapping[str, object]:
        return {} if state is None else getattr(state, self.attribute)

    def record(self, record_type: int, group_id: str, name: str, entry: object) -> KeyAndValue:
        return _record(record_type, self.key(group_id, name), None if entry is None else self.to_value(entry))


class _Numbers(NamedTuple):
    """Describes a record type that stores two numeric attributes of `State` in one record."""

    attributes: tuple[str, str]
    key: type[Message]
    value: type[Message]

    def of(self, state: State | None) -> Mapping[str, object]:
        return {} if state is None else {"": [getattr(state, each) for each in self.attributes]}

    def record(self, record_type: int, group_id: str, name: str, entry: Any) -> KeyAndValue:
        return _record(record_type, self.key(group_id), entry and self.value(*entry))


_TYPES: Final[Mapping[int, _Entries | _Numbers]] = {
    3: _Numbers(("epoch", "topics_hash"), ConsumerGroupMetadataKey, ConsumerGroupMetadataValue),
    16: _Entries(
        "matches", ConsumerGroupRegularExpressionKey, ConsumerGroupRegularExpressionValue, _matches_value, _matches
    ),
    5: _Entries(
        "subscriptions",
        ConsumerGroupMemberMetadataKey,
        member.ConsumerGroupMemberMetadataValue,
        _subscription_value,
        _subscription,
    ),
    6: _Numbers(
        ("assignment_epoch", "assignment_ms"),
        ConsumerGroupTargetAssignmentMetadataKey,
        ConsumerGroupTargetAssignmentMetadataValue,
    ),
    7: _Entries(
        "targets",
        ConsumerGroupTargetAssignmentMemberKey,
        target.ConsumerGroupTargetAssignmentMemberValue,
        _target_value,
        _target,
    ),
    8: _Entries(
        "ownerships",
        ConsumerGroupCurrentMemberAssignmentKey,
        current.ConsumerGroupCurrentMemberAssignmentValue,
        _ownership_value,
        _ownership,
    ),
}
"""The record types, by the number that begins their keys. Kafka needs tombstones in the reverse of this order."""


def _record(record_type: int, key: Message, value: Message | None) -> KeyAndValue:
    return record_type.to_bytes(_TYPE_BYTES) + key.encode(0), None if value is None else encode_versioned(value, 0)


def changes(group_id: str, old: State | None, new: State | None) -> Iterator[KeyAndValue]:
    """Yield the records that change a group's stored state from `old` to `new`.

    A state of None means that the group does not exist. Raises EncodeError.
    """
    for record_type, kind in reversed(list(_TYPES.items())):
        for name in sorted(kind.of(old).keys() - kind.of(new).keys()):
            yield kind.record(record_type, group_id, name, None)
    for record_type, kind in _TYPES.items():
        before = kind.of(old)
        for name, entry in kind.of(new).items():
            if (former := before.get(name)) is not entry and former != entry:
                yield kind.record(record_type, group_id, name, entry)


def load(records: Iterable[tuple[bytes, bytes]]) -> dict[str, State]:
    """Rebuild each group's state from `records`, which has the latest value of each key and no tombstones."""
    states: defaultdict[str, State] = defaultdict(State)
    for key, data in records:
        kind = _TYPES[version_of(key)]
        group_id, *names = _fields(kind.key.decode(key[_TYPE_BYTES:], 0))
        value = decode_versioned(kind.value, data)
        if isinstance(kind, _Entries):
            getattr(states[group_id], kind.attribute)[names[0]] = kind.from_value(value)
        else:
            for attribute, number in zip(kind.attributes, _fields(value), strict=True):
                setattr(states[group_id], attribute, number)
    return states


def _fields(message: Message) -> list[Any]:
    return [getattr(message, each.attr) for each in layout(type(message))]
