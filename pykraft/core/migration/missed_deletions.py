"""Tracks the replica and topic deletions that each ZooKeeper-mode broker has not confirmed. Pure.

These must be resent, because FULL requests are not enough. Brokers before 3.6.1 infer no deletions from them, and later
brokers reject a FULL LeaderAndIsr while one of their logs has no topic id. A leftover log would then keep a new topic
from using its name.

A `position` is the sequence number of a change in the order in which brokers get the changes. StopReplica has no topic
id, so only positions show whether a request covers a pending deletion or an earlier topic of the same name.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from pykraft.core.image.delta import MetadataDelta, TopicDelta
from pykraft.core.image.model import BrokerRegistration
from pykraft.core.migration.propagator import (
    EPOCH_DURING_DELETE,
    ControlRequest,
    Image,
    LostReplica,
    Missed,
    RequestType,
    is_deletion,
    lost_replicas,
)
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrRequestData
from pykraft.protocol.messages.stop_replica_response import StopReplicaResponseData
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataRequestData
from pykraft.protocol.messages.update_metadata_response import UpdateMetadataResponseData
from pykraft.protocol.uuids import Uuid


class _LostTopic(NamedTuple):
    """One topic's replicas that a broker must delete.

    Each partition maps to (sequence number of the change, replica).
    """

    name: str
    partitions: dict[int, tuple[int, LostReplica]]


@dataclass(slots=True)
class _Broker:
    incarnation_id: Uuid
    informed_position: int
    """The sequence number of the change up to which the broker has acknowledged topic deletions in UpdateMetadata."""
    has_metadata: bool = False
    """Whether the broker has accepted a FULL UpdateMetadata from this controller since the broker started."""
    lost: dict[Uuid, _LostTopic] = field(default_factory=dict)
    """The replicas whose deletion the broker has not confirmed, by topic id, oldest first."""


class MissedDeletions:
    """Tracks the deletions that each ZooKeeper-mode broker has not confirmed, for its latest `topics_max` topics."""

    def __init__(self, topics_max: int) -> None:
        self._topics_max = topics_max
        self._brokers: dict[int, _Broker] = {}
        self._deleted: deque[tuple[int, TopicDelta]] = deque(maxlen=topics_max)

    def set_brokers(self, registrations: Iterable[BrokerRegistration], position: int) -> None:
        """Set the ZooKeeper-mode brokers to track. KRaft brokers need no tracking: they read deletions from the log."""
        known, self._brokers = self._brokers, {}
        for registration in registrations:
            broker = known.get(registration.id) or _Broker(registration.incarnation_id, position)
            if broker.incarnation_id != registration.incarnation_id:  # A restart keeps the logs, but no metadata.
                broker = _Broker(registration.incarnation_id, position, lost=broker.lost)
            self._brokers[registration.id] = broker

    def on_change(self, image: Image, delta: MetadataDelta, position: int) -> None:
        """Record the topics and replicas that `delta` deleted as pending deletions.

        `image` is the state after `delta`.
        """
        informed_position = min((each.informed_position for each in self._brokers.values()), default=position)
        while self._deleted and self._deleted[0][0] <= informed_position:
            self._deleted.popleft()
        for topic_id, change in delta.topics.items():
            if change.removed is not None:
                self._deleted.append((position, change))
            for replica in lost_replicas(image, topic_id, change):
                if (broker := self._brokers.get(replica.broker_id)) is None:
                    continue
                if topic_id not in broker.lost:
                    broker.lost[topic_id] = _LostTopic(change.name, {})
                    if len(broker.lost) > self._topics_max:
                        del broker.lost[next(iter(broker.lost))]
                broker.lost[topic_id].partitions[replica.partition] = position, replica

    def on_sent(self, broker_id: int, request: ControlRequest, position: int) -> None:
        """Cancel earlier pending deletions of the partitions in a LeaderAndIsr as soon as it is sent.

        The broker may create their logs even if no response arrives, and a later StopReplica would delete them.
        """
        if isinstance(request, LeaderAndIsrRequestData) and self._brokers[broker_id].lost:
            started = {
                (topic.topic_name, state.partition_index)
                for topic in request.topic_states
                for state in topic.partition_states
            }
            self._forget(broker_id, started, position)

    def on_response(self, broker_id: int, request: ControlRequest, response: Message, position: int) -> None:
        """Drop the pending deletions that a broker's response confirms.

        A replica whose StopReplica failed stays pending, unless the error is FENCED_LEADER_EPOCH.
        """
        if isinstance(request, UpdateMetadataRequestData) and isinstance(response, UpdateMetadataResponseData):
            broker, is_full = self._brokers[broker_id], request.type == RequestType.FULL
            broker.has_metadata |= is_full and not response.error_code
            # Also after a rejection: later requests follow, and a deletion would then remove a newer topic's offsets.
            if is_full or (request.topic_states and is_deletion(request.topic_states[0])):
                broker.informed_position = position
        elif isinstance(response, StopReplicaResponseData) and not response.error_code:
            stopped = {
                (topic.topic_name, state.partition_index)
                for topic in request.topic_states
                for state in topic.partition_states
            }
            failed = {
                (each.topic_name, each.partition_index)
                for each in response.partition_errors
                if each.error_code not in (ErrorCode.NONE, ErrorCode.FENCED_LEADER_EPOCH)  # The log is a newer one.
            }
            self._forget(broker_id, stopped - failed, position)

    def _forget(self, broker_id: int, partitions: set[tuple[str, int]], position: int) -> None:
        lost, names = self._brokers[broker_id].lost, {name for name, _ in partitions}
        for topic_id in [topic_id for topic_id, topic in lost.items() if topic.name in names]:
            name, kept = lost[topic_id]
            for number, (lost_at, _) in list(kept.items()):
                if lost_at <= position and (name, number) in partitions:
                    del kept[number]
            if not kept:
                del lost[topic_id]

    def replicas_to_stop(self, image: Image, broker_id: int) -> list[LostReplica]:
        """Return the replicas that a broker has to delete before it gets the full metadata of `image`.

        Replicas that have been assigned back to the broker are skipped. If several deleted topics had the same name and
        partition, the oldest is returned, because the broker can have only that topic's log.
        """
        found: dict[tuple[str, int], LostReplica] = {}
        for topic_id, (name, partitions) in self._brokers[broker_id].lost.items():
            topic = image.topics_by_id.get(topic_id)
            for number, (_, replica) in partitions.items():
                state = None if topic is None else topic.partitions.get(number)
                if replica.leader_epoch == EPOCH_DURING_DELETE or state is None or broker_id not in state.replicas:
                    found.setdefault((name, number), replica)
        return list(found.values())

    def of_broker(self, image: Image, broker_id: int) -> Missed:
        """Return the unconfirmed replica and topic deletions to send to a broker along with a full metadata update."""
        broker = self._brokers[broker_id]
        topics = [change for position, change in self._deleted if position > broker.informed_position]
        return Missed(self.replicas_to_stop(image, broker_id), topics, may_lack_metadata=not broker.has_metadata)

    def unconfirmed(self, broker_id: int) -> Iterator[tuple[str, int, Uuid]]:
        """Yield (topic, partition, topic id) for each replica deletion that a broker has not confirmed.

        Replicas of deleted topics come before reassigned ones.
        """
        lost = self._brokers[broker_id].lost if broker_id in self._brokers else {}
        replicas = [(topic_id, each) for topic_id, topic in lost.items() for _, each in topic.partitions.values()]
        for topic_id, replica in sorted(replicas, key=lambda pair: pair[1].leader_epoch != EPOCH_DURING_DELETE):
            yield replica.topic_name, replica.partition, topic_id
