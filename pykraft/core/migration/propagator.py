"""The requests to ZooKeeper-mode brokers: LeaderAndIsr, UpdateMetadata and StopReplica, from an image and its change.

Source: core/src/main/scala/kafka/migration/MigrationPropagator.scala, .../controller/ControllerChannelManager.scala
(Kafka 3.9). `pykraft.core.controller.migration_differences` lists where this differs from Kafka.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from functools import cache
from typing import NamedTuple

from msgspec.structs import replace

from pykraft.core.controller.migration_differences import OWN_WAY, Difference, DifferencePolicy
from pykraft.core.image.delta import MetadataDelta, TopicDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, BrokerRegistration, PartitionRegistration, TopicImage
from pykraft.core.migration.image_excerpt import ImageExcerpt
from pykraft.protocol.messages.leader_and_isr_request import (
    LeaderAndIsrLiveLeader,
    LeaderAndIsrPartitionState,
    LeaderAndIsrRequestData,
    LeaderAndIsrTopicState,
)
from pykraft.protocol.messages.stop_replica_request import (
    StopReplicaPartitionState,
    StopReplicaRequestData,
    StopReplicaTopicState,
)
from pykraft.protocol.messages.update_metadata_request import (
    UpdateMetadataBroker,
    UpdateMetadataEndpoint,
    UpdateMetadataPartitionState,
    UpdateMetadataRequestData,
    UpdateMetadataTopicState,
)
from pykraft.protocol.uuids import ZERO_UUID, Uuid

LEADER_AND_ISR_VERSION = 7
UPDATE_METADATA_VERSION = 8
STOP_REPLICA_VERSION = 4
"""The StopReplica version sent to brokers, which has the isKRaftController field.

As for LeaderAndIsr and UpdateMetadata, it is the newest version at 3.4-IV0, the minimum metadata.version for a
migration.
"""

LEADER_DURING_DELETE = -2
EPOCH_DURING_DELETE = -2

ControlRequest = LeaderAndIsrRequestData | UpdateMetadataRequestData | StopReplicaRequestData
type ControlRequests = dict[int, list[ControlRequest]]
"""Broker id → requests for it, in the order in which they are to be sent."""
type Image = MetadataImage | ImageExcerpt
type _Hosted = dict[int, dict[bytes, LeaderAndIsrTopicState]]
"""The topic entries of each broker's LeaderAndIsr request, by broker id and topic id."""
type _Stops = defaultdict[int, dict[str, StopReplicaTopicState]]
"""The topic entries of each broker's StopReplica request, by broker id and topic name."""
type _Lists = Callable[[tuple[int, ...]], list[int]]


class RequestType(IntEnum):
    """AbstractControlRequest.Type: whether a request has all partitions or only changed ones."""

    UNKNOWN = 0
    INCREMENTAL = 1
    FULL = 2


class LostReplica(NamedTuple):
    """A replica that a broker has to delete, and the leader epoch for its StopReplica."""

    broker_id: int
    topic_name: str
    partition: int
    leader_epoch: int


class Missed(NamedTuple):
    """The replica and topic deletions that one broker has missed.

    `topics` is a suffix of the cluster's list of deleted topics, oldest first.
    """

    replicas: Sequence[LostReplica]
    topics: Sequence[TopicDelta]
    may_lack_metadata: bool = False
    """Whether the broker may not have received any UpdateMetadata since it started.

    If its first one had only deletions, it would tell clients that no topic exists.
    """


