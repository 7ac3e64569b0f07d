"""The comparisons behind a case's verdict, as report rows with a field, an expected value and an actual value."""

import sys
from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from functools import cache
from typing import Any, Final

import msgspec

from pykraft.core.controller.secrets import SECRET_FIELDS
from pykraft.protocol.errors import error_name
from pykraft.protocol.layout import layout
from pykraft.protocol.message import Message
from pykraft.protocol.uuids import uuid_to_text

UUID_BYTES: Final = 16


class Comparison(msgspec.Struct, frozen=True):
    """One field's expected and actual value, formatted as text for a report. Error codes include their names.

    `field` is a path such as `FetchResponse.responses[].partitions[].errorCode`, or a description if the value is not a
    single field. `part` labels the request, if a case compares the same field for several requests.
    """

    field: str
    expected: str
    actual: str
    differs: bool = True
    part: str = ""

    @property
    def subject(self) -> str:
        """The row's label: the name of the request, if any, followed by the compared field."""
        return ": ".join(filter(None, (self.part, self.field)))

    def __str__(self) -> str:
        values = f"expected {self.expected}, got {self.actual}"
        return f"{self.subject}: {values}" if self.subject else values


class OneOf(tuple[object, ...]):
    """Several acceptable values."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class Above:
    """Any number above `bound`."""

    bound: int

    def __str__(self) -> str:
        return f"above {self.bound}"


def matches(expected: object, actual: object) -> bool:
    """Return whether a value is the expected one, or among the expected ones."""
    if isinstance(expected, Above):
        return isinstance(actual, int) and actual > expected.bound
    return actual in expected if isinstance(expected, OneOf) else actual == expected


def compared(field: str, expected: object, actual: object, part: str = "") -> Comparison:
    """Compare two values of a field."""
    return Comparison(field, text(expected, field), text(actual, field), not matches(expected, actual), part)


def rows_of(field: str, expected: object, actual: object) -> list[Comparison]:
    """Build the report rows of a failed check. Mappings and structs get a row per key, other values a single row."""
    wanted, found = _fields(expected), _fields(actual)
    if wanted is not None and found is not None:
        rows = [compared(f"{field} {key}".strip(), wanted.get(key), found.get(key)) for key in {**wanted, **found}]
        if any(row.differs for row in rows):
            return rows
    return [Comparison(field, text(expected, field), text(actual, field))]


def table(rows: Iterable[Comparison]) -> Iterator[tuple[str, str, str]]:
    """Yield a heading and the rows that differ, with the first two columns padded to a common width."""
    cells = [("field", "expected", "actual"), *((row.subject, row.expected, row.actual) for row in rows if row.differs)]
    widths = [max(len(each[column]) for each in cells) + 2 for column in (0, 1)]
    for subject, expected, actual in cells:
        yield subject.ljust(widths[0]), expected.ljust(widths[1]), actual


def text(value: object, field: str = "") -> str:
    """Format a value of a field in one line. The values of an `errorCode` get their names."""
    if isinstance(value, OneOf):
        return " or ".join(text(each, field) for each in value)
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, int):
        return f"{value:d} {error_name(value)}" if "errorCode" in field else f"{value:d}"
    if (fields := _fields(value)) is not None:
        return "{" + ", ".join(f"{text(key)}: {text(each, str(key))}" for key, each in fields.items()) + "}"
    if isinstance(value, list | tuple | AbstractSet):
        texts = [text(each, field) for each in value]
        return f"[{', '.join(sorted(texts) if isinstance(value, AbstractSet) else texts)}]"
    return "nothing" if value is None else str(plain(value))


def plain(value: object) -> Any:
    """Convert a value to JSON types. Bytes other than UUIDs may be secret, so only their length is kept."""
    if (fields := _fields(value)) is not None:
        return {text(key): plain(each) for key, each in fields.items()}
    if isinstance(value, list | tuple | AbstractSet):
        return [plain(each) for each in value]
    if isinstance(value, bytes):
        return uuid_to_text(value) if len(value) == UUID_BYTES else f"{len(value)} bytes"
    return value if value is None or isinstance(value, str | int | float) else str(value)


def _fields(value: Any) -> Mapping[Any, object] | None:
    """Return a mapping unchanged, the non-secret fields of a struct or named tuple, or None for other values."""
    if isinstance(value, Mapping):
        return value
    names = getattr(value, "__struct_fields__", None) or getattr(value, "_fields", None)
    if names is None:
        return None
    return {name: getattr(value, name) for name in names if name not in (*SECRET_FIELDS, "unknown_tagged_fields")}


@cache
def path_of(struct: type) -> str:
    """Return a struct's path in its message, such as `FetchResponse.responses[].partitions[]`."""
    module = vars(sys.modules[struct.__module__]).values()
    for message in (each for each in module if isinstance(each, type) and issubclass(each, Message)):
        for path, found in _structs(message, message.__name__.removesuffix("Data")):
            if found is struct:
                return path
    return struct.__name__.removesuffix("Data")


def _structs(struct: Any, path: str) -> Iterator[tuple[str, type]]:
    if struct is not Message:
        yield path, struct
        for field in layout(struct):
            if field.struct is not None:
                yield from _structs(field.struct, f"{path}.{field.name}{'[]' * field.is_array}")
