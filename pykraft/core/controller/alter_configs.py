"""IncrementalAlterConfigs and AlterConfigs, and the configs of topics that are being created.

Sources: metadata/.../controller/ConfigurationControlManager.java and QuorumController.java
(ConfigResourceExistenceChecker), core/.../ControllerApis.scala, ControllerConfigurationValidator.scala,
core/src/main/java/kafka/server/logger/RuntimeLoggerManager.java.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from enum import IntEnum
from functools import partial
from typing import Final, Protocol

from pykraft.common.java.numbers import parse_integer
from pykraft.common.java.text import length, split
from pykraft.common.topic_names import topic_name_problem
from pykraft.config.values import ConfigType, ConfigValueError
from pykraft.core.controller.authorizer import CLUSTER_NAME, AclOperation, AclResourceType, Authorize, allow_all
from pykraft.core.controller.configs.client_metrics import check_client_metrics_configs
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.configs.cordoned import check_cordoned_log_dirs
from pykraft.core.controller.configs.effective import static_configs
from pykraft.core.controller.configs.elr import check_min_insync_replicas, clear_elr_records
from pykraft.core.controller.configs.group_definitions import check_group_configs
from pykraft.core.controller.configs.release_definitions import broker_definitions
from pykraft.core.controller.configs.topic_definitions import topic_configs
from pykraft.core.controller.errors import ApiError, check_record_limit, default_error, default_message
from pykraft.core.controller.releases import DEFAULT_RELEASE, Release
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
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_configs_response as legacy
from pykraft.protocol.messages.alter_configs_request import AlterConfigsRequestData
from pykraft.protocol.messages.alter_configs_request import AlterConfigsResource as LegacyResource
from pykraft.protocol.messages.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequestData,
)
from pykraft.protocol.messages.incremental_alter_configs_response import (
    AlterConfigsResourceResponse,
    IncrementalAlterConfigsResponseData,
)
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.config_record import ConfigRecord


class OpType(IntEnum):
    """What IncrementalAlterConfigs does to a config (AlterConfigOp.OpType)."""

    SET = 0
    DELETE = 1
    APPEND = 2
    SUBTRACT = 3


class _Resource(Protocol):
    @property
    def resource_type(self) -> int: ...
    @property
    def resource_name(self) -> str: ...


type _ResponseFactory[ResourceResponseT] = Callable[[int, str | None, int, str], ResourceResponseT]
"""A constructor of one resource's response, from error code, message, resource type and resource name."""
VALUE_LENGTH_MAX: Final = 32_767
"""The maximum length of a config value, which is the longest string that a ConfigRecord can hold."""
_ALTERABLE_TYPES: Final = frozenset({ResourceType.TOPIC, ResourceType.BROKER, ResourceType.CLIENT_METRICS})


def incremental_alter_configs(
    ctx: OperationContext,
    request: IncrementalAlterConfigsRequestData,
    authorize: Authorize = allow_all,
    *,
    forwarded: bool = False,
) -> ControllerResult[IncrementalAlterConfigsResponseData]:
    """Set, delete, append to and subtract from configs (v0 to v1).

    Needs ALTER_CONFIGS on the topic or group or, for other resources, on the cluster; for log levels CLUSTER_ACTION.
    A resource with one bad change keeps all its configs. `forwarded`: the request came through a broker.
    Raises ApiError POLICY_VIOLATION for too many records.
    """
    has_loggers = ctx.config.release.alters_own_loggers
    loggers: list[AlterConfigsResource] = []
    others: list[AlterConfigsResource] = []
    for entry in request.resources:
        (loggers if has_loggers and entry.resource_type == ResourceType.BROKER_LOGGER else others).append(entry)

    def alter(ctx: OperationContext, resource: ConfigResource, entry: AlterConfigsResource) -> Records:
        _check_allowed(resource, authorize)
        changes = incremental_changes(ctx.image.configs.get(resource, {}), ctx.config.release, resource, entry.configs)
        return _altered(ctx, resource, changes, forwarded=forwarded)

    def work(time_slice: TimeSlice) -> TimeSliced[IncrementalAlterConfigsResponseData]:
        responses = yield from _alter_all(
            time_slice, others, alter, AlterConfigsResourceResponse, validate_only=request.validate_only
        )
        for logger in loggers:
            if time_slice.is_over(ENTRY_VALIDATION_US):
                yield
            is_allowed = authorize(AclOperation.CLUSTER_ACTION, AclResourceType.CLUSTER, CLUSTER_NAME)
            responses.append(altered_loggers(ctx.config, logger.resource_name, logger.configs, is_allowed=is_allowed))
        return IncrementalAlterConfigsResponseData(responses=responses)

    return in_time_slices(ctx, work)


