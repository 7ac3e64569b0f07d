"""Replicas and their brokers, without sockets and with a clock that the test sets."""

from msgspec.structs import replace

from pykraft.broker.rate import Rate
from pykraft.broker.replication.partition import Presence, SimulatedPartition
from pykraft.broker.replication.replica_manager import ReplicaManager
from pykraft.broker.replication.throttle import ReplicationThrottle
from pykraft.broker.state import BrokerState
from pykraft.broker.storage.log_validator import LogConfig
from pykraft.broker.storage.record_batch import encode_batch, stamped
from pykraft.broker.storage.replica_log import Storage
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.releases import Release
from pykraft.core.image.model import PartitionRegistration
from pykraft.protocol.messages.fetch_request import FetchPartition
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.topic_record import TopicRecord

LAG_S = 30
TOPIC_ID = bytes(15) + b"t"


class Host:
    """A stub of broker 1 that hosts a replica. `checks` records the deadline of each ISR check that is requested."""

    broker_id, lag_time_max_s = 1, LAG_S

    def __init__(self, release="3.9"):
        self.release, self.storage = Release.from_text(release), Storage()
        self.leader_throttle = ReplicationThrottle("leader", 1, Rate(11, 1))
        self.follower_throttle = ReplicationThrottle("follower", 1, Rate(11, 1))
        self.time_s, self.fenced, self.epochs, self.checks = 100, set(), {}, []

    def now_s(self):
        return self.time_s

    def wall_time_ms(self):
        return 1000 * self.time_s

    def check_room(self, topic, size):
        pass

    def is_isr_eligible(self, broker_id, broker_epoch):
        return broker_id not in self.fenced

    def is_stale(self, broker_id, broker_epoch):
        return broker_epoch < self.epochs.get(broker_id, 0)

    def check_isr_by(self, replica, deadline_s):
        self.checks.append(deadline_s)


class Broker:
    """Broker 0, 1 or 2 of a test cluster in which broker 1 leads both partitions of topic `t`.

    Each broker is in its own rack and has broker epoch 7.
    """

    def __init__(self, broker_id=1, isr=(1, 0)):
        self.time_s, self.state = 100, BrokerState(broker_id, "cluster", ("", 0), release="3.9")
        config = ControllerConfig.from_properties({"node.id": str(broker_id)}, "3.9")
        self.replicas = ReplicaManager(self.state, config, lambda: self.time_s)
        self.replicas.on_metadata(self.state.metadata_log.image, None)
        fields = {"topic_id": TOPIC_ID, "replicas": [1, 0, 2], "isr": list(isr), "leader": 1, "leader_epoch": 5}
        self.apply(
            *(RegisterBrokerRecord(broker_id=each, broker_epoch=7, rack=f"r{each}", fenced=False) for each in range(3)),
            TopicRecord(name="t", topic_id=TOPIC_ID),
            *(PartitionRecord(partition_id=each, partition_epoch=9, **fields) for each in range(2)),
        )

    def __getitem__(self, index):
        return self.replicas.find("t", index)

    def apply(self, *records):
        image = self.state.metadata_log.image
        for record in records:
            image.apply(record, image.offset + 1, 1)
        self.replicas.on_metadata(image, image.take_delta())

    def change(self, index, **fields):
        self.apply(PartitionChangeRecord(partition_id=index, topic_id=TOPIC_ID, **fields))


def batch(offset=0, epoch=0, count=1, timestamp_ms=1):
    return stamped(encode_batch([(None, b"v")] * count, timestamp_ms), offset, epoch)


def state(leader=1, isr=(1, 2, 3)):
    return PartitionRegistration(replicas=(1, 2, 3), isr=isr, leader=leader, leader_epoch=5, partition_epoch=9)


def replica(host, *, leader=1, isr=(1, 2, 3), epochs=(), min_isr=1):
    """Return a replica in leader epoch 5 whose log has one uncommitted record for each entry of `epochs`."""
    made = SimulatedPartition(host, "t", 0, state(leader, isr))
    made.configure(LogConfig(min_insync_replicas=min_isr))
    for offset, epoch in enumerate(epochs):
        made.log.append(batch(offset, epoch))
    made.update(state(leader, isr))
    return made


def change(partition, **fields):
    """Apply `fields` to a replica's partition state and bump the partition epoch, as a metadata update would."""
    partition.update(replace(partition.state, partition_epoch=partition.state.partition_epoch + 1, **fields))


def write(leader, count=1):
    """Write records with acks=all, each in a batch, and return the end offset."""
    return [leader.append(batch(), needs_min_isr=True) for _ in range(count)][-1].end_offset


def fetch(host, leader, follower, offset, *, broker_epoch=7, waits=False):
    """Report a follower's Fetch to the leader, and return the `Presence` that tracks whether the Fetch is waiting."""
    presence = Presence(host.time_s, waits)
    leader.on_follower_fetch(follower, broker_epoch, FetchPartition(0, fetch_offset=offset), presence)
    return presence


def error_of(function, *arguments, **options):
    """Return the name of the error that a call raises, or None."""
    try:
        function(*arguments, **options)
    except ApiError as error:
        return error.code.name
    return None
