"""The requests about records that a simulated broker can answer truthfully, since all its logs are empty.

`migration run` sends the first two to find out which partitions a broker leads, and whether it has lost records.
"""

from functools import partial
from typing import Final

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

_LATEST, _EARLIEST, _EARLIEST_LOCAL = -1, -2, -4
_DEBUGGING_REPLICA: Final = -2
"""The replica id with which tools read the offsets of a follower."""


def handlers_of_empty_logs(broker: BrokerState) -> dict[ApiKey, Handler]:
    """Return the handlers for a broker's listener."""
    return {
        ApiKey.OFFSET_FOR_LEADER_EPOCH: partial(_epoch_ends, broker),
        ApiKey.LIST_OFFSETS: partial(_list_offsets, broker),
        ApiKey.INIT_PRODUCER_ID: _init_producer_id,
    }


def _errors(broker: BrokerState, *, needs_leader: bool) -> dict[tuple[str, int], ErrorCode]:
    """Return the error code with which the broker answers for each partition that it knows."""
    return dict.fromkeys(broker.leaders, ErrorCode.NOT_LEADER_OR_FOLLOWER) | {
        key: ErrorCode.NONE
        for key, state in dict(broker.partitions).items()
        if state.leader == broker.broker_id or not needs_leader
    }


async def _epoch_ends(broker: BrokerState, request: OffsetForLeaderEpochRequestData, version: int) -> Message:
    errors, response = _errors(broker, needs_leader=True), epochs.OffsetForLeaderEpochResponseData()
    for topic in request.topics:
        ends = [
            epochs.EpochEndOffset(code, each.partition)
            if (code := errors.get((topic.topic, each.partition), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION))
            else epochs.EpochEndOffset(0, each.partition, each.leader_epoch, 0)
            for each in topic.partitions
        ]
        response.topics.append(epochs.OffsetForLeaderTopicResult(topic.topic, ends))
    return response


async def _list_offsets(broker: BrokerState, request: ListOffsetsRequestData, version: int) -> Message:
    """Report the offset 0 for the start and the end of a log, and none for a timestamp."""
    errors = _errors(broker, needs_leader=request.replica_id != _DEBUGGING_REPLICA)
    response = offsets.ListOffsetsResponseData()
    for topic in request.topics:
        results = [offsets.ListOffsetsPartitionResponse(each.partition_index) for each in topic.partitions]
        for wanted, result in zip(topic.partitions, results, strict=True):
            if code := errors.get((topic.name, wanted.partition_index), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION):
                result.error_code = code
            elif version == 0:
                result.old_style_offsets = [0]
            elif wanted.timestamp in (_LATEST, _EARLIEST, _EARLIEST_LOCAL):
                result.offset = 0
        response.topics.append(offsets.ListOffsetsTopicResponse(topic.name, results))
    return response


async def _init_producer_id(request: InitProducerIdRequestData, version: int) -> Message:
    """Give an idempotent producer an id, so that its first record fails at once. It would retry a rejection."""
    if request.transactional_id is None:
        return InitProducerIdResponseData(producer_id=0, producer_epoch=0)
    return InitProducerIdResponseData(error_code=ErrorCode.UNSUPPORTED_VERSION)
