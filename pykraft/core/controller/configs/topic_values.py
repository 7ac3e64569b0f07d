"""Reads the values of topic configs by their definitions, as a broker's LogConfig does.

Kafka's controller parses booleans differently: see `pykraft.common.java.text.is_true`.
"""

from collections.abc import Mapping
from contextlib import suppress
from functools import cache

from pykraft.config.values import ConfigType, ConfigValue, ConfigValueError, parse_value
from pykraft.core.controller.configs.release_definitions import definitions
from pykraft.core.controller.releases import RELEASES


@cache
def _type_of(key: str) -> ConfigType:
    """Return the type of a topic config, which is the same in all releases that have it."""
    found = (definitions("topic", release).get(key) for release in reversed(RELEASES))
    return next(definition.type for definition in found if definition is not None)


def topic_value(key: str, text: str) -> ConfigValue:
    """Return the value of one of Kafka's topic configs. Raises ConfigValueError."""
    return parse_value(key, text, _type_of(key))


def topic_integer(configs: Mapping[str, str], key: str) -> int | None:
    """Return an integer topic config, or None if it is not set.

    A value that Java cannot parse counts as not set. The log can have such values, for example after a migration.
    """
    with suppress(ConfigValueError):
        if key in configs and isinstance(value := topic_value(key, configs[key]), int):
            return value
    return None
