"""The synonyms and listener prefixes of broker configs, and which of them can change at run time.

Sources: core/src/main/scala/kafka/server/KafkaConfig.scala, DynamicBrokerConfig.scala and DynamicConfig.scala there,
clients/.../common/config/SslConfigs.java.
"""

import re
from collections.abc import Mapping
from typing import Final

from pykraft.config.values import ConfigType, ConfigValueError, parse_value
from pykraft.core.controller.configs.release_definitions import Definitions, UpdateMode, broker_definitions
from pykraft.core.controller.releases import Release

BROKER_CONFIGS: Final = broker_definitions(Release(3, 9))
"""Every broker config of Kafka 3.9 by name."""

REPLICATION_QUOTAS: Final = frozenset(
    {
        "follower.replication.throttled.rate",
        "leader.replication.throttled.rate",
        "replica.alter.log.dirs.io.max.bytes.per.second",
    }
)
"""The replication throttle configs. They can only be set dynamically, and have the type LONG."""
_SECURITY_STORES: Final = frozenset(
    {
        "ssl.key.password",
        "ssl.keystore.certificate.chain",
        "ssl.keystore.key",
        "ssl.keystore.location",
        "ssl.keystore.password",
        "ssl.keystore.type",
        "ssl.truststore.certificates",
        "ssl.truststore.location",
        "ssl.truststore.password",
        "ssl.truststore.type",
    }
)
"""Configs that are dynamic only under the prefix of a listener."""
_CLUSTER_WIDE_LISTENER_CONFIGS: Final = frozenset(
    {
        "max.connections",
        "max.connection.creation.rate",
        "num.network.threads",
    }
)
_MECHANISM_CONFIGS: Final = (
    "sasl.jaas.config",
    "sasl.login.callback.handler.class",
    "sasl.login.class",
    "sasl.server.callback.handler.class",
    "connections.max.reauth.ms",
)
LISTENER_PREFIX: Final = re.compile(r"listener\.name\.[^.]*\.(.*)")
SYNONYMS: Final[Mapping[str, tuple[str, ...]]] = {
    name: names
    for names in (
        ("log.roll.ms", "log.roll.hours"),
        ("log.roll.jitter.ms", "log.roll.jitter.hours"),
        ("log.retention.ms", "log.retention.minutes", "log.retention.hours"),
    )
    for name in names
} | {"log.flush.interval.ms": ("log.flush.interval.ms", "log.flush.scheduler.interval.ms")}
"""Names of the same config, in the order of their precedence."""


def broker_config_synonyms(name: str) -> tuple[str, ...]:
    """The names under which a broker config can be given, in the order of their precedence."""
    prefixed = LISTENER_PREFIX.fullmatch(name)
    if prefixed is None:
        return SYNONYMS.get(name, (name,))
    base = prefixed[1]
    return name, next((mechanism for mechanism in _MECHANISM_CONFIGS if base.endswith(mechanism)), base)


def broker_config_type(name: str, definitions: Definitions = BROKER_CONFIGS) -> ConfigType:
    """The type of a broker config, also under a listener's prefix; UNKNOWN for one that is not known."""
    for synonym in (name, *broker_config_synonyms(name)):
        if synonym in definitions:
            return definitions[synonym].type
        if synonym in REPLICATION_QUOTAS:
            return ConfigType.LONG
    return ConfigType.UNKNOWN


def applicable_dynamic_configs(configs: Mapping[str, str], *, per_broker: bool) -> dict[str, str]:
    """Return the dynamic configs that a node applies: the valid ones that can change at run time.

    `per_broker` is true for one node's configs, and false for the cluster defaults. Unknown keys are kept, as in Kafka.
    """
    return {name: value for name, value in configs.items() if _obstacle(name, value, per_broker=per_broker) is None}


def dynamic_config_problem(
    configs: Mapping[str, str], definitions: Definitions = BROKER_CONFIGS, *, per_broker: bool
) -> str | None:
    """Validate dynamic broker configs as a broker does, and return its error message, or None if they are valid."""
    obstacles = {name: _obstacle(name, value, definitions, per_broker=per_broker) for name, value in configs.items()}
    first = next(filter(None, obstacles.values()), None)
    if first not in (_READ_ONLY, _NEEDS_PREFIX, _NEEDS_BROKER_ID):
        return first
    return f"{first}: Set({', '.join(name for name, obstacle in obstacles.items() if obstacle == first)})"


_READ_ONLY: Final = "Cannot update these configs dynamically"
_NEEDS_PREFIX: Final = "These security configs can be dynamically updated only per-listener using the listener prefix"
_NEEDS_BROKER_ID: Final = "Cannot update these configs at default cluster level, broker id must be specified"


def _obstacle(name: str, value: str, definitions: Definitions = BROKER_CONFIGS, *, per_broker: bool) -> str | None:
    prefixed = LISTENER_PREFIX.fullmatch(name)
    definition = definitions.get(name if prefixed is None else prefixed[1])
    if prefixed is None and definition is not None and definition.update_mode is UpdateMode.READ_ONLY:
        return _READ_ONLY
    if name in _SECURITY_STORES:
        return _NEEDS_PREFIX
    if definition is not None:
        try:
            parse_value(name, value, definition.type)
        except ConfigValueError as error:
            return str(error)
    if prefixed is not None:
        is_cluster_wide = prefixed[1] in _CLUSTER_WIDE_LISTENER_CONFIGS
    else:
        is_cluster_wide = definition is None or definition.update_mode is UpdateMode.CLUSTER_WIDE
    return None if per_broker or is_cluster_wide else _NEEDS_BROKER_ID
