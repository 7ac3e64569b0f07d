"""Which value of a config applies: the topic's, this node's, the cluster's, the one given at start, or the default.

Sources: metadata/.../KafkaConfigSchema.java and .../controller/ConfigurationControlManager.java (what CreateTopics
returns and what the controller itself uses), core/.../KafkaConfig.scala extractLogConfigMap (what topics are
checked against and what DescribeConfigs returns).
"""

from collections.abc import Mapping
from enum import IntEnum
from typing import Final, NamedTuple

from pykraft.common.java.numbers import parse_integer
from pykraft.common.java.text import is_true, trim
from pykraft.config.values import ConfigValueError, is_enabled, parse_value
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS, SYNONYMS, applicable_dynamic_configs
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.configs.release_definitions import ConfigDefinition, Synonym
from pykraft.core.controller.configs.topic_definitions import TopicConfigRules, listed_topic_configs, topic_configs
from pykraft.core.controller.configs.topic_values import topic_integer
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.protocol.messages.create_topics_response import CreatableTopicConfigs


class ConfigSource(IntEnum):
    """Where a config's value comes from (DescribeConfigsResponse.ConfigSource)."""

    DYNAMIC_TOPIC_CONFIG = 1
    DYNAMIC_BROKER_CONFIG = 2
    DYNAMIC_DEFAULT_BROKER_CONFIG = 3
    STATIC_BROKER_CONFIG = 4
    DEFAULT_CONFIG = 5
    DYNAMIC_BROKER_LOGGER_CONFIG = 6
    CLIENT_METRICS_CONFIG = 7
    GROUP_CONFIG = 8


class EffectiveConfig(NamedTuple):
    value: str
    source: ConfigSource


type _Layers = tuple[tuple[ConfigSource, Mapping[str, str]], ...]
"""The sources of a topic config's default, in the order of precedence."""

CLUSTER_DEFAULT: Final = ConfigResource(ResourceType.BROKER, "")
"""The resource whose configs apply to every node."""
MIN_INSYNC_REPLICAS: Final = "min.insync.replicas"


def static_configs(config: ControllerConfig) -> Mapping[str, str]:
    """Return the node's start-up configs by Kafka's key. node.id and broker.id have the same value."""
    node_id = str(config.node_id)
    return {"broker.id": node_id, "node.id": node_id, **config.properties.originals}


def node_configs(image: MetadataImage, config: ControllerConfig) -> Mapping[str, str]:
    """Return the dynamic broker configs that are set for this controller's node id."""
    return image.configs.get(ConfigResource(ResourceType.BROKER, str(config.node_id)), {})


def cluster_configs(image: MetadataImage) -> Mapping[str, str]:
    """The dynamic configs that apply to every node."""
    return image.configs.get(CLUSTER_DEFAULT, {})


def _dynamic_and_static(image: MetadataImage, config: ControllerConfig) -> _Layers:
    return (
        (ConfigSource.DYNAMIC_BROKER_CONFIG, node_configs(image, config)),
        (ConfigSource.DYNAMIC_DEFAULT_BROKER_CONFIG, cluster_configs(image)),
        (ConfigSource.STATIC_BROKER_CONFIG, config.properties.originals),
    )


def _effective(definition: ConfigDefinition, own: Mapping[str, str], layers: _Layers) -> EffectiveConfig:
    """Return the effective value and source of a topic config, given the topic's overrides `own`.

    Values are not normalised, as in KafkaConfigSchema.
    """
    if definition.name in own:
        return EffectiveConfig(own[definition.name], ConfigSource.DYNAMIC_TOPIC_CONFIG)
    for source, configs in layers:
        for synonym in definition.synonyms:
            if synonym.name in configs:
                return EffectiveConfig(_converted(configs[synonym.name], synonym), source)
    return EffectiveConfig(definition.default or "", ConfigSource.DEFAULT_CONFIG)


def _converted(text: str, synonym: Synonym) -> str:
    """Convert a synonym's value from hours or minutes to ms, if needed. An unparsable value counts as 0."""
    if not synonym.unit_ms:
        return text
    try:
        return str(parse_integer(trim(text), 32) * synonym.unit_ms)
    except ValueError:
        return "0"


