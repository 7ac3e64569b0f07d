"""Fills the gaps in the image of a partial log dump, so that missing records do not look like outages; no IO."""

from collections.abc import Sequence
from copy import copy
from typing import Final, NamedTuple

from msgspec.structs import replace

from pykraft.common.wording import some
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import PartitionRegistration, TopicImage
from pykraft.protocol.record_frame import decode_record
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.fence_broker_record import FenceBrokerRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.toolkit.log.files.text.coverage import Coverage

PARTITIONS_ASSUMED_MAX: Final = 10_000
"""The highest partition index up to which missing partitions are filled in."""


class RecordedState(NamedTuple):
    """The metadata to start a cluster with, and descriptions of the assumptions made to fill gaps in the log."""

    image: MetadataImage
    assumed: Sequence[str] = ()


def completed(image: MetadataImage, coverage: Coverage | None) -> RecordedState:
    """Fill the gaps in a metadata image built from a partial log dump, and return it with the assumptions made.

    Brokers are unfenced unless the dump shows that they are down, and missing partitions are added. `coverage` is None
    for a complete log, whose image is not changed.
    """
    if coverage is None or not coverage.may_lack_changes(0, image.offset):
        return RecordedState(image)
    assumed = [
        "The text is an excerpt: the recorded cluster may have had more brokers, topics, partitions and configs."
    ]
    image = copy(image)
    down = _shown_to_be_down(coverage, image.offset)
    if started := [key for key, broker in sorted(image.brokers.items()) if broker.fenced and key not in down]:
        image.brokers = image.brokers | {key: replace(image.brokers[key], fenced=False) for key in started}
        assumed.append(f"The text may lack the unfencing of broker(s) {some([*map(str, started)])}: they run.")
    running = [key for key, broker in sorted(image.brokers.items()) if not broker.fenced]
    incomplete = [topic for topic in image.topics_by_id.values() if len(topic.partitions) < _partitions_min(topic)]
    if incomplete and running:
        image.topics_by_id = image.topics_by_id | {topic.id: _filled(topic, running) for topic in incomplete}
        image.topics_by_name = {topic.name: topic for topic in image.topics_by_id.values()}
        names = some([topic.name for topic in incomplete])
        assumed.append(f"The text lacks partitions of {names}: those that must have existed are on running brokers.")
    return RecordedState(image, assumed)


def _shown_to_be_down(coverage: Coverage, last_offset: int) -> set[int]:
    """Return the brokers that a partial log shows as fenced, unless later partition records show them running.

    Unfencing records are ignored, so the caller must also check the image. Every broker registers as fenced, and the
    record that unfences it may be missing. So a RegisterBrokerRecord counts as evidence only if it is in a snapshot, or
    if the log has no gap after it.
    """
    down = set[int]()
    for record in coverage.records:
        if record.offset > last_offset or record.control_type is not None or record.value is None:
            continue
        match decode_record(record.value).message:
            case RegisterBrokerRecord(broker_id=broker_id):
                is_of_snapshot = coverage.is_exact and not record.timestamp_ms
                if is_of_snapshot or not coverage.may_lack_changes(record.offset, last_offset):
                    down.add(broker_id)
                else:
                    down.discard(broker_id)
            case FenceBrokerRecord(id=broker_id) | BrokerRegistrationChangeRecord(broker_id=broker_id, fenced=1):
                down.add(broker_id)
            case PartitionRecord(leader=leader, isr=isr) | PartitionChangeRecord(leader=leader, isr=isr):
                down.discard(leader)
                if isr is not None and len(isr) > 1:  # The last replica in sync stays in the ISR when it is fenced.
                    down.difference_update(isr)
    return down


def _partitions_min(topic: TopicImage) -> int:
    return min(max(topic.partitions, default=0), PARTITIONS_ASSUMED_MAX) + 1


def _filled(topic: TopicImage, running: Sequence[int]) -> TopicImage:
    """Return the topic with its missing partitions added. They get the topic's replication factor and a full ISR."""
    size = max((len(state.replicas) for state in topic.partitions.values()), default=1)
    partitions = {}
    for index in range(_partitions_min(topic)):
        first = index % len(running)
        replicas = (*running[first:], *running[:first])[:size]
        partitions[index] = PartitionRegistration(replicas, replicas, running[first], 0, 0)
    return replace(topic, partitions=partitions | topic.partitions)
