"""Restores, from the brokers' disks, the topics and partitions that were created after the recovered log ends.

Otherwise the brokers would treat their replicas as stray. A topic that appears in any copy of the log is not restored,
since it must have been deleted. Neither is a topic that has only stray replicas, because Kafka also marks the replicas
of deleted topics as stray.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import DIRECTORY_UNASSIGNED, PartitionRegistration, ResourceType
from pykraft.core.image.records import partition_record
from pykraft.core.log.batch import Batch
from pykraft.core.log.errors import CorruptLogError
from pykraft.protocol.record_frame import ApiMessageAndVersion, decode_record
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.uuids import Uuid, uuid_to_text
from pykraft.toolkit.log.files.reader import Progress, StoredLog
from pykraft.toolkit.log.records.record_bytes import KIND
from pykraft.toolkit.log.recovery.errors import RecoveryError
from pykraft.toolkit.log.recovery.survey import Replica

PARTITIONS_MAX: Final = 100_000
"""The most partitions that are restored for one topic."""
KEEP_ALL: Final = {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
"""The configs for a restored topic, whose original configs are lost. Broker defaults could delete its messages.

The topics in `_COMPACTED_TOPICS` get cleanup.policy=compact instead.
"""
_COMPACTED_TOPICS: Final = "__consumer_offsets", "__transaction_state"
_KINDS: Final = bytes([TopicRecord.API_KEY]), bytes([RemoveTopicRecord.API_KEY])


def known_topic_ids(log: StoredLog, before: int | None, progress: Progress | None) -> Iterator[Uuid]:
    """Yield the ids of the topics created before offset `before`, even if later deleted. Raises LogError, OSError."""
    for end, path in log.checkpoints:
        with suppress(CorruptLogError):
            if before is None or end.offset <= before:
                for batch in log.snapshot_batches(path):
                    yield from _topic_ids(batch)
    for logged in log.batches(progress, no_ops="last"):
        if before is None or logged.batch.header.next_offset <= before:
            yield from _topic_ids(logged.batch)


def _topic_ids(batch: Batch) -> Iterator[Uuid]:
    if batch.control_types:
        return
    for value in batch.values:
        if value[KIND] in _KINDS and isinstance(
            record := decode_record(value).message, TopicRecord | RemoveTopicRecord
        ):
            yield record.topic_id


def restoring_records(image: MetadataImage, replicas: Sequence[Replica]) -> list[ApiMessageAndVersion]:
    """Return records that create the topics and partitions found on disk but not in the image. Raises RecoveryError."""
    by_name = defaultdict[str, dict[Uuid, list[Replica]]](dict)
    live = {replica.topic_id: replica.topic for replica in replicas if replica.is_future}
    live |= {replica.topic_id: replica.topic for replica in replicas if replica.is_current}
    live.update((topic.id, topic.name) for topic in image.topics_by_id.values())
    for replica in replicas:
        if replica.topic_id is not None and replica.topic_id in live:
            # Kafka shortens a long topic name in the name of a future or stray directory.
            name = replica.topic if replica.is_current else live[replica.topic_id]
            by_name[name].setdefault(replica.topic_id, []).append(replica)
    _require_one_name_for_each_id(image, by_name)
    records = []
    for name, by_id in sorted(by_name.items()):
        [(topic_id, topic_replicas)] = by_id.items()
        if topic_id not in image.topics_by_id:
            if (earlier := image.topics_by_name.get(name)) is not None:
                records.append(ApiMessageAndVersion(RemoveTopicRecord(earlier.id), 0))
            records.append(ApiMessageAndVersion(TopicRecord(name, topic_id), 0))
            configs = {"cleanup.policy": "compact"} if name in _COMPACTED_TOPICS else KEEP_ALL
            records += [
                ApiMessageAndVersion(ConfigRecord(ResourceType.TOPIC.value, name, *each), 0) for each in configs.items()
            ]
        records += _partition_records(image, topic_id, topic_replicas)
    return records


def _require_one_name_for_each_id(
    image: MetadataImage, by_name: Mapping[str, Mapping[Uuid, Sequence[Replica]]]
) -> None:
    names, doubles = {topic.id: topic.name for topic in image.topics_by_id.values()}, []
    for name, by_id in sorted(by_name.items()):
        for topic_id, replicas in by_id.items():
            if names.setdefault(topic_id, name) != name:
                raise RecoveryError(
                    f"{replicas[0].directory} has the topic id of {names[topic_id]}: move copies out of the log.dirs"
                )
            if len(by_id) > 1:
                in_log = ", as the log has it" if topic_id in image.topics_by_id else ""
                doubles.append(f"{replicas[0].directory} has the topic id {uuid_to_text(topic_id)}{in_log}")
    if doubles:
        raise RecoveryError(
            f"a topic was deleted and created again, and no copy of the log shows that: {'; '.join(doubles)}. Move the"
            " directories of the deleted topic out of the log.dirs; the file partition.metadata in each has its id"
        )


def _partition_records(image: MetadataImage, topic_id: Uuid, own: Sequence[Replica]) -> Iterator[ApiMessageAndVersion]:
    version, last = image.metadata_version, max(own, key=lambda each: each.partition)
    if image.partition(topic_id, last.partition) is not None:
        return
    if last.partition >= PARTITIONS_MAX:
        raise RecoveryError(
            f"{last.directory} is not in the log, and at most {PARTITIONS_MAX:,} partitions of a topic are restored:"
            " move it out of the log.dirs"
        )
    holders = defaultdict[int, dict[int, Uuid]](dict)
    for each in sorted(own, key=lambda each: each.broker):
        holders[each.partition][each.broker] = each.directory_id
    for number in range(last.partition + 1):
        if image.partition(topic_id, number) is None:
            held = holders[number] or dict.fromkeys(holders[last.partition], DIRECTORY_UNASSIGNED)
            brokers = tuple(held)
            state = PartitionRegistration(brokers, brokers, brokers[0], 0, 0, directories=tuple(held.values()))
            record = partition_record(topic_id, number, state, version.is_directory_assignment_supported)
            yield ApiMessageAndVersion(record, version.partition_record_version)
