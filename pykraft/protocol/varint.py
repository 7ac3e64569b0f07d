"""Unsigned varints as Kafka's compact lengths, tags and sizes have them: at most 31 bits, the lowest seven first."""

from __future__ import annotations

import functools

from pykraft.protocol.layout import LENGTH_MAX


@functools.lru_cache(1024)
def varint(value: int) -> bytes:
    """The bytes of a number; ValueError when it has more than 31 bits."""
    if value < 128:
        return value.to_bytes()
    if value < 1 << 14:
        return ((value & 127 | 128) << 8 | value >> 7).to_bytes(2)
    if value > LENGTH_MAX:
        raise ValueError(f"{value} is above {LENGTH_MAX}")
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    out.append(value)
    return bytes(out)


def read_varint(data: bytes, p: int) -> tuple[int, int]:
    """The number at p and the position after it; IndexError when the data ends before, ValueError for more than 31
    bits."""
    value = data[p]
    p += 1
    if value > 127:
        return long_varint(data, p, value)
    return value, p


def long_varint(data: bytes, p: int, first: int) -> tuple[int, int]:
    """As `read_varint`, for a number whose first byte, which had its high bit set, stands before p."""
    value = first & 127
    for shift in (7, 14, 21, 28):
        byte = data[p]
        p += 1
        value |= (byte & 127) << shift
        if byte < 128:
            if value > LENGTH_MAX:
                break
            return value, p
    raise ValueError(f"a varint of more than 31 bits ends at {p} or later")
