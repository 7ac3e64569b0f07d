"""The faults that a broker's listener can have, and their effect on each request."""

import math
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

import trio

from pykraft.broker.coordinator.records import partition_for
from pykraft.broker.groups.offsets_topic import OFFSETS_TOPIC
from pykraft.broker.state import BrokerState
from pykraft.broker.wakeup import Wakeup
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.frame import decode_request_header
from pykraft.protocol.message import Message
from pykraft.protocol.messages.metadata_response import MetadataResponseData, MetadataResponseTopic

_BROKER_CLIENT_ID: Final = re.compile(r"broker-([0-9]{1,10})-(?:fetcher-[0-9]+|txn-[a-z-]+)")
_WHILE_LOADING: Final = {
    ApiKey.SYNC_GROUP: ErrorCode.REBALANCE_IN_PROGRESS,
    **dict.fromkeys(
        (
            ApiKey.JOIN_GROUP,
            ApiKey.LEAVE_GROUP,
            ApiKey.OFFSET_COMMIT,
            ApiKey.OFFSET_FETCH,
            ApiKey.OFFSET_DELETE,
            ApiKey.DESCRIBE_GROUPS,
            ApiKey.DELETE_GROUPS,
            ApiKey.TXN_OFFSET_COMMIT,
            ApiKey.CONSUMER_GROUP_HEARTBEAT,
            ApiKey.CONSUMER_GROUP_DESCRIBE,
        ),
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ),
}
"""The error for each API while the coordinator loads a group's partition. As in Kafka, Heartbeat succeeds."""


def follower_of(client_id: str | None) -> int | None:
    """Return the broker id in the client id of a replica fetcher or inter-broker transaction client, else None."""
    found = _BROKER_CLIENT_ID.fullmatch(client_id or "")
    return None if found is None else int(found[1])


@dataclass(frozen=True, slots=True)
class Conditions:
    """The faults that are currently injected into a broker's listener.

    `unreachable` has the ids of the brokers whose requests are held back. `loading` has the partitions of
    `__consumer_offsets` that appear to be still loading. `session_s` limits the lifetime of new SASL sessions, as
    connections.max.reauth.ms does.
    """

    is_frozen: bool = False
    delay_s: float = 0.0
    idle_s: float = math.inf
    session_s: float = math.inf
    holds_fetches: bool = False
    has_empty_metadata: bool = False
    unreachable: frozenset[int] = frozenset()
    loading: frozenset[int] = frozenset()

    def __or__(self, other: Conditions) -> Conditions:
        """Combine the conditions of two faults that are active at the same time."""
        return Conditions(
            is_frozen=self.is_frozen or other.is_frozen,
            delay_s=self.delay_s + other.delay_s,
            idle_s=min(self.idle_s, other.idle_s),
            session_s=min(self.session_s, other.session_s),
            holds_fetches=self.holds_fetches or other.holds_fetches,
            has_empty_metadata=self.has_empty_metadata or other.has_empty_metadata,
            unreachable=self.unreachable | other.unreachable,
            loading=self.loading | other.loading,
        )


HEALTHY: Final = Conditions()


class ListenerFaults:
    """Applies the injected faults in `current` to a listener's requests. It is bypassed while there are no faults."""

    def __init__(self, broker: BrokerState, on_change: Callable[[], None]) -> None:
        self.current = HEALTHY
        self.changed = Wakeup()
        self.has_held_fetch = False
        self.has_sent_empty_metadata = False
        """Whether a client has received empty metadata during the current fault.

        Similarly, `has_held_fetch` says whether the fault has held back a Fetch.
        """
        self._broker, self._on_change = broker, on_change

    def set(self, conditions: Conditions) -> None:
        """Replace the listener's active faults. Blocked requests continue if no fault blocks them any more."""
        self.current = HEALTHY if conditions == HEALTHY else conditions
        self.has_held_fetch &= conditions.holds_fetches
        self.has_sent_empty_metadata &= conditions.has_empty_metadata
        self.changed.notify()
        self._on_change()

    async def admit(self, frame: bytes) -> None:
        """Wait for the injected delay, and then until no fault holds the request back."""
        await trio.sleep(self.current.delay_s)
        await self.release(frame)

    async def release(self, frame: bytes) -> None:
        """Wait until no fault holds back the request in `frame` or its response."""
        while self._holds(frame):
            await self.changed.wait()

    def _holds(self, frame: bytes) -> bool:
        current = self.current
        if current.is_frozen or not (current.unreachable or current.holds_fetches):
            return current.is_frozen
        try:
            header = decode_request_header(frame)[0]
        except ProtocolError:
            return False
        if (follower := follower_of(header.client_id)) is not None:
            return follower in current.unreachable
        is_held_fetch = current.holds_fetches and header.request_api_key == ApiKey.FETCH
        self.has_held_fetch |= is_held_fetch
        return is_held_fetch

    def error(self, key: ApiKey, request: Any) -> ErrorCode:
        """Return the error for a group request while a fault keeps the group's coordinator loading, else NONE."""
        if not self.current.loading or key not in _WHILE_LOADING:
            return ErrorCode.NONE
        topic = self._broker.image.topics_by_name.get(OFFSETS_TOPIC)
        named = next(
            filter(None, (getattr(request, each, None) for each in ("groups", "groups_names", "group_ids"))), None
        )
        for group in named or [getattr(request, "group_id", "")]:
            if topic is not None:
                index = partition_for(getattr(group, "group_id", group), len(topic.partitions))
                if index in self.current.loading and topic.partitions[index].leader == self._broker.broker_id:
                    return _WHILE_LOADING[key]
        return ErrorCode.NONE

    def response(self, key: ApiKey, request: Any) -> Message | None:
        """Return an empty response to a Metadata request if the fault `empty_metadata` is active, else None."""
        if key is not ApiKey.METADATA or not self.current.has_empty_metadata:
            return None
        self.has_sent_empty_metadata = True
        topics = [
            MetadataResponseTopic(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, each.name)
            if each.name
            else MetadataResponseTopic(ErrorCode.UNKNOWN_TOPIC_ID, "", each.topic_id)
            for each in request.topics or ()
        ]
        return MetadataResponseData(cluster_id=self._broker.cluster_id, topics=topics)
