"""The parts of the wire format that compiled readers and writers call: long lengths, tagged fields."""

import functools
import struct
from collections.abc import Callable, Sequence
from typing import Any, Final

from pykraft.protocol.codec.failures import Misfit
from pykraft.protocol.layout import STRING_BYTES_MAX
from pykraft.protocol.varint import long_varint, read_varint, varint

# The packers of longer arrays are not kept.
KEPT_MAX: Final = 512
STRUCTS_AT_ONCE: Final = 5_000
"""A long array is encoded in chunks of this many structs, and the bytes of each chunk are joined."""


class AnyCount(dict[int, Callable[..., Any]]):
    """A cache of `struct` pack or unpack methods for numeric arrays, keyed by array length.

    The format for length n is the prefix `before`, followed by n items of type `char`.
    """

    def __init__(self, before: str, char: str, method: str) -> None:
        super().__init__()
        self.before = before
        self.char = char
        self.method = method

    def __missing__(self, count: int) -> Callable[..., Any]:
        found: Callable[..., Any] = getattr(struct.Struct(f">{self.before}{count}{self.char}"), self.method)
        if count <= KEPT_MAX:
            self[count] = found
        return found


# Code for many versions of many messages shares them.
any_count: Final = functools.cache(AnyCount)


def text_length(value: int) -> bytes:
    """Encode a compact string's length prefix (length + 1). Raises Misfit if the string is too long."""
    if value > STRING_BYTES_MAX + 1:
        raise Misfit
    return varint(value)


def long_length(data: bytes, p: int, first: int) -> tuple[int, int]:
    """Finish reading a multi-byte compact length, and return (length + 1, end position).

    Raises Misfit for null, which should take only one byte.
    """
    value, p = long_varint(data, p, first)
    if not value:
        raise Misfit
    return value, p


def long_text_length(data: bytes, p: int, first: int) -> tuple[int, int]:
    """Finish reading a string's multi-byte compact length, like `long_length`. Raises Misfit if it is too long."""
    value, p = long_length(data, p, first)
    if value > STRING_BYTES_MAX + 1:
        raise Misfit
    return value, p


def long_tag(data: bytes, p: int) -> tuple[int, int, int]:
    """Read the two varints that start a tagged field, and return (tag, size, end position)."""
    tag, p = read_varint(data, p)
    size, p = read_varint(data, p)
    return tag, size, p


def read_tags(data: bytes, p: int, count: int) -> tuple[tuple[tuple[int, bytes], ...], int]:
    """Read a struct's unknown tagged fields, and return their (tag, bytes) pairs and the end position.

    This is for structs whose schema defines no tagged fields. `count` is the first byte of the field count varint.
    """
    if count > 127:
        count, p = long_varint(data, p, count)
    found = []
    last = -1
    for _ in range(count):
        tag, size, p = long_tag(data, p)
        stop = p + size
        if tag <= last or stop > len(data):
            raise Misfit
        found.append((tag, data[p:stop]))
        p = stop
        last = tag
    return tuple(found), p


def write_in_pieces(
    write: Callable[[Sequence[Any], list[bytes]], None], structs: Sequence[Any], out: list[bytes]
) -> None:
    """Encode a long array, joining the output after every STRUCTS_AT_ONCE structs.

    Many small bytes objects would take several times their size in memory.
    """
    for start in range(0, len(structs), STRUCTS_AT_ONCE):
        parts: list[bytes] = []
        write(structs[start : start + STRUCTS_AT_ONCE], parts)
        out.append(b"".join(parts))


def framed(tag: int, content: bytes) -> bytes:
    """Encode a tagged field as its tag, size and content."""
    return varint(tag) + varint(len(content)) + content


def framed_numbers(tag: int, items: Sequence[int], char: str) -> bytes:
    """Encode an array of numbers as a tagged field. `char` is the `struct` format of an element."""
    count = len(items)
    return framed(tag, varint(count + 1) + _NUMBERS[char][count](*items))


def add_unknown_tags(out: list[bytes], first: int, unknown: Sequence[tuple[int, bytes]]) -> None:
    """Merge unknown tagged fields into the encoded known ones in `out[first:]`, in tag order, and prepend the count.

    The known fields must have one-byte tags.
    """
    known = out[first:]
    fields = {field[0]: field for field in known} | {tag: framed(tag, content) for tag, content in unknown}
    if len(fields) < len(known) + len(unknown):
        raise Misfit
    out[first:] = [varint(len(fields)), *(fields[tag] for tag in sorted(fields))]


_NUMBERS: Final = {char: any_count("", char, "pack") for char in "?bhHiIqd"}
_CALLED: Final = (
    varint,
    text_length,
    read_varint,
    long_varint,
    long_length,
    long_text_length,
    long_tag,
    read_tags,
    framed,
    framed_numbers,
    add_unknown_tags,
    write_in_pieces,
)
NAMES: Final[dict[str, object]] = {"AnyCount": any_count, **{function.__name__: function for function in _CALLED}}
"""The helper functions that generated code may call, by name."""
