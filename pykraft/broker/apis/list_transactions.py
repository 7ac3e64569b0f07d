"""ListTransactions (66): this coordinator's transactional ids on which the client has DESCRIBE.

Source: TransactionStateManager.listTransactionStates.
"""

from pykraft.broker.context import ClientContext
from pykraft.broker.patterns.matching import matched
from pykraft.broker.registry import handles
from pykraft.broker.transactions.coordinator import TransactionCoordinator
from pykraft.broker.transactions.transaction import State
from pykraft.core.controller.authorizer import AclOperation, AclResourceType
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages import list_transactions_response as m
from pykraft.protocol.messages.list_transactions_request import ListTransactionsRequestData
from pykraft.server.services import RequestError


def _place_error(
    context: ClientContext, request: ListTransactionsRequestData, error: RequestError
) -> m.ListTransactionsResponseData:
    return m.ListTransactionsResponseData(error_code=error.code)


@handles(ApiKey.LIST_TRANSACTIONS, place_error=_place_error)
async def handle(context: ClientContext, request: ListTransactionsRequestData) -> m.ListTransactionsResponseData:
    states, producer_ids = dict.fromkeys(request.state_filters), set(request.producer_id_filters)
    begun_before_ms = context.services.replicas.wall_time_ms() - request.duration_filter
    transactions = dict(context.part(TransactionCoordinator).transactions())
    if request.transactional_id_pattern:
        transactions = {
            each: transactions[each] for each in await matched(request.transactional_id_pattern, transactions)
        }
    return m.ListTransactionsResponseData(
        unknown_state_filters=[each for each in states if each not in State.__members__],
        transaction_states=[
            m.TransactionState(transactional_id, each.producer_id, each.state.name)
            for transactional_id, each in transactions.items()
            if (not states or each.state.name in states)
            and (not producer_ids or each.producer_id in producer_ids)
            and (request.duration_filter < 0 or each.start_ms < begun_before_ms)
            and context.authorize(AclOperation.DESCRIBE, AclResourceType.TRANSACTIONAL_ID, transactional_id)
        ],
    )
