"""EndTxn (26): commits or aborts. The response comes once the outcome is replicated, and the markers follow.

From v5 on it bumps the epoch (KIP-890). Needs WRITE on the transactional id. Source: KafkaApis.handleEndTxnRequest.
"""

from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.broker.transactions.coordinator import TransactionCoordinator, authorize_transactional_id, for_version
from pykraft.broker.transactions.transaction import VERSION_2, Producer
from pykraft.core.controller.authorizer import AclOperation
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.end_txn_request import EndTxnRequestData
from pykraft.protocol.messages.end_txn_response import EndTxnResponseData
from pykraft.server.services import RequestError

_FENCED_SINCE: Final = 2
_BUMPS_EPOCH_SINCE: Final = 5


def _place_error(context: ClientContext, request: EndTxnRequestData, error: RequestError) -> EndTxnResponseData:
    return EndTxnResponseData(error_code=for_version(error.code, context.api_version, _FENCED_SINCE))


@handles(ApiKey.END_TXN, place_error=_place_error)
async def handle(context: ClientContext, request: EndTxnRequestData) -> EndTxnResponseData:
    authorize_transactional_id(context, AclOperation.WRITE, request.transactional_id)
    shard = context.part(TransactionCoordinator).shard(request.transactional_id)
    version = VERSION_2 if context.api_version >= _BUMPS_EPOCH_SINCE else 0
    producer = Producer(request.producer_id, request.producer_epoch)
    following = await shard.end(request.transactional_id, producer, version, commits=request.committed)
    return EndTxnResponseData(producer_id=following.id, producer_epoch=following.epoch)
