"""Encodes and decodes requests and responses with their headers. Only `decode_frame` accepts a size prefix."""

import struct
from collections.abc import Callable
from typing import Final, Generic, NamedTuple, TypeVar, overload

from pykraft.protocol.api import request_class, request_header_version, response_class, response_header_version
from pykraft.protocol.errors import DecodeError, ProtocolError
from pykraft.protocol.message import Message
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.protocol.messages.response_header import ResponseHeaderData

_KEY_AND_VERSION: Final = struct.Struct(">hh")
_LENGTH_BYTES: Final = 4
_CLIENT_ID: Final = struct.Struct(">8xh")
"""The length field of the client id in a request header."""

_LENGTH_LIKELY_MAX: Final = 1 << 16
"""If a frame's first four bytes, read as an int32, are below this number, they are probably a size prefix.

The only request header that starts with such bytes is that of Produce (API key 0).
"""

Buffer = bytes | bytearray | memoryview
RequestHead = tuple[RequestHeaderData, int, int]
"""A request's header, the header version, and the position of the body."""
H = TypeVar("H", RequestHeaderData, ResponseHeaderData)


class Frame(NamedTuple, Generic[H]):
    """A decoded request or response."""

    header: H
    header_version: int
    body: Message

    @property
    def trailing_bytes(self) -> int:
        """The number of ignored bytes after the body. It is not a field: a frame unpacks and compares without it."""
        return 0


class _FrameWithTrailingBytes(Frame[H]):
    """A Frame that also stores the number of bytes after the body, in an attribute outside the tuple."""

    trailing_bytes: int = 0


@overload
def decode_frame(data: Buffer) -> Frame[RequestHeaderData]: ...
@overload
def decode_frame(data: Buffer, *, response_to: RequestHeaderData) -> Frame[ResponseHeaderData]: ...
def decode_frame(
    data: Buffer, *, response_to: RequestHeaderData | None = None
) -> Frame[RequestHeaderData] | Frame[ResponseHeaderData]:
    """Decode a request or, with `response_to`, a response. The four-byte size prefix is optional.

    A response does not say which API and version it has, so the header of its request is needed; of that, only
    `request_api_key` and `request_api_version` must be set. As in Kafka, bytes after the body are ignored;
    `trailing_bytes` of the result counts them. Raises DecodeError, UnsupportedVersionError.
    """
    if response_to is None:
        return _with_or_without_length(bytes(data), decode_request)
    key, version = response_to.request_api_key, response_to.request_api_version
    return _with_or_without_length(bytes(data), lambda frame: _decode_any_response(frame, key, version))


def _decode_any_response(frame: bytes, api_key: int, api_version: int) -> Frame[ResponseHeaderData]:
    header_version = response_header_version(api_key, api_version)
    header, p = ResponseHeaderData.decode_prefix(frame, header_version)
    return _with_body(header, header_version, *_decode_body(response_class(api_key), api_version, frame, p))


def _decode_body(cls: type[Message], version: int, frame: bytes, position: int) -> tuple[Message, int]:
    """Return the message at `position`, and the number of bytes after it. Raises ProtocolError."""
    try:
        return cls.decoder(version)(frame, position), 0
    except DecodeError:  # The compiled decoder takes only whole messages.
        body, end = cls.decode_prefix(frame, version, position)
    return body, len(frame) - end


def _with_body(header: H, header_version: int, body: Message, trailing_bytes: int) -> Frame[H]:
    if not trailing_bytes:
        return Frame(header, header_version, body)
    frame = _FrameWithTrailingBytes(header, header_version, body)
    frame.trailing_bytes = trailing_bytes
    return frame


def _with_or_without_length(data: bytes, decode: Callable[[bytes], Frame[H]]) -> Frame[H]:
    length, remaining = int.from_bytes(data[:_LENGTH_BYTES], "big"), len(data) - _LENGTH_BYTES
    # An API key and version, or a correlation id, can equal the length by chance: then only the whole can be decoded.
    candidates = [data[_LENGTH_BYTES:], data] if length == remaining else [data]
    decoded, errors = [], []
    for frame in candidates:
        try:
            decoded.append(decode(frame))
        except ProtocolError as error:
            errors.append(error)
        else:
            if not decoded[-1].trailing_bytes:
                return decoded[-1]
    if decoded:
        return decoded[0]
    if length != remaining and 0 < length < _LENGTH_LIKELY_MAX:
        errors[0].add_note(f"If the first four bytes are a length: {length} bytes must follow them, not {remaining}.")
    raise errors[0]


def decode_request_header(frame: bytes) -> RequestHead:
    """Decode a request header, and return (header, header version, position of the body).

    Raises DecodeError for invalid bytes and UnsupportedVersionError for an unknown API key. The API version is not
    validated, so that an ApiVersions request of any version can get a response.
    """
    if len(frame) < _KEY_AND_VERSION.size:
        raise DecodeError("requestApiKey", 0, f"needs {_KEY_AND_VERSION.size} bytes, {len(frame)} are left")
    key, version = _KEY_AND_VERSION.unpack_from(frame)
    header_version = request_header_version(key, version)
    try:
        header, p = RequestHeaderData.decode_prefix(frame, header_version)
    except DecodeError as error:
        if error.path != "clientId":
            raise
        header, p = RequestHeaderData.decode_prefix(_with_readable_client_id(frame), header_version)
    return header, header_version, p


def _with_readable_client_id(frame: bytes) -> bytes:
    """Replace each non-ASCII byte of the client id with `?`, because Kafka accepts ids that are not valid UTF-8."""
    if len(frame) < _CLIENT_ID.size:
        return frame
    start = _CLIENT_ID.size
    end = start + max(0, *_CLIENT_ID.unpack_from(frame))
    return frame[:start] + bytes(byte if byte < 0x80 else ord("?") for byte in frame[start:end]) + frame[end:]


def decode_request(frame: bytes, head: RequestHead | None = None) -> Frame[RequestHeaderData]:
    """Decode a request, and ignore bytes after its body as Kafka does: librdkafka sends some.

    `head` is the result of `decode_request_header`, if the caller has it.
    Raises DecodeError (offsets count from the frame's start), UnsupportedVersionError.
    """
    header, header_version, p = head or decode_request_header(frame)
    cls = request_class(header.request_api_key)
    return _with_body(header, header_version, *_decode_body(cls, header.request_api_version, frame, p))


def encode_request(header: RequestHeaderData, body: Message) -> bytes:
    """Encode a request header and body in the version that the header names, without a size prefix."""
    header_version = request_header_version(header.request_api_key, header.request_api_version)
    return header.encode(header_version) + body.encode(header.request_api_version)


def decode_response(frame: bytes, api_key: int, api_version: int) -> Frame[ResponseHeaderData]:
    """Decode a response of the given API and version, without a size prefix.

    Raises UnsupportedVersionError, or DecodeError with an offset relative to the frame. Trailing bytes are an error,
    because the conformance suite must notice them.
    """
    header_version = response_header_version(api_key, api_version)
    header, p = ResponseHeaderData.decode_prefix(frame, header_version)
    return Frame(header, header_version, response_class(api_key).decoder(api_version)(frame, p))


def encode_response(api_key: int, api_version: int, correlation_id: int, body: Message) -> bytes:
    """Encode a response header and body, without a size prefix."""
    header = ResponseHeaderData(correlation_id=correlation_id)
    return header.encode(response_header_version(api_key, api_version)) + body.encode(api_version)
