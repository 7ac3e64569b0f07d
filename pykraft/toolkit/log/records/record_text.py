"""Formats a metadata record as kafka-dump-log does, including the error for a record that it cannot read.

Sources: core/.../tools/DumpLogSegments.scala (the parser of cluster metadata) and
server-common/.../serialization/AbstractApiMessageSerde.java (the errors).
"""

import functools
import re
from typing import Final, NamedTuple

from pykraft.core.controller.secrets import HIDDEN
from pykraft.core.image.fast_forward import CACHED_VALUE_BYTES_MAX, CHANGE_FRAMES, CHANGE_HEAD
from pykraft.core.log.no_ops import NO_OP_VALUE
from pykraft.errors import PykraftError
from pykraft.protocol.api import record_class, record_versions, releases
from pykraft.protocol.api_tables import RECORDS
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.message import AnyStruct, Message
from pykraft.toolkit.log.records.compiled_json import CACHED_MAX, UUIDS, json_of
from pykraft.toolkit.log.records.secrets import HIDDEN_BASE64, WITH_SECRETS, record_without_secrets

FRAME_VERSION: Final = 1
HIDDEN_JSON: Final = f'"{HIDDEN}"'
DEFAULT_RELEASE: Final = "3.9"
"""The release whose output is matched if none is chosen, for all that it can read in full."""
_SHORT_MAX: Final = 32_767
_VARINT_BYTES_MAX: Final = 5
# Kafka 3.4 defines these record types with a schema that was never used, so it cannot read real ones.
_SHAPED_OTHERWISE: Final = {"3.4.1": frozenset({10, 11})}
_WORD: Final = re.compile(r"(?<!^)(?=[A-Z])")


class UnknownReleaseError(PykraftError, ValueError):
    """The given version string matches no Kafka release that pykraft knows."""


@functools.cache
def release_named(text: str) -> str:
    """Return the known release with the same major and minor version as `text`. Raises UnknownReleaseError."""
    minor = ".".join(text.split(".")[:2])
    for release in releases():
        if release.startswith(minor + "."):
            return release
    known = ", ".join(".".join(release.split(".")[:2]) for release in releases())
    raise UnknownReleaseError(f"release {text!r} is not known: use one of {known}")


def minor_of(release: str) -> tuple[int, int]:
    """Return (major, minor) of a release, such as (3, 9) for 3.9.1."""
    major, minor, *_ = release.split(".")
    return int(major), int(minor)


@functools.cache
def type_name(name: str) -> str:
    """Kafka's name of a record type (`PARTITION_RECORD`) from that of its class."""
    return _WORD.sub("_", name).upper()


class UnreadableRecordError(PykraftError):
    """The chosen Kafka release cannot decode a record. The message is that of Kafka's exception."""


class Parsed(NamedTuple):
    """A decoded record. `version` is its declared version, and `read_as` the version used to decode it."""

    message: Message
    version: int
    read_as: int


def parse(value: bytes, release: str | None) -> Parsed:
    """Decode a record as the given Kafka release, one of `releases()`, would. Raises UnreadableRecordError.

    Without a release, use DEFAULT_RELEASE if it knows the record's type and version, and otherwise the newest.
    """
    key, version, position = frame_of(value)
    if release is None:
        release = release_named(DEFAULT_RELEASE)
        if version > versions_by_key(release).get(key, -1):
            release = max(releases(), key=minor_of)
    highest = versions_by_key(release).get(key)
    if highest is None:
        raise UnreadableRecordError(
            f"org.apache.kafka.common.errors.UnsupportedVersionException: Unknown metadata id {key}"
        )
    failed = f"Failed to deserialize record with type {key}"
    if key in _SHAPED_OTHERWISE.get(release, ()):
        raise UnreadableRecordError(failed)
    cls = record_class(key)
    # A release reads a version that is too new for it as its own newest; only structs inside check theirs.
    read_as = min(version, highest)
    try:
        message, end = cls.decode_prefix(value, read_as, position)
        if version > highest and _has_structs(message):
            raise UnreadableRecordError(failed)
        if end != len(value):
            raise UnreadableRecordError(f"Found {len(value) - end} byte(s) of garbage after {key}")
        return Parsed(message, version, read_as)
    except ProtocolError as error:
        raise UnreadableRecordError(failed) from error


def _has_structs(message: Message) -> bool:
    values = (getattr(message, name) for name in message.__struct_fields__)
    return any(isinstance(value, list) and value and isinstance(value[0], AnyStruct) for value in values)


