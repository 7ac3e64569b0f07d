"""New partitions: their records, and CreatePartitions.

Source: ReplicationControlManager.createPartitions, ControllerApis.createPartitions (Kafka 3.9).
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence

from msgspec.structs import replace

from pykraft.core.controller.authorizer import AclOperation, AclResourceType, Authorize, allow_all
from pykraft.core.controller.errors import (
    RECORDS_PER_USER_OPERATION_MAX,
    ApiError,
    TooManyRecordsError,
    check_record_limit,
    default_error,
)
from pykraft.core.controller.mutation_quotas import UNBOUNDED, MutationQuota
from pykraft.core.controller.partition_change import active_brokers, default_directory
from pykraft.core.controller.placement import StripedReplicaPlacer, check_manual_assignment, usable_brokers
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.time_slices import (
    ENTRY_RESPONSE_US,
    Records,
    TimeSlice,
    TimeSliced,
    in_time_slices,
    validated,
)
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import TopicImage
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_partitions_request import CreatePartitionsRequestData, CreatePartitionsTopic
from pykraft.protocol.messages.create_partitions_response import (
    CreatePartitionsResponseData,
    CreatePartitionsTopicResult,
)
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.uuids import Uuid


class NewPartitions:
    """Builds the PartitionRecords for one request's new partitions, caching the values that they share."""

    def __init__(self, ctx: OperationContext) -> None:
        version = ctx.image.metadata_version
        self._image = ctx.image
        self._active = active_brokers(ctx.image)
        self.placer = StripedReplicaPlacer(ctx.rng, usable_brokers(ctx))
        self._record_version = version.partition_record_version
        self._has_directories = version.is_directory_assignment_supported
        self._models: dict[tuple[int, ...], PartitionRecord] = {}

    def record(
        self, topic_id: Uuid, number: int, replicas: tuple[int, ...], no_active_replica: ErrorCode
    ) -> ApiMessageAndVersion:
        """Build a new partition's record. Its active replicas are the ISR, and the first of them is the leader.

        The records of partitions with the same replicas share their lists. Raises ApiError with the code
        `no_active_replica` when every replica is fenced or shutting down.
        """
        model = self._models.get(replicas)
        if model is None:
            model = self._models[replicas] = self._model(number, replicas, no_active_replica)
        return ApiMessageAndVersion(replace(model, partition_id=number, topic_id=topic_id), self._record_version)

    def in_sync(self, number: int, replicas: Sequence[int], no_active_replica: ErrorCode) -> list[int]:
        """Return a new partition's initial ISR.

        Raises ApiError with the code `no_active_replica` if every replica is fenced or shutting down.
        """
        isr = [replica for replica in replicas if replica in self._active]
        if not isr:
            if no_active_replica is ErrorCode.INVALID_REPLICA_ASSIGNMENT:
                what = f"All brokers specified in the manual partition assignment for partition {number} are"
            else:
                what = f"Unable to replicate the partition {len(replicas)} time(s): All brokers are currently"
            raise ApiError(no_active_replica, f"{what} fenced or in controlled shutdown.")
        return isr

    def _model(self, number: int, replicas: tuple[int, ...], no_active_replica: ErrorCode) -> PartitionRecord:
        isr = self.in_sync(number, replicas, no_active_replica)
        directories = [default_directory(self._image, each) for each in replicas] if self._has_directories else []
        return PartitionRecord(
            replicas=list(replicas),
            isr=isr,
            leader=isr[0],
            leader_epoch=0,
            partition_epoch=0,
            directories=directories,
        )


