"""Formats events and effects of any type as text for the traces in scenario files."""

import dataclasses
import textwrap
from collections.abc import Collection, Iterator, Mapping, Sequence, Sized
from enum import Enum
from typing import Any, Final

import msgspec

from pykraft.protocol.uuids import ZERO_UUID, uuid_to_text

WIDTH: Final = 120


def describe(value: Any, hidden: Collection[str] = ()) -> list[str]:
    """Format a struct or dataclass as wrapped lines: its type name, followed by `name=value` for its fields."""
    fields = [f"{name}={text(field, hidden)}" for name, field in _fields(value, hidden)]
    line = " ".join([type(value).__name__, *fields])
    return textwrap.wrap(line, WIDTH, subsequent_indent="  ", break_long_words=False, break_on_hyphens=False)


def text(value: Any, hidden: Collection[str] = ()) -> str:
    """Format a value as one short line.

    Structs omit empty and default fields, and those in `hidden`. A list of one struct is shown as that struct, and a
    nested struct with one visible field as that field.
    """
    value = _only_struct(value)
    if _is_struct(value):
        return "(" + " ".join(f"{name}={text(field, hidden)}" for name, field in _fields(value, hidden)) + ")"
    match value:
        case Enum():
            return value.name
        case str():
            return repr(value) if " " in value or not value else value
        case bytes():
            return uuid_to_text(value) if len(value) == len(ZERO_UUID) else f"{len(value)} bytes"
        case Mapping():
            return "{" + ", ".join(f"{text(key, hidden)}: {text(value[key], hidden)}" for key in value) + "}"
        case Sequence():
            return "[" + ", ".join(text(part, hidden) for part in value) + "]"
    return str(value)


def _fields(struct: Any, hidden: Collection[str]) -> Iterator[tuple[str, Any]]:
    """Yield the name and value of each field that is not hidden, empty or at its default."""
    specs = msgspec.structs.fields(struct) if isinstance(struct, msgspec.Struct) else dataclasses.fields(struct)
    for spec in specs:
        name, value = spec.name, getattr(struct, spec.name)
        default = spec.default_factory() if callable(spec.default_factory) else spec.default
        if name in hidden or value == default or (isinstance(value, Sized) and not len(value)):
            continue
        if field := _unwrap(name, value, hidden):
            yield field


def _unwrap(name: str, value: Any, hidden: Collection[str]) -> tuple[str, Any] | None:
    """Return the (name, value) to print for a field, or None if it is a struct without visible fields.

    A struct with exactly one visible field is replaced by that field.
    """
    struct = _only_struct(value)
    if not _is_struct(struct):
        return name, value
    shown = list(_fields(struct, hidden))
    if len(shown) != 1:
        return (name, value) if shown else None
    inner_name, inner = shown[0]
    return inner_name if _is_struct(_only_struct(inner)) else f"{name}.{inner_name}", inner


def _only_struct(value: Any) -> Any:
    """Unwrap a list that holds a single struct, and return any other value unchanged."""
    return value[0] if isinstance(value, list | tuple) and len(value) == 1 and _is_struct(value[0]) else value


def _is_struct(value: Any) -> bool:
    return isinstance(value, msgspec.Struct) or dataclasses.is_dataclass(value)
