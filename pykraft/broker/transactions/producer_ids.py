"""The producer ids that a broker hands out. Source: ProducerIdManager.scala."""

from contextlib import suppress

import trio

from pykraft.broker.context import BrokerServices
from pykraft.broker.registry import part
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData


@part()
class ProducerIds:
    """Hands out producer ids from the blocks that the controller allocates."""

    def __init__(self, services: BrokerServices) -> None:
        self._broker, self._forwarder = services.broker, services.forwarder
        self._next = self._block_end = 0

    async def refill(self) -> None:
        """Request a block from the controller, if the last one is used up."""
        if self._next < self._block_end:
            return
        with suppress(trio.TooSlowError):
            block = await self._forwarder.send(
                AllocateProducerIdsRequestData(self._broker.broker_id, self._broker.epoch)
            )
            if not block.error_code and block.producer_id_start >= self._block_end and block.producer_id_len > 0:
                self._next, self._block_end = block.producer_id_start, block.producer_id_start + block.producer_id_len

    def take(self) -> int:
        """Return an unused id. Raises ApiError COORDINATOR_LOAD_IN_PROGRESS, which clients retry."""
        if self._next >= self._block_end:
            raise ApiError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, "The controller has allocated no producer ids.")
        self._next += 1
        return self._next - 1
