"""DescribeConfigs on the controller's listener: topics, and the controller's own and the cluster's broker configs.

Sources: core/.../ConfigHelper.scala, DynamicBrokerConfig.scala. Left out: documentation texts, which are Kafka's own.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from pykraft.common.java.numbers import parse_integer
from pykraft.common.topic_names import topic_name_problem
from pykraft.config.values import ConfigType, ConfigValueError, parse_value, value_text
from pykraft.core.controller.authorizer import CLUSTER_NAME, AclOperation, AclResourceType, Authorize, allow_all
from pykraft.core.controller.configs.broker_definitions import (
    REPLICATION_QUOTAS,
    broker_config_synonyms,
    broker_config_type,
)
from pykraft.core.controller.configs.client_metrics import CLIENT_METRICS_CONFIGS
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.configs.effective import (
    BrokerConfigs,
    ConfigSource,
    broker_configs,
    static_configs,
    topic_defaults,
)
from pykraft.core.controller.configs.group_definitions import group_config_definitions
from pykraft.core.controller.configs.release_definitions import ConfigDefinition, UpdateMode, broker_definitions
from pykraft.core.controller.configs.topic_definitions import listed_topic_configs
from pykraft.core.controller.errors import ApiError, default_error
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.messages.describe_configs_response import (
    DescribeConfigsResourceResult,
    DescribeConfigsResponseData,
    DescribeConfigsResult,
    DescribeConfigsSynonym,
)

_DESCRIBABLE: Final = frozenset(
    {
        ResourceType.TOPIC,
        ResourceType.BROKER,
        ResourceType.BROKER_LOGGER,
        ResourceType.CLIENT_METRICS,
    }
)


def describe_configs(
    image: MetadataImage,
    config: ControllerConfig,
    request: DescribeConfigsRequestData,
    authorize: Authorize = allow_all,
) -> DescribeConfigsResponseData:
    """Describe configs (v0 to v4): needs DESCRIBE_CONFIGS on the topic or group or else on the cluster.

    Raises ApiError INVALID_REQUEST when one resource is of an unexpected type.
    """
    for resource in request.resources:
        if resource.resource_type not in _DESCRIBABLE and not (
            resource.resource_type == ResourceType.GROUP and config.release.has_group_configs
        ):
            raise ApiError(
                ErrorCode.INVALID_REQUEST,
                f"Unexpected resource type {resource.resource_type} for resource {resource.resource_name}",
            )
    results = []
    for resource in request.resources:
        code, message = ErrorCode.NONE, None
        configs: list[DescribeConfigsResourceResult] = []
        try:
            _check_allowed(resource, authorize)
            configs = _describe(image, config, resource)
        except ApiError as error:
            code, message = error.code, error.message
        if not request.include_synonyms:
            for entry in configs:
                entry.synonyms = []
        results.append(
            DescribeConfigsResult(
                error_code=code,
                error_message=message,
                resource_type=resource.resource_type,
                resource_name=resource.resource_name,
                configs=configs,
            )
        )
    return DescribeConfigsResponseData(results=results)


def _check_allowed(resource: DescribeConfigsResource, authorize: Authorize) -> None:
    """Require DESCRIBE_CONFIGS on the topic, group or cluster.

    Raises ApiError with the matching authorization error.
    """
    if resource.resource_type == ResourceType.TOPIC:
        if not authorize(AclOperation.DESCRIBE_CONFIGS, AclResourceType.TOPIC, resource.resource_name):
            raise default_error(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
    elif resource.resource_type == ResourceType.GROUP:
        if not authorize(AclOperation.DESCRIBE_CONFIGS, AclResourceType.GROUP, resource.resource_name):
            raise default_error(ErrorCode.GROUP_AUTHORIZATION_FAILED)
    elif not authorize(AclOperation.DESCRIBE_CONFIGS, AclResourceType.CLUSTER, CLUSTER_NAME):
        raise default_error(ErrorCode.CLUSTER_AUTHORIZATION_FAILED)


def _describe(
    image: MetadataImage, config: ControllerConfig, resource: DescribeConfigsResource
) -> list[DescribeConfigsResourceResult]:
    """Return the requested configs of one resource, with their synonyms. Raises ApiError."""
    if resource.resource_type == ResourceType.TOPIC:
        entries = _topic_entries(image, config, resource.resource_name)
    elif resource.resource_type == ResourceType.BROKER:
        entries = _broker_entries(image, config, resource.resource_name)
    elif resource.resource_type == ResourceType.BROKER_LOGGER:
        _check_own_id(config, resource.resource_name, may_be_empty=False)
        return []
    elif resource.resource_type == ResourceType.GROUP:
        entries = _group_entries(image, config, resource.resource_name)
    else:
        entries = _client_metrics_entries(image, config, resource.resource_name)
        if not config.release.shows_defaults_of_client_metrics:
            return entries
    wanted = resource.configuration_keys
    return [entry for entry in entries if not wanted or entry.name in wanted]


def _topic_entries(image: MetadataImage, config: ControllerConfig, topic: str) -> list[DescribeConfigsResourceResult]:
    problem = topic_name_problem(topic)
    if problem is not None:
        raise ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, problem)
    if topic not in image.topics_by_name:
        raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic '{topic}' does not exist.")
    layers = broker_configs(image, config)
    defaults, overrides = topic_defaults(layers, config.release), image.topic_configs(topic)
    listed = listed_topic_configs(config.release, overrides)
    definitions = (each for each in listed if not each.internal or each.name in overrides)
    return [_topic_entry(config.release, definition, overrides, defaults, layers) for definition in definitions]


def _topic_entry(
    release: Release,
    definition: ConfigDefinition,
    own: Mapping[str, str],
    defaults: Mapping[str, str],
    layers: BrokerConfigs,
) -> DescribeConfigsResourceResult:
    name = definition.name
    text = normalized(name, own[name] if name in own else defaults[name], definition.type)
    synonyms = []
    if definition.synonyms:
        # The release decides the default of a broker config that stands in by itself, as it does that of the topic's.
        default = definition.default if len(definition.synonyms) == 1 else None
        synonyms = _synonyms(release, definition.synonyms[0].name, ConfigType.STRING, layers, default)
    if name in own:
        synonyms.insert(0, DescribeConfigsSynonym(name=name, value=text, source=ConfigSource.DYNAMIC_TOPIC_CONFIG))
    return _entry(name, text, definition.type, synonyms, read_only=False)


def _broker_entries(image: MetadataImage, config: ControllerConfig, name: str) -> list[DescribeConfigsResourceResult]:
    layers = broker_configs(image, config)
    if not name:
        defaults = sorted(layers.cluster.items())
        return [_broker_entry(config.release, key, value, layers, per_broker=False) for key, value in defaults]
    _check_own_id(config, name, may_be_empty=True)
    merged, definitions = layers.merged(), broker_definitions(config.release)
    shown = {definition.name for definition in definitions.values() if not definition.internal} | merged.keys()
    entries = []
    for key in sorted(shown):
        definition = definitions.get(key)
        text = merged.get(key, definition.default if definition is not None else None)
        if definition is not None and text is not None and not definition.internal:
            text = normalized(key, text, definition.type)
        entries.append(_broker_entry(config.release, key, text, layers, per_broker=True))
    return entries


def _broker_entry(
    release: Release, name: str, text: str | None, layers: BrokerConfigs, *, per_broker: bool
) -> DescribeConfigsResourceResult:
    definitions = broker_definitions(release)
    value_type = broker_config_type(name, definitions)
    synonyms = [
        synonym
        for synonym in _synonyms(release, name, value_type, layers)
        if per_broker or synonym.source == ConfigSource.DYNAMIC_DEFAULT_BROKER_CONFIG
    ]
    definition = definitions.get(name)
    if name in REPLICATION_QUOTAS:
        read_only = not release.shows_replication_quotas_as_dynamic
    else:
        read_only = definition is None or definition.update_mode is UpdateMode.READ_ONLY
    return _entry(name, text, value_type, synonyms, read_only=read_only)


def _group_entries(image: MetadataImage, config: ControllerConfig, group: str) -> list[DescribeConfigsResourceResult]:
    if not group:
        raise ApiError(ErrorCode.INVALID_REQUEST, "Group name must not be empty")
    overrides, static = image.configs.get(ConfigResource(ResourceType.GROUP, group), {}), static_configs(config)
    layers = broker_configs(image, config)
    entries = []
    for definition in group_config_definitions(config.release):
        name = definition.name
        if definition.is_internal and name not in overrides:
            continue
        text = overrides.get(name, static.get(definition.synonym or "", definition.default))
        text = normalized(name, text, definition.type)
        source = ConfigSource.GROUP_CONFIG if name in overrides else ConfigSource.DEFAULT_CONFIG
        synonyms = [DescribeConfigsSynonym(name=name, value=text, source=source)]
        if config.release.shows_synonyms_of_group_configs:
            if definition.synonym is not None:
                others = _synonyms(config.release, definition.synonym, ConfigType.STRING, layers, definition.default)
            else:
                default = definition.default
                others = [DescribeConfigsSynonym(name=name, value=default, source=ConfigSource.DEFAULT_CONFIG)]
            synonyms = [*(synonyms if name in overrides else ()), *others]
        entries.append(_entry(name, text, definition.type, synonyms, read_only=False))
    return entries


def _client_metrics_entries(
    image: MetadataImage, config: ControllerConfig, subscription: str
) -> list[DescribeConfigsResourceResult]:
    if not subscription:
        raise ApiError(ErrorCode.INVALID_REQUEST, "Client metrics subscription name must not be empty")
    configs = image.configs.get(ConfigResource(ResourceType.CLIENT_METRICS, subscription), {})
    source = ConfigSource.CLIENT_METRICS_CONFIG
    if config.release.shows_defaults_of_client_metrics:
        entries = []
        for name, (value_type, default) in CLIENT_METRICS_CONFIGS.items():
            text = normalized(name, configs.get(name, default), value_type)
            synonyms = [DescribeConfigsSynonym(name=name, value=text, source=source)] if name in configs else []
            entries.append(_entry(name, text, value_type, synonyms, read_only=False))
        return entries
    return [
        DescribeConfigsResourceResult(name=name, value=value, config_source=source, documentation=None)
        for name, value in sorted(configs.items())
    ]


def _check_own_id(config: ControllerConfig, name: str, *, may_be_empty: bool) -> None:
    """Raise ApiError INVALID_REQUEST unless `name` is this node's id: a node describes only its own configs."""
    if not name:
        raise ApiError(ErrorCode.INVALID_REQUEST, "Broker id must not be empty")
    try:
        node_id = parse_integer(name, 32)
    except ValueError as error:
        reason = f"Broker id must be an integer, but it is: {name}"
        raise ApiError(ErrorCode.INVALID_REQUEST, reason) from error
    if node_id != config.node_id:
        or_empty = " or empty string," if may_be_empty else ""
        reason = f"Unexpected broker id, expected {config.node_id}{or_empty} but received {name}"
        raise ApiError(ErrorCode.INVALID_REQUEST, reason)


