"""CreateTopics and DeleteTopics.

Source: ReplicationControlManager.createTopics and deleteTopics, ControllerApis.createTopics and deleteTopics
(Kafka 3.9).
"""

from collections import Counter
from collections.abc import Callable, Collection, Mapping
from functools import cache, partial
from typing import Final

from pykraft.common.topic_names import topic_name_problem
from pykraft.core.controller.alter_configs import create_topic_configs
from pykraft.core.controller.authorizer import CLUSTER_NAME, AclOperation, AclResourceType, Authorize, allow_all
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.configs.effective import describe_topic_configs
from pykraft.core.controller.errors import (
    RECORDS_PER_USER_OPERATION_MAX,
    ApiError,
    TooManyRecordsError,
    check_record_limit,
    default_message,
)
from pykraft.core.controller.mutation_quotas import UNBOUNDED, MutationQuota
from pykraft.core.controller.partitions import NewPartitions
from pykraft.core.controller.placement import check_manual_assignment
from pykraft.core.controller.releases import Release
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.time_slices import (
    ENTRY_RESPONSE_US,
    ENTRY_VALIDATION_US,
    Records,
    TimeSlice,
    TimeSliced,
    in_time_slices,
    validated,
)
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import TopicImage
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.create_topics_response import (
    CreatableTopicConfigs,
    CreatableTopicResult,
    CreateTopicsResponseData,
)
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData
from pykraft.protocol.messages.delete_topics_response import DeletableTopicResult, DeleteTopicsResponseData
from pykraft.protocol.metadata_topic import METADATA_TOPIC
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.uuids import ZERO_UUID, Uuid, random_uuid

USE_DEFAULT: Final = -1
"""The partition count or replication factor in CreateTopics that selects the configured default."""

CONFIGS_SINCE_VERSION: Final = 5
"""The first CreateTopics version whose response describes the topic."""


class TopicNames:
    """Validates new topic names against the existing ones, including collisions of `.` and `_` in metric names."""

    def __init__(self, existing: Collection[str]) -> None:
        self._existing = existing
        self._unified: dict[str, str] | None = None

    def add(self, name: str) -> None:
        """Take note of a name that has been added to the existing ones."""
        if self._unified is not None:
            self._unified[name.replace(".", "_")] = name

    def check(self, name: str) -> None:
        """Validate a new topic's name. Raises ApiError TOPIC_ALREADY_EXISTS or INVALID_TOPIC_EXCEPTION."""
        if name in self._existing:
            raise ApiError(ErrorCode.TOPIC_ALREADY_EXISTS, f"Topic '{name}' already exists.")
        problem = topic_name_problem(name)
        if problem is not None:
            raise ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, problem)
        if "." not in name and "_" not in name:
            return
        if self._unified is None:
            self._unified = {other.replace(".", "_"): other for other in self._existing if "." in other or "_" in other}
        other = self._unified.get(name.replace(".", "_"))
        if other is not None:
            raise ApiError(
                ErrorCode.INVALID_TOPIC_EXCEPTION,
                f"Topic '{name}' collides with existing topic: {other}. In names of metrics '.' and '_' are the same.",
            )


def create_topics(
    ctx: OperationContext,
    request: CreateTopicsRequestData,
    api_version: int,
    authorize: Authorize = allow_all,
    quota: MutationQuota = UNBOUNDED,
) -> ControllerResult[CreateTopicsResponseData]:
    """Handle CreateTopics. Each topic succeeds or fails independently. Raises TooManyRecordsError.

    Each partition is charged to `quota`, even with validateOnly, which writes nothing. If the quota is exceeded, the
    topic gets THROTTLING_QUOTA_EXCEEDED.

    Needs CREATE on the cluster or the topic. The response has a topic's configs, partition count and replication factor
    only if the requester has DESCRIBE_CONFIGS on it.
    """
    _check_partition_count(ctx, request)
    created: dict[str, CreatableTopicResult] = {}

    def validator(ctx: OperationContext) -> Callable[[CreatableTopic], Records]:
        names = TopicNames(ctx.image.topics_by_name)
        new_partitions = NewPartitions(ctx)

        def create(topic: CreatableTopic) -> Records:
            names.check(topic.name)
            records, created[topic.name] = _create_topic(ctx, topic, new_partitions)
            return records

        return create

    def admit(ctx: OperationContext, topic: CreatableTopic, records: Records) -> None:
        quota.record(created[topic.name].num_partitions, ctx.now_ms)

    def work(time_slice: TimeSlice) -> TimeSliced[CreateTopicsResponseData]:
        topics, refused = yield from _permitted(time_slice, request, authorize)
        refusals, records = yield from validated(time_slice, topics, validator, admit=admit)
        if not request.validate_only:
            time_slice.write(records)
        configs_of = _describer(time_slice.ctx)
        results: list[CreatableTopicResult] = []
        for topic, refusal in zip(topics, refusals, strict=True):
            if time_slice.is_over(ENTRY_RESPONSE_US):
                yield
            if refusal is not None:
                results.append(_refused(topic.name, refusal.code, refusal.message))
                continue
            result = created[topic.name]
            results.append(result)
            if not authorize(AclOperation.DESCRIBE_CONFIGS, AclResourceType.TOPIC, topic.name):
                result.topic_config_error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
                result.num_partitions = result.replication_factor = -1
            elif api_version >= CONFIGS_SINCE_VERSION:
                result.configs = configs_of(topic)
        return CreateTopicsResponseData(topics=results + refused)

    return in_time_slices(ctx, work)


