"""What compiled code raises when it gives up, and who takes over then."""

from __future__ import annotations

import struct
from typing import Final, TypeVar

from pykraft.protocol.codec import careful
from pykraft.protocol.structs import TopStruct

M = TypeVar("M", bound=TopStruct)


class Misfit(ValueError):  # noqa: N818 - never leaves this package: it asks for the careful way
    """Compiled code met something that it does not take."""


# What the straight-line code raises on bytes or values that it does not take.
READ_FAILURES: Final = (IndexError, ValueError, struct.error)
WRITE_FAILURES: Final = (AttributeError, TypeError, ValueError, OverflowError, struct.error)


def decode_carefully(cls: type[M], data: bytes, version: int, start: int) -> M:
    """Read what compiled code gave up on: DecodeError says what is wrong and where."""
    return careful.decode(cls, data, version, start)


def decode_prefix_carefully(cls: type[M], data: bytes, version: int, start: int) -> tuple[M, int]:
    """As `decode_carefully`, for a message that more may follow; gives also the position behind it."""
    return careful.decode_prefix(cls, data, version, start)


def encode_carefully(cls: type[M], message: M, version: int) -> bytes:
    """Write what compiled code gave up on: EncodeError says what is wrong."""
    return careful.encode(cls, message, version)
