"""An in-memory cluster model with pykraft's controller logic, and brokers that replicate as Kafka's do.

It uses no sockets and no clock. A message is a pair of its leader epoch and a serial number, and its index in a
replica's list is its offset. A replica on a damaged disk has None for each missing message. A negative serial number
marks a message as eight days old.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from itertools import count, takewhile

from pykraft.core.controller.alter_partition import alter_partition
from pykraft.core.controller.election import balance_partition_leaders, elect_unclean_leaders
from pykraft.core.controller.fencing import end_session
from pykraft.core.controller.reassignment import alter_partition_reassignments
from pykraft.core.image.metadata_version import ELR_VERSION, FEATURE_NAME, MetadataVersion
from pykraft.protocol.messages import alter_partition_reassignments_request as moves
from pykraft.protocol.messages.alter_partition_request import AlterPartitionRequestData, PartitionData, TopicData
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from tests.core.controller.cluster import Cluster, directory_of


def is_old(message):
    return message[1] < 0


@dataclass
class Replica:
    topic: str
    messages: list = field(default_factory=list)
    start: int = 0
    led: tuple | None = None
    """The epoch in which this replica leads and that epoch's start offset, as in leader-epoch-checkpoint."""

    @property
    def readable(self):
        return {*self.messages[self.start :]} - {None}


@dataclass
class Broker:
    replicas: dict = field(default_factory=dict)
    runs: bool = False
    is_clean: bool = False
    metadata_end: int = 0


