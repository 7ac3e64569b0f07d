"""Partition leader elections: ElectLeaders, and the periodic preferred and unclean elections.

Source: ReplicationControlManager.electLeaders, maybeBalancePartitionLeaders, maybeElectUncleanLeaders (Kafka 3.9).
"""

from collections.abc import Callable
from enum import IntEnum
from typing import Final

from pykraft.core.controller.errors import ApiError, default_error
from pykraft.core.controller.partition_change import Election, PartitionChangeBuilder, leaderless_partitions
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.time_slices import (
    ENTRY_RESPONSE_US,
    Records,
    TimeSlice,
    TimeSliced,
    in_time_slices,
    validated,
)
from pykraft.core.image.model import NO_LEADER
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData
from pykraft.protocol.messages.elect_leaders_response import (
    ElectLeadersResponseData,
    PartitionResult,
    ReplicaElectionResult,
)
from pykraft.protocol.record_frame import ApiMessageAndVersion

ELECTIONS_PER_RUN_MAX: Final = 1_000
"""The maximum number of elections in one periodic run.

A run that reaches it is repeated at once. Source: ReplicationControlManager.MAX_ELECTIONS_PER_IMBALANCE.
"""


class ElectionType(IntEnum):
    """The electionType of an ElectLeaders request (ElectionType.java)."""

    PREFERRED = 0
    UNCLEAN = 1


def elect_leaders(
    ctx: OperationContext, request: ElectLeadersRequestData
) -> ControllerResult[ElectLeadersResponseData]:
    """Handle ElectLeaders. In a request for all partitions, the response omits those that need no election.

    Raises ApiError INVALID_REQUEST for an unknown election type, and TooManyRecordsError.
    """
    if request.topic_partitions is not None and not request.topic_partitions:
        return ControllerResult(ElectLeadersResponseData())
    try:
        election_type = ElectionType(request.election_type)
    except ValueError:
        raise ApiError(
            ErrorCode.INVALID_REQUEST,
            f"Unknown election type {request.election_type}. Use 0 (preferred) or 1 (unclean).",
        ) from None
    requested = _requested_partitions(ctx, request)

    def validator(ctx: OperationContext) -> Callable[[tuple[str, int]], Records]:
        builder = PartitionChangeBuilder(ctx)
        return lambda partition: [_elect(ctx, builder, *partition, election_type)]

    def elect(time_slice: TimeSlice) -> TimeSliced[ElectLeadersResponseData]:
        partitions = [(name, number) for name, numbers in requested for number in numbers]
        refusals, records = yield from validated(time_slice, partitions, validator, reads_partitions=True)
        time_slice.write(records)
        response = ElectLeadersResponseData()
        outcomes = iter(refusals)
        for name, numbers in requested:
            result = ReplicaElectionResult(topic=name)
            response.replica_election_results.append(result)
            for number, refusal in zip(numbers, outcomes, strict=False):
                if time_slice.is_over(ENTRY_RESPONSE_US):
                    yield
                if refusal is None:
                    result.partition_result.append(PartitionResult(number, 0, None))
                elif request.topic_partitions is not None or refusal.code is not ErrorCode.ELECTION_NOT_NEEDED:
                    result.partition_result.append(PartitionResult(number, refusal.code.value, refusal.message))
        return response

    return in_time_slices(ctx, elect, atomic=False)


def _requested_partitions(ctx: OperationContext, request: ElectLeadersRequestData) -> list[tuple[str, list[int]]]:
    if request.topic_partitions is None:
        return [(topic.name, list(topic.partitions)) for topic in ctx.image.topics_by_name.values()]
    return [(topic.topic, topic.partitions) for topic in request.topic_partitions]


def _elect(
    ctx: OperationContext, builder: PartitionChangeBuilder, name: str, number: int, election_type: ElectionType
) -> ApiMessageAndVersion:
    topic = ctx.image.topics_by_name.get(name)
    if topic is None:
        raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"No such topic as {name}")
    partition = topic.partitions.get(number)
    if partition is None:
        raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"No such partition as {name}-{number}")
    if election_type is ElectionType.PREFERRED:
        if partition.leader == partition.preferred_replica:
            raise default_error(ErrorCode.ELECTION_NOT_NEEDED)
        record = builder.build(topic.id, number, partition, Election.PREFERRED)
        if record is None:
            raise default_error(
                ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE,
                f"Broker {partition.preferred_replica} is fenced, shutting down or not in sync.",
            )
        return record
    if partition.leader != NO_LEADER:
        raise default_error(ErrorCode.ELECTION_NOT_NEEDED)
    record = builder.build(topic.id, number, partition, Election.UNCLEAN)
    if record is None:
        raise default_error(ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE, "Start one of the partition's brokers.")
    return record


def balance_partition_leaders(ctx: OperationContext) -> ControllerResult[bool]:
    """Move partition leadership to the preferred replicas where possible.

    The result's response is True if it stopped at ELECTIONS_PER_RUN_MAX elections and should be called again.
    """
    builder = PartitionChangeBuilder(ctx)
    records: list[ApiMessageAndVersion] = []
    for topic_id, number in sorted(ctx.image.not_preferred):
        partition = ctx.image.topics_by_id[topic_id].partitions[number]
        record = builder.build(topic_id, number, partition, Election.PREFERRED)
        if record is not None:
            records.append(record)
            if len(records) >= ELECTIONS_PER_RUN_MAX:
                return ControllerResult(True, records)
    return ControllerResult(False, records)


def elect_unclean_leaders(ctx: OperationContext) -> ControllerResult[bool]:
    """Elect leaders for leaderless partitions whose topics allow unclean elections.

    The result's response is True if it stopped at ELECTIONS_PER_RUN_MAX elections and should be called again.
    """
    builder = PartitionChangeBuilder(ctx)
    records: list[ApiMessageAndVersion] = []
    for topic, number, partition in leaderless_partitions(ctx.image):
        if builder.election(topic.name) is Election.UNCLEAN:
            record = builder.build(topic.id, number, partition, Election.UNCLEAN)
            if record is not None:
                records.append(record)
                if len(records) >= ELECTIONS_PER_RUN_MAX:
                    return ControllerResult(True, records)
    return ControllerResult(False, records)