def alter_configs(
    ctx: OperationContext,
    request: AlterConfigsRequestData,
    authorize: Authorize = allow_all,
    *,
    forwarded: bool = False,
) -> ControllerResult[legacy.AlterConfigsResponseData]:
    """Replace the whole set of configs of each resource (v0 to v2): what is not listed is deleted.

    Needs ALTER_CONFIGS on the topic or group or, for other resources, on the cluster. `forwarded`: the request came
    through a broker. Raises ApiError POLICY_VIOLATION for too many records.
    """

    def alter(ctx: OperationContext, resource: ConfigResource, entry: LegacyResource) -> Records:
        _check_allowed(resource, authorize)
        current = ctx.image.configs.get(resource, {})
        wanted = {config.name: config.value for config in entry.configs}
        changes = {name: value for name, value in wanted.items() if _is_written(resource, current.get(name), value)}
        changes |= {name: None for name in current if name not in wanted}
        return _altered(ctx, resource, changes, forwarded=forwarded)

    def work(time_slice: TimeSlice) -> TimeSliced[legacy.AlterConfigsResponseData]:
        responses = yield from _alter_all(
            time_slice,
            request.resources,
            alter,
            legacy.AlterConfigsResourceResponse,
            validate_only=request.validate_only,
        )
        return legacy.AlterConfigsResponseData(responses=responses)

    return in_time_slices(ctx, work)


def _alter_all[ResourceT: _Resource, ResourceResponseT](
    time_slice: TimeSlice,
    entries: Iterable[ResourceT],
    alter: Callable[[OperationContext, ConfigResource, ResourceT], Records],
    make_response: _ResponseFactory[ResourceResponseT],
    *,
    validate_only: bool,
) -> TimeSliced[list[ResourceResponseT]]:
    """Alter the resources' configs and return their responses.

    A duplicate resource gets an error. Raises TooManyRecordsError.
    """
    responses: list[ResourceResponseT] = []
    accepted = yield from _accepted(time_slice, entries, make_response, responses)
    refusals, records = yield from validated(
        time_slice, [*accepted.items()], lambda ctx: lambda entry: alter(ctx, *entry)
    )
    records += clear_elr_records(time_slice.ctx.image, records)
    check_record_limit(records)
    if not validate_only:
        time_slice.write(records)
    for resource, refusal in zip(accepted, refusals, strict=True):
        if time_slice.is_over(ENTRY_RESPONSE_US):
            yield
        code, message = (ErrorCode.NONE, None) if refusal is None else (refusal.code, refusal.message)
        responses.append(make_response(code, message, *resource))
    return responses


def create_topic_configs(ctx: OperationContext, name: str, configs: Mapping[str, str]) -> list[ApiMessageAndVersion]:
    """Return the records that set a new topic's configs. Raises ApiError for an invalid name or config."""
    if not configs:
        return []
    _check_topic(ctx, name, configs, {})
    resource = ConfigResource(ResourceType.TOPIC, name)
    current = ctx.image.configs.get(resource, {})
    records = [_record(resource, key, value) for key, value in configs.items() if current.get(key) != value]
    return records + clear_elr_records(ctx.image, records)


def _check_topic(ctx: OperationContext, name: str, configs: Mapping[str, str], existing: Mapping[str, str]) -> None:
    """Validate a topic's new configs, and the change from its current configs.

    Raises ApiError: INVALID_REQUEST or INVALID_TOPIC_EXCEPTION for the name, INVALID_CONFIG for a config.
    """
    if not name:
        raise ApiError(ErrorCode.INVALID_REQUEST, "Default topic resources are not allowed.")
    problem = topic_name_problem(name)
    if problem is not None:
        raise ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, problem)
    try:
        ctx.topic_config_rules.check(configs, existing)
    except ConfigValueError as error:
        raise ApiError(ErrorCode.INVALID_CONFIG, str(error)) from error


def _accepted[ResourceT: _Resource, ResourceResponseT](
    time_slice: TimeSlice,
    entries: Iterable[ResourceT],
    make_response: _ResponseFactory[ResourceResponseT],
    responses: list[ResourceResponseT],
) -> TimeSliced[dict[ConfigResource, ResourceT]]:
    """Return the resources that have a known type and occur once. Append errors for the others to `responses`."""
    accepted: dict[ConfigResource, ResourceT] = {}
    seen: set[ConfigResource] = set()
    repeated: set[ConfigResource] = set()
    known_types = {ResourceType.TOPIC, ResourceType.BROKER, ResourceType.BROKER_LOGGER}
    release = time_slice.ctx.config.release
    if release.has_client_metrics_configs:
        known_types.add(ResourceType.CLIENT_METRICS)
    if release.has_group_configs:
        known_types.add(ResourceType.GROUP)
    for entry in entries:
        if time_slice.is_over(ENTRY_RESPONSE_US):
            yield
        resource = ConfigResource(entry.resource_type, entry.resource_name)
        if resource.type not in known_types:
            responses.append(
                make_response(ErrorCode.UNSUPPORTED_VERSION, f"Unknown resource type {resource.type}.", *resource)
            )
        elif resource not in seen:
            seen.add(resource)
            accepted[resource] = entry
        elif resource not in repeated:
            repeated.add(resource)
            del accepted[resource]
            responses.append(make_response(ErrorCode.INVALID_REQUEST, "Duplicate resource.", *resource))
    return accepted


