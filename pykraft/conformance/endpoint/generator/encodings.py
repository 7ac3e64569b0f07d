"""How real clients encode and compress their record batches, as recorded from them."""

import gzip
from functools import partial
from typing import Final

import cramjam

from pykraft.conformance.endpoint.generator.batches import Encoding, lz4, xerial

_GZIP_HEADER_BYTES: Final = 10
_UNIX: Final = 3
_UNKNOWN_SYSTEM: Final = 255
_GO_ZERO_TIME: Final = 0x886E0900
_LZ4_MAGIC: Final = bytes.fromhex("04224d18")


def _pieces(data: bytes, size: int) -> list[bytes]:
    return [data[start : start + size] for start in range(0, len(data), size)]


def _gzip(data: bytes, system: int, mtime: int = 0) -> bytes:
    stream = gzip.compress(data, compresslevel=6, mtime=mtime)
    return stream[: _GZIP_HEADER_BYTES - 1] + bytes([system]) + stream[_GZIP_HEADER_BYTES:]


def _raw_snappy(data: bytes) -> bytes:
    return bytes(cramjam.snappy.compress_raw(data))


def _snappy_stream(data: bytes) -> bytes:
    return xerial(_pieces(data, 32 << 10))


def _lz4_frame(data: bytes, descriptor: bytes, block_bytes: int) -> bytes:
    """Compress data into an LZ4 frame without block checksums, which the cramjam library would always add.

    The data must be compressible.
    """
    blocks = [bytes(cramjam.lz4.compress_block(piece, store_size=False)) for piece in _pieces(data, block_bytes)]
    return _LZ4_MAGIC + descriptor + b"".join(len(block).to_bytes(4, "little") + block for block in [*blocks, b""])


def _lz4_in_small_blocks(data: bytes) -> bytes:
    return _lz4_frame(data, bytes.fromhex("604082"), 64 << 10)


def _lz4_with_checksum(data: bytes) -> bytes:
    checksum = lz4(data, content_checksum=True)[-4:]
    return _lz4_frame(data, bytes.fromhex("6470b9"), 4 << 20) + checksum


def _zstd_stream(data: bytes, *, flushes: bool = False) -> bytes:
    """Compress data into a zstd frame without a content size. With `flushes`, the frame ends in an empty block."""
    stream = cramjam.zstd.Compressor()
    stream.compress(data)
    return (bytes(stream.flush()) if flushes else b"") + bytes(stream.finish())


def _zstd_with_size(data: bytes) -> bytes:
    return bytes(cramjam.zstd.compress(data))


JAVA: Final = Encoding(
    leader_epoch=-1,
    framings={
        "gzip": partial(_gzip, system=_UNKNOWN_SYSTEM),
        "snappy": _snappy_stream,
        "lz4": _lz4_in_small_blocks,
        "zstd": partial(_zstd_stream, flushes=True),
    },
)
LIBRDKAFKA: Final = Encoding(
    leader_epoch=0,
    framings={
        "gzip": partial(_gzip, system=_UNIX),
        "snappy": _raw_snappy,
        "lz4": _lz4_in_small_blocks,
        "zstd": _zstd_stream,
    },
)
KAFKA_GO: Final = Encoding(
    leader_epoch=-1,
    framings={
        "gzip": partial(_gzip, system=_UNKNOWN_SYSTEM, mtime=_GO_ZERO_TIME),
        "snappy": _snappy_stream,
        "lz4": _lz4_with_checksum,
        "zstd": _zstd_with_size,
    },
)
