"""AlterConfigs and IncrementalAlterConfigs in ZooKeeper mode. Source: ZkAdminManager (Kafka 3.9).

The broker's handler has checked the entries, and the values of broker configs. Unlike in KRaft mode, a topic's config
must be valid as a whole, a topic that waits for its deletion is unknown, and there are no client metrics.
"""

from typing import Any

from pykraft.common.java.znode_paths import is_znode_path
from pykraft.core.controller.alter_configs import OpType, incremental_changes
from pykraft.core.controller.configs.topic_definitions import topic_configs
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.core.migration.zk_contents import is_password_config
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_configs_response as legacy
from pykraft.protocol.messages import incremental_alter_configs_response as incremental
from pykraft.protocol.messages.alter_configs_request import AlterConfigsRequestData
from pykraft.protocol.messages.incremental_alter_configs_request import IncrementalAlterConfigsRequestData
from pykraft.testing.migration.admin_requests.context import AdminContext, outcome
from pykraft.zookeeper import paths


def alter_configs(ctx: AdminContext, request: AlterConfigsRequestData) -> legacy.AlterConfigsResponseData:
    """Replace each resource's config."""

    def alter(resource: Any) -> None:
        config = {each.name: each.value for each in resource.configs}
        _replace(ctx, resource, config, validate_only=request.validate_only)

    result = legacy.AlterConfigsResourceResponse
    return legacy.AlterConfigsResponseData(
        responses=[result(*outcome(alter, each), each.resource_type, each.resource_name) for each in request.resources]
    )


def incremental_alter_configs(
    ctx: AdminContext, request: IncrementalAlterConfigsRequestData
) -> incremental.IncrementalAlterConfigsResponseData:
    """Change each resource's config, starting from what its znode has."""
    release = ctx.operation.config.release

    def alter(resource: Any) -> None:
        if not is_znode_path(path := _path(ctx, resource)):
            raise ApiError(ErrorCode.INVALID_CONFIG, f"{path} is not a valid path in ZooKeeper.")
        config = ctx.config(path)
        if resource.resource_type == ResourceType.BROKER:
            config = ctx.announced.broker_config(path, config)
        else:
            for each in resource.configs:
                if each.config_operation >= OpType.APPEND and each.name not in topic_configs(release):
                    raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, f"Unknown topic config name: {each.name}")
        named = ConfigResource(resource.resource_type, resource.resource_name)
        changed = config | incremental_changes(config, release, named, resource.configs)
        config = {key: value for key, value in changed.items() if value is not None}
        _replace(ctx, resource, config, validate_only=request.validate_only)

    result = incremental.AlterConfigsResourceResponse
    return incremental.IncrementalAlterConfigsResponseData(
        responses=[result(*outcome(alter, each), each.resource_type, each.resource_name) for each in request.resources]
    )


def _path(ctx: AdminContext, resource: Any) -> str:
    name, own_id = resource.resource_name, ctx.operation.config.node_id
    if resource.resource_type == ResourceType.TOPIC:
        if not name:
            raise ApiError(ErrorCode.INVALID_REQUEST, "Default topic resources are not allowed.")
        return paths.topic_config(name)
    if resource.resource_type != ResourceType.BROKER:
        raise ApiError(ErrorCode.INVALID_REQUEST, "ZooKeeper mode has configs only for topics and brokers.")
    if name and int(name) != own_id:  # A broker in migration mode has forwarded its own config.
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Unexpected broker id, expected {own_id}, but received {name}")
    return paths.broker_config(own_id if name else None)


def _replace(ctx: AdminContext, resource: Any, config: dict[str, str], *, validate_only: bool) -> None:
    name, path = resource.resource_name, _path(ctx, resource)
    if resource.resource_type == ResourceType.TOPIC:
        if name not in ctx.metadata.topics or paths.topic(name) not in ctx.tree.nodes:
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic '{name}' does not exist.")
        ctx.check_topic_config(config)
    elif not validate_only:
        encode = ctx.announced.passwords.encode
        config = {key: encode(value) if is_password_config(key) else value for key, value in config.items()}
    if not validate_only:
        ctx.write_config(path, config)
        ctx.notify(path)
