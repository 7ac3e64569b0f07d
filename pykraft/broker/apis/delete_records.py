"""DeleteRecords (21): advances the log start offset, and waits until the live followers have done so too.

Sources: ReplicaManager.deleteRecords, DelayedDeleteRecords.scala.
"""

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.replication.replica_manager import wait_for
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import delete_records_response as m
from pykraft.protocol.messages.delete_records_request import DeleteRecordsRequestData
from pykraft.server.services import RequestError


def _place_error(
    context: ClientContext, request: DeleteRecordsRequestData, error: RequestError
) -> m.DeleteRecordsResponseData:
    return m.DeleteRecordsResponseData(
        topics=[
            m.DeleteRecordsTopicResult(
                topic.name,
                [m.DeleteRecordsPartitionResult(each.partition_index, -1, error.code) for each in topic.partitions],
            )
            for topic in request.topics
        ]
    )


@handles(ApiKey.DELETE_RECORDS, place_error=_place_error, injects=True)
async def handle(context: ClientContext, request: DeleteRecordsRequestData) -> m.DeleteRecordsResponseData:
    replicas = context.services.replicas
    last = {(topic.name, each.partition_index): each for topic in request.topics for each in topic.partitions}
    for topic in request.topics:  # As in Kafka, a repeated partition has its last offset.
        topic.partitions = [each for each in topic.partitions if each is last[topic.name, each.partition_index]]
    response = _place_error(context, request, RequestError(ErrorCode.REQUEST_TIMED_OUT, None))
    deleted: list[tuple[SimulatedPartition, int, m.DeleteRecordsPartitionResult]] = []
    for topic, results in zip(request.topics, response.topics, strict=True):
        for wanted, result in zip(topic.partitions, results.partitions, strict=True):
            injected = context.injected_error(topic.name, wanted.partition_index)
            try:
                if injected is not ErrorCode.REQUEST_TIMED_OUT:  # That error comes after the leader has deleted.
                    context.check_injected(topic.name, wanted.partition_index)
                context.check_topic_operation(AclOperation.DELETE, topic.name)
                if topic.name in INTERNAL_TOPICS and replicas.state_of(topic.name, wanted.partition_index) is not None:
                    raise ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, f"{topic.name} is an internal topic.")
                replica = replicas.find(topic.name, wanted.partition_index)
                offset = replica.delete_records(wanted.offset)
                if not injected:
                    result.low_watermark = _low_watermark(replica, context.image)
                    deleted.append((replica, offset, result))
            except ApiError as error:
                result.error_code = injected or error.code

    def is_complete() -> bool:
        for replica, offset, result in deleted:
            if result.error_code != ErrorCode.REQUEST_TIMED_OUT:
                continue
            if not replica.is_leader:
                result.error_code = ErrorCode.NOT_LEADER_OR_FOLLOWER
            elif (low_watermark := _low_watermark(replica, context.image)) >= offset:
                result.error_code, result.low_watermark = ErrorCode.NONE, low_watermark
        return all(result.error_code != ErrorCode.REQUEST_TIMED_OUT for _, _, result in deleted)

    await wait_for([replica for replica, _, _ in deleted], is_complete, request.timeout_ms / 1000)
    is_complete()
    return response


def _low_watermark(replica: SimulatedPartition, image: MetadataImage) -> int:
    """Return the lowest log start offset of the replicas on unfenced brokers."""
    live = [each for each in replica.followers if each in image.brokers and not image.brokers[each].fenced]
    return min([replica.log.start_offset, *(replica.followers[each].start_offset for each in live)])
