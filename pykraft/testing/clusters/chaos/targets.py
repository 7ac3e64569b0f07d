"""Finds the brokers and partitions that a fault's options select in a cluster at this moment."""

from typing import NamedTuple

from pykraft.broker.broker import clients_of
from pykraft.broker.coordinator.records import partition_for
from pykraft.broker.groups.offsets_topic import OFFSETS_TOPIC
from pykraft.broker.transactions.coordinator import TRANSACTIONS_TOPIC, TransactionCoordinator
from pykraft.chaos.faults import OfBroker
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, PartitionRegistration, TopicPartition
from pykraft.faults.errors import FaultError, unknown
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers


class Found(NamedTuple):
    """A partition that a fault can target: its topic name, its key, and its state in the metadata image."""

    topic: str
    key: TopicPartition
    state: PartitionRegistration

    def __str__(self) -> str:
        return f"{self.topic}-{self.key.partition}"


def all_partitions(image: MetadataImage) -> list[Found]:
    """Return the partitions of all topics, in the order of their names."""
    return [
        Found(name, TopicPartition(topic.id, index), state)
        for name, topic in sorted(image.topics_by_name.items())
        for index, state in topic.partitions.items()
    ]


class Targets:
    """Finds the targets of faults in the brokers' newest metadata, so it also works without an active controller."""

    def __init__(self, brokers: ClusterBrokers) -> None:
        self._brokers = brokers

    def everything(self) -> list[Found]:
        """Return all partitions, including those of internal topics."""
        newest = self._brokers.newest()
        return all_partitions(newest.image) if newest.is_zk_broker else newest.metadata_log.read(all_partitions)

    def partitions(self, topic: str | None, partition: int | None) -> list[Found]:
        """Return the partitions that match `topic` and `partition`.

        Raises FaultError if there is none. None matches any partition, and any topic that is not internal.
        """
        known = self.everything()
        found = [each for each in known if each.topic == topic or (topic is None and each.topic not in INTERNAL_TOPICS)]
        if not found:
            names = dict.fromkeys(each.topic for each in known)
            raise unknown("topic", topic, names) if topic and names else FaultError("the cluster has no topic yet")
        if not (found := [each for each in found if partition in (None, each.key.partition)]):
            raise FaultError(f"{'no topic has a' if topic is None else f'topic {topic} has no'} partition {partition}")
        return found

    def fullest(self, found: list[Found]) -> Found:
        """Return the partition with the highest end offset."""
        ends = self._brokers.call(lambda: {key: each.log.end_offset for key, each in self._brokers.leaders().items()})
        return max(found, key=lambda each: ends.get(each.key, -1))

    def group_partitions(self, group: str | None) -> list[Found]:
        """Return the `__consumer_offsets` partition of `group`, or all of them if it is None. Raises FaultError."""
        found = [each for each in self.everything() if each.topic == OFFSETS_TOPIC]
        if not found:
            raise FaultError("no client has used a consumer group yet, so there is no coordinator")
        return found if group is None else [found[partition_for(group, len(found))]]

    def check_sasl(self) -> None:
        """Raise FaultError unless a listener has SASL."""
        listeners = (each for broker in self._brokers for each in clients_of(broker).listener.securities.values())
        if not any(each.mechanisms for each in listeners):
            raise FaultError(
                "expire_sessions needs a listener with SASL: start the cluster with the security sasl_plaintext or"
                " sasl_ssl"
            )

    def has_transactions(self) -> bool:
        """Return whether a producer has looked for a transaction coordinator."""
        return any(each.topic == TRANSACTIONS_TOPIC for each in self.everything())

    def _transaction_partition(self, transactional_id: str | None) -> Found:
        """Return the `__transaction_state` partition of a transactional id, by default the most recently used id.

        Raises FaultError.
        """

        def latest() -> str | None:
            running = [services for each in self._brokers if each.running and (services := clients_of(each).services)]
            known = (found for each in running for found in each.part(TransactionCoordinator).transactions())
            return max(known, key=lambda each: each[1].update_ms, default=[None])[0]

        found = [each for each in self.everything() if each.topic == TRANSACTIONS_TOPIC]
        if not found or (transactional_id := transactional_id or self._brokers.call(latest)) is None:
            raise FaultError("no running broker coordinates a transactional producer")
        return found[partition_for(transactional_id, len(found))]

    def brokers(self, fault: OfBroker) -> list[int]:
        """Return the ids of the brokers that the fault's `broker` option selects. Raises FaultError."""
        if isinstance(fault.broker, int):
            return [self._brokers[fault.broker].broker_id]
        if fault.broker == "all":
            return list(self._brokers.by_id)
        if fault.broker == "coordinator":
            sizes = self._brokers.call(lambda: {each.id: len(each.members) for each, _ in self._brokers.groups()})
            found = self.group_partitions(fault.group or max(sizes, key=sizes.__getitem__, default=""))[0]
        elif fault.broker == "transaction_coordinator":
            found = self._transaction_partition(fault.transactional_id)
        else:
            found = self.fullest(self.partitions(fault.topic, fault.partition))
        state, role = found.state, "follower" if fault.broker == "follower" else "leader"
        ids = [each for each in state.isr if each != state.leader] if role == "follower" else [state.leader]
        if not ids or ids[0] == NO_LEADER:
            raise FaultError(f"{found} has no {role} at the moment")
        return ids[:1]
