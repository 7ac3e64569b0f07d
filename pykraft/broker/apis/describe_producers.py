"""DescribeProducers (61): a replica's producers and their open transactions. Source: UnifiedLog.activeProducers."""

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.common.topic_names import topic_name_problem
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import describe_producers_response as m
from pykraft.protocol.messages.describe_producers_request import DescribeProducersRequestData
from pykraft.server.services import RequestError


def _place_error(
    context: ClientContext, request: DescribeProducersRequestData, error: RequestError
) -> m.DescribeProducersResponseData:
    return m.DescribeProducersResponseData(
        topics=[
            m.TopicResponse(topic.name, [m.PartitionResponse(each, *error) for each in topic.partition_indexes])
            for topic in request.topics
        ]
    )


@handles(ApiKey.DESCRIBE_PRODUCERS, place_error=_place_error, injects=True)
async def handle(context: ClientContext, request: DescribeProducersRequestData) -> m.DescribeProducersResponseData:
    def result(topic: str, index: int) -> m.PartitionResponse:
        try:
            context.check_injected(topic, index)
            if (problem := topic_name_problem(topic)) is not None:
                raise ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, problem)
            context.check_topic_operation(AclOperation.READ, topic)
            known = context.services.replicas.find(topic, index).log.producers
        except ApiError as error:
            return m.PartitionResponse(index, error.code)
        producers = [
            m.ProducerState(
                producer_id,
                each.epoch,
                each.last_sequence,
                each.last.max_timestamp_ms,
                each.coordinator_epoch,
                known.transactions.open.get(producer_id, -1),
            )
            for producer_id, each in known.by_id.items()
        ]
        return m.PartitionResponse(index, active_producers=producers)

    return m.DescribeProducersResponseData(
        topics=[
            m.TopicResponse(topic.name, [result(topic.name, each) for each in topic.partition_indexes])
            for topic in request.topics
        ]
    )
