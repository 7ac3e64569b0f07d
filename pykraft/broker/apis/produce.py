"""Produce (0), from v3: appends one batch to each partition, after it has checked every record.

- acks=all waits for the high watermark. acks=0 gets no response, and any error closes the connection.
- A transaction's first batch in a partition is verified with the coordinator, which from v12 on adds the partition.
Sources: KafkaApis.handleProduceRequest, ReplicaManager.appendRecords.
"""

import logging
from collections.abc import Iterable
from contextlib import suppress
from typing import Final, NamedTuple

from pykraft.broker.context import ClientContext
from pykraft.broker.leader_hints import LeaderHints
from pykraft.broker.registry import handles
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.replication.replica_manager import AFTER_APPEND, wait_for_commits
from pykraft.broker.storage.log_validator import InvalidRecordsError, is_transactional, only_batch
from pykraft.broker.transactions.coordinator import authorize_transactional_id
from pykraft.broker.transactions.verifier import Verifier
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import ApiError, default_error
from pykraft.core.log.batch import read_header
from pykraft.gate import NoResponseError, OneWayRequestError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode, error_name
from pykraft.protocol.messages import produce_response as m
from pykraft.protocol.messages.produce_request import PartitionProduceData, ProduceRequestData
from pykraft.protocol.uuids import Uuid
from pykraft.server.services import RequestError

_ACKS_ALL: Final = -1
_LEADER_HINTS_SINCE: Final = 10
_TOPIC_IDS_SINCE: Final = 13
_ABORTABLE_SINCE: Final = 11
_ADDS_PARTITIONS_SINCE: Final = 12
_COORDINATOR_ERRORS: Final = (
    ErrorCode.NETWORK_EXCEPTION,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_COORDINATOR,
)
"""Transaction verification errors that are reported as NOT_ENOUGH_REPLICAS, which all producers retry."""
_WITHOUT_START_OFFSET: Final = (
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.MESSAGE_TOO_LARGE,
    ErrorCode.RECORD_LIST_TOO_LARGE,
    ErrorCode.CORRUPT_MESSAGE,
    ErrorCode.KAFKA_STORAGE_ERROR,
)

log = logging.getLogger(__name__)


class _Checked(NamedTuple):
    """One partition of a Produce request after validation, with its batch and its error, if any.

    If a request repeats a partition, Kafka appends the last well-formed batch, yet reports the error of a malformed
    one.
    """

    topic: str
    partition: int
    batch: bytes | None
    error: ApiError | None


class _Write(NamedTuple):
    """The result for a partition and, if its batch was appended, the replica and the offset after the batch."""

    topic: str
    result: m.PartitionProduceResponse
    appended: tuple[SimulatedPartition, int] | None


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


@handles(ApiKey.PRODUCE, place_error=_place_error, injects=True)
async def handle(context: ClientContext, request: ProduceRequestData) -> m.ProduceResponseData:
    has_transaction = any(
        is_transactional(each.records or b"") for topic in request.topic_data for each in topic.partition_data
    )
    if has_transaction:
        authorize_transactional_id(context, AclOperation.WRITE, request.transactional_id)
    topics: dict[tuple[str, Uuid], dict[int, list[PartitionProduceData]]] = {}
    for topic in request.topic_data:
        for data in topic.partition_data:
            topics.setdefault((topic.name, topic.topic_id), {}).setdefault(data.index, []).append(data)
    checked = {key: [_check(context, *key, each) for each in partitions.values()] for key, partitions in topics.items()}
    if has_transaction:
        await _verify(context, request.transactional_id or "", checked.values())
    response, writes = m.ProduceResponseData(), list[_Write]()
    for key, entries in checked.items():
        topic_writes = [_write(context, each, request.acks) for each in entries]
        response.responses.append(m.TopicProduceResponse(*key, [each.result for each in topic_writes]))
        writes += topic_writes
    if request.acks == _ACKS_ALL:
        await _wait_for_isr(writes, request.timeout_ms)
    if context.injected:
        for name, result, _ in writes:
            result.error_code = context.injected_error(name, result.index) or result.error_code
    failed = [each for each in writes if each.result.error_code]
    if request.acks == 0:
        for name, result, _ in failed[:1]:
            error = error_name(result.error_code)
            log.info("Closing a producer's connection: its write to %.249r with acks=0 has failed with %s", name, error)
        raise NoResponseError(closes=True) if failed else OneWayRequestError("acks=0")
    if failed and context.api_version >= _LEADER_HINTS_SINCE:
        _add_leader_hints(context, response, failed)
    return response


async def _wait_for_isr(writes: list[_Write], timeout_ms: int) -> None:
    """Wait until the ISR has each appended batch, and set the error code of its result."""
    appended = [(each.result, each.appended) for each in writes if each.appended is not None]
    codes = await wait_for_commits([each for _, each in appended], timeout_ms / 1000)
    for (result, _), code in zip(appended, codes, strict=True):
        result.error_code = code


