"""AddPartitionsToTxn (24): adds all of the partitions to a transaction, or none.

- Up to v3 clients send it. They need WRITE on the transactional id and on the topics.
- From v4 on brokers send it. It needs CLUSTER_ACTION, can have several transactions, and can be verify-only.
Source: KafkaApis.handleAddPartitionsToTxnRequest.
"""

from collections.abc import Mapping
from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.broker.transactions.coordinator import TransactionCoordinator, authorize_transactional_id, for_version
from pykraft.broker.transactions.transaction import VERSION_2, PartitionName, Producer
from pykraft.broker.transactions.verifier import OF_BROKERS_SINCE
from pykraft.common.partitions import by_topic
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.core.controller.authorizer import AclOperation, AclResourceType
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import add_partitions_to_txn_response as m
from pykraft.protocol.messages.add_partitions_to_txn_request import (
    AddPartitionsToTxnRequestData,
    AddPartitionsToTxnTransaction,
)
from pykraft.server.services import RequestError

_FENCED_SINCE: Final = 2


def _transactions(
    context: ClientContext, request: AddPartitionsToTxnRequestData
) -> list[AddPartitionsToTxnTransaction]:
    if context.api_version >= OF_BROKERS_SINCE:
        return list(request.transactions)
    producer = request.v3_and_below_producer_id, request.v3_and_below_producer_epoch
    topics = request.v3_and_below_topics
    return [AddPartitionsToTxnTransaction(request.v3_and_below_transactional_id, *producer, topics=topics)]


def _names(transaction: AddPartitionsToTxnTransaction) -> list[PartitionName]:
    return [(topic.name, index) for topic in transaction.topics for index in topic.partitions]


def _results(codes: Mapping[PartitionName, ErrorCode]) -> list[m.AddPartitionsToTxnTopicResult]:
    return [
        m.AddPartitionsToTxnTopicResult(
            topic, [m.AddPartitionsToTxnPartitionResult(index, codes[topic, index]) for index in indexes]
        )
        for topic, indexes in by_topic(codes).items()
    ]


def _place_error(
    context: ClientContext, request: AddPartitionsToTxnRequestData, error: RequestError
) -> m.AddPartitionsToTxnResponseData:
    if context.api_version >= OF_BROKERS_SINCE:
        return m.AddPartitionsToTxnResponseData(error_code=error.code)
    codes = dict.fromkeys(_names(_transactions(context, request)[0]), error.code)
    return m.AddPartitionsToTxnResponseData(results_by_topic_v3_and_below=_results(codes))


@handles(ApiKey.ADD_PARTITIONS_TO_TXN, place_error=_place_error, injects=True)
async def handle(context: ClientContext, request: AddPartitionsToTxnRequestData) -> m.AddPartitionsToTxnResponseData:
    if context.api_version < OF_BROKERS_SINCE:
        (only,) = _transactions(context, request)
        authorize_transactional_id(context, AclOperation.WRITE, only.transactional_id)
        return m.AddPartitionsToTxnResponseData(results_by_topic_v3_and_below=_results(await _add(context, only)))
    context.check_cluster_operation(AclOperation.CLUSTER_ACTION)
    return m.AddPartitionsToTxnResponseData(
        results_by_transaction=[
            m.AddPartitionsToTxnResult(each.transactional_id, _results(await _add(context, each)))
            for each in request.transactions
        ]
    )


async def _add(context: ClientContext, transaction: AddPartitionsToTxnTransaction) -> dict[PartitionName, ErrorCode]:
    codes = {name: _partition_error(context, *name) for name in _names(transaction)}
    if any(codes.values()):
        return {name: code or ErrorCode.OPERATION_NOT_ATTEMPTED for name, code in codes.items()}
    transactional_id, release = transaction.transactional_id, context.services.config.release
    producer = Producer(transaction.producer_id, transaction.producer_epoch)
    try:
        shard = context.part(TransactionCoordinator).shard(transactional_id)
        if transaction.verify_only:
            added = shard.table.verified(transactional_id, producer)
            code = (
                ErrorCode.TRANSACTION_ABORTABLE if release.has_abortable_transactions else ErrorCode.INVALID_TXN_STATE
            )
            return {name: ErrorCode.NONE if name in added else code for name in codes}
        version = VERSION_2 if context.api_version >= OF_BROKERS_SINCE and release.verifies_each_producer_epoch else 0
        await shard.add_partitions(transactional_id, producer, codes, version)
    except ApiError as error:
        return dict.fromkeys(codes, for_version(error.code, context.api_version, _FENCED_SINCE))
    return codes


def _partition_error(context: ClientContext, topic: str, index: int) -> ErrorCode:
    if code := context.injected_error(topic, index):
        return code
    if context.api_version < OF_BROKERS_SINCE and (
        topic in INTERNAL_TOPICS or not context.authorize(AclOperation.WRITE, AclResourceType.TOPIC, topic)
    ):
        return ErrorCode.TOPIC_AUTHORIZATION_FAILED
    is_known = context.services.replicas.state_of(topic, index) is not None
    return ErrorCode.NONE if is_known else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
