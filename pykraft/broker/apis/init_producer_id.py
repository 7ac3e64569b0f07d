"""InitProducerId (22), for idempotent producers; a transactional id is rejected.

Sources: KafkaApis.handleInitProducerIdRequest, ProducerIdManager.scala.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

import trio

from pykraft.broker.context import BrokerServices, ClientContext
from pykraft.broker.registry import handles, part
from pykraft.broker.storage.log_validator import NO_TRANSACTIONS
from pykraft.controller.authorizer import AclOperation, AclResourceType
from pykraft.controller.errors import ApiError, default_error
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData
from pykraft.protocol.messages.init_producer_id_request import InitProducerIdRequestData
from pykraft.protocol.messages.init_producer_id_response import InitProducerIdResponseData
from pykraft.server.services import RequestError


@part()
class ProducerIds:
    """Hands out producer ids from the blocks that the controller allocates."""

    def __init__(self, services: BrokerServices) -> None:
        self._broker, self._forwarder = services.broker, services.forwarder
        self._block: Iterator[int] = iter(())
        self._block_end = 0

    async def next_id(self) -> int:
        """Return an unused id. Raises ApiError COORDINATOR_LOAD_IN_PROGRESS, which clients retry."""
        if (producer_id := next(self._block, None)) is not None:
            return producer_id
        with suppress(trio.TooSlowError):
            block = await self._forwarder.send(
                AllocateProducerIdsRequestData(self._broker.broker_id, self._broker.epoch)
            )
            if not block.error_code and block.producer_id_start >= self._block_end and block.producer_id_len > 0:
                self._block_end = block.producer_id_start + block.producer_id_len
                self._block = iter(range(block.producer_id_start, self._block_end))
        if (producer_id := next(self._block, None)) is None:
            raise ApiError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, "The controller has allocated no producer ids.")
        return producer_id


def _place_error(
    context: ClientContext, request: InitProducerIdRequestData, error: RequestError
) -> InitProducerIdResponseData:
    return InitProducerIdResponseData(error_code=error.code, producer_epoch=-1)


@handles(ApiKey.INIT_PRODUCER_ID, place_error=_place_error)
async def handle(context: ClientContext, request: InitProducerIdRequestData) -> InitProducerIdResponseData:
    if request.transactional_id is not None:
        raise ApiError(ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED, NO_TRANSACTIONS)
    if not context.may_on_cluster(AclOperation.IDEMPOTENT_WRITE) and not _may_write_some_topic(context):
        raise default_error(ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    if (request.producer_id == -1) != (request.producer_epoch == -1):
        raise ApiError(ErrorCode.INVALID_REQUEST, "The request has only one of a producer id and its epoch.")
    return InitProducerIdResponseData(producer_id=await context.part(ProducerIds).next_id())


def _may_write_some_topic(context: ClientContext) -> bool:
    """Try the name of each ACL, and the empty name, which stands for a topic without ACLs of its own."""
    names = {"", *(acl.resource_name for acl in context.image.acls.values())}
    return any(context.authorize(AclOperation.WRITE, AclResourceType.TOPIC, name) for name in names)
