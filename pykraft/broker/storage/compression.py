"""Decompresses the records of a batch, for the few requests that look inside. Source: CompressionType.java."""

from __future__ import annotations

import mmap
import sys
import zlib
from enum import IntEnum
from importlib.util import find_spec
from typing import Final

from pykraft.controller.errors import ApiError
from pykraft.errors import MissingExtraError, require_extra
from pykraft.protocol.errors import ErrorCode

DECOMPRESSED_BYTES_MAX: Final = 64 * 1024 * 1024
"""The size of the records of one batch."""
_XERIAL_MAGIC: Final = b"\x82SNAPPY\x00"
_XERIAL_HEADER_BYTES: Final = 16
_GZIP_WINDOW_BITS: Final = 31


class Compression(IntEnum):
    """The codec in the attributes of a batch."""

    NONE = 0
    GZIP = 1
    SNAPPY = 2
    LZ4 = 3
    ZSTD = 4


def can_decompress(codec: Compression) -> bool:
    """Return whether the library for a codec is installed."""
    return codec <= Compression.GZIP or "cramjam" in sys.modules or find_spec("cramjam") is not None


def decompress(codec: Compression, data: bytes) -> bytes:
    """Return the records of a batch.

    Raises ApiError: CORRUPT_MESSAGE, also past the size limit, and UNSUPPORTED_COMPRESSION_TYPE without the library.
    """
    if codec is Compression.NONE:
        return data
    if codec is Compression.GZIP:
        return _gunzip(data)
    try:
        require_extra("cramjam", "compression", f"Reading the records of a batch with {codec.name.lower()} compression")
    except MissingExtraError as error:
        raise ApiError(ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, str(error)) from None
    import cramjam

    with mmap.mmap(-1, DECOMPRESSED_BYTES_MAX) as output:  # Only the pages that are written take memory.
        try:
            if codec is Compression.SNAPPY:
                size = 0
                for block in _snappy_blocks(data):
                    with memoryview(output)[size:] as rest:
                        size += cramjam.snappy.decompress_raw_into(block, rest)
            else:
                size = (cramjam.lz4 if codec is Compression.LZ4 else cramjam.zstd).decompress_into(data, output)
        except cramjam.DecompressionError:
            raise _unreadable(codec) from None
        return output[:size]


def _gunzip(data: bytes) -> bytes:
    stream = zlib.decompressobj(_GZIP_WINDOW_BITS)
    try:
        records = stream.decompress(data, DECOMPRESSED_BYTES_MAX)
    except zlib.error:
        raise _unreadable(Compression.GZIP) from None
    if not stream.eof:
        raise _unreadable(Compression.GZIP)
    return records


def _snappy_blocks(data: bytes) -> list[bytes]:
    """Split the framing of Java's Snappy library; librdkafka sends one block without it."""
    if not data.startswith(_XERIAL_MAGIC):
        return [data]
    blocks, position = [], _XERIAL_HEADER_BYTES
    while position < len(data):
        start = position + 4
        position = start + int.from_bytes(data[position:start])
        blocks.append(data[start:position])
    return blocks


def _unreadable(codec: Compression) -> ApiError:
    return ApiError(
        ErrorCode.CORRUPT_MESSAGE,
        f"The records are not valid {codec.name.lower()} data, or have more than {DECOMPRESSED_BYTES_MAX} bytes.",
    )
