"""What leaders ask of the controller when the replicas of a broker are in sync again."""

from __future__ import annotations

from pykraft.image.metadata_image import MetadataImage
from pykraft.protocol.messages.alter_partition_request import (
    AlterPartitionRequestData,
    BrokerState,
    PartitionData,
    TopicData,
)

_EPOCHS_FROM = 3
"""The version of AlterPartition that names the epochs of the brokers. Source: AlterPartitionRequest.json."""


def expand_isrs(image: MetadataImage, leader_id: int, broker_id: int, version: int) -> AlterPartitionRequestData | None:
    """The request of a leader that takes a broker into the ISRs it is missing from; None if there are none."""
    topics = []
    for topic in image.topics_by_name.values():
        partitions = []
        for number, state in topic.partitions.items():
            if state.leader != leader_id or broker_id in state.isr or broker_id not in state.replicas:
                continue
            isr = [*state.isr, broker_id]
            partition = PartitionData(
                partition_index=number, leader_epoch=state.leader_epoch, partition_epoch=state.partition_epoch
            )
            if version < _EPOCHS_FROM:
                partition.new_isr = isr
            else:
                partition.new_isr_with_epochs = [BrokerState(each, image.brokers[each].epoch) for each in isr]
            partitions.append(partition)
        if partitions:
            topics.append(TopicData(topic_name=topic.name, topic_id=topic.id, partitions=partitions))
    if not topics:
        return None
    return AlterPartitionRequestData(leader_id, image.brokers[leader_id].epoch, topics)
