"""AlterPartitionReassignments and ListPartitionReassignments.

Source: ReplicationControlManager.alterPartitionReassignments, PartitionReassignmentReplicas.java and
PartitionReassignmentRevert.java (Kafka 3.9).
"""

from collections.abc import Callable, Iterable

from pykraft.core.controller.errors import ApiError, default_error
from pykraft.core.controller.partition_change import Election, PartitionChangeBuilder
from pykraft.core.controller.placement import check_manual_assignment
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.time_slices import (
    ENTRY_RESPONSE_US,
    Records,
    Rejection,
    TimeSlice,
    TimeSliced,
    in_time_slices,
    validated,
)
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import PartitionRegistration, TopicImage
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequestData,
    ReassignablePartition,
)
from pykraft.protocol.messages.alter_partition_reassignments_response import (
    AlterPartitionReassignmentsResponseData,
    ReassignablePartitionResponse,
    ReassignableTopicResponse,
)
from pykraft.protocol.messages.list_partition_reassignments_request import ListPartitionReassignmentsRequestData
from pykraft.protocol.messages.list_partition_reassignments_response import (
    ListPartitionReassignmentsResponseData,
    OngoingPartitionReassignment,
    OngoingTopicReassignment,
)
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.uuids import Uuid


def alter_partition_reassignments(
    ctx: OperationContext, request: AlterPartitionReassignmentsRequestData
) -> ControllerResult[AlterPartitionReassignmentsResponseData]:
    """Move partitions to other replicas, or cancel moves (replicas null), partition by partition (v0 to v1).

    A request may forbid changes of the replication factor (v1, KIP-860).
    Raises TooManyRecordsError.
    """
    may_resize = request.allow_replication_factor_change or not request.topics  # Kafka then responds with the default.

    def validator(ctx: OperationContext) -> Callable[[tuple[str, ReassignablePartition]], Records]:
        builder = PartitionChangeBuilder(ctx)

        def alter(entry: tuple[str, ReassignablePartition]) -> Records:
            name, target = entry
            record = _alter(ctx, builder, name, target.partition_index, target.replicas, may_resize=may_resize)
            return [] if record is None else [record]

        return alter

    def move(time_slice: TimeSlice) -> TimeSliced[AlterPartitionReassignmentsResponseData]:
        targets = [(topic.name, target) for topic in request.topics for target in topic.partitions]
        refusals, records = yield from validated(time_slice, targets, validator, reads_partitions=True)
        time_slice.write(records)
        outcomes = iter(refusals)
        responses = []
        for topic in request.topics:
            partition_responses: list[ReassignablePartitionResponse] = []
            responses.append(ReassignableTopicResponse(name=topic.name, partitions=partition_responses))
            for target, refusal in zip(topic.partitions, outcomes, strict=False):
                if time_slice.is_over(ENTRY_RESPONSE_US):
                    yield
                partition_responses.append(_partition_response(target.partition_index, refusal))
        return AlterPartitionReassignmentsResponseData(
            error_message=None, allow_replication_factor_change=may_resize, responses=responses
        )

    return in_time_slices(ctx, move)


def _partition_response(number: int, refusal: Rejection | None) -> ReassignablePartitionResponse:
    if refusal is None:
        return ReassignablePartitionResponse(number, 0, None)
    return ReassignablePartitionResponse(number, refusal.code.value, refusal.message)


def _alter(
    ctx: OperationContext,
    builder: PartitionChangeBuilder,
    name: str,
    number: int,
    target: list[int] | None,
    *,
    may_resize: bool,
) -> ApiMessageAndVersion | None:
    topic = ctx.image.topics_by_name.get(name)
    if topic is None:
        raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"Unable to find a topic named {name}.")
    partition = topic.partitions.get(number)
    if partition is None:
        raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"Unable to find partition {name}:{number}.")
    if target is None:
        return _cancel(builder, topic, number, partition)
    check_manual_assignment(ctx.image, target, None)
    # A reassignment in progress counts as complete.
    size = len(set(partition.replicas) - set(partition.removing_replicas))
    if not may_resize and len(target) != size:
        raise ApiError(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            f"The replication factor is changed from {size} to {len(target)}",
        )
    removing = tuple(sorted(set(partition.replicas) - set(target)))
    adding = tuple(sorted(set(target) - set(partition.replicas)))
    # As in Kafka, an empty adding or removing list leaves that of an unfinished reassignment in place.
    return builder.build(
        topic.id,
        number,
        partition,
        Election.ONLINE,
        replicas=(*target, *removing),
        removing=removing or None,
        adding=adding or None,
    )


def _cancel(
    builder: PartitionChangeBuilder, topic: TopicImage, number: int, partition: PartitionRegistration
) -> ApiMessageAndVersion | None:
    """Build the record that cancels a reassignment and restores the original replicas.

    Raises ApiError. If none of them is in sync, the topic must allow unclean elections.
    """
    if not partition.is_reassigning:
        raise default_error(ErrorCode.NO_REASSIGNMENT_IN_PROGRESS)
    replicas = tuple(replica for replica in partition.replicas if replica not in partition.adding_replicas)
    isr = tuple(replica for replica in partition.isr if replica not in partition.adding_replicas)
    if not replicas:
        message = "Invalid replica assignment: addingReplicas contains all replicas."
        raise ApiError(ErrorCode.INVALID_REPLICA_ASSIGNMENT, message)
    election = builder.election(topic.name)
    if not isr:
        if election is not Election.UNCLEAN:
            raise ApiError(
                ErrorCode.INVALID_REPLICA_ASSIGNMENT,
                f"Unable to revert partition assignment for {topic.name}:{number} because it would require an unclean"
                " leader election. Start one of the brokers from before, or set unclean.leader.election.enable=true.",
            )
        isr = replicas[:1]
    return builder.build(topic.id, number, partition, election, isr=isr, replicas=replicas, removing=(), adding=())


def list_partition_reassignments(
    image: MetadataImage, request: ListPartitionReassignmentsRequestData
) -> ListPartitionReassignmentsResponseData:
    """The reassignments in progress, of the named partitions or of all; names that do not exist are left out."""
    response = ListPartitionReassignmentsResponseData(error_message=None)
    requested: Iterable[tuple[TopicImage | None, Iterable[int]]]
    if request.topics is None:
        numbers: dict[Uuid, list[int]] = {}
        for topic_id, number in sorted(image.reassigning):
            numbers.setdefault(topic_id, []).append(number)
        requested = [(image.topics_by_id[topic_id], listed) for topic_id, listed in numbers.items()]
    else:
        requested = [(image.topics_by_name.get(topic.name), topic.partition_indexes) for topic in request.topics]
    for topic_image, listed in requested:
        if topic_image is None:
            continue
        ongoing = [
            OngoingPartitionReassignment(
                partition_index=number,
                replicas=list(partition.replicas),
                adding_replicas=list(partition.adding_replicas),
                removing_replicas=list(partition.removing_replicas),
            )
            for number in listed
            if (partition := topic_image.partitions.get(number)) is not None and partition.is_reassigning
        ]
        if ongoing:
            response.topics.append(OngoingTopicReassignment(name=topic_image.name, partitions=ongoing))
    return response
