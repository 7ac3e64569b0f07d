"""The record type of the test API, conversions of keys, values and headers, and Java's default partitioner."""

import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from pykraft.faults.errors import FaultError

type Data = bytes | str | None
type Headers = Mapping[str, Data] | Sequence[tuple[str, Data]]

_SEED, _FACTOR, _BITS = 0x9747B28C, 0x5BD1E995, 0xFFFFFFFF
_WORD: Final = struct.Struct("<I")


@dataclass(frozen=True, slots=True)
class Record:
    """A record of a topic. `headers` are pairs, because a name can occur more than once."""

    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]


def as_bytes(name: str, data: object) -> bytes | None:
    """Return a key or a value as bytes; text is UTF-8. Raises FaultError."""
    if not isinstance(data, str | bytes | bytearray | memoryview | None):
        raise FaultError(f"{name}={data!r:.100}: give bytes, text or None; serialize other values first")
    try:
        return None if data is None else data.encode() if isinstance(data, str) else bytes(data)
    except UnicodeError as error:
        raise FaultError(f"{name} is not valid Unicode: {error}") from None


def check_name(kind: str, name: object) -> None:
    """Raise FaultError unless the name of a topic or a group is text."""
    if not isinstance(name, str):
        raise FaultError(f"{kind}={name!r:.100}: give the name of one {kind}")


def header_pairs(headers: object) -> list[tuple[bytes, bytes | None]]:
    """Return the names and values of headers as bytes. Raises FaultError."""
    pairs = [] if headers is None else list(headers.items()) if isinstance(headers, Mapping) else headers
    if not isinstance(pairs, list | tuple) or not all(
        isinstance(each, list | tuple) and len(each) == 2 and isinstance(each[0], str) for each in pairs
    ):
        raise FaultError(f"headers={headers!r:.100}: give a dict, or a list of pairs of a name and a value")
    return [(as_bytes("a header's name", name) or b"", as_bytes(f"header {name!r}", value)) for name, value in pairs]


def partition_of(key: bytes, partitions: int) -> int:
    """Return the partition that Java's producer chooses for a key, by its MurmurHash2."""
    whole = len(key) - len(key) % _WORD.size
    result: int = _SEED ^ len(key)
    for (word,) in _WORD.iter_unpack(key[:whole]):
        mixed = word * _FACTOR & _BITS
        result = (result * _FACTOR ^ (mixed ^ mixed >> 24) * _FACTOR) & _BITS
    if whole < len(key):
        result = (result ^ int.from_bytes(key[whole:], "little")) * _FACTOR & _BITS
    result = (result ^ result >> 13) * _FACTOR & _BITS
    return ((result ^ result >> 15) & 0x7FFFFFFF) % partitions
