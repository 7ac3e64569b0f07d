"""Decides which config values and fields must be hidden wherever metadata is displayed.

Kafka hides the configs of type PASSWORD, and every config that it has no definition for, since the config may be the
password of a plugin. Source: KafkaConfigSchema.isSensitive, KafkaConfig.maybeSensitive, RecordRedactor.
"""

from functools import cache, lru_cache
from typing import Final

from pykraft.core.controller.configs.broker_definitions import broker_config_type
from pykraft.core.controller.configs.client_metrics import CLIENT_METRICS_CONFIGS
from pykraft.core.controller.configs.group_definitions import group_config_definitions
from pykraft.core.controller.configs.topic_definitions import topic_configs
from pykraft.core.controller.releases import RELEASES
from pykraft.core.image.model import ResourceType

HIDDEN: Final = "[hidden]"
"""Stands for a secret, as in Kafka's logs."""
SECRET_FIELDS: Final = frozenset({"auth_bytes", "hmac", "salt", "salted_password", "server_key", "stored_key"})
"""Fields that are secret in every message and record that has them."""


@lru_cache(maxsize=1024)
def is_secret_config(resource_type: int, name: str) -> bool:
    """Return whether the value of a config is secret. The settings of a server.properties have the type BROKER."""
    if resource_type == ResourceType.BROKER:
        return broker_config_type(name).is_sensitive
    # The name of a logger can be any text, and its value is a log level.
    return resource_type != ResourceType.BROKER_LOGGER and name not in defined_configs().get(resource_type, ())


@cache
def defined_configs() -> dict[int, set[str]]:
    """Return the topic, group and client metrics config names of all releases, by resource type.

    These configs are not secret.
    """
    return {
        ResourceType.TOPIC: {name for release in RELEASES for name in topic_configs(release)},
        ResourceType.GROUP: {each.name for release in RELEASES for each in group_config_definitions(release)},
        ResourceType.CLIENT_METRICS: set(CLIENT_METRICS_CONFIGS),
    }
