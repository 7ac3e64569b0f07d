"""Writes and reads a cluster's records directly at the leaders, bypassing fault rules and the journal."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.storage.committed import committed_batches, count_committed
from pykraft.broker.storage.record_batch import decode_with_headers
from pykraft.chaos.markers import contents_of
from pykraft.common.spelling import nearest
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.model import TopicPartition
from pykraft.core.log.batch import read_header
from pykraft.faults.errors import FaultError
from pykraft.protocol.errors import ErrorCode
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers, NotYetError
from pykraft.testing.clusters.records import Record, partition_of
from pykraft.testing.errors import RejectedError, WaitTimeoutError

LEADERS_TIMEOUT_S: Final = 30.0
"""The default timeout of `Cluster.produce` and `Cluster.records`, which wait for leader elections and replication."""
SETTLING_S: Final = 3.0
"""How long a read waits for acknowledged records to become visible."""
TOPICS_SHOWN_MAX: Final = 10


def choose_partition(
    brokers: ClusterBrokers, name: str, key: bytes | None, partition: int | None, turn: int
) -> TopicPartition | None:
    """Return the partition for a new record, or None for an unknown topic. Raises FaultError, RejectedError.

    Records without a key are distributed round-robin over the partitions that have a leader.
    """

    def choose() -> TopicPartition | None:
        if (topic := brokers.topic(name)) is None:
            return None
        keys = [TopicPartition(topic.id, index) for index in range(len(topic.partitions))]
        if partition is not None:
            if type(partition) is not int or partition not in topic.partitions:
                raise FaultError(f"partition={partition!r}: the topic {name!r} has 0 to {len(keys) - 1}")
            return TopicPartition(topic.id, partition)
        if key is not None:
            return keys[partition_of(key, len(keys))]
        first = turn % len(keys)
        return next((each for each in keys[first:] + keys[:first] if brokers.leader_of(each)), keys[first])

    if name in INTERNAL_TOPICS:
        raise RejectedError(f"Cannot append to internal topic {name}", ErrorCode.INVALID_TOPIC_EXCEPTION)
    return brokers.wait("the topic", choose, 0)


def write(brokers: ClusterBrokers, topic: str, key: TopicPartition, batch: bytes, timeout_s: float) -> Record:
    """Append a batch of one record exactly once, and wait for the ISR. Raises RejectedError, WaitTimeoutError."""
    name, stored = f"{topic}-{key.partition}", b""

    def is_kept(leader: SimulatedPartition) -> bool:
        header = read_header(stored)
        return header.leader_epoch == leader.state.leader_epoch or bool(
            leader.log.find_copy(stored, header.next_offset)
        )

    def step() -> None:
        nonlocal stored
        if (leader := brokers.leader_of(key)) is None or brokers.is_frozen(leader.state.leader):
            raise NotYetError("the partition has no running leader")
        if not (stored and is_kept(leader)):
            [stored] = leader.log.batches(*leader.append(batch, needs_min_isr=True)[:2])
        end_offset = read_header(stored).next_offset
        if (code := leader.commit_result(end_offset)) is None:
            behind = [each for each, follower in leader.followers.items() if follower.end_offset < end_offset]
            raise NotYetError(
                f"the leader has the record, the brokers {behind} lack it, and the ISR is {[*leader.state.isr]}"
            )
        if code:
            raise ApiError(code, "The record is stored, but on fewer replicas than min.insync.replicas.")

    try:
        brokers.wait(f"the write to {name}", step, timeout_s)
    except ApiError as error:
        raise RejectedError(f"the write to {name}: {error}", error.code) from None
    return next(_decoded(topic, key.partition, stored))


def read(brokers: ClusterBrokers, topic: str, timeout_s: float) -> list[Record]:
    """Return the committed records of a topic. Raises FaultError, WaitTimeoutError."""
    _wait_settled(brokers, topic, timeout_s)
    return wait_records(brokers, topic, 0, timeout_s)


def read_past_open_transactions(brokers: ClusterBrokers, topic: str, timeout_s: float) -> Iterator[Record]:
    """Yield a topic's committed records, including those beyond the last stable offset.

    Raises the same errors as `read`.
    """

    def look() -> list[tuple[int, int, list[bytes]]]:
        logs = {leader.index: leader.log for leader in brokers.leaders_of(topic)}
        return [
            (index, log.start_offset, [*log.batches(log.start_offset, log.high_watermark)])
            for index, log in logs.items()
        ]

    _wait_settled(brokers, topic, timeout_s)
    for index, start, batches in brokers.wait(f"the records of the topic {topic!r}", look, timeout_s):
        committed = contents_of(batches).due
        records = (record for batch in batches for record in _decoded(topic, index, batch))
        yield from (record for record in records if record.offset >= start and record.offset in committed)


def _wait_settled(brokers: ClusterBrokers, topic: str, timeout_s: float) -> None:
    if not brokers.wait(f"the records of the topic {topic!r}", lambda: brokers.leaders_of(topic), timeout_s):
        raise FaultError(brokers.call(no_such_topic, brokers, topic))
    with suppress(WaitTimeoutError):  # A fault holds back markers or the high watermark, also for a consumer.
        brokers.wait("the topic", lambda: brokers.require_settled(topic), min(timeout_s, SETTLING_S))


def wait_records(brokers: ClusterBrokers, topic: str, count: int, timeout_s: float) -> list[Record]:
    """Return the committed records of a topic once there are at least `count`. Raises WaitTimeoutError."""

    def look() -> list[tuple[int, int, bytes]]:
        if not (leaders := brokers.leaders_of(topic)):
            raise NotYetError(no_such_topic(brokers, topic))
        if (found := sum(count_committed(each.log) for each in leaders)) < count:
            raise NotYetError("; ".join([f"it has {found}", *_withheld(leaders), *_elsewhere(brokers, topic)]))
        return [
            (each.index, each.log.start_offset, batch)
            for each in leaders
            for _, batch in committed_batches(each.log, each.log.start_offset)
        ]

    batches = brokers.wait(f"{count or 'the'} record(s) of the topic {topic!r}", look, timeout_s)
    return [each for index, start, batch in batches for each in _decoded(topic, index, batch) if each.offset >= start]


def _decoded(topic: str, index: int, batch: bytes) -> Iterator[Record]:
    return (Record(topic, index, *each, headers) for each, headers in decode_with_headers(batch))


# -- in the brokers' thread ------------------------------------------------------------------------------------------


def no_such_topic(brokers: ClusterBrokers, topic: str) -> str:
    """Return the error message for an unknown topic, with a similar name or a list of the existing topics."""
    names = sorted(brokers.image().topics_by_name.keys() - INTERNAL_TOPICS)
    hint = f"did you mean {meant!r}?" if (meant := nearest(str(topic), names)) else f"it has {names[:TOPICS_SHOWN_MAX]}"
    return f"the cluster has no topic {topic!r}: {hint}"


def _withheld(leaders: list[SimulatedPartition]) -> Iterator[str]:
    """Describe how many records consumers cannot read: aborted, behind an open transaction, or not replicated."""
    aborted = unstable = unreplicated = 0
    for log in (each.log for each in leaders):
        start, stable, committed = log.start_offset, log.last_stable_offset, log.high_watermark
        counts = [
            sum(each.record_count for each in log.headers(*offsets) if not each.is_control)
            for offsets in ((start, stable), (stable, committed), (committed, log.end_offset))
        ]
        aborted += counts[0] - sum(header.record_count for header, _ in committed_batches(log, start))
        unstable, unreplicated = unstable + counts[1], unreplicated + counts[2]
    reasons = {"aborted": aborted, "in or behind an open transaction": unstable, "not replicated": unreplicated}
    return (f"{count} more are {reason}" for reason, count in reasons.items() if count)


def _elsewhere(brokers: ClusterBrokers, topic: str) -> Iterator[str]:
    written = {each.topic for each in brokers.leaders().values() if each.log.size_bytes} - {topic, *INTERNAL_TOPICS}
    if written:
        yield f"other topics with records are {sorted(written)[:TOPICS_SHOWN_MAX]}"
