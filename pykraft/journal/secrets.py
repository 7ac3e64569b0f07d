"""Replaces secrets in frames with zeros or asterisks of the same length, before a journal stores the frames.

Secrets are the fields in `SECRET_FIELDS`, at any depth, and the config values for which `is_secret_config` is true.
Undecodable data that could hold a secret is blanked entirely. Records produced to or fetched from a broker of `pykraft
cluster` are kept, except records fetched from Kafka's internal topics.
"""

from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any, Final

from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.core.controller.secrets import SECRET_FIELDS, is_secret_config
from pykraft.core.image.model import ResourceType
from pykraft.core.log.batch import CRC_START, HEADER_SIZE, LENGTH_OVERHEAD, decode_batch, encode_batch, read_header
from pykraft.core.log.errors import LogError
from pykraft.core.log.no_ops import NO_OP_BATCH_BYTES, run_length
from pykraft.protocol.api import ApiKey, record_class, request_class, response_class
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.frame import decode_request, decode_request_header, decode_response, encode_request
from pykraft.protocol.layout import layout
from pykraft.protocol.message import AnyStruct
from pykraft.protocol.record_frame import decode_record, encode_record

_FRAMES: Final = frozenset({"request_data", "response_data"})
"""The fields of Envelope messages that contain a nested frame, whose secrets are blanked too."""
_HEAD_BYTES: Final = 4
"""The leading bytes kept of an undecodable frame: a request's API key and version, or a response's correlation id."""
_RECORD_KEY: Final = 1
"""The byte position of a metadata record's type key, after the frame version. All keys so far take one byte."""

HARMLESS_MAX: Final = 10_000

_harmless: Final[set[bytes]] = set()
"""A cache of the batches that have no secrets, by offset, size, epoch and CRC. Every broker fetches the same ones."""
_concerned: Final[dict[type[AnyStruct], bool]] = {}


def blank_brokers_request(frame: bytes) -> bytes:
    """Blank the secrets in a request to a broker that serves clients. Produce requests stay unchanged."""
    return frame if _api_key(frame) == ApiKey.PRODUCE else blank_request(frame)


def blank_brokers_response(request: bytes, frame: bytes, topic_ids: Mapping[str, bytes]) -> bytes:
    """Blank the secrets in a broker's response. In a Fetch response, only records of internal topics are zeroed."""
    if _api_key(request) != ApiKey.FETCH:
        return blank_response(request, frame)
    internal = {name: topic_ids[name] for name in INTERNAL_TOPICS if name in topic_ids}
    if not any(name.encode() in frame or topic_id in frame for name, topic_id in internal.items()):
        return frame
    try:
        version = decode_request_header(request)[0].request_api_version
        body: Any
        header, header_version, body = decode_response(frame, ApiKey.FETCH, version)
        for topic in body.responses:
            if topic.topic in internal or topic.topic_id in internal.values():
                for partition in topic.partitions:
                    partition.records = partition.records and bytes(len(partition.records))
        return bytes(header.encode(header_version) + body.encode(version))
    except ProtocolError:
        return _blanked_whole(frame)


def blank_request(frame: bytes) -> bytes:
    """Return a request frame with its secrets blanked, or the same object if it has none."""
    try:
        if not _api_may_hold_secrets(_api_key(frame), is_request=True):
            return frame
        header, _, body = decoded = decode_request(frame)
        if rest := decoded.trailing_bytes:  # Nothing says what these bytes are.
            return blank_request(frame[:-rest]) + bytes(rest)
        if header.request_api_key == ApiKey.ENVELOPE:
            message: Any = body
            # Nested Envelopes are not served, and could be thousands of levels deep, so do not recurse.
            is_nested = _api_key(message.request_data) == ApiKey.ENVELOPE
            inner = (_blanked_whole if is_nested else blank_request)(message.request_data)
            if inner is message.request_data:
                return frame
            message.request_data = inner
        elif not _blank(body):
            return frame
        return encode_request(header, body)
    except ProtocolError:
        return _blanked_whole(frame)


def blank_response(request: bytes, frame: bytes) -> bytes:
    """Return a response frame with its secrets blanked, or the same object if it has none.

    `request` is the frame of its request, which may be blanked already.
    """
    try:
        if not _api_may_hold_secrets(_api_key(request), is_request=False):
            return frame
        header = decode_request_header(request)[0]
        key, version = header.request_api_key, header.request_api_version
        response_header, header_version, body = decode_response(frame, key, version)
        if key == ApiKey.ENVELOPE:
            message: Any = body
            if message.response_data is None:
                return frame
            envelope: Any = decode_request(request).body
            inner = blank_response(envelope.request_data, message.response_data)
            if inner is message.response_data:
                return frame
            message.response_data = inner
        elif not _blank(body):
            return frame
        return response_header.encode(header_version) + body.encode(version)
    except ProtocolError:
        return _blanked_whole(frame)


