"""The requests about records that a simulated broker can answer truthfully, since all its logs are empty.

`migration run` sends the first two to find out which partitions a broker leads, and whether it has lost records.
"""

from __future__ import annotations

from functools import partial

from pykraft.broker.network.listener import Handler
from pykraft.broker.state import BrokerState
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages import list_offsets_response as offsets
from pykraft.protocol.messages import offset_for_leader_epoch_response as epochs
from pykraft.protocol.messages.init_producer_id_request import InitProducerIdRequestData
from pykraft.protocol.messages.init_producer_id_response import InitProducerIdResponseData
from pykraft.protocol.messages.list_offsets_request import ListOffsetsRequestData
from pykraft.protocol.messages.offset_for_leader_epoch_request import OffsetForLeaderEpochRequestData


def handlers_of_empty_logs(broker: BrokerState) -> dict[ApiKey, Handler]:
    """Return the handlers for a broker's listener."""
    return {
        ApiKey.OFFSET_FOR_LEADER_EPOCH: partial(_epoch_ends, broker),
        ApiKey.LIST_OFFSETS: partial(_list_offsets, broker),
        ApiKey.INIT_PRODUCER_ID: _init_producer_id,
    }


def _led(broker: BrokerState) -> set[tuple[str, int]]:
    return {key for key, state in dict(broker.partitions).items() if state.leader == broker.broker_id}


async def _epoch_ends(broker: BrokerState, request: OffsetForLeaderEpochRequestData, version: int) -> Message:
    led, response = _led(broker), epochs.OffsetForLeaderEpochResponseData()
    for topic in request.topics:
        ends = [
            epochs.EpochEndOffset(0, each.partition, each.leader_epoch, 0)
            if (topic.topic, each.partition) in led
            else epochs.EpochEndOffset(ErrorCode.NOT_LEADER_OR_FOLLOWER, each.partition)
            for each in topic.partitions
        ]
        response.topics.append(epochs.OffsetForLeaderTopicResult(topic.topic, ends))
    return response


async def _list_offsets(broker: BrokerState, request: ListOffsetsRequestData, version: int) -> Message:
    """Report the offset 0 for the start and the end of a log, and none for a timestamp."""
    led, response = _led(broker), offsets.ListOffsetsResponseData()
    for topic in request.topics:
        results = [offsets.ListOffsetsPartitionResponse(each.partition_index) for each in topic.partitions]
        for wanted, result in zip(topic.partitions, results, strict=True):
            if (topic.name, wanted.partition_index) not in led:
                result.error_code = ErrorCode.NOT_LEADER_OR_FOLLOWER
            elif version == 0:
                result.old_style_offsets = [0]
            elif wanted.timestamp in (-1, -2):
                result.offset = 0
        response.topics.append(offsets.ListOffsetsTopicResponse(topic.name, results))
    return response


async def _init_producer_id(request: InitProducerIdRequestData, version: int) -> Message:
    """Give an idempotent producer an id, so that its first record fails at once. It would retry a rejection."""
    if request.transactional_id is None:
        return InitProducerIdResponseData(producer_id=0, producer_epoch=0)
    return InitProducerIdResponseData(error_code=ErrorCode.UNSUPPORTED_VERSION)
