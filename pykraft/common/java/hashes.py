"""Java's hash of a string, and the order in which a HashMap returns string keys."""

import struct
from collections.abc import Collection
from typing import Final

INT_MIN: Final = -(2**31)
_FIRST_BUCKETS: Final = 16
_LOAD_FACTOR: Final = 0.75


def hash_code(text: str) -> int:
    """Return String.hashCode, a signed 32-bit number."""
    code = 0
    for (unit,) in struct.iter_unpack(">H", text.encode("utf-16-be", "surrogatepass")):
        code = (31 * code + unit - INT_MIN) % 2**32 + INT_MIN
    return code


def hash_map_order(keys: Collection[str]) -> list[str]:
    """Return distinct keys as a default HashMap iterates over them, after they were put in the given order.

    The result can differ from Java's if more than eight keys share a bucket, which then becomes a tree.
    """
    buckets = _FIRST_BUCKETS
    while len(keys) > buckets * _LOAD_FACTOR:
        buckets *= 2

    def bucket(key: str) -> int:
        unsigned = hash_code(key) % 2**32
        return (unsigned ^ (unsigned >> 16)) % buckets

    return sorted(keys, key=bucket)