def _api_key(request: bytes) -> int:
    return int.from_bytes(request[:2], "big", signed=True)


@cache
def _api_may_hold_secrets(key: int, *, is_request: bool) -> bool:
    """Return whether an API's request or response can hold secrets. Raises UnsupportedVersionError if unknown."""
    return may_hold_secrets(request_class(key) if is_request else response_class(key))


@cache
def _record_may_hold_secrets(key: int) -> bool:
    """Return whether a metadata record type can hold secrets. Raises UnsupportedVersionError if it is unknown."""
    return may_hold_secrets(record_class(key))


def may_hold_secrets(cls: type[AnyStruct]) -> bool:
    """Return whether a struct type has, at any depth, a secret field, config values, records or an embedded frame."""
    found = _concerned.get(cls)
    if found is None:
        fields = layout(cls)
        names = {field.attr for field in fields}
        found = _concerned[cls] = (
            not names.isdisjoint(SECRET_FIELDS | _FRAMES)
            or {"name", "value"} <= names
            or any(field.kind == "records" for field in fields)
            or any(field.struct is not None and may_hold_secrets(field.struct) for field in fields)
        )
    return found


def _blank(struct: Any, resource_type: int = ResourceType.TOPIC, is_sensitive: bool | None = None) -> bool:
    """Blank the secrets of a struct and its nested structs. Return whether there were any.

    `resource_type` and `is_sensitive` are inherited from the enclosing struct. The default type is TOPIC, since the
    configs in CreateTopics state none.
    """
    resource_type = getattr(struct, "resource_type", resource_type)
    is_sensitive = getattr(struct, "is_sensitive", is_sensitive)
    changed = False
    for field in layout(type(struct)):
        value = getattr(struct, field.attr)
        if not value:
            continue
        if field.attr in SECRET_FIELDS:
            blank: Any = bytes(len(value)) if isinstance(value, bytes) else "*" * len(value.encode())
        elif field.kind == "records":
            blank = blank_records(value)
        elif field.attr == "value" and isinstance(value, str) and hasattr(struct, "name"):
            if not (is_secret_config(resource_type, struct.name) if is_sensitive is None else is_sensitive):
                continue
            blank = "*" * len(value.encode())
        else:
            if field.struct is not None and may_hold_secrets(field.struct):
                for each in value if field.is_array else (value,):
                    changed |= _blank(each, resource_type, is_sensitive)
            continue
        if blank != value:
            setattr(struct, field.attr, blank)
            changed = True
    return changed


def blank_records(data: bytes) -> bytes:
    """Return metadata log batches with their secrets blanked and their CRCs recomputed.

    Batches that are not from the metadata log are zeroed, and so are truncated batches, as in a FetchSnapshot chunk.
    """
    parts = list(_blanked_batches(data))
    return data if all(is_same for _, is_same in parts) else b"".join(part for part, _ in parts)


def _blanked_batches(data: bytes) -> Iterator[tuple[bytes, bool]]:
    """Yield each batch with its secrets blanked, and whether it is unchanged.

    Consecutive NoOpRecord batches are checked and yielded as one piece. A Fetch response that covers an idle day has so
    many that decoding each would take longer than the follower's timeout.
    """
    position, end = 0, len(data)
    while position < end:
        if run_bytes := run_length(data, position) * NO_OP_BATCH_BYTES:
            yield data[position : position + run_bytes], True
            position += run_bytes
            continue
        size = read_header(data, position).size if end - position >= HEADER_SIZE else end + 1
        stop = position + size
        if size <= LENGTH_OVERHEAD or stop > end:
            yield bytes(end - position), False
            return
        batch = data[position:stop]
        blanked = _blanked_batch(batch)
        yield blanked, blanked is batch
        position = stop


def _blanked_batch(data: bytes) -> bytes:
    identity = data[:CRC_START]
    if identity in _harmless:
        return data
    try:
        header, values, control_types = decode_batch(data)
        if control_types:
            return data
        blanked = [
            _blanked_record(value) if _record_may_hold_secrets(value[_RECORD_KEY]) else value for value in values
        ]
    except LogError, ProtocolError, IndexError:  # IndexError: a record without a key
        return bytes(len(data))
    if all(new is old for new, old in zip(blanked, values, strict=True)):
        if len(_harmless) >= HARMLESS_MAX:
            _harmless.clear()
        _harmless.add(identity)
        return data
    return encode_batch(
        blanked,
        base_offset=header.base_offset,
        leader_epoch=header.leader_epoch,
        timestamp_ms=header.base_timestamp_ms,
    )


def _blanked_record(value: bytes) -> bytes:
    message, version = decode_record(value)
    return encode_record(message, version) if _blank(message) else value


def _blanked_whole(frame: bytes) -> bytes:
    return frame[:_HEAD_BYTES] + bytes(max(0, len(frame) - _HEAD_BYTES))
