"""Turns the Python value of a setting into the text that Kafka reads."""

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from numbers import Number
from typing import Final

from pykraft.config.errors import ConfigError

_SEPARATORS: Final = {"super.users": ";"}
"""The separators of list settings that do not use commas. super.users cannot, since a principal may contain one.

Source: StandardAuthorizer.getConfiguredSuperUsers.
"""


def setting_text(key: str, value: object) -> str:
    """Format a Python value for a properties file. List items are joined with the separator of the setting `key`.

    Raises ConfigError for a value without a meaningful string form, such as a dict.
    """
    if isinstance(value, bool):
        return str(value).lower()
    has_own_text = type(value).__str__ is not object.__str__ and not isinstance(value, bytes | bytearray)
    if has_own_text or isinstance(value, Number):
        return str(value)
    if isinstance(value, list | tuple | range | AbstractSet):
        items = [setting_text(key, item) for item in value]
        return _SEPARATORS.get(key, ",").join(sorted(items) if isinstance(value, AbstractSet) else items)
    raise ConfigError(f"{key}: give a text, a number, a bool, a path or a list of them, not {type(value).__name__}")


def setting_texts(settings: Mapping[str, object]) -> dict[str, str | None]:
    """Convert each value to its text in a properties file. None, for unset, stays None. Raises ConfigError."""
    return {key: None if value is None else setting_text(key, value) for key, value in settings.items()}