def create_partitions(
    ctx: OperationContext,
    request: CreatePartitionsRequestData,
    authorize: Authorize = allow_all,
    quota: MutationQuota = UNBOUNDED,
) -> ControllerResult[CreatePartitionsResponseData]:
    """Handle CreatePartitions. Each topic succeeds or fails independently. Raises TooManyRecordsError.

    Needs ALTER on each topic. Each partition is charged to `quota`, even with validateOnly. If the quota is exceeded,
    the topic gets THROTTLING_QUOTA_EXCEEDED.
    """

    def validator(ctx: OperationContext) -> Callable[[CreatePartitionsTopic], Records]:
        new_partitions = NewPartitions(ctx)

        def add(topic: CreatePartitionsTopic) -> Records:
            if not authorize(AclOperation.ALTER, AclResourceType.TOPIC, topic.name):
                raise ApiError(ErrorCode.TOPIC_AUTHORIZATION_FAILED, "")
            return _add_partitions(ctx, topic, new_partitions)

        return add

    def admit(ctx: OperationContext, topic: CreatePartitionsTopic, records: Records) -> None:
        quota.record(len(records), ctx.now_ms)

    def work(time_slice: TimeSlice) -> TimeSliced[CreatePartitionsResponseData]:
        occurrences = Counter(topic.name for topic in request.topics)
        topics = [topic for topic in request.topics if occurrences[topic.name] == 1]
        if time_slice.ctx.config.release.counts_additional_partitions:
            _check_total(time_slice.ctx.image, topics)
        refusals, records = yield from validated(time_slice, topics, validator, admit=admit, reads_partitions=True)
        if not request.validate_only:
            time_slice.write(records)
        results = [
            CreatePartitionsTopicResult(name, ErrorCode.INVALID_REQUEST.value, "Duplicate topic name.")
            for name, count in occurrences.items()
            if count > 1
        ]
        for topic, refusal in zip(topics, refusals, strict=True):
            if time_slice.is_over(ENTRY_RESPONSE_US):
                yield
            code, message = (0, None) if refusal is None else (refusal.code.value, refusal.message or None)
            results.append(CreatePartitionsTopicResult(topic.name, code, message))
        return CreatePartitionsResponseData(results=results)

    return in_time_slices(ctx, work)


def _check_total(image: MetadataImage, topics: Iterable[CreatePartitionsTopic]) -> None:
    """Raise TooManyRecordsError if the request adds too many partitions in total to existing topics."""
    known = image.topics_by_name
    total = sum(max(0, each.count - len(known[each.name].partitions)) for each in topics if each.name in known)
    if total > RECORDS_PER_USER_OPERATION_MAX:
        raise TooManyRecordsError("Excessively large number of additional partitions per request.")


def _add_partitions(
    ctx: OperationContext,
    request: CreatePartitionsTopic,
    new_partitions: NewPartitions,
) -> list[ApiMessageAndVersion]:
    topic = ctx.image.topics_by_name.get(request.name)
    if topic is None:
        raise default_error(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    existing = len(topic.partitions)
    additional = request.count - existing
    if additional == 0:
        raise ApiError(ErrorCode.INVALID_PARTITIONS, f"Topic already has {existing} partition(s).")
    if additional < 0:
        raise ApiError(
            ErrorCode.INVALID_PARTITIONS,
            f"The topic {topic.name} currently has {existing} partition(s); {request.count} would not be an increase.",
        )
    if request.assignments is not None and len(request.assignments) != additional:
        raise ApiError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT,
            f"Attempted to add {additional} additional partition(s), but only {len(request.assignments)} assignment(s)"
            " were specified.",
        )
    check_record_limit((), more=additional)
    no_active_replica = ErrorCode.INVALID_REPLICATION_FACTOR
    if request.assignments is None:
        placements = new_partitions.placer.place(additional, _replication_factor(topic))
    else:
        no_active_replica = ErrorCode.INVALID_REPLICA_ASSIGNMENT
        placements = [tuple(assignment.broker_ids) for assignment in request.assignments]
        for placement in placements:
            check_manual_assignment(ctx.image, placement, _replication_factor(topic))
    return [
        new_partitions.record(topic.id, number, replicas, no_active_replica)
        for number, replicas in enumerate(placements, start=existing)
    ]


_LOAD_FACTOR = 0.75
_FIBONACCI_HASH = 0x9E3779B97F4A7C15


def _replication_factor(topic: TopicImage) -> int:
    """Return the replication factor for a topic's new partitions, taken from the same partition as in Kafka.

    The choice matters during a reassignment, when replica counts differ. Kafka takes the first partition in its hash
    table's iteration order, which is the last entry of the first slot. This function assumes the table size after a
    partition has changed, because even a replacing put can grow the table. Source: BaseHashTable.java.
    """
    slots = 2
    while (len(topic.partitions) + 1) * _LOAD_FACTOR > slots:
        slots *= 2
    first = min(topic.partitions, key=lambda number: ((number * _FIBONACCI_HASH % 2**64) * slots >> 64, -number))
    return len(topic.partitions[first].replicas)
