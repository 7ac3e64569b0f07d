"""Helpers for a coordinator's topic: maps keys to partitions, and encodes and decodes version-prefixed messages."""

import struct
from typing import Final

from pykraft.common.java.hashes import INT_MIN, hash_code
from pykraft.protocol.message import Message

type KeyAndValue = tuple[bytes | None, bytes | None]
"""An encoded record; one without a value deletes its key."""

_VERSION: Final = struct.Struct(">h")


def partition_for(key: str, partitions: int) -> int:
    """Return the partition of a group id or a transactional id, from Java's String.hashCode as in Kafka."""
    code = hash_code(key)
    return 0 if code == INT_MIN else abs(code) % partitions


def encode_versioned(message: Message, version: int) -> bytes:
    """Encode a record's key or value with a two-byte version prefix. Raises EncodeError."""
    return _VERSION.pack(version) + message.encode(version)


def version_of(data: bytes) -> int:
    """Return the version prefix of a record's key or value. A key's version also identifies the record type."""
    version: int = _VERSION.unpack_from(data)[0]
    return version


def decode_versioned[MessageT: Message](kind: type[MessageT], data: bytes) -> MessageT:
    """Decode a version-prefixed key or value. It is trusted, since clients cannot write to a coordinator's topic."""
    return kind.decode(data[_VERSION.size :], version_of(data))
