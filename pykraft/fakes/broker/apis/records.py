"""Produce and Fetch, on the broker's replicas. Source: ReplicaManager.scala."""

from __future__ import annotations

import trio

from pykraft.client.metadata_log import REPLICA_STATE_SINCE
from pykraft.fakes.broker.replica_manager import TICK_S, ReplicaManager
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import produce_response as p
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.messages.fetch_response import FetchableTopicResponse, FetchResponseData, PartitionData
from pykraft.protocol.messages.produce_request import ProduceRequestData


async def produce(replicas: ReplicaManager, request: ProduceRequestData, version: int) -> p.ProduceResponseData:
    """Handle Produce; with acks=all, wait for the high watermark to pass the records."""
    response, appended = p.ProduceResponseData(), []
    for topic in request.topic_data:
        results = []
        for data in topic.partition_data:
            replica = replicas.find(topic.name, topic.topic_id, data.index)
            error = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if replica is None else replica.leader_error(-1)
            result = p.PartitionProduceResponse(data.index, error, base_offset=-1)
            if replica is not None and not error:
                result.base_offset = replica.log.append(data.records or b"")
                replica.advance()
                appended.append((replica, replica.log.end_offset, result))
            results.append(result)
        response.responses.append(p.TopicProduceResponse(topic.name, topic.topic_id, results))
    if request.acks == -1:
        with trio.move_on_after(request.timeout_ms / 1000):
            while any(each.log.high_watermark < end for each, end, _ in appended):  # noqa: ASYNC110 - a short wait
                await trio.sleep(TICK_S)
        for replica, end_offset, result in appended:
            if replica.log.high_watermark < end_offset:
                result.error_code = ErrorCode.REQUEST_TIMED_OUT
    return response


async def fetch(replicas: ReplicaManager, request: FetchRequestData, version: int) -> FetchResponseData:
    """Handle the Fetch of a consumer or a follower; wait up to MaxWaitMs for records or an error."""
    replica_id = request.replica_state.replica_id if version >= REPLICA_STATE_SINCE else request.replica_id
    deadline_s = trio.current_time() + request.max_wait_ms / 1000
    while True:
        response = FetchResponseData()
        for topic in request.topics:
            results = [
                PartitionData(wanted.partition, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
                if (replica := replicas.find(topic.topic, topic.topic_id, wanted.partition)) is None
                else replica.fetch(wanted, replica_id, trio.current_time())
                for wanted in topic.partitions
            ]
            response.responses.append(FetchableTopicResponse(topic.topic, topic.topic_id, results))
        has_news = any(each.error_code or each.records for topic in response.responses for each in topic.partitions)
        if has_news or trio.current_time() >= deadline_s:
            return response
        await trio.sleep(TICK_S)
