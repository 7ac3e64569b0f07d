"""The persistent state of a consumer group. Sources: ConsumerGroup.java, ConsumerGroupMember.java."""

from collections.abc import Iterable, Mapping
from enum import IntEnum
from typing import Final, NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from pykraft.core.image.model import TopicPartition

JOIN_EPOCH: Final = 0
LEAVE_EPOCH: Final = -1
STATIC_LEAVE_EPOCH: Final = -2
"""The epoch of a static member that has left, and keeps its partitions until it returns or its session ends."""


class MemberState(IntEnum):
    """A member's progress towards its target assignment. The numeric values are those stored in the records."""

    STABLE = 0
    UNREVOKED = 1
    """The member has to give up partitions before it gets the next epoch."""
    UNRELEASED = 2
    """The member waits for partitions that others have not given up yet."""


class ClassicProtocols(NamedTuple):
    """The session timeout of a member that uses JoinGroup, and its metadata by protocol, the preferred one first."""

    session_timeout_ms: int
    protocols: tuple[tuple[str, bytes], ...]


class Subscription(Struct, frozen=True):
    """A member's subscription and client details. `pattern` is empty if it has no regular expression."""

    instance_id: str | None = None
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    topics: frozenset[str] = frozenset()
    pattern: str = ""
    rebalance_timeout_ms: int = -1
    assignor: str | None = None
    classic: ClassicProtocols | None = None


class Ownership(Struct, frozen=True):
    """A group member's epoch and current partitions. Each partition maps to its assignment epoch (KIP-1251)."""

    epoch: int = JOIN_EPOCH
    previous_epoch: int = -1
    state: MemberState = MemberState.STABLE
    assigned: Mapping[TopicPartition, int] = field(default_factory=dict)
    revoking: Mapping[TopicPartition, int] = field(default_factory=dict)

    def is_reconciled_to(self, epoch: int) -> bool:
        """Return whether the member has exactly its share of the target assignment of an epoch."""
        return self.state is MemberState.STABLE and self.epoch == epoch


class Matches(NamedTuple):
    """The topics that a regular expression matched, with the metadata offset and the time of the match."""

    topics: frozenset[str]
    metadata_offset: int
    timestamp_ms: int


class State(Struct):
    """A consumer group's stored state. `subscriptions` and `ownerships` have every member; entries are immutable.

    `epoch` grows with each change that needs a new target assignment. `targets` is the assignment for
    `assignment_epoch`, computed at `assignment_ms`. `topics_hash` is a hash of the subscribed topics as they were in
    `epoch`.
    """

    epoch: int = 0
    topics_hash: int = 0
    assignment_epoch: int = 0
    assignment_ms: int = 0
    subscriptions: dict[str, Subscription] = field(default_factory=dict)
    ownerships: dict[str, Ownership] = field(default_factory=dict)
    targets: dict[str, frozenset[TopicPartition]] = field(default_factory=dict)
    matches: dict[str, Matches] = field(default_factory=dict)

    def copy(self) -> State:
        """Return a copy with its own dictionaries, which later changes do not affect."""
        return replace(
            self,
            subscriptions=dict(self.subscriptions),
            ownerships=dict(self.ownerships),
            targets=dict(self.targets),
            matches=dict(self.matches),
        )

    @property
    def patterns(self) -> set[str]:
        """The regular expressions of the members."""
        return {each.pattern for each in self.subscriptions.values() if each.pattern}

    @property
    def subscribed(self) -> set[str]:
        """The topics that any member subscribes to by name or pattern, whether they exist or not."""
        named = set[str]().union(*(each.topics for each in self.subscriptions.values()))
        return named.union(*(each.topics for each in self.matches.values()))

    def topics_of(self, member_id: str) -> frozenset[str]:
        """Return the topics that a member subscribes to by name or pattern."""
        subscription = self.subscriptions[member_id]
        matches = self.matches.get(subscription.pattern)
        return subscription.topics if matches is None else subscription.topics | matches.topics

    def static_member(self, instance_id: str | None) -> str | None:
        """Return the id of the member that has an instance id."""
        if instance_id is None:
            return None
        return next((key for key, each in self.subscriptions.items() if each.instance_id == instance_id), None)

    def unowned(self, partitions: Iterable[TopicPartition]) -> set[TopicPartition]:
        """Return the given partitions that no member owns or is still revoking."""
        free = set(partitions)
        if free:
            for each in self.ownerships.values():
                free.difference_update(each.assigned, each.revoking)
        return free

    def remove(self, member_id: str) -> None:
        """Forget a member."""
        del self.subscriptions[member_id], self.ownerships[member_id]
        self.targets.pop(member_id, None)

    def drop_unused_matches(self) -> None:
        """Forget the topics of the regular expressions that no member has any more."""
        if self.matches:
            for pattern in self.matches.keys() - self.patterns:
                del self.matches[pattern]
