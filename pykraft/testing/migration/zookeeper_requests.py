"""What brokers ask of ZooKeeper's controller: ISR changes and producer ids. The caller holds the tree's lock.

Source: KafkaController (tryProcessAlterPartition, processAllocateProducerIds) in Kafka 3.9.
"""

from collections.abc import Collection, Mapping
from typing import Final

from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_partition_request as asked
from pykraft.protocol.messages import alter_partition_response as answered
from pykraft.protocol.messages.allocate_producer_ids_response import AllocateProducerIdsResponseData
from pykraft.testing.migration.controller_memory import KnownTopic
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.acls import WORLD_ALL
from pykraft.zookeeper.fake.tree import Tree
from pykraft.zookeeper.port import ANY_VERSION, Create, SetData

ALTER_PARTITION_VERSION: Final = 2
"""The version whose fields `alter_partition` reads. The request must also have the topics' names."""
BLOCK_SIZE: Final = 1000


def alter_partition(
    tree: Tree, topics: Mapping[str, KnownTopic], live: Collection[int], request: asked.AlterPartitionRequestData
) -> answered.AlterPartitionResponseData:
    """Write the ISRs that a leader may change, for the `topics` that the controller knows.

    Raises KeyError or ZnodeError if /controller_epoch is damaged.
    """
    epoch = znodes.decode_controller_epoch(tree.nodes[paths.CONTROLLER_EPOCH].data)
    response = answered.AlterPartitionResponseData()
    for topic in request.topics:
        is_known = topic.topic_name in topics and topics[topic.topic_name].id == topic.topic_id
        results = [
            _alter(tree, live, epoch, request.broker_id, topic.topic_name, each)
            if is_known
            else answered.PartitionData(each.partition_index, ErrorCode.UNKNOWN_TOPIC_ID)
            for each in topic.partitions
        ]
        response.topics.append(answered.TopicData(topic_id=topic.topic_id, partitions=results))
    return response


def _alter(
    tree: Tree, live: Collection[int], controller_epoch: int, leader: int, topic: str, wanted: asked.PartitionData
) -> answered.PartitionData:
    index, isr = wanted.partition_index, wanted.new_isr
    path = paths.topic_partition_state(topic, index)
    try:
        node = tree.nodes[path]
        state = znodes.decode_partition_state(topic, index, node.data)
    except KeyError, znodes.ZnodeError:
        return answered.PartitionData(index, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    if wanted.partition_epoch > node.version or wanted.leader_epoch > state.leader_epoch:
        return answered.PartitionData(index, ErrorCode.NOT_CONTROLLER)
    if wanted.leader_epoch < state.leader_epoch:
        return answered.PartitionData(index, ErrorCode.FENCED_LEADER_EPOCH)
    if (leader, isr) != (state.leader, state.isr):
        if wanted.partition_epoch < node.version:
            return answered.PartitionData(index, ErrorCode.INVALID_UPDATE_VERSION)
        if not all(each in live for each in isr):
            return answered.PartitionData(index, ErrorCode.INELIGIBLE_REPLICA)
        data = znodes.encode_partition_state(znodes.PartitionState(leader, state.leader_epoch, controller_epoch, isr))
        tree.multi([SetData(path, data, ANY_VERSION)], 0, ())
    return answered.PartitionData(
        index, leader_id=leader, leader_epoch=state.leader_epoch, isr=isr, partition_epoch=tree.nodes[path].version
    )


def allocate_producer_ids(tree: Tree, broker_id: int) -> AllocateProducerIdsResponseData:
    """Give a broker the block of producer ids after the one in /latest_producer_id_block."""
    node = tree.nodes.get(path := paths.PRODUCER_ID_BLOCK)
    try:
        last = znodes.decode_producer_id_block(None if node is None else node.data)
    except znodes.ZnodeError:
        return AllocateProducerIdsResponseData(error_code=ErrorCode.UNKNOWN_SERVER_ERROR)
    start = 0 if last is None else last.block_end + 1
    block = znodes.ProducerIdBlock(broker=broker_id, block_start=start, block_end=start + BLOCK_SIZE - 1)
    data = znodes.encode_producer_id_block(block)
    tree.multi([Create(path, data, acls=WORLD_ALL) if node is None else SetData(path, data, ANY_VERSION)], 0, ())
    return AllocateProducerIdsResponseData(producer_id_start=start, producer_id_len=BLOCK_SIZE)
