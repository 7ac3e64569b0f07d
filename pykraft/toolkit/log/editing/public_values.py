"""Decides which config values survive anonymisation: numbers, Kafka's defaults, and Kafka's enum values."""

import re
from functools import lru_cache
from typing import Final

from pykraft.config.values import ConfigType, ConfigValueError
from pykraft.core.controller.configs.broker_definitions import REPLICATION_QUOTAS, broker_config_synonyms
from pykraft.core.controller.configs.group_definitions import GroupConfigDefinition, group_config_definitions
from pykraft.core.controller.configs.release_definitions import ConfigDefinition, broker_definitions
from pykraft.core.controller.configs.topic_definitions import topic_configs
from pykraft.core.controller.releases import RELEASES
from pykraft.core.controller.secrets import is_secret_config
from pykraft.core.image.model import ResourceType

type Definition = ConfigDefinition | GroupConfigDefinition

HARMLESS: Final = re.compile(r"-?\d+(\.\d+)?|true|false")
_UNVALIDATED_WORD: Final = re.compile(
    r"""|\*|TRACE|DEBUG|INFO|WARN|ERROR|FATAL
    |TLS|TLSv1(\.[123])?|TLS_[A-Z0-9_]+_(SHA\d*|CCM(_8)?)|JKS|PKCS1[12]|PEM|PKIX|SunX509|HTTPS
    |GSSAPI|PLAIN|SCRAM-SHA-(256|512)|OAUTHBEARER|[\w-]+:(SASL_)?(PLAINTEXT|SSL)
    |org\.apache\.kafka\.((producer|consumer|admin|stream)[a-z.]*)?""",
    re.VERBOSE | re.IGNORECASE,
)
"""Matches keywords of configs that have no validator in Kafka: log levels, TLS, SASL and client metrics."""
_AFTER_A_VERSION: Final = re.compile(r"(0\.\d+|[1-9]\d*)\.[\w-]+\.(?!\d+$)")
"""Matches a version number followed by extra dotted parts, which anonymisation must hide.

Kafka's version validator ignores the extra parts, so it would accept an IP address.
"""
_FREE_TEXT: Final = "value-1"
_CONFIGS_CACHED_MAX: Final = 1_000


def may_be_secret(resource_type: int, name: str) -> bool:
    """Return whether a config is a password, or is one that no release of Kafka defines."""
    if definitions := _definitions(resource_type, name):
        return any(definition.type is ConfigType.PASSWORD for definition in definitions)
    return name not in REPLICATION_QUOTAS and is_secret_config(resource_type, name)


def is_public(resource_type: int, name: str, value: str) -> bool:
    """Return whether the value of a config can be neither a secret nor a name."""
    if may_be_secret(resource_type, name) or _AFTER_A_VERSION.match(value.strip()):
        return False
    if HARMLESS.fullmatch(value.strip()) or all(_UNVALIDATED_WORD.fullmatch(word.strip()) for word in value.split(",")):
        return True
    return any(
        value == definition.default or (_accepts(definition, value) and not _accepts(definition, _FREE_TEXT))
        for definition in _definitions(resource_type, name)
    )


def _accepts(definition: Definition, value: str) -> bool:
    try:
        definition.parse(value)
    except ConfigValueError:
        return False
    return definition.type is not ConfigType.CLASS


@lru_cache(_CONFIGS_CACHED_MAX)
def _definitions(resource_type: int, name: str) -> list[Definition]:
    """Return the definitions that a config has in all releases."""
    found: list[Definition | None] = []
    for release in RELEASES:
        if resource_type == ResourceType.TOPIC:
            found.append(topic_configs(release).get(name))
        elif resource_type == ResourceType.BROKER:
            found += map(broker_definitions(release).get, broker_config_synonyms(name))
        elif resource_type == ResourceType.GROUP:
            found += (definition for definition in group_config_definitions(release) if definition.name == name)
    return [definition for definition in found if definition is not None]