def _synonyms(
    release: Release, name: str, value_type: ConfigType, layers: BrokerConfigs, default: str | None = None
) -> list[DescribeConfigsSynonym]:
    """List a broker config's synonyms with their values, by precedence, starting at the first entry named `name`.

    If `default` is given, it replaces the config's built-in default.
    """
    names, definitions = broker_config_synonyms(name), broker_definitions(release)
    defaults = {
        synonym: value
        for synonym in names
        if synonym in definitions and (value := definitions[synonym].default) is not None
    }
    if default is not None:
        defaults[name] = default
    found = [
        DescribeConfigsSynonym(name=synonym, value=None if value_type.is_sensitive else configs[synonym], source=source)
        for source, configs in (
            (ConfigSource.DYNAMIC_BROKER_CONFIG, layers.node),
            (ConfigSource.DYNAMIC_DEFAULT_BROKER_CONFIG, layers.cluster),
            (ConfigSource.STATIC_BROKER_CONFIG, layers.static),
            (ConfigSource.DEFAULT_CONFIG, defaults),
        )
        for synonym in names
        if synonym in configs
    ]
    return _from_own_name(found, name)


def _from_own_name(synonyms: Iterable[DescribeConfigsSynonym], name: str) -> list[DescribeConfigsSynonym]:
    kept: list[DescribeConfigsSynonym] = []
    for synonym in synonyms:
        if kept or synonym.name == name:
            kept.append(synonym)
    return kept


def normalized(name: str, text: str, value_type: ConfigType) -> str:
    """Format a config value as Kafka prints it. An invalid value is returned unchanged."""
    try:
        return value_text(parse_value(name, text, value_type))
    except ConfigValueError:
        return text


def _entry(
    name: str,
    text: str | None,
    value_type: ConfigType,
    synonyms: list[DescribeConfigsSynonym],
    *,
    read_only: bool,
) -> DescribeConfigsResourceResult:
    return DescribeConfigsResourceResult(
        name=name,
        value=None if value_type.is_sensitive else text,
        read_only=read_only,
        config_source=synonyms[0].source if synonyms else ConfigSource.DEFAULT_CONFIG,
        is_sensitive=value_type.is_sensitive,
        synonyms=synonyms,
        config_type=value_type,
        documentation=None,
    )