def unclean_leader_election_enabled(image: MetadataImage, config: ControllerConfig, topic: str) -> bool:
    """Return a topic's effective unclean.leader.election.enable.

    This only reads the config. Controllers before 3.9 ignore it; see `Release.elects_unclean_leaders`.
    """
    definition = topic_configs(config.release)["unclean.leader.election.enable"]
    layers = _dynamic_and_static(image, config)
    return is_true(_effective(definition, image.topic_configs(topic), layers).value)


def min_insync_replicas(image: MetadataImage, config: ControllerConfig, topic: str) -> int:
    """Return how many replicas of a topic have to be in sync for a write with acks=all."""
    definition = topic_configs(config.release)[MIN_INSYNC_REPLICAS]
    layers = _dynamic_and_static(image, config)
    text = _effective(definition, image.topic_configs(topic), layers).value
    value = topic_integer({MIN_INSYNC_REPLICAS: text}, MIN_INSYNC_REPLICAS)
    return static_min_insync_replicas(config) if value is None else value


def static_min_insync_replicas(config: ControllerConfig) -> int:
    """Return the min.insync.replicas of a cluster without dynamic configs."""
    default = topic_configs(config.release)[MIN_INSYNC_REPLICAS].default
    return parse_integer(config.properties.get(MIN_INSYNC_REPLICAS, default or ""), 32)


def describe_topic_configs(
    image: MetadataImage, config: ControllerConfig, own: Mapping[str, str]
) -> list[CreatableTopicConfigs]:
    """List the effective configs of a topic with the overrides `own`, for a CreateTopics response (v5 and later)."""
    layers = _dynamic_and_static(image, config)
    described = []
    for definition in listed_topic_configs(config.release, own):
        value, source = _effective(definition, own, layers)
        described.append(
            CreatableTopicConfigs(
                name=definition.name, value=value, read_only=False, config_source=source, is_sensitive=False
            )
        )
    return described


class BrokerConfigs(NamedTuple):
    """The three layers of this node's broker configs: dynamic per-node, dynamic cluster-wide, and static."""

    node: Mapping[str, str]
    cluster: Mapping[str, str]
    static: Mapping[str, str]

    def merged(self) -> dict[str, str]:
        """Return the effective configs. A dynamic config also replaces its synonyms, such as log.retention.hours."""
        merged = dict(self.static)
        for layer in (self.cluster, self.node):
            for name, value in layer.items():
                for synonym in SYNONYMS.get(name, ()):
                    merged.pop(synonym, None)
                merged[name] = value
        return merged


def broker_configs(image: MetadataImage, config: ControllerConfig) -> BrokerConfigs:
    """Return this node's per-node dynamic, cluster-wide dynamic and static configs.

    Dynamic configs that a node would ignore are left out.
    """
    return BrokerConfigs(
        applicable_dynamic_configs(node_configs(image, config), per_broker=True),
        applicable_dynamic_configs(cluster_configs(image), per_broker=False),
        static_configs(config),
    )


def topic_defaults(configs: BrokerConfigs, release: Release) -> dict[str, str]:
    """Return the default of each topic config, by name (extractLogConfigMap)."""
    merged = configs.merged()
    defaults: dict[str, str] = {}
    for definition in topic_configs(release).values():
        if definition.default is not None:
            defaults[definition.name] = definition.default
        for synonym in definition.synonyms:
            text = merged.get(synonym.name)
            if text is not None:
                defaults[definition.name] = _default_text(text, synonym, definition)
                break
    return defaults


def _default_text(text: str, synonym: Synonym, definition: ConfigDefinition) -> str:
    if not synonym.unit_ms and definition.name != "retention.ms":
        return text
    try:
        value = parse_value(synonym.name, text, BROKER_CONFIGS[synonym.name].type)
    except ConfigValueError:
        return definition.default or ""
    assert isinstance(value, int)
    # Any negative retention time, in whatever unit, means that nothing expires.
    if definition.name == "retention.ms" and value < 0:
        return "-1"
    return str(value * (synonym.unit_ms or 1))


def topic_config_rules(image: MetadataImage, config: ControllerConfig) -> TopicConfigRules:
    """Return the rules that validate topic configs. Only a start-up config can switch tiered storage on."""
    layers = broker_configs(image, config)
    has_tiered_storage = is_enabled(layers.static.get("remote.log.storage.system.enable", ""))
    return TopicConfigRules(
        topic_defaults(layers, config.release),
        remote_storage_system_enabled=has_tiered_storage,
        release=config.release,
    )
