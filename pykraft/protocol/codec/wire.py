"""The parts of the wire format that compiled readers and writers call: long lengths, tagged fields."""

from __future__ import annotations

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
"""How many structs of a message's array are written before their parts are joined."""


class AnyCount(dict[int, Callable[..., Any]]):
    """What packs, or unpacks, n numbers of one type with the values before them, by n."""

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
    """As `varint`, for the length + 1 of a text; Misfit for one that is too long."""
    if value > STRING_BYTES_MAX + 1:
        raise Misfit
    return varint(value)


def long_length(data: bytes, p: int, first: int) -> tuple[int, int]:
    """As `long_varint`, for a length + 1; Misfit for null, which should have been one byte."""
    value, p = long_varint(data, p, first)
    if not value:
        raise Misfit
    return value, p


def long_text_length(data: bytes, p: int, first: int) -> tuple[int, int]:
    """As `long_length`, for a text; Misfit for one that is too long."""
    value, p = long_length(data, p, first)
    if value > STRING_BYTES_MAX + 1:
        raise Misfit
    return value, p


def long_tag(data: bytes, p: int) -> tuple[int, int, int]:
    """A tag and the size of its field, of which one takes more than a byte, and the position behind them."""
    tag, p = read_varint(data, p)
    size, p = read_varint(data, p)
    return tag, size, p


def read_tags(data: bytes, p: int, count: int) -> tuple[tuple[tuple[int, bytes], ...], int]:
    """Tagged fields of a struct that knows none; `count` is the first byte of their number."""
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
    """Write a long array, one part for STRUCTS_AT_ONCE structs: many small parts take several times their size."""
    for start in range(0, len(structs), STRUCTS_AT_ONCE):
        parts: list[bytes] = []
        write(structs[start : start + STRUCTS_AT_ONCE], parts)
        out.append(b"".join(parts))


def framed(tag: int, content: bytes) -> bytes:
    """A tagged field: its tag, its size, its content."""
    return varint(tag) + varint(len(content)) + content


def framed_numbers(tag: int, items: Sequence[int], char: str) -> bytes:
    """A tagged array of numbers."""
    count = len(items)
    return framed(tag, varint(count + 1) + _NUMBERS[char][count](*items))


def add_unknown_tags(out: list[bytes], first: int, unknown: Sequence[tuple[int, bytes]]) -> None:
    """End a struct whose known tagged fields, with tags of one byte, are the parts from `first` on: put the unknown
    ones between them, in the order of the tags, and the number of all before them."""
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
"""What compiled code may call, by the names it uses."""
