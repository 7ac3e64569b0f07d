"""InitProducerId, for idempotent producers. Source: ProducerIdManager.scala."""

from __future__ import annotations

from collections.abc import Iterator

from pykraft.fakes.broker.apis.forwarding import Forwarder
from pykraft.fakes.broker.state import BrokerState
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData
from pykraft.protocol.messages.init_producer_id_response import InitProducerIdResponseData


class ProducerIds:
    """Hands out producer ids from the blocks that the controller allocates."""

    def __init__(self, broker: BrokerState, forwarder: Forwarder) -> None:
        self._broker, self._forwarder = broker, forwarder
        self._block: Iterator[int] = iter(())
        self._last_id = -1

    async def init_producer_id(self, request: Message, version: int) -> InitProducerIdResponseData:
        """Handle InitProducerId."""
        producer_id = next(self._block, None)
        if producer_id is None:
            block = await self._forwarder.send(
                AllocateProducerIdsRequestData(self._broker.broker_id, self._broker.epoch)
            )
            if block.error_code or block.producer_id_start <= self._last_id:
                return InitProducerIdResponseData(error_code=ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
            self._block = iter(range(block.producer_id_start, block.producer_id_start + block.producer_id_len))
            producer_id = next(self._block)
        self._last_id = producer_id
        return InitProducerIdResponseData(producer_id=producer_id)
