"""AlterConfigs (33) and IncrementalAlterConfigs (44): the broker checks each resource, and forwards the valid ones.

The controller relies on the broker to validate the values of broker configs. Source: ConfigAdminManager.scala.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Any, Final

from msgspec.structs import replace

from pykraft.broker.apis.log_dirs import directory_paths
from pykraft.broker.context import ClientContext
from pykraft.broker.dynamic_configs import change_problem
from pykraft.broker.metadata_barrier import MetadataBarrier
from pykraft.broker.registry import handles
from pykraft.common.java.numbers import parse_integer
from pykraft.config.values import ConfigType
from pykraft.core.controller.alter_configs import OpType, altered_loggers, incremental_changes
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.configs.effective import broker_configs
from pykraft.core.controller.configs.release_definitions import broker_definitions
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.releases import Release
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_configs_response as legacy
from pykraft.protocol.messages import incremental_alter_configs_response as incremental
from pykraft.protocol.messages.alter_configs_request import AlterConfigsRequestData
from pykraft.protocol.messages.alter_configs_request import AlterConfigsResource as LegacyResource
from pykraft.protocol.messages.incremental_alter_configs_request import (
    AlterableConfig,
    IncrementalAlterConfigsRequestData,
)

_RESPONSES: Final[dict[ApiKey, tuple[Any, Any]]] = {
    ApiKey.ALTER_CONFIGS: (legacy.AlterConfigsResponseData, legacy.AlterConfigsResourceResponse),
    ApiKey.INCREMENTAL_ALTER_CONFIGS: (
        incremental.IncrementalAlterConfigsResponseData,
        incremental.AlterConfigsResourceResponse,
    ),
}


@handles(*_RESPONSES)
async def handle(context: ClientContext, request: AlterConfigsRequestData | IncrementalAlterConfigsRequestData) -> Any:
    response, result = _RESPONSES[context.api_key]
    keys = [(resource.resource_type, resource.resource_name) for resource in request.resources]
    counts, results, valid = Counter(keys), {}, []
    resource: Any
    for key, resource in zip(keys, request.resources, strict=True):
        try:
            _check_entries(resource, is_repeated=counts[key] > 1)
            if (
                resource.resource_type == ResourceType.BROKER_LOGGER
                and result is not legacy.AlterConfigsResourceResponse
            ):
                results[key] = _alter_loggers(context, resource)
            else:
                _check_values(context, resource)
                valid.append(resource)
        except ApiError as error:
            results[key] = result(error.code, error.message, *key)
    if any(_operation(entry) not in OpType.__members__.values() for each in valid for entry in each.configs):
        failure = ErrorCode.UNKNOWN_SERVER_ERROR, "As in Kafka, an unknown operation fails all forwarded resources."
        results |= {key: result(*failure, *key) for key in keys if key not in results}
    elif valid:
        forwarded = await context.forward(replace(request, resources=valid))
        await context.part(MetadataBarrier).wait()
        results |= {(each.resource_type, each.resource_name): each for each in forwarded.responses}
    return response(responses=[results[key] for key in keys])


def _operation(entry: Any) -> int:
    return getattr(entry, "config_operation", OpType.SET)


def _check_entries(resource: Any, *, is_repeated: bool) -> None:
    if is_repeated:
        raise ApiError(ErrorCode.INVALID_REQUEST, "Each resource must appear at most once.")
    if len({entry.name for entry in resource.configs}) < len(resource.configs):
        raise ApiError(ErrorCode.INVALID_REQUEST, "Error due to duplicate config keys")
    if nulls := [each.name for each in resource.configs if each.value is None and _operation(each) != OpType.DELETE]:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Null value not supported for : {', '.join(nulls)}")


def _alter_loggers(context: ClientContext, resource: Any) -> incremental.AlterConfigsResourceResponse:
    is_allowed = context.may_on_cluster(AclOperation.ALTER_CONFIGS)
    return altered_loggers(context.services.config, resource.resource_name, resource.configs, is_allowed=is_allowed)


def _check_values(context: ClientContext, resource: Any) -> None:
    config, kind, name = context.services.config, resource.resource_type, resource.resource_name
    if kind in (ResourceType.TOPIC, ResourceType.CLIENT_METRICS):
        return
    if kind == ResourceType.GROUP and config.release.has_group_configs:
        return
    if kind != ResourceType.BROKER:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Unknown resource type {kind}")
    if name:
        _check_own_id(config.node_id, name)
    for entry in resource.configs:
        if _operation(entry) not in OpType.__members__.values():
            raise ApiError(ErrorCode.INVALID_REQUEST, f"Unknown operations type {_operation(entry)}")
    layers = broker_configs(context.image, config)
    current = layers.node if name else layers.cluster
    if isinstance(resource, LegacyResource):  # It replaces all configs.
        changes = dict.fromkeys(current) | {entry.name: entry.value for entry in resource.configs}
    else:
        _check_lists_known(config.release, resource.configs)
        changed = ConfigResource(ResourceType.BROKER, name)
        changes = incremental_changes(context.image.configs.get(changed, {}), config.release, changed, resource.configs)
    values = {key: value for key, value in changes.items() if value is not None}
    layer = {key: value for key, value in current.items() if key not in changes} | values
    after = layers._replace(node=layer) if name else layers._replace(cluster=layer)
    if problem := change_problem(
        values, layers.merged(), after.merged(), config.release, directory_paths(context), per_broker=bool(name)
    ):
        raise ApiError(ErrorCode.INVALID_REQUEST, problem)


def _check_lists_known(release: Release, entries: Iterable[AlterableConfig]) -> None:
    """Raise Kafka's error if the first APPEND or SUBTRACT that cannot be applied names an unknown broker config."""
    known = broker_definitions(release)
    for name in (each.name for each in entries if each.config_operation >= OpType.APPEND):
        if name not in known:
            is_invalid = release.refuses_unknown_lists_as_invalid
            code = ErrorCode.INVALID_CONFIG if is_invalid else ErrorCode.UNKNOWN_SERVER_ERROR
            raise ApiError(code, f"Unknown config name: {name}")
        if known[name].type is not ConfigType.LIST:
            return


def _check_own_id(own_id: int, name: str) -> None:
    try:
        node_id = parse_integer(name, 32)
    except ValueError as error:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Node id must be an integer, but it is: {name}") from error
    if node_id != own_id:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Unexpected broker id, expected {own_id}, but received {name}")