class ModelCluster:
    """A model of brokers that replicate under pykraft's controller logic.

    `acknowledged` has the acknowledged messages that were neither deleted nor truncated, by (topic id, partition).
    """

    def __init__(self, draw, broker_ids, *, has_elr, is_unclean):
        self.draw, self._serials = draw, count(1)
        self.is_last_week = False
        version = MetadataVersion.IBP_4_1_IV1 if has_elr else MetadataVersion.IBP_3_9_IV0
        self.controller = Cluster(version, unclean_leader_election_enable=str(is_unclean).lower())
        if has_elr:
            self.append(FeatureLevelRecord(ELR_VERSION, 1))
        self.brokers = {each: Broker() for each in broker_ids}
        self.acknowledged, self.deleted_at = defaultdict(set), {}
        self.history = defaultdict(set)  # All messages of the latest leader, also unacknowledged ones.
        self.deleted = set()  # A later leader may have missed the deletion.
        for each in broker_ids:
            self.start(each)

    @property
    def image(self):
        return self.controller.image

    def partitions(self):
        topics = self.image.topics_by_id.values()
        return {(topic.id, number): state for topic in topics for number, state in topic.partitions.items()}

    def append(self, record):
        self.controller.apply([ApiMessageAndVersion(record, 0)])

    def run(self, operation, *arguments):
        self.controller.run(lambda ctx: operation(ctx, *arguments))
        self.publish()

    def publish(self):
        """Apply the metadata image to the running brokers: create and remove replicas, and start new leader epochs."""
        for node, broker in self.brokers.items():
            if not broker.runs:
                continue
            own = {key: state for key, state in self.partitions().items() if node in state.replicas}
            broker.metadata_end = self.image.offset + 1
            broker.replicas = {
                key: broker.replicas.get(key) or Replica(self.image.topics_by_id[key[0]].name) for key in own
            }
            for key, replica in broker.replicas.items():
                if own[key].leader == node and (replica.led or [-1])[0] != own[key].leader_epoch:
                    assert all(epoch < own[key].leader_epoch for epoch, _ in filter(None, replica.messages))
                    replica.led = own[key].leader_epoch, len(replica.messages)
                    self.acknowledged[key] &= replica.readable
                    self.history[key] = {*replica.messages}

    def start(self, node):
        if not self.brokers[node].runs:
            self.expire(node)
            self.register(node)

    def register(self, node):
        broker, old = self.brokers[node], self.image.brokers.get(node)
        self.controller.register(
            node,
            features=[Feature(FEATURE_NAME, 7, 27), Feature(ELR_VERSION, 0, 1)],
            log_dirs=self.directories(node),
            previous_broker_epoch=old.epoch if old and broker.is_clean else -1,
        )
        self.unfence(node)
        broker.runs, broker.is_clean = True, False
        self.publish()

    def directories(self, node):
        return [directory_of(node)]

    def unfence(self, node):
        self.controller.heartbeat(node)

    def stop(self, node, *, is_clean):
        if self.brokers[node].runs:
            self.brokers[node].runs, self.brokers[node].is_clean = False, is_clean

    def expire(self, node):
        if not self.brokers[node].runs:
            self.run(end_session, node)

    def hold_periodic_elections(self):
        self.run(elect_unclean_leaders)
        self.run(balance_partition_leaders)

    def leader(self, key):
        broker = self.brokers.get(self.image.partition(*key).leader)
        return broker.replicas[key] if broker and broker.runs else None

    def set_isr(self, key, isr):
        state = self.image.partition(*key)
        change = PartitionData(key[1], state.leader_epoch, new_isr=isr, partition_epoch=state.partition_epoch)
        topics = [TopicData(topic_id=key[0], partitions=[change])]
        epoch = self.image.brokers[state.leader].epoch
        self.run(alter_partition, AlterPartitionRequestData(state.leader, epoch, topics), 2)

    def fetch(self, key, node, most=10**6):
        """Simulate a fetch of up to `most` messages of the partition `key` by the follower on broker `node`.

        The follower first truncates any divergent messages, and joins the ISR if it has caught up.
        """
        leader, follower = self.leader(key), self.brokers[node].replicas.get(key)
        if leader is None or follower is None or follower is leader or not self.brokers[node].runs:
            return
        pairs = zip(leader.messages, follower.messages, strict=False)
        shared = len([*takewhile(lambda pair: None in pair or pair[0] == pair[1], pairs)])
        follower.messages = follower.messages[:shared] + leader.messages[shared : max(shared, leader.start) + most]
        follower.start = max(leader.start, min(follower.start, shared))
        follower.led = None
        isr = self.image.partition(*key).isr
        if len(follower.messages) == len(leader.messages) and node not in isr:
            self.set_isr(key, [*isr, node])

    def replicate(self):
        for key, state in self.partitions().items():
            for node in state.replicas:
                self.fetch(key, node)

    def produce(self, key, fetch_chance=1.0):
        """Append a message.

        If the whole ISR then matches the leader, count all the leader's messages as acknowledged.
        """
        if (leader := self.leader(key)) is None:
            return
        state = self.image.partition(*key)
        serial = next(self._serials)
        leader.messages.append((state.leader_epoch, -serial if self.is_last_week else serial))
        self.history[key].add(leader.messages[-1])
        for node in state.isr:
            if self.draw.random() < fetch_chance:
                self.fetch(key, node)
        replicas = [self.brokers[node].replicas.get(key) for node in state.isr]
        if all(each and each.messages == leader.messages for each in replicas):
            self.acknowledged[key] |= leader.readable - self.deleted

    def lag(self, key):
        state = self.image.partition(*key)
        if self.leader(key):
            self.set_isr(key, [each for each in state.isr if each == state.leader or self.draw.random() < 0.5])

    def reassign(self, key, replicas):
        topic = moves.ReassignableTopic(
            self.image.topics_by_id[key[0]].name, [moves.ReassignablePartition(key[1], replicas)]
        )
        self.run(alter_partition_reassignments, moves.AlterPartitionReassignmentsRequestData(topics=[topic]))

    def delete_records(self, key, offset):
        leader = self.leader(key)
        assert offset <= len(leader.messages)
        leader.start = max(leader.start, offset)
        self.deleted.update(leader.messages[: leader.start])
        self.acknowledged[key] &= leader.readable

    def delete_topic(self, topic_id):
        self.append(RemoveTopicRecord(topic_id))
        self.deleted_at[topic_id] = self.image.offset
        self.publish()