def data_text(parsed: Parsed, release: str | None) -> str:
    """Return the JSON text of a record's fields. Only the exact text of a `release` has the secrets."""
    message, to_text = parsed.message, json_of(type(parsed.message), parsed.read_as)
    if release is None and type(message) in WITH_SECRETS and (shown := record_without_secrets(message)) is not message:
        return to_text(shown).replace(f'"{HIDDEN_BASE64}"', HIDDEN_JSON)
    return to_text(message)


def payload(offset: int, value: bytes, release: str | None) -> str:
    """Return the text that kafka-dump-log prints after `payload: `, which is the record's JSON or an error."""
    try:
        parsed = parse(value, release)
    except UnreadableRecordError as error:
        return f"Error at {offset}, skipping. {error}"
    return "{" + _members(parsed, release)


def _members(parsed: Parsed, release: str | None) -> str:
    data = data_text(parsed, release)
    return f'"type":"{type_name(type(parsed.message).__name__)}","version":{parsed.version},"data":{data}}}'


def is_partition_change(value: bytes) -> bool:
    """Return whether a framed record is a PartitionChangeRecord."""
    return value[:3] in CHANGE_FRAMES


class Payloads:
    """Converts encoded records to JSON as one Kafka release would, with a cache for PartitionChangeRecords.

    Those are the most common records after NoOpRecords, and many differ only in partition and topic id. The cache maps
    the remaining bytes to the text before and after these ids.
    """

    def __init__(self, release: str | None) -> None:
        self._release = release
        self._changes: dict[bytes, tuple[str, str]] = {}

    def of(self, value: bytes) -> str | None:
        """Return the JSON of a record without its opening brace, or None if the release cannot read the record."""
        size = CHANGE_HEAD.size
        if not (value[:3] in CHANGE_FRAMES and size < len(value) <= CACHED_VALUE_BYTES_MAX):
            return self._decoded(value)
        frame, partition, topic_id = CHANGE_HEAD.unpack_from(value)
        ids, key = f'"partitionId":{partition},"topicId":"{UUIDS[topic_id]}"', frame + value[size:]
        known = self._changes.get(key)
        if known is not None:
            return known[0] + ids + known[1]
        text = self._decoded(value)
        if text is not None:
            if len(self._changes) >= CACHED_MAX:
                self._changes.clear()
            before, after = text.split(ids)
            self._changes[key] = before, after
        return text

    def _decoded(self, value: bytes) -> str | None:
        if value == NO_OP_VALUE:
            return '"type":"NO_OP_RECORD","version":0,"data":{}}'
        try:
            return _members(parse(value, self._release), self._release)
        except UnreadableRecordError:
            return None


def frame_of(value: bytes) -> tuple[int, int, int]:
    """Return (API key, version, position of the body) of a framed record. Raises UnreadableRecordError."""
    if len(value) >= 3 and value[0] == FRAME_VERSION and value[1] < 128 and value[2] < 128:
        return value[1], value[2], 3
    frame_version, position = _short(value, 0, "frame version")
    if frame_version == 0:
        raise UnreadableRecordError(
            "Could not deserialize metadata record with frame version 0. Note that upgrades from the preview release"
            " of KRaft in 2.8 to newer versions are not supported."
        )
    if frame_version != FRAME_VERSION:
        raise UnreadableRecordError(
            f"Could not deserialize metadata record due to unknown frame version {frame_version}"
            f"(only frame version {FRAME_VERSION} is supported)"
        )
    key, position = _short(value, position, "type")
    version, position = _short(value, position, "version")
    return key, version, position


def _short(value: bytes, position: int, what: str) -> tuple[int, int]:
    found = shift = 0
    for byte in value[position : position + _VARINT_BYTES_MAX]:
        position += 1
        found |= (byte & 127) << shift
        if byte < 128:
            found = found & 0xFFFFFFFF
            if _SHORT_MAX < found < 1 << 31:
                raise UnreadableRecordError(f"Value for {what} was too large.")
            return (found + 0x8000) % 0x10000 - 0x8000, position
        shift += 7
    raise UnreadableRecordError(f"Error while reading {what}")


@functools.cache
def versions_by_key(release: str) -> dict[int, int]:
    """The highest version of each metadata record that a release knows, by its key."""
    versions = record_versions(release)
    return {key: versions[name][1] for key, name in RECORDS.items() if name in versions}
