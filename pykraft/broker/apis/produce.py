"""Produce (0), from v3: appends one batch to each partition, as it comes.

- acks=all waits for the high watermark. acks=0 gets no response, and any error closes the connection.
Sources: KafkaApis.handleProduceRequest, ReplicaManager.appendRecords.
"""

from __future__ import annotations

from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.leader_hints import LeaderHints
from pykraft.broker.registry import handles
from pykraft.broker.replication.partition import Appended, SimulatedPartition
from pykraft.broker.replication.replica_manager import INTERNAL_TOPICS, wait_for_commits
from pykraft.broker.storage.log_validator import NO_TRANSACTIONS, InvalidRecordsError, only_batch
from pykraft.controller.authorizer import AclOperation
from pykraft.controller.errors import ApiError, default_error
from pykraft.gate import NoResponseError, OneWayRequestError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import produce_response as m
from pykraft.protocol.messages.produce_request import PartitionProduceData, ProduceRequestData
from pykraft.server.services import RequestError

_ACKS_ALL: Final = -1
_LEADER_HINTS_SINCE: Final = 10
_TOPIC_IDS_SINCE: Final = 13


def _rejected(index: int, code: ErrorCode, message: str | None) -> m.PartitionProduceResponse:
    return m.PartitionProduceResponse(index, code, base_offset=-1, error_message=message)


def _place_error(context: ClientContext, request: ProduceRequestData, error: RequestError) -> m.ProduceResponseData:
    if request.acks == 0:
        raise NoResponseError(closes=True)
    return m.ProduceResponseData(
        [
            m.TopicProduceResponse(
                topic.name, topic.topic_id, [_rejected(each.index, *error) for each in topic.partition_data]
            )
            for topic in request.topic_data
        ]
    )


@handles(ApiKey.PRODUCE, place_error=_place_error, min_version=3)
async def handle(context: ClientContext, request: ProduceRequestData) -> m.ProduceResponseData:
    if request.transactional_id is not None:
        raise ApiError(ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED, NO_TRANSACTIONS)
    if request.acks not in (_ACKS_ALL, 0, 1):
        raise ApiError(ErrorCode.INVALID_REQUIRED_ACKS, f"acks is {request.acks}: give 0, 1 or -1 (all).")
    response = m.ProduceResponseData()
    results: list[tuple[str, m.PartitionProduceResponse]] = []
    appends: list[tuple[SimulatedPartition, int]] = []
    for topic in request.topic_data:
        response.responses.append(m.TopicProduceResponse(topic.name, topic.topic_id))
        for data in topic.partition_data:
            name = topic.name
            try:
                if context.api_version >= _TOPIC_IDS_SINCE:
                    name = context.services.replicas.topic_name(topic.topic_id)
                replica, (base_offset, end_offset, time_ms) = _append(context, name, data, request.acks)
            except ApiError as error:
                result = _rejected(data.index, error.code, error.message)
                if isinstance(error, InvalidRecordsError):
                    result.record_errors = [m.BatchIndexAndErrorMessage(*each) for each in error.records]
            else:
                result = m.PartitionProduceResponse(data.index, 0, base_offset, time_ms, replica.log.start_offset)
                appends.append((replica, end_offset))
            response.responses[-1].partition_responses.append(result)
            results.append((name, result))
    if request.acks == 0:
        raise OneWayRequestError("acks=0") if len(appends) == len(results) else NoResponseError(closes=True)
    if request.acks == _ACKS_ALL:
        accepted = [result for _, result in results if not result.error_code]
        for result, code in zip(accepted, await wait_for_commits(appends, request.timeout_ms / 1000), strict=True):
            result.error_code = code
    if context.api_version >= _LEADER_HINTS_SINCE:
        hints = LeaderHints(context.services)
        for name, result in results:
            result.current_leader = m.LeaderIdAndEpoch(*hints.leader(name, result.index, result.error_code))
        response.node_endpoints = [m.NodeEndpoint(*each) for each in hints.endpoints]
    return response


def _append(
    context: ClientContext, topic: str, data: PartitionProduceData, acks: int
) -> tuple[SimulatedPartition, Appended]:
    """Raises ApiError."""
    replicas = context.services.replicas
    context.check_topic_operation(AclOperation.WRITE, topic)
    if topic not in replicas.topic_ids:
        raise default_error(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    batch = only_batch(data.records or b"", context.api_version)
    if topic in INTERNAL_TOPICS:
        raise ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, f"Cannot append to internal topic {topic}")
    replica = replicas.find(topic, data.index)
    return replica, replica.append(batch, needs_min_isr=acks == _ACKS_ALL)