def _permitted(
    time_slice: TimeSlice, request: CreateTopicsRequestData, authorize: Authorize
) -> TimeSliced[tuple[list[CreatableTopic], list[CreatableTopicResult]]]:
    """Return the topics that the requester may create, and error results for duplicate or forbidden topics."""
    may_create_all = authorize(AclOperation.CREATE, AclResourceType.CLUSTER, CLUSTER_NAME)
    occurrences = Counter(topic.name for topic in request.topics)
    permitted: list[CreatableTopic] = []
    refused = [
        _refused(name, ErrorCode.INVALID_REQUEST, "Duplicate topic name.")
        for name, count in occurrences.items()
        if count > 1
    ]
    for topic in request.topics:
        if time_slice.is_over(ENTRY_RESPONSE_US if may_create_all else ENTRY_VALIDATION_US):
            yield
        if occurrences[topic.name] > 1:
            continue
        if topic.name == METADATA_TOPIC:
            refusal = own_topic_refusal(time_slice.ctx.config.release)
            refused.append(_refused(topic.name, refusal.code, refusal.message))
        elif not may_create_all and not authorize(AclOperation.CREATE, AclResourceType.TOPIC, topic.name):
            refused.append(_refused(topic.name, ErrorCode.TOPIC_AUTHORIZATION_FAILED, "Authorization failed."))
        else:
            permitted.append(topic)
    return permitted, refused


def own_topic_refusal(release: Release) -> ApiError:
    """Return the error for a new topic with the name of the metadata log."""
    code = ErrorCode.INVALID_REQUEST if release.refuses_own_topic_as_invalid else ErrorCode.TOPIC_AUTHORIZATION_FAILED
    return ApiError(code, f"Creation of internal topic {METADATA_TOPIC} is prohibited.")


def new_topic_configs(topic: CreatableTopic) -> dict[str, str]:
    """Return the configs that a new topic asks for. Raises ApiError INVALID_CONFIG if one has no value."""
    without_value = [config.name for config in topic.configs if config.value is None]
    if without_value:
        message = f"Null value not supported for topic configs: {','.join(without_value)}"
        raise ApiError(ErrorCode.INVALID_CONFIG, message)
    return {config.name: config.value for config in topic.configs if config.value is not None}


def _describer(ctx: OperationContext) -> Callable[[CreatableTopic], list[CreatableTopicConfigs]]:
    """Return a function that describes a new topic's configs. Topics without their own configs share one list."""
    defaults = cache(partial(describe_topic_configs, ctx.image, ctx.config, {}))

    def describe(topic: CreatableTopic) -> list[CreatableTopicConfigs]:
        own = {config.name: config.value for config in topic.configs if config.value is not None}
        return describe_topic_configs(ctx.image, ctx.config, own) if own else defaults()

    return describe


def _check_partition_count(ctx: OperationContext, request: CreateTopicsRequestData) -> None:
    """Refuse too many partitions before any topic is looked at, as Kafka does since 3.9.1.

    Source: ReplicationControlManager.validateTotalNumberOfPartitions.
    """
    counts = (
        ctx.config.num_partitions if topic.num_partitions == USE_DEFAULT else max(0, topic.num_partitions)
        for topic in request.topics
        if not topic.assignments
    )
    if sum(counts) + sum(len(topic.assignments) for topic in request.topics) > RECORDS_PER_USER_OPERATION_MAX:
        raise TooManyRecordsError("Excessively large number of partitions per request.")


def _refused(name: str, code: ErrorCode, message: str) -> CreatableTopicResult:
    return CreatableTopicResult(name=name, error_code=code.value, error_message=message)


