"""AddOffsetsToTxn (25): adds a group's partition of `__consumer_offsets` to a transaction.

Needs WRITE on the transactional id and READ on the group. Source: KafkaApis.handleAddOffsetsToTxnRequest.
"""

from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.coordinator.records import partition_for
from pykraft.broker.groups.coordinator import authorize_group
from pykraft.broker.groups.offsets_topic import OFFSETS_TOPIC
from pykraft.broker.registry import handles
from pykraft.broker.settings import number
from pykraft.broker.transactions.coordinator import TransactionCoordinator, authorize_transactional_id, for_version
from pykraft.broker.transactions.transaction import Producer
from pykraft.core.controller.authorizer import AclOperation
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.add_offsets_to_txn_request import AddOffsetsToTxnRequestData
from pykraft.protocol.messages.add_offsets_to_txn_response import AddOffsetsToTxnResponseData
from pykraft.server.services import RequestError

_FENCED_SINCE: Final = 2


def _place_error(
    context: ClientContext, request: AddOffsetsToTxnRequestData, error: RequestError
) -> AddOffsetsToTxnResponseData:
    return AddOffsetsToTxnResponseData(error_code=for_version(error.code, context.api_version, _FENCED_SINCE))


@handles(ApiKey.ADD_OFFSETS_TO_TXN, place_error=_place_error)
async def handle(context: ClientContext, request: AddOffsetsToTxnRequestData) -> AddOffsetsToTxnResponseData:
    authorize_transactional_id(context, AclOperation.WRITE, request.transactional_id)
    authorize_group(context, AclOperation.READ, request.group_id, needs_id=False)
    topic = context.image.topics_by_name.get(OFFSETS_TOPIC)
    count = number(context.services.config, "offsets.topic.num.partitions") if topic is None else len(topic.partitions)
    partition = OFFSETS_TOPIC, partition_for(request.group_id, count)
    shard = context.part(TransactionCoordinator).shard(request.transactional_id)
    producer = Producer(request.producer_id, request.producer_epoch)
    await shard.add_partitions(request.transactional_id, producer, [partition], version=0)
    return AddOffsetsToTxnResponseData()