@dataclass(frozen=True, slots=True)
class Propagator:
    """Builds control requests. `controller_id` is this node; `listener` the brokers' inter-broker listener."""

    controller_id: int
    listener: str
    differences: DifferencePolicy = OWN_WAY

    def full(self, image: Image, broker_ids: Iterable[int], zk_controller_epoch: int) -> ControlRequests:
        """Build a full update for each broker: UpdateMetadata of all partitions, then LeaderAndIsr
        of those it hosts.
        """
        batch = _Batch(self, image, zk_controller_epoch)
        hosted: _Hosted = {broker_id: {} for broker_id in broker_ids}
        states = batch.all_metadata()
        for topic in image.topics_by_id.values():
            for number, state in topic.partitions.items():
                batch.add_hosted(hosted, topic, number, state)
        for broker_id, topics in hosted.items():
            if self.differences.as_kafka(Difference.FULL_REQUESTS):
                batch.add(broker_id, batch.update_metadata(broker_id, states, RequestType.UNKNOWN))
                batch.add_partitions(broker_id, topics, states, RequestType.FULL)
            else:
                batch.add(broker_id, batch.update_metadata(broker_id, states, RequestType.FULL))
                batch.add(broker_id, batch.leader_and_isr(broker_id, topics, RequestType.FULL))
        return batch.requests

    def delta(
        self, image: Image, delta: MetadataDelta, broker_ids: Iterable[int], zk_controller_epoch: int
    ) -> ControlRequests:
        """Build the requests that send a delta to the given brokers. There are none unless topics or brokers changed.

        `image` must be the result of this very change. A later one can lack a topic whose replica the change has moved.
        """
        batch = _Batch(self, image, zk_controller_epoch)
        if not delta.topics and not delta.brokers:
            return batch.requests
        hosted: _Hosted = {broker_id: {} for broker_id in broker_ids}
        deleted = [change for change in delta.topics.values() if change.removed is not None]
        created = {change.name for change in delta.topics.values() if not change.existed}
        is_recreated = any(change.name in created for change in deleted)
        stops = _stops(replica for change in deleted for replica in _deleted_replicas(change))
        if not self.differences.as_kafka(Difference.MERGED_CHANGES if is_recreated else Difference.DELETION_REQUESTS):
            batch.add_stops(hosted, stops)
            stops.clear()
        states = [batch.deleted_metadata(change) for change in deleted]
        if is_recreated and not self.differences.as_kafka(Difference.DELETION_REQUESTS):
            # In one request with the deletion, the new topic would lose its id in ZkMetadataCache.
            for broker_id in hosted:
                batch.add_partitions(broker_id, {}, states, RequestType.INCREMENTAL)
            states = []
        changed = batch.add_changed(hosted, stops, delta)
        if delta.brokers:
            resent = hosted.keys() & delta.brokers if self.differences.as_kafka(Difference.STRAY_REPLICA) else set()
            known = batch.all_metadata() if resent else []
            for broker_id in hosted:
                batch.add(broker_id, batch.update_metadata(broker_id, known, RequestType.UNKNOWN))
            if resent:
                batch.add_unchanged({broker_id: hosted[broker_id] for broker_id in resent}, changed)
        states += [batch.metadata_of(image.topics_by_id[topic_id], numbers) for topic_id, numbers in changed.items()]
        for broker_id, topics in hosted.items():
            batch.add_partitions(broker_id, topics, states, RequestType.INCREMENTAL)
        batch.add_stops(hosted, stops)
        return batch.requests

    def missed(
        self, image: Image, missed: Mapping[int, Missed], zk_controller_epoch: int
    ) -> tuple[ControlRequests, ControlRequests]:
        """Build the requests that resend missed deletions: those to send before a full update, and those after it.

        StopReplica goes before. Topic deletions in UpdateMetadata go before too, unless the broker may have no metadata
        yet. In that case they go after, and skip names that are in use again. Without them, brokers before 3.6.1 would
        keep listing the deleted topics.
        """
        before, after = _Batch(self, image, zk_controller_epoch), _Batch(self, image, zk_controller_epoch)
        shared_states: dict[tuple[int, bool], list[UpdateMetadataTopicState]] = {}
        for broker_id, (replicas, topics, comes_after) in missed.items():
            key = len(topics), comes_after
            if key not in shared_states:
                names_in_use = {topic.name for topic in image.topics_by_id.values()} if comes_after else set()
                deletions = (before.deleted_metadata(topic) for topic in topics if topic.name not in names_in_use)
                shared_states[key] = [_for_any_cache(deletion) for deletion in deletions if is_deletion(deletion)]
            before.add_stops([broker_id], _stops(replicas))
            batch = after if comes_after else before
            batch.add_partitions(broker_id, {}, shared_states[key], RequestType.INCREMENTAL)
        return before.requests, after.requests

    def refresh(self, image: ImageExcerpt, broker_ids: Iterable[int], zk_controller_epoch: int) -> ControlRequests:
        """Build an UpdateMetadata for each broker with the partitions in `image`, whose offline
        replicas have changed.
        """
        batch = _Batch(self, image, zk_controller_epoch)
        states = batch.all_metadata()
        for broker_id in broker_ids:
            batch.add_partitions(broker_id, {}, states, RequestType.INCREMENTAL)
        return batch.requests

    def no_longer_offline(self, image: Image, delta: MetadataDelta) -> set[int]:
        """Return the brokers that a change has unfenced, and whose replicas were reported as offline until then."""
        if self.differences.as_kafka(Difference.FENCED_BROKER_LISTED):
            return set()
        were_offline = (broker_id for broker_id, before in delta.brokers.items() if before is None or before.fenced)
        return {each for each in were_offline if each in image.brokers and not image.brokers[each].fenced}

    def needs_all_topics(self, image: Image, delta: MetadataDelta) -> bool:
        """Return whether the broker requests for a delta must also include unchanged partitions."""
        changes_a_target = any(gets_requests(image.brokers.get(broker_id)) for broker_id in delta.brokers)
        return changes_a_target and self.differences.as_kafka(Difference.STRAY_REPLICA)


