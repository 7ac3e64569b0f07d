"""InitProducerId (22): a new id for an idempotent producer, or the next epoch of a transactional id.

Source: KafkaApis.handleInitProducerIdRequest.
"""

from itertools import chain
from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.broker.settings import number
from pykraft.broker.transactions.coordinator import TransactionCoordinator, authorize_transactional_id, for_version
from pykraft.broker.transactions.producer_ids import ProducerIds
from pykraft.core.controller.authorizer import AclOperation, AclResourceType
from pykraft.core.controller.errors import ApiError, default_error
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.init_producer_id_request import InitProducerIdRequestData
from pykraft.protocol.messages.init_producer_id_response import InitProducerIdResponseData
from pykraft.server.services import RequestError

_FENCED_SINCE: Final = 4


def _place_error(
    context: ClientContext, request: InitProducerIdRequestData, error: RequestError
) -> InitProducerIdResponseData:
    code = for_version(error.code, context.api_version, _FENCED_SINCE)
    return InitProducerIdResponseData(error_code=code, producer_epoch=-1)


@handles(ApiKey.INIT_PRODUCER_ID, place_error=_place_error)
async def handle(context: ClientContext, request: InitProducerIdRequestData) -> InitProducerIdResponseData:
    transactional_id, timeout_ms = request.transactional_id, request.transaction_timeout_ms
    if transactional_id is not None:
        authorize_transactional_id(context, AclOperation.WRITE, transactional_id)
    elif not context.may_on_cluster(AclOperation.IDEMPOTENT_WRITE) and not _may_write_some_topic(context):
        raise default_error(ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    if (request.producer_id == -1) != (request.producer_epoch == -1):
        raise ApiError(ErrorCode.INVALID_REQUEST, "The request has only one of a producer id and its epoch.")
    if transactional_id is None:
        await context.part(ProducerIds).refill()
        return InitProducerIdResponseData(producer_id=context.part(ProducerIds).take())
    if transactional_id and not 0 < timeout_ms <= number(context.services.config, "transaction.max.timeout.ms"):
        raise ApiError(ErrorCode.INVALID_TRANSACTION_TIMEOUT, "Give a timeout up to transaction.max.timeout.ms.")
    shard = context.part(TransactionCoordinator).shard(transactional_id)
    producer_id, epoch = await shard.init_producer(
        transactional_id, timeout_ms, request.producer_id, request.producer_epoch
    )
    return InitProducerIdResponseData(producer_id=producer_id, producer_epoch=epoch)


def _may_write_some_topic(context: ClientContext) -> bool:
    """Return whether the client has WRITE permission on any topic.

    This tries the resource name of each ACL, and the empty name, which stands for a topic without ACLs of its own.
    """
    names = chain([""], (acl.resource_name for acl in context.image.acls.values()))
    return any(context.authorize(AclOperation.WRITE, AclResourceType.TOPIC, name) for name in names)