def _check_allowed(resource: ConfigResource, authorize: Authorize) -> None:
    """Raise ApiError if the requester may not alter the resource's configs, or its type cannot be altered."""
    if resource.type == ResourceType.GROUP:
        if not authorize(AclOperation.ALTER_CONFIGS, AclResourceType.GROUP, resource.name):
            raise default_error(ErrorCode.GROUP_AUTHORIZATION_FAILED)
    elif resource.type not in _ALTERABLE_TYPES:
        reason = f"Unexpected resource type {ResourceType(resource.type).name}."
        raise ApiError(ErrorCode.INVALID_REQUEST, reason)
    elif resource.type == ResourceType.TOPIC:
        if not authorize(AclOperation.ALTER_CONFIGS, AclResourceType.TOPIC, resource.name):
            raise default_error(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
    elif not authorize(AclOperation.ALTER_CONFIGS, AclResourceType.CLUSTER, CLUSTER_NAME):
        raise default_error(ErrorCode.CLUSTER_AUTHORIZATION_FAILED)


def incremental_changes(
    current: Mapping[str, str], release: Release, resource: ConfigResource, configs: Iterable[AlterableConfig]
) -> dict[str, str | None]:
    """Compute the new config values for a resource's IncrementalAlterConfigs operations. None means deletion.

    Configs that need no record are omitted. Raises ApiError. An unknown operation or appending null crashes Kafka's
    controller; pykraft rejects both, as Kafka's brokers do.
    """
    changes: dict[str, str | None] = {}
    for change in {config.name: config for config in configs}.values():
        check_record_limit(changes)
        before = current.get(change.name)
        value: str | None
        if change.config_operation == OpType.SET:
            value = change.value
        elif change.config_operation == OpType.DELETE:
            value = None
        elif change.config_operation not in (OpType.APPEND, OpType.SUBTRACT):
            raise ApiError(ErrorCode.INVALID_REQUEST, f"Unknown operation type {change.config_operation}.")
        elif not _is_list(release, resource, change.name):
            operation = OpType(change.config_operation).name
            raise ApiError(
                ErrorCode.INVALID_CONFIG, f"Can't {operation} to key {change.name} because its type is not LIST."
            )
        elif change.value is None:
            raise ApiError(ErrorCode.INVALID_REQUEST, f"Null value not supported for : {change.name}")
        else:
            parts = _list_parts(before if before is not None else _default(release, resource, change.name))
            value = ",".join(_altered_list(parts, split(change.value), OpType(change.config_operation)))
        if _is_written(resource, before, value):
            changes[change.name] = value
    return changes


def _is_written(resource: ConfigResource, before: str | None, after: str | None) -> bool:
    """Return whether a config update needs a record: if the value changes, and always for a broker config.

    Brokers reload files such as keystores on that record (KAFKA-14136).
    """
    return before != after or resource.type == ResourceType.BROKER


def _is_list(release: Release, resource: ConfigResource, name: str) -> bool:
    if resource.type == ResourceType.TOPIC:
        definitions = topic_configs(release)
        return name in definitions and definitions[name].type is ConfigType.LIST
    if resource.type == ResourceType.BROKER:
        known = broker_definitions(release)
        return name in known and known[name].type is ConfigType.LIST
    return False


def _default(release: Release, resource: ConfigResource, name: str) -> str | None:
    if resource.type == ResourceType.TOPIC:
        return topic_configs(release)[name].default
    return broker_definitions(release)[name].default


def _list_parts(text: str | None) -> list[str]:
    return [part for part in text.split(",") if part] if text else []


def _altered_list(parts: list[str], given: Iterable[str], operation: OpType) -> list[str]:
    for part in given:
        if operation is OpType.APPEND and part not in parts:
            parts.append(part)
        elif operation is OpType.SUBTRACT and part in parts:
            parts.remove(part)
    return parts


def _altered(
    ctx: OperationContext, resource: ConfigResource, changes: Mapping[str, str | None], *, forwarded: bool
) -> list[ApiMessageAndVersion]:
    """Validate config changes and return their ConfigRecords. A value of None deletes a config. Raises ApiError."""
    release = ctx.config.release
    check_min_insync_replicas(ctx.image, resource, changes)
    if release.has_cordoned_log_dirs:
        check_cordoned_log_dirs(ctx.image, resource, changes, forwarded=forwarded)
    check_record_limit(changes)
    written = {name: value for name, value in changes.items() if value is not None}
    if release.limits_config_values and any(length(value) > VALUE_LENGTH_MAX for value in written.values()):
        raise ApiError(
            ErrorCode.INVALID_CONFIG,
            f"The configuration value cannot be added because it exceeds the maximum value size of {VALUE_LENGTH_MAX}"
            " bytes.",
        )
    existing = ctx.image.configs.get(resource, {})
    _check(ctx, resource, {name: value for name, value in existing.items() if name not in changes} | written, existing)
    return [_record(resource, name, value) for name, value in changes.items()]


def _record(resource: ConfigResource, name: str, value: str | None) -> ApiMessageAndVersion:
    record = ConfigRecord(resource_type=resource.type, resource_name=resource.name, name=name, value=value)
    return ApiMessageAndVersion(record, 0)


def _check(
    ctx: OperationContext, resource: ConfigResource, configs: Mapping[str, str], existing: Mapping[str, str]
) -> None:
    """Validate a resource's new configs, and then check that the resource exists. Raises ApiError."""
    if resource.type == ResourceType.CLIENT_METRICS:
        # Only changed values are validated, so an invalid value that is already in the log blocks no other change.
        changed = {name: value for name, value in configs.items() if value != existing.get(name)}
        check_client_metrics_configs(ctx.config.release, resource.name, changed)
    elif resource.type == ResourceType.GROUP:
        check_group_configs(ctx.config.release, static_configs(ctx.config), resource.name, configs, existing)
    elif resource.type == ResourceType.BROKER:
        _check_broker(ctx, resource.name)
    else:
        _check_topic(ctx, resource.name, configs, existing)
        if resource.name not in ctx.image.topics_by_name:
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic '{resource.name}' does not exist.")


def _check_broker(ctx: OperationContext, name: str) -> None:
    """Check that a BROKER resource names a known node or the cluster default.

    Raises ApiError. The config values are validated by the broker that forwards the request.
    """
    if not name:
        return
    try:
        node_id = parse_integer(name, 32)
    except ValueError as error:
        reason = "Unable to parse broker name as a base 10 number."
        raise ApiError(ErrorCode.INVALID_REQUEST, reason) from error
    if node_id < 0:
        raise ApiError(ErrorCode.INVALID_REQUEST, "Invalid negative broker ID.")
    is_registered = node_id in ctx.image.controllers and ctx.config.release.configures_registered_controllers
    if node_id not in ctx.image.brokers and node_id not in _static_voters(ctx) and not is_registered:
        raise ApiError(ErrorCode.BROKER_ID_NOT_REGISTERED, f"No node with id {node_id} found.")


def _static_voters(ctx: OperationContext) -> Collection[int]:
    """Return the ids in controller.quorum.voters, which are the only controllers that have configs up to Kafka 4.2.

    With the default release and no quorum settings, the dynamic quorum is pykraft's own choice. Its voters count as
    static, so that such a controller can be given a new certificate while it runs.
    """
    config = ctx.config
    if not ctx.kraft_version or (config.leaves_quorum_open and config.release == DEFAULT_RELEASE):
        return ctx.controller_ids
    return {each.id for each in config.controller_quorum_voters}


def altered_loggers(
    config: ControllerConfig, name: str, configs: Iterable[AlterableConfig], *, is_allowed: bool
) -> AlterConfigsResourceResponse:
    """Build the response for a BROKER_LOGGER resource. pykraft has no log4j loggers, so every change is rejected."""
    response = partial(AlterConfigsResourceResponse, resource_type=ResourceType.BROKER_LOGGER, resource_name=name)
    if not is_allowed:
        code = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        return response(code, default_message(code))
    try:
        node_id = parse_integer(name, 32)
    except ValueError:
        return response(ErrorCode.INVALID_REQUEST, f"Node id must be an integer, but it is: {name}")
    if node_id != config.node_id:
        reason = f"Unexpected node id. Expected {config.node_id}, but received {node_id}"
        return response(ErrorCode.INVALID_REQUEST, reason)
    for change in configs:
        if change.config_operation in (OpType.SET, OpType.DELETE):
            return response(ErrorCode.INVALID_CONFIG, f"Logger {change.name} does not exist!")
        known = change.config_operation in OpType.__members__.values()
        operation = OpType(change.config_operation).name if known else change.config_operation
        reason = f"{operation} operation is not allowed for the BROKER_LOGGER resource"
        return response(ErrorCode.INVALID_REQUEST, reason)
    return response(ErrorCode.NONE, None)
