"""`__consumer_offsets`: which partition has a group, and the records. Source: GroupMetadataManager.scala."""

from __future__ import annotations

import struct
from collections.abc import Mapping
from typing import Final, NamedTuple, TypeAlias, TypeVar

from pykraft.protocol.message import Message
from pykraft.protocol.messages.group_metadata_key import GroupMetadataKey
from pykraft.protocol.messages.group_metadata_value import GroupMetadataValue
from pykraft.protocol.messages.offset_commit_key import OffsetCommitKey
from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue

MessageT = TypeVar("MessageT", bound=Message)

OFFSETS_TOPIC: Final = "__consumer_offsets"

_VERSION: Final = struct.Struct(">h")
_VERSIONS: Final[Mapping[type[Message], int]] = {
    OffsetCommitKey: 1,
    GroupMetadataKey: 2,
    OffsetCommitValue: 3,
    GroupMetadataValue: 3,
}
"""The versions that Kafka 3.9 writes. The version of a key also tells its type."""
_INT_MIN: Final = -(2**31)


class OffsetRecord(NamedTuple):
    """A committed offset, or without a value its deletion."""

    key: OffsetCommitKey
    value: OffsetCommitValue | None


class GroupRecord(NamedTuple):
    """The members and assignments of a group, or without a value its deletion."""

    key: GroupMetadataKey
    value: GroupMetadataValue | None


Record: TypeAlias = OffsetRecord | GroupRecord


def partition_for(group_id: str, partitions: int) -> int:
    """Return the partition of a group, from Java's String.hashCode as in Kafka."""
    code = 0
    for (unit,) in struct.iter_unpack(">H", group_id.encode("utf-16-be", "surrogatepass")):
        code = (31 * code + unit - _INT_MIN) % 2**32 + _INT_MIN
    return 0 if code == _INT_MIN else abs(code) % partitions


def encode_record(record: Record) -> tuple[bytes | None, bytes | None]:
    """Return the key and the value. Raises EncodeError."""
    return _encode(record.key), _encode(record.value)


def _encode(message: Message | None) -> bytes | None:
    if message is None:
        return None
    version = _VERSIONS[type(message)]
    return _VERSION.pack(version) + message.encode(version)


def decode_record(key: bytes, value: bytes | None) -> Record:
    """Return a record that `encode_record` has encoded; clients cannot write to the topic."""
    if _VERSION.unpack_from(key)[0] == _VERSIONS[GroupMetadataKey]:
        return GroupRecord(_decode(GroupMetadataKey, key), _decode(GroupMetadataValue, value) if value else None)
    return OffsetRecord(_decode(OffsetCommitKey, key), _decode(OffsetCommitValue, value) if value else None)


def _decode(kind: type[MessageT], data: bytes) -> MessageT:
    return kind.decode(data[_VERSION.size :], _VERSIONS[kind])
