"""Computes the byte layout of a struct from its *shape*: the lengths of its strings, bytes and arrays.

Structs of one shape have every field at the same position, so one `struct.Struct` can read or write many of them. The
codec uses this for the arrays of a message, and log readers use it for consecutive metadata records.
"""

import re
import struct
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from pykraft.protocol.layout import FIXED, Field, field_is_flexible, untagged
from pykraft.protocol.structs import AnyStruct
from pykraft.protocol.varint import varint

# The lengths in a struct, in the order of its fields, tagged ones apart; -1 is null.
type Shape = tuple[int, ...]


class Part(NamedTuple):
    """The byte layout of one field whose length is known."""

    field: Field
    prefix: bytes  # its length on the wire; nothing for a field of fixed width
    length: int  # -1 for null
    fmt: str  # the `struct` format of the content

    @property
    def size(self) -> int:
        """The size of the field in bytes, without its length prefix."""
        return struct.calcsize(">" + self.fmt)


class Shaped:
    """The byte layout of structs that have the same class, version and field lengths, and no tagged fields."""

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
        """Yield (position, byte) for the constant bytes of this layout: the length prefixes and the zero tag count."""
        at = 0
        for part in self.parts:
            yield from enumerate(part.prefix, at)
            at += len(part.prefix) + part.size
        if self.flexible:
            yield at, 0  # no tagged fields


def pattern(marks: Iterable[tuple[int, int]], size: int) -> bytes:
    """Build a regular expression that matches consecutive items of `size` bytes with the given constant bytes.

    `marks` has (position, byte) pairs. Compile the result with `re.DOTALL`.
    """
    found, end = b"", 0
    for at, byte in marks:
        found += _gap(at - end) + re.escape(bytes((byte,)))
        end = at + 1
    return b"(?:%s%s)++" % (found, _gap(size - end))


def _gap(size: int) -> bytes:
    return b".{%d}" % size if size else b""


def sized(cls: type[AnyStruct], version: int) -> list[Field]:
    """Return the untagged fields that have a length prefix in this version."""
    return [field for field in untagged(cls, version) if field.is_sized]


def shape_of(value: AnyStruct, version: int) -> Shape:
    """Return the lengths of a struct's untagged strings, bytes and arrays, with -1 for null."""
    items = (getattr(value, field.attr) for field in sized(type(value), version))
    return tuple(-1 if item is None else len(item.encode() if isinstance(item, str) else item) for item in items)