def _add_leader_hints(context: ClientContext, response: m.ProduceResponseData, failed: list[_Write]) -> None:
    """Name the current leader of each failed partition in the response, with its endpoint (KIP-951)."""
    hints = LeaderHints(context)
    for name, result, _ in failed:
        result.current_leader = m.LeaderIdAndEpoch(*hints.leader(name, result.index, result.error_code))
    response.node_endpoints = [m.NodeEndpoint(*each) for each in hints.endpoints]


def _check(context: ClientContext, topic: str, topic_id: Uuid, entries: list[PartitionProduceData]) -> _Checked:
    """Validate a partition's data as far as possible without its replica.

    Raises ApiError where Kafka fails the whole request.
    """
    index, batch, failure = entries[0].index, None, None
    try:
        if context.api_version >= _TOPIC_IDS_SINCE:
            topic = context.services.replicas.topic_name(topic_id)
        _check_partition(context, topic, index)
    except ApiError as error:
        return _Checked(topic, index, None, error)
    for entry in entries:
        try:
            batch = only_batch(entry.records or b"", context.api_version)
        except ApiError as error:
            if error.code is ErrorCode.UNKNOWN_SERVER_ERROR:
                raise
            failure = error
    return _Checked(topic, index, batch, failure)


async def _verify(context: ClientContext, transactional_id: str, topics: Iterable[list[_Checked]]) -> None:
    """Verify transactional batches with the coordinator, and replace rejected ones by errors. Raises ApiError."""
    places, sequences, producers = {}, {}, set()
    for entries in topics:
        for position, (topic, index, batch, _) in enumerate(entries):
            if batch is not None and is_transactional(batch) and (header := read_header(batch)).producer_id >= 0:
                producers.add((header.producer_id, header.producer_epoch))
                with suppress(ApiError):  # The append reports it.
                    replica = context.services.replicas.find(topic, index)
                    places[replica], sequences[replica] = (entries, position), header.base_sequence
    if len(producers) > 1:
        raise ApiError(
            ErrorCode.INVALID_PRODUCER_ID_MAPPING, "Transactional records contained more than one producer ID"
        )
    if not producers:
        return
    adds, knows_abortable = (context.api_version >= each for each in (_ADDS_PARTITIONS_SINCE, _ABORTABLE_SINCE))
    errors = await context.part(Verifier).verify(
        transactional_id, producers.pop(), sequences, adds=adds, knows_abortable=knows_abortable
    )
    for replica, error in errors.items():
        if error.code in _COORDINATOR_ERRORS or (error.code is ErrorCode.CONCURRENT_TRANSACTIONS and not adds):
            reason = (
                f"Unable to verify the partition has been added to the transaction. Underlying error: {error.code.name}"
            )
            error = ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, reason)
        entries, position = places[replica]
        entries[position] = entries[position]._replace(batch=None, error=error)


def _write(context: ClientContext, checked: _Checked, acks: int) -> _Write:
    topic, index, batch, error = checked
    written = None if batch is None else _append(context, topic, index, batch, acks)
    if error is not None:
        return _Write(topic, _rejected(index, error.code, error.message), None)
    assert written is not None
    return written


def _check_partition(context: ClientContext, topic: str, index: int) -> None:
    services = context.services
    if context.injected_error(topic, index) not in AFTER_APPEND:
        context.check_injected(topic, index)
    context.check_topic_operation(AclOperation.WRITE, topic)
    if services.broker.has_own_image and services.replicas.state_of(topic, index) is None:
        raise default_error(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)


def _append(context: ClientContext, topic: str, index: int, batch: bytes, acks: int) -> _Write:
    replica = None
    try:
        if acks not in (_ACKS_ALL, 0, 1):
            raise ApiError(ErrorCode.INVALID_REQUIRED_ACKS, f"acks is {acks}: give 0, 1 or -1 (all).")
        if topic in INTERNAL_TOPICS:
            raise ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, f"Cannot append to internal topic {topic}")
        replica = context.services.replicas.find(topic, index)
        base_offset, end_offset, time_ms = replica.append(batch, needs_min_isr=acks == _ACKS_ALL)
    except ApiError as error:
        result = _rejected(index, error.code, error.message)
        if replica is not None and error.code not in _WITHOUT_START_OFFSET:
            result.log_start_offset = replica.log.start_offset
        if error.code is ErrorCode.UNKNOWN_SERVER_ERROR:  # Most clients hide the message.
            log.warning("Produce to %s fails: %s", replica, error.message)
        if isinstance(error, InvalidRecordsError):
            result.record_errors = [m.BatchIndexAndErrorMessage(*each) for each in error.records]
        return _Write(topic, result, None)
    result = m.PartitionProduceResponse(index, 0, base_offset, time_ms, replica.log.start_offset)
    return _Write(topic, result, (replica, end_offset))