def _create_topic(
    ctx: OperationContext,
    topic: CreatableTopic,
    new_partitions: NewPartitions,
) -> tuple[list[ApiMessageAndVersion], CreatableTopicResult]:
    config_records = create_topic_configs(ctx, topic.name, new_topic_configs(topic))
    if topic.assignments:
        placements = _manual_placements(ctx, topic, new_partitions)
        no_active_replica = ErrorCode.INVALID_REPLICA_ASSIGNMENT
    else:
        partitions, replication_factor = _counts(ctx, topic)
        check_record_limit(config_records, more=1 + partitions)
        try:
            placements = new_partitions.placer.place(partitions, replication_factor)
        except ApiError as error:
            message = f"Unable to replicate the partition {replication_factor} time(s): {error.message}"
            raise ApiError(error.code, message) from error
        no_active_replica = ErrorCode.INVALID_REPLICATION_FACTOR
    topic_id = random_uuid(ctx.rng)
    records = [ApiMessageAndVersion(TopicRecord(name=topic.name, topic_id=topic_id), 0), *config_records]
    for number, replicas in enumerate(placements):
        records.append(new_partitions.record(topic_id, number, replicas, no_active_replica))
    result = CreatableTopicResult(
        name=topic.name,
        topic_id=topic_id,
        error_message=None,
        num_partitions=len(placements),
        replication_factor=len(placements[0]),
    )
    return records, result


def _counts(ctx: OperationContext, topic: CreatableTopic) -> tuple[int, int]:
    """Return a new topic's (partition count, replication factor), with the defaults applied.

    Raises ApiError INVALID_REPLICATION_FACTOR or INVALID_PARTITIONS.
    """
    partitions, replication_factor = topic.num_partitions, topic.replication_factor
    if replication_factor != USE_DEFAULT and replication_factor <= 0:
        message = "Replication factor must be larger than 0, or -1 to use the default value."
        raise ApiError(ErrorCode.INVALID_REPLICATION_FACTOR, message)
    if partitions != USE_DEFAULT and partitions <= 0:
        message = "Number of partitions was set to an invalid non-positive value. Give -1 to use the default."
        raise ApiError(ErrorCode.INVALID_PARTITIONS, message)
    return (
        ctx.config.num_partitions if partitions == USE_DEFAULT else partitions,
        ctx.config.default_replication_factor if replication_factor == USE_DEFAULT else replication_factor,
    )


def _manual_placements(
    ctx: OperationContext, topic: CreatableTopic, new_partitions: NewPartitions
) -> list[tuple[int, ...]]:
    """Validate a manual assignment, and return each partition's replicas.

    Raises ApiError INVALID_REQUEST or INVALID_REPLICA_ASSIGNMENT.
    """
    for what, count in (("replication factor", topic.replication_factor), ("numPartitions", topic.num_partitions)):
        if count != USE_DEFAULT:
            raise ApiError(
                ErrorCode.INVALID_REQUEST,
                f"A manual partition assignment was specified, but {what} was not set to -1.",
            )
    placements: dict[int, tuple[int, ...]] = {}
    replication_factor = None
    checked: set[tuple[int, ...]] = set()
    for assignment in topic.assignments:
        if assignment.partition_index in placements:
            raise ApiError(
                ErrorCode.INVALID_REPLICA_ASSIGNMENT,
                f"Found multiple manual partition assignments for partition {assignment.partition_index}",
            )
        replicas = placements[assignment.partition_index] = tuple(assignment.broker_ids)
        if replicas not in checked:
            check_manual_assignment(ctx.image, replicas, replication_factor)
            new_partitions.in_sync(assignment.partition_index, replicas, ErrorCode.INVALID_REPLICA_ASSIGNMENT)
            replication_factor = len(replicas)
            checked.add(replicas)
    if sorted(placements) != list(range(len(placements))):
        raise ApiError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT,
            "partitions should be a consecutive 0-based integer sequence",
        )
    return [placements[number] for number in range(len(placements))]