def incremental(full: ControlRequest) -> ControlRequest:
    """Return a copy of a FULL request with type INCREMENTAL, from which a broker infers no deletions.

    The copy is sent after each FULL UpdateMetadata to repair the broker's ZkMetadataCache. When a FULL request replaces
    a topic with a newer one of the same name, the cache loses the topic's id, and in Kafka 3.6.1 also its partitions.
    """
    return replace(full, type=RequestType.INCREMENTAL)


def is_deletion(topic: UpdateMetadataTopicState) -> bool:
    """Whether an entry of UpdateMetadata removes its topic."""
    return bool(topic.partition_states) and topic.partition_states[0].leader == LEADER_DURING_DELETE


def repeatable(request: ControlRequest) -> ControlRequest:
    """Return a variant of the request that is safe to resend to a broker that may have applied it already."""
    if not isinstance(request, UpdateMetadataRequestData) or not any(map(is_deletion, request.topic_states)):
        return request
    states = [_for_any_cache(topic) if is_deletion(topic) else topic for topic in request.topic_states]
    return replace(request, topic_states=states)


def _for_any_cache(deleted: UpdateMetadataTopicState) -> UpdateMetadataTopicState:
    """Make an UpdateMetadata topic deletion safe for a broker that may not know the topic.

    The broker's ZkMetadataCache stores even a deleted topic's id, and drops it only when it removes the topic's last
    partition. So the result adds one partition and deletes it again. Omitting the id instead would hide the partitions
    of an older topic of that name from the next FULL request.
    """
    first = deleted.partition_states[0]
    return replace(deleted, partition_states=[*deleted.partition_states, replace(first, leader=NO_LEADER), first])


def lost_replicas(image: Image, topic_id: Uuid, change: TopicDelta) -> Iterator[LostReplica]:
    """Yield the replicas that a topic's change has deleted or moved away. `image` is the result of that change."""
    if change.removed is not None:
        yield from _deleted_replicas(change)
        return
    partitions = image.topics_by_id[topic_id].partitions
    for number, before in change.partitions.items():
        if before is not None and before.replicas != (state := partitions[number]).replicas:
            for replica in set(before.replicas) - set(state.replicas):
                yield LostReplica(replica, change.name, number, state.leader_epoch)


def gets_requests(broker: BrokerRegistration | None) -> bool:
    """Whether a broker is unfenced and in ZooKeeper mode, so that the controller sends it control requests."""
    return broker is not None and broker.is_migrating_zk_broker and not broker.fenced


def is_live(image: Image, broker: BrokerRegistration) -> bool:
    """Whether clients should see a broker: it is unfenced, or still leads partitions copied from ZooKeeper."""
    return not broker.fenced or image.leader_counts.get(broker.id, 0) > 0


