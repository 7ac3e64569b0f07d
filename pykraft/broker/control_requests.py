"""Applies the controller's requests to a broker that serves clients outside KRaft mode.

LeaderAndIsr and StopReplica change the replicas, and UpdateMetadata changes the brokers and topics of the image. So the
two can disagree, as they can in Kafka. Sources: KafkaApis.scala, ReplicaManager.scala (Kafka 3.9).
"""

from collections.abc import Iterable

from pykraft.broker.context import BrokerServices
from pykraft.broker.metadata.zk_metadata import ZkMetadata
from pykraft.broker.metadata.zk_replica_rules import PartitionName, ReplicaRules
from pykraft.broker.metadata.zk_replicas import SimulatedReplicas
from pykraft.core.image.delta import MetadataDelta, TopicDelta
from pykraft.core.image.model import PartitionRegistration, TopicPartition
from pykraft.core.migration.propagator import ControlRequest, RequestType
from pykraft.protocol.message import Message
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrPartitionState
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataRequestData
from pykraft.protocol.uuids import Uuid


class ControlRequests:
    """Handles LeaderAndIsr, StopReplica and UpdateMetadata for one incarnation of a broker that has a `zk_image`."""

    def __init__(self, services: BrokerServices, rules: ReplicaRules) -> None:
        self._services, self._replicas = services, services.replicas
        logs = {(each.topic, each.index): key.topic_id for key, each in self._replicas.partitions.items()}
        self._known = services.broker.zk_replicas = SimulatedReplicas(rules, logs)
        self._known.on_change, self._known.on_stop = self._on_change, self._on_stop
        self._states: dict[tuple[str, Uuid], dict[int, PartitionRegistration]] = {}
        """The new states of the present request, by topic."""
        self._replicas.topic_ids.clear()

    def apply(self, request: ControlRequest, version: int) -> Message:
        """Apply a request, and return its response."""
        before = self._known.metadata
        response = self._known.apply(request, version)
        states, self._states, delta = self._states, {}, MetadataDelta()
        for (name, topic_id), partitions in states.items():
            self._replicas.lead_or_follow(name, topic_id, partitions)
            delta.topics[topic_id] = TopicDelta(name, existed=True)
        if isinstance(request, UpdateMetadataRequestData) and self._known.metadata is not before:
            delta = self._update_image(before, request)
        self._replicas.changed.notify()
        self._services.announce(delta)
        self._services.broker.notify()
        return response

    def _on_change(self, name: PartitionName, topic_id: Uuid, state: LeaderAndIsrPartitionState | None) -> None:
        topic, index = name
        if state is None:
            self._replicas.remove(TopicPartition(topic_id, index))
        else:
            self._states.setdefault((topic, topic_id), {})[index] = PartitionRegistration(
                tuple(state.replicas), tuple(state.isr), state.leader, state.leader_epoch, state.partition_epoch
            )

    def _on_stop(self, name: PartitionName, topic_id: Uuid) -> None:
        self._replicas.stop_fetching(TopicPartition(topic_id, name[1]))

    def _update_image(self, before: ZkMetadata, request: UpdateMetadataRequestData) -> MetadataDelta:
        after, image, delta = self._known.metadata, self._services.image, MetadataDelta()
        image.brokers, image.topics_by_name, image.topics_by_id = after.brokers, after.topics, after.topics_by_id
        names: Iterable[str] = [each.topic_name for each in request.topic_states]
        for name in {*names, *before.topics} if request.type == RequestType.FULL else names:
            old, new = before.topics.get(name), after.topics.get(name)
            if old is not None and (new is None or new.id != old.id):
                delta.topics[old.id] = TopicDelta(name, existed=True, removed=old)
            if new is not None:
                delta.topics[new.id] = TopicDelta(name, existed=new.id in before.topics_by_id)
                self._name_topic(name, new.id)
        if after.brokers != before.brokers:
            delta.brokers = {each: before.brokers.get(each) for each in {*before.brokers, *after.brokers}}
            self._replicas.on_brokers_changed()
        return delta

    def _name_topic(self, name: str, topic_id: Uuid) -> None:
        """Let a name stand for this topic id, unless the broker has a replica of an earlier topic of that name."""
        topic_ids = self._replicas.topic_ids
        old_id = topic_ids.setdefault(name, topic_id)
        if old_id != topic_id and old_id not in self._known.logs.values():
            topic_ids[name] = topic_id
