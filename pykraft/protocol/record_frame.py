"""The frame of a metadata record: frame version 1, API key, version, body (`AbstractApiMessageSerde.java`)."""

import functools
from typing import Final, NamedTuple

from pykraft.protocol.api import record_class
from pykraft.protocol.codec.cache import Decoder
from pykraft.protocol.errors import DecodeError
from pykraft.protocol.message import Message
from pykraft.protocol.varint import read_varint, varint

FRAME_VERSION: Final = 1

FRAME_BYTES: Final = 3
"""The bytes before the body: frame version, API key and version, each below 128 in all records so far."""


class ApiMessageAndVersion(NamedTuple):
    """A metadata record and the version it is written in."""

    message: Message
    version: int


# The decoder and version for the bytes that records begin with; only what was decoded once is in it.
_known: Final[dict[bytes, tuple[Decoder[Message], int]]] = {}


def encode_record(message: Message, version: int) -> bytes:
    """Encode a metadata record with its frame version, type and version.

    Raises EncodeError or UnsupportedVersionError.
    """
    body = message.encode(version)
    return _frame(message.API_KEY, version) + body


@functools.cache
def _frame(key: int, version: int) -> bytes:
    return varint(FRAME_VERSION) + varint(key) + varint(version)


def decode_record(data: bytes | bytearray | memoryview) -> ApiMessageAndVersion:
    """Decode a metadata record from a record value of a batch.

    Raises DecodeError for invalid bytes, and UnsupportedVersionError for an unknown record type or version.
    """
    raw = bytes(data)
    known = _known.get(raw[:FRAME_BYTES])
    if known is not None:
        decode, version = known
        return ApiMessageAndVersion(decode(raw, FRAME_BYTES), version)
    p = 0
    found = []
    for what in ("frameVersion", "apiKey", "version"):
        at = p
        try:
            value, p = read_varint(raw, p)
        except ValueError, IndexError:
            raise DecodeError(what, at, "not an unsigned varint") from None
        if what == "frameVersion" and value != FRAME_VERSION:
            raise DecodeError(what, at, f"frame version {value}, expected {FRAME_VERSION}")
        found.append(value)
    _, key, version = found
    decode = record_class(key).decoder(version)
    record = ApiMessageAndVersion(decode(raw, p), version)
    if p == FRAME_BYTES:
        _known[raw[:p]] = decode, version
    return record
