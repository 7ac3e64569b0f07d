"""Replicas of one partition on brokers 1, 2 and 3, without sockets and with a clock that the test sets."""

from msgspec.structs import replace

from pykraft.broker.rate import Rate
from pykraft.broker.replication.partition import Presence, SimulatedPartition
from pykraft.broker.replication.throttle import ReplicationThrottle
from pykraft.broker.storage.log_validator import LogConfig
from pykraft.broker.storage.record_batch import encode_batch, stamped
from pykraft.broker.storage.replica_log import Storage
from pykraft.controller.errors import ApiError
from pykraft.controller.releases import Release
from pykraft.image.model import PartitionRegistration
from pykraft.protocol.messages.fetch_request import FetchPartition

LAG_S = 30


class Host:
    """Broker 1. `checks` has the times by which its replica has asked for a check of the ISR."""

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


def batch(offset=0, epoch=0, count=1, timestamp_ms=1):
    return stamped(encode_batch([(None, b"v")] * count, timestamp_ms), offset, epoch)


def state(leader=1, isr=(1, 2, 3)):
    return PartitionRegistration(replicas=(1, 2, 3), isr=isr, leader=leader, leader_epoch=5, partition_epoch=9)


def replica(host, *, leader=1, isr=(1, 2, 3), epochs=(), min_isr=1):
    """Return the replica in leader epoch 5, with an uncommitted record of each of the earlier `epochs`."""
    made = SimulatedPartition(host, "t", 0, state(leader, isr))
    made.configure(LogConfig(min_insync_replicas=min_isr))
    for offset, epoch in enumerate(epochs):
        made.log.append(batch(offset, epoch))
    made.update(state(leader, isr))
    return made


def change(partition, **fields):
    """Give a replica its next state from the metadata."""
    partition.update(replace(partition.state, partition_epoch=partition.state.partition_epoch + 1, **fields))


def write(leader, count=1):
    """Write records with acks=all, each in a batch, and return the end offset."""
    return [leader.append(batch(), needs_min_isr=True) for _ in range(count)][-1].end_offset


def fetch(host, leader, follower, offset, *, broker_epoch=7, waits=False):
    """Tell the leader of a follower's Fetch, and return the activity of its session."""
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
