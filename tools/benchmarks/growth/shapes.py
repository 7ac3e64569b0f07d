"""Generates metadata logs with the shapes of real clusters, at a usual size and at a multiple of it.

Every log has a topic `topic-0`, and ends with ISR changes of one of its partitions.
"""

import random
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Final

from pykraft.core.image.model import ResourceType
from pykraft.core.log.segment import segment_name
from pykraft.protocol.message import Message
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord, EntityData
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.protocol.uuids import Uuid, random_uuid
from pykraft.toolkit.log.files.reader import StoredLog
from tools.benchmarks.log_sample import Cluster, write_log
from tools.benchmarks.log_week import CLUSTER_ID, HOUR_MS, Writer

TOPIC: Final = "topic-0"
LAST_CHANGES: Final = 500
"""The number of ISR changes at the end of every log."""
CONFIGS: Final = {"min.insync.replicas": "2", "retention.ms": "604800000", "cleanup.policy": "delete"}
_SMALL: Final = Cluster(partitions=3, partitions_per_topic=3, brokers=3)
_SEGMENT_RECORDS: Final = 200


@contextmanager
def _log(data: Path, cluster: Cluster = _SMALL, *, has_snapshots: bool = False) -> Iterator[Writer]:
    segment = write_log(data, cluster, CLUSTER_ID)
    with segment.open("ab") as file:
        image = StoredLog.at(segment).image()
        yield (writer := Writer(file, image, segment.parent if has_snapshots else None))
        topic = image.topics_by_name[TOPIC]
        number, state = next(
            (each for each in topic.partitions.items() if 0 not in each[1].replicas), (0, topic.partitions[0])
        )
        for count in range(LAST_CHANGES):
            writer.append([PartitionChangeRecord(number, topic.id, [*state.replicas[: 2 + count % 2]])], 20)


def _topic(name: str, topic_id: Uuid, configs: Mapping[str, str]) -> list[Message]:
    records: list[Message] = [TopicRecord(name, topic_id)]
    records += [ConfigRecord(ResourceType.TOPIC, name, *each) for each in configs.items()]
    for number in range(3):
        replicas = [(number + each) % 3 for each in range(3)]
        records.append(PartitionRecord(number, topic_id, replicas, replicas, [], [], replicas[0], 0, 0, 0))
    return records


def write_topics(data: Path, count: int, configs: Mapping[str, str] = CONFIGS) -> None:
    """Write a log that creates topics of three partitions, one at a time."""
    rng = random.Random(2)
    with _log(data) as log:
        for number in range(1, count):
            log.append(_topic(f"topic-{number}", random_uuid(rng), configs), 100, version=0)


def _huge_topic(data: Path, scale: int) -> None:
    with _log(data, Cluster(1_000 * scale, 1_000 * scale)) as log:
        log.restart(0)


def _acls(data: Path, scale: int) -> None:
    rng = random.Random(2)
    with _log(data) as log:
        for number in range(2_000 * scale):
            acl = AccessControlEntryRecord(random_uuid(rng), 2, f"topic-{number // 4}", 3, f"User:{number}", "*", 3, 3)
            log.append([acl], 100, version=0)


def _users(data: Path, scale: int) -> None:
    with _log(data) as log:
        for name in (f"user-{number}" for number in range(1_000 * scale)):
            credential = UserScramCredentialRecord(name, 1, bytes(16), bytes(32), bytes(32), 4096)
            log.append([credential, ClientQuotaRecord([EntityData("user", name)], "producer_byte_rate", 1e6)], 100, 0)


def _short_lived(data: Path, scale: int) -> None:
    rng = random.Random(2)
    with _log(data) as log:
        for number in range(300 * scale):
            log.append(_topic(f"job-{number}", topic_id := random_uuid(rng), CONFIGS), 100, version=0)
            log.append([RemoveTopicRecord(topic_id)], 100, version=0)


def _segments(data: Path, scale: int) -> None:
    with _log(data, Cluster(150, 3), has_snapshots=True) as log:
        for hour in range(scale):
            log.restart(hour % 6)
            log.idle_until(log.now_ms + HOUR_MS)
    stored = StoredLog.at(data)
    [segment] = stored.segments
    content, starts = segment.read_bytes(), [(0, 0)]
    for logged in stored.batches():
        if logged.batch.header.base_offset >= starts[-1][0] + _SEGMENT_RECORDS:
            starts.append((logged.batch.header.base_offset, logged.position))
    for (offset, begin), (_, end) in pairwise([*starts, (0, len(content))]):
        segment.with_name(segment_name(offset)).write_bytes(content[begin:end])


def _outage(data: Path, scale: int) -> None:
    with _log(data, Cluster(1_200 * scale, 3)) as log:
        log.stop(0)


def _flapping(data: Path, scale: int) -> None:
    with _log(data, Cluster(600 * scale, 3)) as log:
        log.stop(0)
        epoch = log.register(0)
        for _ in range(200 * scale):
            log.append([BrokerRegistrationChangeRecord(0, epoch, fenced=1)], 500)
            log.append([BrokerRegistrationChangeRecord(0, epoch, fenced=-1)], 500)


SHAPES: Final[dict[str, Callable[[Path, int], None]]] = {
    "small topics": lambda data, scale: write_topics(data, 300 * scale),
    "huge topic": _huge_topic,
    "ACLs": _acls,
    "users": _users,
    "short-lived topics": _short_lived,
    "segments": _segments,
    "outage": _outage,
    "flapping": _flapping,
}
"""Each function writes a data directory at `scale` times the usual size."""
