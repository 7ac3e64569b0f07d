"""The byte range of each field in a request or response."""

from typing import Any, NamedTuple

from pykraft.protocol.api import request_class, response_class, response_header_version
from pykraft.protocol.codec.careful import FieldBytes, fields
from pykraft.protocol.frame import decode_request_header
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.protocol.messages.response_header import ResponseHeaderData
from pykraft.protocol.structs import TopStruct

__all__ = ["FieldBytes", "FrameFields", "request_fields", "response_fields"]


class FrameFields(NamedTuple):
    """The fields of a header and of its message; `problem` is the error that stopped decoding."""

    header: list[FieldBytes]
    body: list[FieldBytes]
    problem: str | None


def request_fields(frame: bytes) -> FrameFields:
    """Return the fields of a request. Raises ProtocolError unless the frame has a header of a known API."""
    header, header_version, position = decode_request_header(frame)
    cls = request_class(header.request_api_key)
    return _fields(RequestHeaderData, header_version, frame, position, cls, header.request_api_version)


def response_fields(frame: bytes, api_key: int, api_version: int) -> FrameFields:
    """Return the fields of a response of that API and version. Raises ProtocolError if the frame has no header."""
    header_version = response_header_version(api_key, api_version)
    position = ResponseHeaderData.decode_prefix(frame, header_version)[1]
    return _fields(ResponseHeaderData, header_version, frame, position, response_class(api_key), api_version)


def _fields(
    head: type[Any], head_version: int, frame: bytes, position: int, cls: type[TopStruct], version: int
) -> FrameFields:
    header, _ = fields(head, frame[:position], head_version)
    body, error = fields(cls, frame, version, position)
    return FrameFields(header, body, None if error is None else str(error))