def delete_topics(
    ctx: OperationContext,
    request: DeleteTopicsRequestData,
    api_version: int,
    authorize: Authorize = allow_all,
    quota: MutationQuota = UNBOUNDED,
) -> ControllerResult[DeleteTopicsResponseData]:
    """Handle DeleteTopics, by name or (from v6) by id. Replaying a deletion also removes the topic's configs.

    Needs DELETE on the cluster or the topic. Without DESCRIBE either, the response does not reveal whether a name
    exists or which name an id has. Results are in no particular order, as in Kafka. Each partition is charged to
    `quota`. If the quota is exceeded, the topic gets THROTTLING_QUOTA_EXCEEDED.

    Raises TooManyRecordsError, and the ApiError of `check_deletion_enabled`.
    """
    check_deletion_enabled(ctx.config, api_version)
    may_delete_all = authorize(AclOperation.DELETE, AclResourceType.CLUSTER, CLUSTER_NAME)
    names = Counter(request.topic_names)
    names.update(state.name for state in request.topics if state.name is not None and state.topic_id == ZERO_UUID)
    ids = Counter(state.topic_id for state in request.topics if state.name is None and state.topic_id != ZERO_UUID)
    results: dict[str | Uuid, DeletableTopicResult | None] = {}

    def may(operation: AclOperation, name: str) -> bool:
        return may_delete_all or authorize(operation, AclResourceType.TOPIC, name)

    def validator(ctx: OperationContext) -> Callable[[str | Uuid], Records]:
        def delete(key: str | Uuid) -> Records:
            found = _to_delete(ctx.image, key, names, ids, may)
            if not isinstance(found, TopicImage):
                results[key] = found
                return []
            results[key] = DeletableTopicResult(name=found.name, topic_id=found.id, error_message=None)
            return [ApiMessageAndVersion(RemoveTopicRecord(topic_id=found.id), 0)]

        return delete

    def admit(ctx: OperationContext, key: str | Uuid, records: Records) -> None:
        found = results[key]
        assert found is not None
        try:
            quota.record(len(ctx.image.topics_by_id[found.topic_id].partitions), ctx.now_ms)
        except ApiError as error:
            results[key] = _not_deleted(found.name, found.topic_id, error.message, error.code)
            raise

    def work(time_slice: TimeSlice) -> TimeSliced[DeleteTopicsResponseData]:
        keys = [key for counts in (ids, names) for key, count in counts.items() if count == 1]
        _, records = yield from validated(time_slice, keys, validator, admit=admit)
        time_slice.write(records)
        responses = [result for result in results.values() if result is not None]
        for state in request.topics:
            if state.name is None and state.topic_id == ZERO_UUID:
                responses.append(_not_deleted(None, ZERO_UUID, "Neither topic name nor id were specified."))
            elif state.name is not None and state.topic_id != ZERO_UUID:
                message = "You may not specify both topic name and topic id."
                responses.append(_not_deleted(state.name, state.topic_id, message))
        responses += [_not_deleted(name, ZERO_UUID, "Duplicate topic name.") for name, n in names.items() if n > 1]
        responses += [_not_deleted(None, topic_id, "Duplicate topic id.") for topic_id, n in ids.items() if n > 1]
        if time_slice.is_over(len(responses) * ENTRY_RESPONSE_US):
            yield
        time_slice.ctx.rng.shuffle(responses)
        return DeleteTopicsResponseData(responses=responses)

    return in_time_slices(ctx, work)


def check_deletion_enabled(config: ControllerConfig, api_version: int) -> None:
    """With delete.topic.enable=false, raise ApiError TOPIC_DELETION_DISABLED (INVALID_REQUEST before v3)."""
    if not config.delete_topic_enable:
        code = ErrorCode.INVALID_REQUEST if api_version < 3 else ErrorCode.TOPIC_DELETION_DISABLED
        message = default_message(ErrorCode.TOPIC_DELETION_DISABLED, "The controller has delete.topic.enable=false.")
        raise ApiError(code, message)


def _not_deleted(
    name: str | None, topic_id: Uuid, message: str, code: ErrorCode = ErrorCode.INVALID_REQUEST
) -> DeletableTopicResult:
    return DeletableTopicResult(name=name, topic_id=topic_id, error_code=code.value, error_message=message)


def _not_found(name: str | None, topic_id: Uuid, code: ErrorCode) -> DeletableTopicResult:
    return _not_deleted(name, topic_id, default_message(code), code)


def _not_allowed(name: str | None, topic_id: Uuid) -> DeletableTopicResult:
    return _not_found(name, topic_id, ErrorCode.TOPIC_AUTHORIZATION_FAILED)


def _to_delete(
    image: MetadataImage,
    key: str | Uuid,
    names: Mapping[str, int],
    ids: Mapping[Uuid, int],
    may: Callable[[AclOperation, str], bool],
) -> TopicImage | DeletableTopicResult | None:
    """Look up a topic to delete by name or id, and return it, or an error result if it is unknown or forbidden.

    If the request lists a topic both by name and by id, the lookup by name returns an error result and the lookup by id
    returns None.
    """
    if isinstance(key, str):
        topic = image.topics_by_name.get(key)
        if not may(AclOperation.DESCRIBE, key):
            return _not_allowed(key, ZERO_UUID)
        if topic is None:
            return _not_found(key, ZERO_UUID, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        if not may(AclOperation.DELETE, key):
            return _not_allowed(key, ZERO_UUID)
        if topic.id in ids:
            return _not_deleted(key, topic.id, "The provided topic name maps to an ID that was already supplied.")
        return topic
    topic = image.topics_by_id.get(key)
    if topic is None:
        return _not_found(None, key, ErrorCode.UNKNOWN_TOPIC_ID)
    may_describe = may(AclOperation.DESCRIBE, topic.name)
    if not may(AclOperation.DELETE, topic.name):
        return _not_allowed(topic.name if may_describe else None, key)
    return None if may_describe and names.get(topic.name) == 1 else topic
