"""Reads the values of topic configs by their definitions, as a broker's LogConfig does.

Kafka's controller reads a boolean otherwise: see `pykraft.common.java.text.is_true`.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import cache

from pykraft.config.values import ConfigType, ConfigValue, ConfigValueError, parse_value
from pykraft.controller.configs.release_definitions import definitions
from pykraft.controller.releases import RELEASES


@cache
def _type_of(key: str) -> ConfigType:
    """A config has the same type in all releases that know it."""
    found = (definitions("topic", release).get(key) for release in reversed(RELEASES))
    return next(definition.type for definition in found if definition is not None)


def topic_value(key: str, text: str) -> ConfigValue:
    """Return the value of one of Kafka's topic configs. Raises ConfigValueError."""
    return parse_value(key, text, _type_of(key))


def topic_integer(configs: Mapping[str, str], key: str) -> int | None:
    """Return a topic config that is an integer, or None if it is not set.

    A value that Java cannot read, which the copy or an earlier release may have put into the log, counts as not set.
    """
    with suppress(ConfigValueError):
        if key in configs and isinstance(value := topic_value(key, configs[key]), int):
            return value
    return None
