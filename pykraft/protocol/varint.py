"""Unsigned varints for Kafka's compact lengths, tags and sizes: at most 31 bits, the lowest seven first."""

import functools

from pykraft.protocol.layout import LENGTH_MAX


@functools.lru_cache(1024)
def varint(value: int) -> bytes:
    """Encode an unsigned varint. Raises ValueError if the value needs more than 31 bits."""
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
    """Decode the unsigned varint at `p`, and return it with its end position.

    Raises IndexError if the data is truncated, and ValueError for more than 31 bits.
    """
    value = data[p]
    p += 1
    if value > 127:
        return long_varint(data, p, value)
    return value, p


def long_varint(data: bytes, p: int, first: int) -> tuple[int, int]:
    """Finish decoding a multi-byte varint whose `first` byte came just before `p`. Return (value, end position)."""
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