class _Batch:
    """Collects the control requests to all brokers for one metadata change, and the data that they share."""

    def __init__(self, propagator: Propagator, image: Image, zk_controller_epoch: int) -> None:
        self.requests: ControlRequests = defaultdict(list)
        self._propagator = propagator
        self._image = image
        self._epoch = zk_controller_epoch
        lists_fenced = propagator.differences.as_kafka(Difference.FENCED_BROKER_LISTED)
        live = {broker.id: broker for broker in image.brokers.values() if lists_fenced or is_live(image, broker)}
        self._live_brokers = [_update_metadata_broker(broker) for broker in live.values()]
        # Partitions share equal lists: else there are seven new ones for each, which the garbage collector scans.
        self._listed: _Lists = cache(list)
        self._offline: _Lists = cache(lambda replicas: [replica for replica in replicas if replica not in live])

    def add(self, broker_id: int, request: ControlRequest) -> None:
        self.requests[broker_id].append(request)

    def add_partitions(
        self,
        broker_id: int,
        topics: dict[bytes, LeaderAndIsrTopicState],
        states: list[UpdateMetadataTopicState],
        request_type: RequestType,
    ) -> None:
        """Add a LeaderAndIsr and then an UpdateMetadata, each unless it would be empty."""
        if topics:
            self.add(broker_id, self.leader_and_isr(broker_id, topics, request_type))
        if states:
            self.add(broker_id, self.update_metadata(broker_id, states, request_type))

    def add_stops(self, targets: Iterable[int], stops: _Stops) -> None:
        for broker_id in targets:
            if broker_id in stops:
                self.add(broker_id, self.stop_replica(broker_id, stops[broker_id]))

    def add_changed(self, hosted: _Hosted, stops: _Stops, delta: MetadataDelta) -> dict[bytes, list[int]]:
        """Add a delta's partitions to the LeaderAndIsr entries `hosted` and the StopReplica entries `stops`.

        Returns the changed partition numbers by topic id.
        """
        changed = {}
        for topic_id, change in delta.topics.items():
            if change.removed is not None:
                continue
            topic = self._image.topics_by_id[topic_id]
            changed[topic_id] = list(change.partitions)
            for number in change.partitions:
                self.add_hosted(hosted, topic, number, topic.partitions[number])
            for replica in lost_replicas(self._image, topic_id, change):
                _stop(stops, replica)
        return changed

    def add_unchanged(self, hosted: _Hosted, changed: dict[bytes, list[int]]) -> None:
        """Add the unchanged partitions of each broker in `hosted` to that broker's LeaderAndIsr entries.

        The added partitions are also recorded in `changed`, which has partition numbers by topic id.
        """
        for topic in self._image.topics_by_id.values():
            for number in sorted(topic.partitions.keys() - changed.get(topic.id, ())):
                if not hosted.keys().isdisjoint((state := topic.partitions[number]).replicas):
                    self.add_hosted(hosted, topic, number, state)
                    changed.setdefault(topic.id, []).append(number)

    def add_hosted(self, hosted: _Hosted, topic: TopicImage, number: int, state: PartitionRegistration) -> None:
        """Add a partition's state to the LeaderAndIsr request of each broker in `hosted` that has a replica."""
        leader_and_isr: LeaderAndIsrPartitionState | None = None
        for replica in state.replicas:
            topics = hosted.get(replica)
            if topics is None:
                continue
            if leader_and_isr is None:
                leader_and_isr = self._partition_state(number, state)
            topic_state = topics.get(topic.id)
            if topic_state is None:
                topic_state = topics[topic.id] = LeaderAndIsrTopicState(
                    topic_name=topic.name, topic_id=topic.id, partition_states=[]
                )
            topic_state.partition_states.append(leader_and_isr)

    def _partition_state(self, number: int, state: PartitionRegistration) -> LeaderAndIsrPartitionState:
        return LeaderAndIsrPartitionState(
            partition_index=number,
            controller_epoch=self._image.epoch,
            leader=state.leader,
            leader_epoch=state.leader_epoch,
            isr=self._listed(state.isr),
            partition_epoch=state.partition_epoch,
            replicas=self._listed(state.replicas),
            adding_replicas=self._listed(state.adding_replicas),
            removing_replicas=self._listed(state.removing_replicas),
            is_new=True,
            leader_recovery_state=state.leader_recovery_state,
        )

    def all_metadata(self) -> list[UpdateMetadataTopicState]:
        return [self.metadata_of(topic, topic.partitions) for topic in self._image.topics_by_id.values()]

    def metadata_of(self, topic: TopicImage, partitions: Iterable[int]) -> UpdateMetadataTopicState:
        epoch = self._image.epoch
        states = []
        for number in partitions:
            state = topic.partitions[number]
            states.append(
                UpdateMetadataPartitionState(
                    partition_index=number,
                    controller_epoch=epoch,
                    leader=state.leader,
                    leader_epoch=state.leader_epoch,
                    isr=self._listed(state.isr),
                    zk_version=state.partition_epoch,
                    replicas=self._listed(state.replicas),
                    offline_replicas=self._offline(state.replicas),
                )
            )
        return UpdateMetadataTopicState(topic_name=topic.name, topic_id=topic.id, partition_states=states)

    def deleted_metadata(self, change: TopicDelta) -> UpdateMetadataTopicState:
        states = [
            UpdateMetadataPartitionState(
                partition_index=number,
                controller_epoch=self._epoch,
                leader=LEADER_DURING_DELETE,
                leader_epoch=0,
                isr=self._listed(state.isr),
                zk_version=0,
                replicas=self._listed(state.replicas),
                offline_replicas=self._offline(state.replicas),
            )
            for number, state in change.partitions_before().items()
        ]
        assert change.removed is not None
        topic = UpdateMetadataTopicState(topic_name=change.name, topic_id=change.removed.id, partition_states=states)
        if self._propagator.differences.as_kafka(Difference.DELETION_REQUESTS):
            topic.topic_id = ZERO_UUID
            for each in states:
                each.offline_replicas = [replica for replica in each.replicas if replica in self._image.brokers]
        return topic

    def update_metadata(
        self, broker_id: int, states: list[UpdateMetadataTopicState], request_type: RequestType
    ) -> UpdateMetadataRequestData:
        return UpdateMetadataRequestData(
            controller_id=self._propagator.controller_id,
            is_kraft_controller=True,
            type=request_type,
            controller_epoch=self._epoch,
            broker_epoch=self._image.brokers[broker_id].epoch,
            topic_states=states,
            live_brokers=self._live_brokers,
        )

    def leader_and_isr(
        self, broker_id: int, topics: dict[bytes, LeaderAndIsrTopicState], request_type: RequestType
    ) -> LeaderAndIsrRequestData:
        leaders = {state.leader for topic in topics.values() for state in topic.partition_states}
        return LeaderAndIsrRequestData(
            controller_id=self._propagator.controller_id,
            is_kraft_controller=True,
            controller_epoch=self._epoch,
            broker_epoch=self._image.brokers[broker_id].epoch,
            type=request_type,
            topic_states=list(topics.values()),
            live_leaders=list(self._live_leaders(leaders)),
        )

    def _live_leaders(self, leaders: set[int]) -> Iterator[LeaderAndIsrLiveLeader]:
        for leader in sorted(leaders):
            broker = self._image.brokers.get(leader)
            endpoint = broker.listener(self._propagator.listener) if broker else None
            if endpoint is not None:
                yield LeaderAndIsrLiveLeader(broker_id=leader, host_name=endpoint.host, port=endpoint.port)

    def stop_replica(self, broker_id: int, topics: dict[str, StopReplicaTopicState]) -> StopReplicaRequestData:
        return StopReplicaRequestData(
            controller_id=self._propagator.controller_id,
            is_kraft_controller=True,
            controller_epoch=self._epoch,
            broker_epoch=self._image.brokers[broker_id].epoch,
            topic_states=list(topics.values()),
        )


