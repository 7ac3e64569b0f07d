"""The exceptions of compiled codecs, and the fallback to the field-by-field codec, which explains the error."""

import struct
from typing import Final

from pykraft.protocol.codec import careful
from pykraft.protocol.structs import TopStruct


class Misfit(ValueError):  # noqa: N818 - never leaves this package: it selects the slow codec
    """A compiled codec cannot handle its input, so a slower and more general one must take over."""


# The exceptions that compiled codecs raise for bytes or values that they cannot handle.
READ_FAILURES: Final = (IndexError, ValueError, struct.error)
WRITE_FAILURES: Final = (AttributeError, TypeError, ValueError, OverflowError, struct.error)


def decode_carefully[M: TopStruct](cls: type[M], data: bytes, version: int, start: int) -> M:
    """Decode field by field after the compiled decoder has failed. Raises DecodeError with the field and offset."""
    return careful.decode(cls, data, version, start)


def decode_prefix_carefully[M: TopStruct](cls: type[M], data: bytes, version: int, start: int) -> tuple[M, int]:
    """Decode field by field, allowing trailing bytes, and return the message with its end position."""
    return careful.decode_prefix(cls, data, version, start)


def encode_carefully[M: TopStruct](cls: type[M], message: M, version: int) -> bytes:
    """Encode field by field after the compiled encoder has failed. Raises EncodeError with the invalid field."""
    return careful.encode(cls, message, version)
