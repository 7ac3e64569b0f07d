"""The members of a classic group, and the protocol that they agree on. Source: GroupMetadata.scala."""

import math
from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Final

from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.messages.consumer_protocol_subscription import ConsumerProtocolSubscription
from pykraft.protocol.messages.group_metadata_value import MemberMetadata

CONSUMER_PROTOCOL_TYPE: Final = "consumer"
_VERSION_BYTES: Final = 2


@dataclass(slots=True, eq=False)
class Member:
    """A member of a group; one with an `instance_id` is static.

    `protocols` has its metadata by protocol name, in the order of its preference. `join_waiter` and `sync_waiter` stand
    for its requests that have no response yet. It `is_new` until its first join is complete.
    """

    id: str
    instance_id: str | None
    client_id: str
    client_host: str
    rebalance_timeout_ms: int
    session_timeout_ms: int
    protocols: dict[str, bytes]
    assignment: bytes = b""
    is_new: bool = False
    session_end_s: float = math.inf
    join_waiter: object = None
    sync_waiter: object = None

    @property
    def deadline_s(self) -> float:
        """The time at which the member's session expires.

        It is infinite while an established member waits for a JoinGroup or SyncGroup response, since the member cannot
        send heartbeats then.
        """
        is_waiting = self.join_waiter is not None or self.sync_waiter is not None
        return math.inf if is_waiting and not self.is_new else self.session_end_s

    def renew_session(self, now_s: float) -> None:
        self.session_end_s = now_s + self.session_timeout_ms / 1000

    def to_record(self, protocol: str, assignment: bytes) -> MemberMetadata:
        """Build the member's entry in a `__consumer_offsets` record, with only the metadata for `protocol`."""
        return MemberMetadata(
            self.id,
            self.instance_id,
            self.client_id,
            self.client_host,
            self.rebalance_timeout_ms,
            self.session_timeout_ms,
            self.protocols[protocol],
            assignment,
        )

    @classmethod
    def from_record(cls, record: MemberMetadata, protocol: str) -> Member:
        return cls(
            record.member_id,
            record.group_instance_id,
            record.client_id,
            record.client_host,
            record.rebalance_timeout,
            record.session_timeout,
            {protocol: record.subscription},
            record.assignment,
        )


def common_protocols(members: Iterable[Member], names: Iterable[str]) -> set[str]:
    """Return those of `names` that every member supports."""
    return set(names).intersection(*(member.protocols for member in members))


def select_protocol(members: Collection[Member]) -> str:
    """Return the common protocol that most members prefer. `members` must not be empty."""
    candidates = common_protocols(members, next(iter(members)).protocols)
    votes = Counter(next(name for name in member.protocols if name in candidates) for member in members)
    return votes.most_common(1)[0][0]


def subscribed_topics(members: Iterable[Member], protocol: str | None) -> set[str] | None:
    """Return the topics to which the members subscribe, or None if a member has no decodable subscription."""
    topics: set[str] = set()
    for member in members:
        if protocol is None or protocol not in member.protocols:
            return None
        try:  # Every version begins as version 0 does.
            subscription, _ = ConsumerProtocolSubscription.decode_prefix(member.protocols[protocol], 0, _VERSION_BYTES)
        except ProtocolError:
            return None
        topics.update(subscription.topics)
    return topics
