"""Structs of one shape, which is the lengths in a struct: they have the same bytes in the same places.

So many of them can be read or written by one `struct.Struct`. The codec does that with the arrays of a message, others
with records of the metadata log that follow each other.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterable, Iterator
from typing import NamedTuple, TypeAlias

from pykraft.protocol.layout import FIXED, Field, field_is_flexible, untagged
from pykraft.protocol.structs import AnyStruct
from pykraft.protocol.varint import varint

# The lengths in a struct, in the order of its fields, tagged ones apart; -1 is null.
Shape: TypeAlias = tuple[int, ...]


class Part(NamedTuple):
    """A field in structs of one shape."""

    field: Field
    prefix: bytes  # its length on the wire; nothing for a field of fixed width
    length: int  # -1 for null
    fmt: str  # what stands behind the prefix, as `struct` calls it

    @property
    def size(self) -> int:
        """The bytes behind the prefix."""
        return struct.calcsize(">" + self.fmt)


class Shaped:
    """Structs of one class, version and shape, without tagged fields: where everything is in them."""

    def __init__(self, cls: type[AnyStruct], version: int, shape: Shape, *, flexible: bool) -> None:
        self.cls, self.version, self.shape, self.flexible = cls, version, shape, flexible
        self.parts = [*self._parts(iter(shape))]
        self.size = sum(len(part.prefix) + part.size for part in self.parts) + flexible

    def _parts(self, lengths: Iterator[int]) -> Iterator[Part]:
        for field in untagged(self.cls, self.version):
            if not field.is_sized:
                yield Part(field, b"", 0, FIXED[field.kind])
                continue
            length = next(lengths)
            if field_is_flexible(field, self.flexible, self.version):
                prefix = varint(length + 1)
            else:
                prefix = struct.pack(">h" if field.kind == "string" and not field.is_array else ">i", length)
            if length <= 0 and (length or field.is_array):
                yield Part(field, prefix, length, "")
            else:
                yield Part(field, prefix, length, FIXED[field.kind] * length if field.is_array else f"{length}s")

    def marks(self) -> Iterator[tuple[int, int]]:
        """The places of the bytes that all these structs have in common, and those bytes."""
        at = 0
        for part in self.parts:
            yield from enumerate(part.prefix, at)
            at += len(part.prefix) + part.size
        if self.flexible:
            yield at, 0  # no tagged fields


def pattern(marks: Iterable[tuple[int, int]], size: int) -> bytes:
    """The regular expression, where `.` is any byte, of as many things of that size with these marks as follow each
    other."""
    found, end = b"", 0
    for at, byte in marks:
        found += _gap(at - end) + re.escape(bytes((byte,)))
        end = at + 1
    # The group is atomic, since Python 3.11.2 otherwise keeps the start of a failed possessive repetition.
    return b"(?>%s%s)++" % (found, _gap(size - end))


def _gap(size: int) -> bytes:
    return b".{%d}" % size if size else b""


def sized(cls: type[AnyStruct], version: int) -> list[Field]:
    """The fields whose lengths make the shape."""
    return [field for field in untagged(cls, version) if field.is_sized]


def shape_of(value: AnyStruct, version: int) -> Shape:
    """The shape of a struct."""
    items = (getattr(value, field.attr) for field in sized(type(value), version))
    return tuple(-1 if item is None else len(item.encode() if isinstance(item, str) else item) for item in items)
