"""Compresses and decompresses the records of a batch, in the framings that Kafka reads and writes.

Source: clients/.../common/compress.
"""

import mmap
import zlib
from enum import IntEnum
from typing import Final

import cramjam

from pykraft.core.controller.errors import ApiError
from pykraft.protocol.errors import ErrorCode

DECOMPRESSED_BYTES_MAX: Final = 256 * 1024 * 1024
"""The limit on the decompressed size of one batch's records."""
_XERIAL_MAGIC: Final = b"\x82SNAPPY\x00"
_XERIAL_HEADER: Final = _XERIAL_MAGIC + b"\0\0\0\1\0\0\0\1"
_XERIAL_BLOCK_BYTES: Final = 32 * 1024
_GZIP_MAGIC: Final = b"\x1f\x8b"
_GZIP_WINDOW_BITS: Final = 31
_GZIP_MEMBERS_MAX: Final = 1_000
_LZ4_MAGIC: Final = b"\x04\x22\x4d\x18"
_LZ4_INDEPENDENT_BLOCKS, _LZ4_BLOCK_CHECKSUM, _LZ4_CONTENT_SIZE, _LZ4_CONTENT_CHECKSUM = 0x20, 0x10, 0x08, 0x04


class Compression(IntEnum):
    """The codec in the attributes of a batch."""

    NONE = 0
    GZIP = 1
    SNAPPY = 2
    LZ4 = 3
    ZSTD = 4


def compress(codec: Compression, records: bytes) -> bytes:
    """Compress a batch's records, with the framing that Kafka's Java producer uses."""
    if codec is Compression.NONE:
        return records
    if codec is Compression.GZIP:
        return zlib.compress(records, wbits=_GZIP_WINDOW_BITS)
    if codec is Compression.SNAPPY:
        starts = range(0, len(records), _XERIAL_BLOCK_BYTES)
        blocks = (bytes(cramjam.snappy.compress_raw(records[at : at + _XERIAL_BLOCK_BYTES])) for at in starts)
        return _XERIAL_HEADER + b"".join(len(each).to_bytes(4) + each for each in blocks)
    if codec is Compression.ZSTD:
        return bytes(cramjam.zstd.compress(records))
    stream = cramjam.lz4.Compressor(content_checksum=False, block_linked=False)
    stream.compress(records)
    return bytes(stream.finish())


def decompress(codec: Compression, data: bytes) -> bytes:
    """Decompress a batch's records.

    Raises ApiError: UNKNOWN_SERVER_ERROR for unreadable data, as Kafka does, and MESSAGE_TOO_LARGE past
    DECOMPRESSED_BYTES_MAX.
    """
    if codec is Compression.NONE:
        return data
    records = _gunzip(data) if codec is Compression.GZIP else _decompress_with_cramjam(codec, data)
    if len(records) > DECOMPRESSED_BYTES_MAX:
        raise _too_large()
    return records


def _decompress_with_cramjam(codec: Compression, data: bytes) -> bytes:
    with mmap.mmap(-1, DECOMPRESSED_BYTES_MAX + 1) as output:  # Only the pages that are written take memory.
        try:
            if codec is Compression.SNAPPY:
                size = 0
                for block in _snappy_blocks(data):
                    if size + cramjam.snappy.decompress_raw_len(block) > DECOMPRESSED_BYTES_MAX:
                        raise _too_large()
                    with memoryview(output)[size:] as rest:
                        size += cramjam.snappy.decompress_raw_into(block, rest)
            elif codec is Compression.LZ4:
                size = cramjam.lz4.decompress_into(_lz4_frame(data), output)
            else:
                size = cramjam.zstd.decompress_into(data, output)
        except cramjam.DecompressionError as error:
            raise (_too_large() if "whole buffer" in str(error) else _unreadable(codec, str(error))) from None
        return output[:size]


def _gunzip(data: bytes) -> bytes:
    """Decompress concatenated gzip members, ignoring any trailing bytes, as Java does."""
    records = bytearray()
    for _ in range(_GZIP_MEMBERS_MAX):
        stream = zlib.decompressobj(_GZIP_WINDOW_BITS)
        try:
            records += stream.decompress(data, DECOMPRESSED_BYTES_MAX + 1 - len(records))
        except zlib.error as error:
            raise _unreadable(Compression.GZIP, str(error)) from None
        if len(records) > DECOMPRESSED_BYTES_MAX:
            break
        if not stream.eof:
            raise _unreadable(Compression.GZIP, "it ends too early")
        if not (data := stream.unused_data).startswith(_GZIP_MAGIC):
            return bytes(records)
    raise _too_large()


def _snappy_blocks(data: bytes) -> list[bytes]:
    """Split the framing of Java's Snappy library; librdkafka sends one block without it."""
    if not data.startswith(_XERIAL_MAGIC):
        return [data]
    blocks, position = [], len(_XERIAL_HEADER)
    while position + 4 <= len(data):
        start = position + 4
        position = start + int.from_bytes(data[position:start])
        blocks.append(data[start:position])
    return blocks


def _lz4_frame(data: bytes) -> bytes:
    """Return the first frame, which is all that Kafka reads. Raises ApiError for a frame that it does not support."""
    if not data.startswith(_LZ4_MAGIC) or len(data) <= len(_LZ4_MAGIC):
        raise _unreadable(Compression.LZ4, "it does not begin with a frame")
    flags = data[len(_LZ4_MAGIC)]
    if not flags & _LZ4_INDEPENDENT_BLOCKS:
        raise _unreadable(Compression.LZ4, "Kafka reads only frames of independent blocks, not of linked ones")
    position, size = 15 if flags & _LZ4_CONTENT_SIZE else 7, -1
    while size and position <= len(data):
        size = int.from_bytes(data[position : position + 4], "little") & 0x7FFFFFFF
        position += 4 + size + (4 if flags & (_LZ4_BLOCK_CHECKSUM if size else _LZ4_CONTENT_CHECKSUM) else 0)
    if position > len(data):
        raise _unreadable(Compression.LZ4, "it ends too early")
    return data[:position]


def _unreadable(codec: Compression, reason: str) -> ApiError:
    return ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, f"The records are not valid {codec.name.lower()} data: {reason}.")


def _too_large() -> ApiError:
    return ApiError(
        ErrorCode.MESSAGE_TOO_LARGE,
        f"The records have more than {DECOMPRESSED_BYTES_MAX} bytes after decompression: send smaller batches.",
    )
