"""Lets a rule's function assign to every field of a message, also within the frozen structs of tagged fields."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from msgspec.structs import astuple

from pykraft.protocol.layout import layout
from pykraft.protocol.message import AnyStruct, FrozenStruct

_EDITABLE: Final[dict[type, type]] = {}
"""Maps each frozen struct class to a mutable subclass."""


@contextmanager
def editable(message: AnyStruct) -> Iterator[None]:
    """Replace the frozen structs of a message with copies that can be changed, until the end of the block."""
    _convert(message, _thawed)
    try:
        yield
    finally:
        refreeze(message)


def refreeze(message: AnyStruct) -> None:
    """Convert the mutable structs that `editable` has put into a message back to frozen structs.

    A mutable struct would not compare equal to its field's default value.
    """
    _convert(message, _frozen)


def _thawed(struct: Any) -> Any:
    cls: Any = type(struct)
    if not isinstance(struct, FrozenStruct) or cls.__base__ in _EDITABLE:
        return struct
    if cls not in _EDITABLE:
        _EDITABLE[cls] = type(cls)(cls.__name__, (cls,), {}, frozen=False)
    return _EDITABLE[cls](*astuple(struct))


def _frozen(struct: Any) -> Any:
    base = type(struct).__base__
    return base(*astuple(struct)) if base in _EDITABLE and base is not None else struct


def _convert(struct: Any, convert: Callable[[Any], Any]) -> None:
    if not isinstance(struct, AnyStruct):
        return  # A function may have assigned anything; the encoder says what is wrong with it.
    base = type(struct).__base__
    if base in _EDITABLE or isinstance(struct, FrozenStruct):
        return
    for field in layout(type(struct)):
        value = getattr(struct, field.attr)
        if field.struct is None or value is None:
            continue
        entries = value if isinstance(value, list) else [value]
        for each in entries:
            _convert(each, convert)
        setattr(struct, field.attr, [*map(convert, entries)] if entries is value else convert(value))
