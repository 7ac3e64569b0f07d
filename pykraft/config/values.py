"""Kafka's ConfigDef: how the text of a config is read, checked and written back.

Source: clients/src/main/java/org/apache/kafka/common/config/ConfigDef.java.
"""

import math
from collections.abc import Callable, Sequence
from enum import IntEnum
from typing import Final

from pykraft.common.java.numbers import java_double, parse_double, parse_integer
from pykraft.common.java.text import equals_ignore_case, is_true, trim
from pykraft.errors import PykraftError

type ConfigValue = bool | int | float | str | tuple[str, ...]
"""A parsed config value. The types stand for BOOLEAN, SHORT/INT/LONG, DOUBLE, STRING/CLASS/PASSWORD and LIST."""

type Check = Callable[[str, ConfigValue], None]
"""Takes a config's name and value, and raises ConfigValueError for one that is not allowed (ConfigDef.Validator)."""


class ConfigType(IntEnum):
    """The types of ConfigDef, with their codes in DescribeConfigsResponse."""

    UNKNOWN = 0
    BOOLEAN = 1
    STRING = 2
    INT = 3
    SHORT = 4
    LONG = 5
    DOUBLE = 6
    LIST = 7
    CLASS = 8
    PASSWORD = 9

    @property
    def is_sensitive(self) -> bool:
        """Whether values of this type must be hidden. A config of unknown type counts as sensitive, to be safe."""
        return self in (ConfigType.PASSWORD, ConfigType.UNKNOWN)


class ConfigValueError(PykraftError, ValueError):
    """A config that Kafka does not allow; the message names the key, the value and what would be right."""


def invalid_value(name: str, value: ConfigValue, reason: str) -> ConfigValueError:
    """Build the error for an invalid config value, with the wording of Kafka's ConfigException."""
    shown = f"[{', '.join(value)}]" if isinstance(value, tuple) else value_text(value)
    return ConfigValueError(f"Invalid value {shown} for configuration {name}: {reason}")


_INTEGER_BITS: Final = {ConfigType.SHORT: 16, ConfigType.INT: 32, ConfigType.LONG: 64}
_AROUND_COMMA: Final = " \t\n\x0b\f\r"


def split_list(text: str) -> tuple[str, ...]:
    """Return the entries of a LIST, including empty ones."""
    trimmed = trim(text)
    return tuple(entry.strip(_AROUND_COMMA) for entry in trimmed.split(",")) if trimmed else ()


def is_enabled(text: str) -> bool:
    """Parse a boolean config value as a broker's ConfigDef does, but return False for an invalid value."""
    return is_true(trim(text))


def parse_value(name: str, text: str, value_type: ConfigType) -> ConfigValue:
    """Read the text of a config. Raises ConfigValueError."""
    trimmed = trim(text)
    if value_type is ConfigType.BOOLEAN:
        if not is_true(trimmed) and not equals_ignore_case(trimmed, "false"):
            raise invalid_value(name, text, "Expected value to be either true or false")
        return is_true(trimmed)
    if value_type in _INTEGER_BITS:
        try:
            return parse_integer(trimmed, _INTEGER_BITS[value_type])
        except ValueError as error:
            raise invalid_value(name, text, f"Not a number of type {value_type.name}") from error
    if value_type is ConfigType.DOUBLE:
        try:
            return parse_double(trimmed)
        except ValueError as error:
            raise invalid_value(name, text, f"Not a number of type {value_type.name}") from error
    if value_type is ConfigType.LIST:
        return split_list(trimmed)
    return trimmed


def value_text(value: ConfigValue) -> str:
    """The text that Kafka shows for a value."""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return java_double(value)
    if isinstance(value, tuple):
        return ",".join(value)
    return str(value)


def no_empty_entries(name: str, value: ConfigValue) -> None:
    """Raise ConfigValueError if a list value has an empty entry."""
    if isinstance(value, tuple) and "" in value:
        raise ConfigValueError(f"Configuration '{name}' values must not be empty.")


def no_repeated_entries(name: str, value: ConfigValue) -> None:
    """Raise ConfigValueError if a list value has an empty or duplicate entry."""
    no_empty_entries(name, value)
    if isinstance(value, tuple) and len(set(value)) < len(value):
        raise ConfigValueError(f"Configuration '{name}' values must not be duplicated.")


def at_least(minimum: float) -> Check:
    """Return a validator that requires a number of at least `minimum`."""
    return between(minimum, math.inf)


def between(minimum: float, maximum: float) -> Check:
    """Return a validator that requires a number from `minimum` to `maximum`, inclusive."""

    def check(name: str, value: ConfigValue) -> None:
        assert isinstance(value, (int, float))
        if value < minimum:
            raise invalid_value(name, value, f"Value must be at least {minimum}")
        if value > maximum:
            raise invalid_value(name, value, f"Value must be no more than {maximum}")

    return check


def one_of(allowed: Sequence[str]) -> Check:
    """Return a validator that requires a string, or each entry of a list, to be in `allowed`."""

    def check(name: str, value: ConfigValue) -> None:
        for text in value if isinstance(value, tuple) else (value,):
            if text not in allowed:
                raise invalid_value(name, text, f"String must be one of: {', '.join(allowed)}")

    return check