def _deleted_replicas(change: TopicDelta) -> Iterator[LostReplica]:
    for number, state in change.partitions_before().items():
        for replica in state.replicas:
            yield LostReplica(replica, change.name, number, EPOCH_DURING_DELETE)


def _stops(replicas: Iterable[LostReplica]) -> _Stops:
    stops: _Stops = defaultdict(dict)
    for replica in replicas:
        _stop(stops, replica)
    return stops


def _stop(stops: _Stops, replica: LostReplica) -> None:
    broker_id, name, number, leader_epoch = replica
    topic = stops[broker_id].get(name)
    if topic is None:
        topic = stops[broker_id][name] = StopReplicaTopicState(topic_name=name, partition_states=[])
    topic.partition_states.append(
        StopReplicaPartitionState(partition_index=number, leader_epoch=leader_epoch, delete_partition=True)
    )


def _update_metadata_broker(broker: BrokerRegistration) -> UpdateMetadataBroker:
    return UpdateMetadataBroker(
        id=broker.id,
        endpoints=[
            UpdateMetadataEndpoint(
                port=endpoint.port,
                host=endpoint.host,
                listener=endpoint.name,
                security_protocol=endpoint.security_protocol,
            )
            for endpoint in broker.listeners
        ],
        rack=broker.rack,
    )
