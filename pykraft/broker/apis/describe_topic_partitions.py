"""DescribeTopicPartitions (75): topics in the order of their names, in pages (KIP-966). Needs DESCRIBE on a topic.

Source: DescribeTopicPartitionsRequestHandler.java, KRaftMetadataCache.scala.
"""

from collections.abc import Collection
from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.metadata.metadata_cache import missing_topic_error, nodes, offline_replicas
from pykraft.broker.registry import handles
from pykraft.broker.settings import number
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.core.controller.authorizer import AclOperation, AclResourceType, authorized_operations
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, PartitionRegistration
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.describe_topic_partitions_request import DescribeTopicPartitionsRequestData
from pykraft.protocol.messages.describe_topic_partitions_response import Cursor, DescribeTopicPartitionsResponseData
from pykraft.protocol.messages.describe_topic_partitions_response import (
    DescribeTopicPartitionsResponsePartition as Partition,
)
from pykraft.protocol.messages.describe_topic_partitions_response import DescribeTopicPartitionsResponseTopic as Topic
from pykraft.server.services import RequestError

PAGE_SIZE: Final = "max.request.partition.size.limit"


def _place_error(
    context: object, request: DescribeTopicPartitionsRequestData, error: RequestError
) -> DescribeTopicPartitionsResponseData:
    return DescribeTopicPartitionsResponseData(topics=[Topic(error.code, each.name) for each in request.topics])


@handles(ApiKey.DESCRIBE_TOPIC_PARTITIONS, place_error=_place_error, settings=(PAGE_SIZE,), injects=True)
async def handle(
    context: ClientContext, request: DescribeTopicPartitionsRequestData
) -> DescribeTopicPartitionsResponseData:
    image, wanted, cursor = context.image, {each.name for each in request.topics}, request.cursor
    if cursor is not None and (cursor.partition_index < 0 or (wanted and cursor.topic_name not in wanted)):
        raise ApiError(ErrorCode.INVALID_REQUEST, "The cursor has to name a partition of one of the topics.")
    first_name, first_index = ("", 0) if cursor is None else (cursor.topic_name, cursor.partition_index)
    remaining = max(1, min(number(context.services.config, PAGE_SIZE), request.response_partition_limit))
    alive, response = nodes(image, context.requester.listener), DescribeTopicPartitionsResponseData()
    for name in sorted(name for name in wanted or image.topics_by_name if name >= first_name):
        if injected := context.injected_error(name):
            response.topics.append(Topic(injected, name))
            continue
        if not context.authorize(AclOperation.DESCRIBE, AclResourceType.TOPIC, name):
            response.topics += [Topic(ErrorCode.TOPIC_AUTHORIZATION_FAILED, name)] if wanted else []
            continue
        if not name and cursor is None:
            raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, "As in Kafka, an empty topic name fails the whole request.")
        if not remaining:
            response.next_cursor = Cursor(name, 0)
            break
        operations = authorized_operations(context.authorize, AclResourceType.TOPIC, name)
        described = Topic(name=name, is_internal=name in INTERNAL_TOPICS, topic_authorized_operations=operations)
        response.topics.append(described)
        if (topic := image.topics_by_name.get(name)) is None:
            described.error_code = missing_topic_error(name)
            continue
        indexes = range(first_index if name == first_name else 0, len(topic.partitions))
        described.topic_id = topic.id
        described.partitions = [_partition(image, alive, each, topic.partitions[each]) for each in indexes[:remaining]]
        if context.injected:
            for each in described.partitions:
                each.error_code = context.injected_error(name, each.partition_index)
        if len(indexes) > remaining:
            response.next_cursor = Cursor(name, indexes[remaining])
            break
        remaining -= len(indexes)
    return response


def _partition(image: MetadataImage, alive: Collection[int], index: int, state: PartitionRegistration) -> Partition:
    return Partition(
        partition_index=index,
        leader_id=state.leader if state.leader in alive else NO_LEADER,
        leader_epoch=state.leader_epoch,
        replica_nodes=list(state.replicas),
        isr_nodes=list(state.isr),
        eligible_leader_replicas=list(state.elr),
        last_known_elr=list(state.last_known_elr),
        offline_replicas=offline_replicas(image, alive, state),
    )
