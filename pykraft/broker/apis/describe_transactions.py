"""DescribeTransactions (65): the transaction state of each requested transactional id.

Needs DESCRIBE on the transactional id. Topics on which the client lacks DESCRIBE are omitted.

Source: KafkaApis.handleDescribeTransactionsRequest.
"""

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.broker.transactions.coordinator import TransactionCoordinator, authorize_transactional_id
from pykraft.common.partitions import by_topic
from pykraft.core.controller.authorizer import AclOperation, AclResourceType
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import describe_transactions_response as m
from pykraft.protocol.messages.describe_transactions_request import DescribeTransactionsRequestData
from pykraft.server.services import RequestError


def _place_error(
    context: ClientContext, request: DescribeTransactionsRequestData, error: RequestError
) -> m.DescribeTransactionsResponseData:
    states = [m.TransactionState(error.code, each) for each in request.transactional_ids]
    return m.DescribeTransactionsResponseData(transaction_states=states)


@handles(ApiKey.DESCRIBE_TRANSACTIONS, place_error=_place_error)
async def handle(
    context: ClientContext, request: DescribeTransactionsRequestData
) -> m.DescribeTransactionsResponseData:
    states = [_describe(context, each) for each in request.transactional_ids]
    return m.DescribeTransactionsResponseData(transaction_states=states)


def _describe(context: ClientContext, transactional_id: str) -> m.TransactionState:
    try:
        authorize_transactional_id(context, AclOperation.DESCRIBE, transactional_id)
        known = context.part(TransactionCoordinator).shard(transactional_id).table.by_id.get(transactional_id)
    except ApiError as error:
        return m.TransactionState(error.code, transactional_id)
    if known is None:
        return m.TransactionState(ErrorCode.TRANSACTIONAL_ID_NOT_FOUND, transactional_id)
    topics = [
        m.TopicData(topic, indexes)
        for topic, indexes in by_topic(known.partitions).items()
        if context.authorize(AclOperation.DESCRIBE, AclResourceType.TOPIC, topic)
    ]
    return m.TransactionState(
        0, transactional_id, known.state.name, known.timeout_ms, known.start_ms, known.producer_id, known.epoch, topics
    )
