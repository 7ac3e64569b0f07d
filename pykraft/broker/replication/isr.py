"""Builds the AlterPartition requests with which a leader changes ISRs; no IO."""

from collections.abc import Mapping
from typing import Final

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import PartitionRegistration, TopicPartition
from pykraft.protocol.messages import alter_partition_request as m

_BROKER_EPOCHS_SINCE: Final = 3
"""The version of AlterPartition that has the broker epoch of each ISR member. Source: AlterPartitionRequest.json."""


def alter_partition_request(
    leader_id: int,
    broker_epoch: int,
    changes: Mapping[TopicPartition, tuple[PartitionRegistration, Mapping[int, int]]],
    version: int,
    image: MetadataImage,
) -> m.AlterPartitionRequestData:
    """Build a leader's request; `changes` has each partition's current state, and its new ISR with broker epochs."""
    topics: dict[bytes, m.TopicData] = {}
    for (topic_id, number), (state, isr) in changes.items():
        partition = m.PartitionData(number, state.leader_epoch, partition_epoch=state.partition_epoch)
        if version < _BROKER_EPOCHS_SINCE:
            partition.new_isr = list(isr)
        else:
            partition.new_isr_with_epochs = [
                m.BrokerState(each, broker_epoch if each == leader_id else epoch) for each, epoch in isr.items()
            ]
        name = topic.name if (topic := image.topics_by_id.get(topic_id)) else ""
        topics.setdefault(topic_id, m.TopicData(topic_name=name, topic_id=topic_id)).partitions.append(partition)
    return m.AlterPartitionRequestData(leader_id, broker_epoch, list(topics.values()))


def expand_isrs(
    image: MetadataImage, leader_id: int, broker_id: int, version: int
) -> m.AlterPartitionRequestData | None:
    """Build a leader's request that adds a broker to the ISRs it is missing from; None if there are none."""
    return isr_expansions(image, broker_id, {leader_id: version}).get(leader_id)


def isr_expansions(
    image: MetadataImage, broker_id: int, versions: Mapping[int, int]
) -> dict[int, m.AlterPartitionRequestData]:
    """Build AlterPartition requests, keyed by leader id, that add a broker to the ISRs it is missing from.

    `versions` maps leader ids to their AlterPartition versions. Partitions with other leaders are skipped.
    """
    epochs = {each.id: each.epoch for each in image.brokers.values()}
    changes: dict[int, dict[TopicPartition, tuple[PartitionRegistration, dict[int, int]]]] = {}
    for topic in image.topics_by_name.values():
        for number, state in topic.partitions.items():
            if broker_id in state.replicas and broker_id not in state.isr and state.leader in versions:
                isr = {each: epochs.get(each, -1) for each in (*state.isr, broker_id)}
                changes.setdefault(state.leader, {})[TopicPartition(topic.id, number)] = state, isr
    return {
        leader_id: alter_partition_request(leader_id, epochs[leader_id], own, versions[leader_id], image)
        for leader_id, own in changes.items()
    }
