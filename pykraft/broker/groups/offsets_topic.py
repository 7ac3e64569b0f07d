"""The records of `__consumer_offsets`. Source: GroupMetadataManager.scala."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from pykraft.broker.coordinator.records import KeyAndValue, decode_versioned, encode_versioned, version_of
from pykraft.protocol.message import Message
from pykraft.protocol.messages.group_metadata_key import GroupMetadataKey
from pykraft.protocol.messages.group_metadata_value import GroupMetadataValue
from pykraft.protocol.messages.offset_commit_key import OffsetCommitKey
from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue

OFFSETS_TOPIC: Final = "__consumer_offsets"

_VERSIONS: Final[Mapping[type[Message], int]] = {
    OffsetCommitKey: 1,
    GroupMetadataKey: 2,
    OffsetCommitValue: 3,
    GroupMetadataValue: 3,
}
"""The schema version in which Kafka 3.9 writes each key and value. A key's version identifies the record type."""
_WITH_EXPIRE_TIMESTAMP: Final = 1
"""The only version of OffsetCommitValue with an expire timestamp. It is used if a commit specifies a retention time."""


class OffsetRecord(NamedTuple):
    """The record of a committed offset; a tombstone if `value` is None."""

    key: OffsetCommitKey
    value: OffsetCommitValue | None


class GroupRecord(NamedTuple):
    """The record of a classic group's members and assignments; a tombstone if `value` is None."""

    key: GroupMetadataKey
    value: GroupMetadataValue | None


type Record = OffsetRecord | GroupRecord


def encode_record(record: Record) -> KeyAndValue:
    """Encode a record's key and value. Raises EncodeError."""
    return _encode(record.key), _encode(record.value)


def _encode(message: Message | None) -> bytes | None:
    if message is None:
        return None
    if isinstance(message, OffsetCommitValue) and message.expire_timestamp != -1:
        return encode_versioned(message, _WITH_EXPIRE_TIMESTAMP)
    return encode_versioned(message, _VERSIONS[type(message)])


def is_of_consumer_group(key: bytes) -> bool:
    """Return whether a record key belongs to a KIP-848 consumer group; `consumer.records` decodes such records."""
    return version_of(key) > _VERSIONS[GroupMetadataKey]


def decode_record(key: bytes, value: bytes | None) -> Record:
    """Decode an offset record or a classic group's record. It is trusted, since clients cannot write to the topic."""
    if version_of(key) == _VERSIONS[GroupMetadataKey]:
        group = decode_versioned(GroupMetadataValue, value) if value else None
        return GroupRecord(decode_versioned(GroupMetadataKey, key), group)
    offset = decode_versioned(OffsetCommitValue, value) if value else None
    return OffsetRecord(decode_versioned(OffsetCommitKey, key), offset)
