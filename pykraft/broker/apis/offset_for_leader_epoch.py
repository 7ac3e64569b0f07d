"""OffsetForLeaderEpoch (23): the end offset of a leader epoch, with which consumers detect truncation (KIP-320).

Source: Partition.lastOffsetForLeaderEpoch.
"""

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages import offset_for_leader_epoch_response as m
from pykraft.protocol.messages.offset_for_leader_epoch_request import (
    OffsetForLeaderEpochRequestData,
    OffsetForLeaderPartition,
)
from pykraft.server.services import RequestError


def _place_error(
    context: ClientContext, request: OffsetForLeaderEpochRequestData, error: RequestError
) -> m.OffsetForLeaderEpochResponseData:
    return m.OffsetForLeaderEpochResponseData(
        topics=[
            m.OffsetForLeaderTopicResult(
                topic.topic, [m.EpochEndOffset(error.code, each.partition) for each in topic.partitions]
            )
            for topic in request.topics
        ]
    )


@handles(ApiKey.OFFSET_FOR_LEADER_EPOCH, place_error=_place_error, injects=True)
async def handle(
    context: ClientContext, request: OffsetForLeaderEpochRequestData
) -> m.OffsetForLeaderEpochResponseData:
    def result(topic: str, wanted: OffsetForLeaderPartition) -> m.EpochEndOffset:
        try:
            context.check_injected(topic, wanted.partition)
            if not context.may_on_cluster(AclOperation.CLUSTER_ACTION):
                context.check_topic_operation(AclOperation.DESCRIBE, topic)
            replica = context.services.replicas.leader(topic, wanted.partition, wanted.current_leader_epoch)
        except ApiError as error:
            return m.EpochEndOffset(error.code, wanted.partition)
        return m.EpochEndOffset(0, wanted.partition, *replica.log.end_of_epoch(wanted.leader_epoch))

    return m.OffsetForLeaderEpochResponseData(
        topics=[
            m.OffsetForLeaderTopicResult(topic.topic, [result(topic.topic, each) for each in topic.partitions])
            for topic in request.topics
        ]
    )
