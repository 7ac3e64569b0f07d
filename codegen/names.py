"""Converts the names in Kafka's schemas to Python names and JSON keys."""

import keyword
import re
from typing import Final

_WORDS: Final = re.compile(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])")
# Locals of the compiled readers; a field of that name would collide with them.
_TAKEN: Final = frozenset({"add", "tags", "last", "tag", "stop", "item", "unknown_tagged_fields", "encode", "decode"})


def snake(name: str) -> str:
    """Convert a name such as `LeaderAndIsrRequest` to `leader_and_isr_request`. KRaft counts as one word."""
    return _WORDS.sub("_", name.replace("KRaft", "Kraft").replace("kRaft", "kraft")).lower()


def attribute(name: str) -> str:
    """Return a field's attribute name. Raises ValueError if Python or the compiled codec reserves that name."""
    found = snake(name)
    if keyword.iskeyword(found) or found in _TAKEN or found in _ANNOTATION_NAMES:
        raise ValueError(f"field {name!r} cannot be an attribute {found!r}")
    return found


_ANNOTATION_NAMES: Final = frozenset({"int", "str", "bytes", "bool", "float", "list"})


def json_name(name: str) -> str:
    """A field's key in the JSON of Kafka's converters."""
    return name[0].lower() + name[1:]
