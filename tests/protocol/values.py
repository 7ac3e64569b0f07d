"""Values for every message and record in every version, drawn from an injected `random.Random`."""

import math
import random
from collections.abc import Iterator
from typing import Any, Final

from pykraft.protocol import api
from pykraft.protocol.api_tables import MODULES
from pykraft.protocol.layout import Field, has_tagged_fields, is_flexible, layout
from pykraft.protocol.message import AnyStruct, Message

RANGES: Final = {
    "int8": (-(2**7), 2**7 - 1),
    "int16": (-(2**15), 2**15 - 1),
    "uint16": (0, 2**16 - 1),
    "int32": (-(2**31), 2**31 - 1),
    "uint32": (0, 2**32 - 1),
    "int64": (-(2**63), 2**63 - 1),
}
TEXTS: Final = ("", "a", "topic-1", "größe", "日本", "\U0001f600", "\x00", "x" * 126, "y" * 127, "z" * 300)
FLOATS: Final = (0.0, -0.0, 1.0, 1e300, -2.5, math.inf, -math.inf)
# Tags far above any that a schema uses, so that every version takes them for unknown. Kafka keeps 2**31 - 1 for
# itself: its writer refuses it.
UNKNOWN_TAGS: Final = (1000, 20000, 2**31 - 2)


def every_class() -> list[type[Message]]:
    """Every message and record, in the order of the names."""
    return [api.message_class(name) for name in MODULES]


def every_version() -> Iterator[tuple[type[Message], int]]:
    """Yield (class, version) for every version of every protocol message and metadata record."""
    for cls in every_class():
        for version in range(cls.MIN_VERSION, cls.MAX_VERSION + 1):
            yield cls, version


def message_value(cls: type[Message], version: int, rng: random.Random, *, unknown_tags: bool = True) -> Message:
    """Return a random message that `version` can encode. Fields that the version lacks keep their defaults."""
    flexible = is_flexible(cls, version)
    value = struct_value(cls, version, rng, flexible and unknown_tags)
    assert isinstance(value, cls)
    return value


def struct_value(cls: type[AnyStruct], version: int, rng: random.Random, unknown_tags: bool) -> AnyStruct:
    """Return a struct with random values in the fields that exist in `version`."""
    values = {
        field.attr: field_value(field, version, rng, unknown_tags)
        for field in layout(cls)
        if version in field.versions and (version not in field.tagged or rng.random() < 0.5)
    }
    if unknown_tags and has_tagged_fields(cls) and rng.random() < 0.3:
        count = rng.randint(1, len(UNKNOWN_TAGS))
        values["unknown_tagged_fields"] = tuple(
            (tag, rng.randbytes(rng.choice((0, 1, 200)))) for tag in sorted(rng.sample(UNKNOWN_TAGS, count))
        )
    return cls(**values)


def field_value(field: Field, version: int, rng: random.Random, unknown_tags: bool) -> Any:
    """Return a random value for a field. A nullable field is None a quarter of the time."""
    if version in field.nullable and rng.random() < 0.25:
        return None
    if field.is_array:
        one = field._replace(is_array=False, nullable=field.nullable._replace(lowest=1, highest=0))
        # Only arrays of scalars get many elements, to keep the message small.
        count = rng.choice((0, 1, 2, 3, 140)) if field.struct is None else rng.choice((0, 1, 1, 2))
        return [field_value(one, version, rng, unknown_tags) for _ in range(count)]
    if field.struct is not None:
        return struct_value(field.struct, version, rng, unknown_tags)
    return scalar_value(field.kind, rng)


def scalar_value(kind: str, rng: random.Random) -> Any:
    """Return a random scalar of type `kind`, favoring boundary values."""
    if kind in RANGES:
        low, high = RANGES[kind]
        return rng.choice((low, high, 0, 1, rng.randint(low, high)))
    if kind == "bool":
        return rng.random() < 0.5
    if kind == "float64":
        return rng.choice(FLOATS)
    if kind == "uuid":
        return rng.choice((bytes(16), rng.randbytes(16)))
    if kind == "string":
        return rng.choice(TEXTS)
    return rng.randbytes(rng.choice((0, 1, 127, 200)))
