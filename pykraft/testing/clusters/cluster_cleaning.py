"""Runs log compaction and retention on a test cluster on demand, step by step in the brokers' thread."""

from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from pykraft.broker.broker import clients_of
from pykraft.broker.context import BrokerServices
from pykraft.broker.groups.coordinator import GroupCoordinator
from pykraft.broker.groups.offsets_topic import OFFSETS_TOPIC
from pykraft.broker.log_cleaner import LogCleaner
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.storage.compaction import compact_now
from pykraft.broker.storage.replica_log import SimulatedLog
from pykraft.broker.storage.retention import retained_offset_by_batch
from pykraft.broker.transactions.coordinator import TRANSACTIONS_TOPIC, TransactionCoordinator
from pykraft.common import real_time
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.model import TopicPartition
from pykraft.faults.errors import FaultError
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers

REPLICATION_WAIT_S: Final = 1.0
"""How long forced compaction or retention waits for in-sync followers, before cleaning and after deleting."""
_POLL_S: Final = 0.002


class _Partition(NamedTuple):
    """The leader of a partition, and all its replicas on running brokers, the leader first."""

    leader: SimulatedPartition
    replicas: list[tuple[BrokerServices, SimulatedPartition]]


def compact(brokers: ClusterBrokers, keys: list[TopicPartition], after_ms: int) -> int:
    """Compact a topic's partitions, and then again as if `after_ms` had passed.

    Returns the number of records removed from the leaders' logs. Raises FaultError.
    """

    def steps(partition: _Partition, now_ms: int) -> Iterator[None]:
        for _, replica in partition.replicas:
            _share_high_watermark(partition.leader, replica)
            for time_ms in dict.fromkeys((now_ms, now_ms + after_ms)):
                yield from compact_now(replica.log, replica.config, time_ms, [partition.leader.log])

    _check_time(after_ms)
    partitions = brokers.call(_find, brokers, keys)
    if not all(each.leader.config.is_compacted for each in partitions):
        raise FaultError(f"topic {partitions[0].leader.topic} is not compacted: give it cleanup.policy=compact")
    return _clean(brokers, partitions, steps)


def apply_retention(brokers: ClusterBrokers, keys: list[TopicPartition], after_ms: int) -> int:
    """Delete the records that would be past retention `after_ms` from now, and return their number.

    Raises FaultError.
    """

    def steps(partition: _Partition, now_ms: int) -> Iterator[None]:
        leader, time_ms = partition.leader, now_ms + after_ms
        for services, replica in partition.replicas:
            services.part(LogCleaner).expire_producers(replica, time_ms)
        if leader.topic == OFFSETS_TOPIC and leader.is_leader:
            partition.replicas[0][0].part(GroupCoordinator).expire_offsets(time_ms)
        if leader.topic == TRANSACTIONS_TOPIC and leader.is_leader:
            partition.replicas[0][0].part(TransactionCoordinator).expire_ids(time_ms)
        offset = retained_offset_by_batch(leader.log, leader.config, time_ms)
        if leader.is_leader and offset > leader.log.start_offset:
            leader.log.split_segment(offset)
            leader.delete_before(offset)
        yield

    def is_followed(leader: SimulatedPartition) -> bool:
        in_sync = (each for broker_id, each in leader.followers.items() if broker_id in leader.state.isr)
        if leader.topic in INTERNAL_TOPICS:  # An expiry takes effect once its record is committed.
            return leader.log.high_watermark == leader.log.end_offset
        return leader.log.start_offset == 0 or all(each.start_offset >= leader.log.start_offset for each in in_sync)

    _check_time(after_ms)
    partitions = brokers.call(_find, brokers, keys)
    removed = _clean(brokers, partitions, steps)
    _wait(brokers, lambda: all(is_followed(each.leader) for each in partitions))
    return removed


def _check_time(after_ms: object) -> None:
    if isinstance(after_ms, bool) or not isinstance(after_ms, int) or after_ms < 0:
        raise FaultError(f"after_ms cannot be {after_ms!r}: give a whole number of milliseconds, at least 0")


def _clean(
    brokers: ClusterBrokers, partitions: list[_Partition], steps: Callable[[_Partition, int], Iterator[None]]
) -> int:
    logs = brokers.call(lambda: {each.leader.log: each.leader.log.end_offset for each in partitions})
    _wait(brokers, lambda: all(log.high_watermark >= end_offset for log, end_offset in logs.items()))
    removed, now_ms = 0, real_time.time_ms()
    for partition in partitions:
        log = partition.leader.log
        end_offset = log.end_offset
        removed += brokers.call(_count_records, log, end_offset)
        running = steps(partition, now_ms)
        # Each step is a call of its own, so that the brokers serve requests in between. A step yields None, and `next`
        # returns True after the last one.
        while brokers.call(next, running, True) is None:
            pass
        removed -= brokers.call(_count_records, log, end_offset)
    return removed


def _wait(brokers: ClusterBrokers, condition: Callable[[], bool]) -> None:
    deadline_s = real_time.monotonic() + REPLICATION_WAIT_S
    while not brokers.call(condition) and real_time.monotonic() < deadline_s:
        real_time.sleep(_POLL_S)


# -- in the brokers' thread ------------------------------------------------------------------------------------------


def _find(brokers: ClusterBrokers, keys: list[TopicPartition]) -> list[_Partition]:
    running = [services for each in brokers if each.running and (services := clients_of(each).services)]
    partitions = []
    for key in keys:
        if (leader := brokers.leader_of(key)) is None:
            raise FaultError(
                f"partition {key.partition} has no running leader: start its brokers, or await an election"
            )
        replicas = [(each, each.replicas.partitions[key]) for each in running if key in each.replicas.partitions]
        partitions.append(_Partition(leader, sorted(replicas, key=lambda each: each[1] is not leader)))
    return partitions


def _share_high_watermark(leader: SimulatedPartition, follower: SimulatedPartition) -> None:
    """Copy the leader's high watermark to a follower that has not diverged, without waiting for its pending Fetch."""
    try:
        if leader.is_leader and follower is not leader and leader.divergence(follower.next_fetch(0)) is None:
            follower.log.high_watermark = max(
                follower.log.high_watermark, min(leader.log.high_watermark, follower.log.end_offset)
            )
    except ApiError:
        pass


def _count_records(log: SimulatedLog, end_offset: int) -> int:
    batches = log.headers(log.start_offset, end_offset)
    return sum(min(each.record_count, each.next_offset - log.start_offset) for each in batches if not each.is_control)
