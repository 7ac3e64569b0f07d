"""Well-formed record batches for Produce requests, built without the broker's code."""

import gzip
import struct
from collections.abc import Callable, Iterable, Mapping, Sequence
from random import Random
from typing import Final, NamedTuple

import cramjam
from crc32c import crc32c

NO_PRODUCER: Final = (-1, -1, -1)
"""The producer id, epoch and sequence number of a producer that is not idempotent."""
FLAWS: Final = ("no key", "large", "far future", "far past")
"""The properties of a well-formed batch for which a topic's configs may reject it."""


def varint(value: int) -> bytes:
    value, out = (value << 1 ^ value >> 63) & (2**64 - 1), bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    return bytes([*out, value])


def sized(data: bytes | None) -> bytes:
    return varint(-1) if data is None else varint(len(data)) + data


def record(
    offset: int,
    value: bytes | None,
    key: bytes | None = None,
    delta_ms: int = 0,
    headers: Sequence[tuple[bytes | None, bytes | None]] = (),
) -> bytes:
    tail = varint(len(headers)) + b"".join(sized(name) + sized(each) for name, each in headers)
    return sized(b"\0" + varint(delta_ms) + varint(offset) + sized(key) + sized(value) + tail)


def batch_of(
    body: bytes, count: int, time_ms: int, *, attributes: int = 0, producer: Sequence[int] = NO_PRODUCER, **header: int
) -> bytes:
    """Return a batch of records that are compressed already; `header` replaces fields of the header."""
    last, largest_ms = header.get("last_offset_delta", count - 1), header.get("largest_ms", time_ms)
    rest = struct.pack(">hiqqqhii", attributes, last, time_ms, largest_ms, *producer, count) + body
    crc = header.get("crc", crc32c(rest))
    length, epoch = header.get("length", len(rest) + 9), header.get("leader_epoch", -1)
    return struct.pack(">qiibI", header.get("base_offset", 0), length, epoch, header.get("magic", 2), crc) + rest


class Encoding(NamedTuple):
    """How a producer writes batches: their partitionLeaderEpoch, and its function for each compression type."""

    leader_epoch: int
    framings: Mapping[str, Callable[[bytes], bytes]]

    def batch(
        self,
        values: Sequence[bytes],
        time_ms: int,
        producer: Sequence[int] = NO_PRODUCER,
        compression: str | None = None,
    ) -> bytes:
        """Encode a batch with a record for each value. Each record has a key, which compacted topics require."""
        body = b"".join(record(offset, value, b"k") for offset, value in enumerate(values))
        if compression is not None:
            body = self.framings[compression](body)
        attributes, _ = CODECS[compression or "none"]
        return batch_of(
            body, len(values), time_ms, attributes=attributes, producer=producer, leader_epoch=self.leader_epoch
        )


def lz4(data: bytes, *, content_checksum: bool = False, block_linked: bool = False) -> bytes:
    stream = cramjam.lz4.Compressor(content_checksum=content_checksum, block_linked=block_linked)
    stream.compress(data)
    return bytes(stream.finish())


def xerial(pieces: Iterable[bytes]) -> bytes:
    """Compress data in snappy-java's (xerial) stream format, with one block for each piece."""
    blocks = (bytes(cramjam.snappy.compress_raw(piece)) for piece in pieces if piece)
    return b"\x82SNAPPY\0\0\0\0\1\0\0\0\1" + b"".join(len(each).to_bytes(4) + each for each in blocks)


CODECS: Final[Mapping[str, tuple[int, Callable[[bytes], bytes]]]] = {
    "none": (0, bytes),
    "gzip": (1, lambda data: gzip.compress(data, compresslevel=9, mtime=0)),
    "snappy": (2, lambda data: xerial([data[:9], data[9:]])),
    "lz4": (3, lz4),
    "zstd": (4, lambda data: bytes(cramjam.zstd.compress(data))),
}
"""The batch attribute bits and the compression function of each compression type."""


class Content(NamedTuple):
    """The encoded records of a batch, with its first and its largest timestamp."""

    records: list[bytes]
    time_ms: int
    largest_ms: int


def content(rng: Random, now_ms: int, count: int, flaw: str | None, encode: Callable[..., bytes] = record) -> Content:
    """Generate `count` random records with timestamps near `now_ms`. `flaw` optionally names a defect from FLAWS."""
    deltas_ms = [0, *(rng.choice([0, 1, 7, 300, -20]) for _ in range(count))][:count]
    if flaw in ("far future", "far past"):
        deltas_ms[-1] = 10**9 if flaw == "far future" else -(10**9)
    time_ms = now_ms + rng.randrange(1000)
    headers = rng.choice([[], [], [(b"h", b"v"), (b"", None)]])
    records = [
        encode(
            at,
            rng.randbytes(6000) if flaw == "large" and not at else rng.choice([None, b"", b"v%d" % rng.randrange(99)]),
            None if flaw == "no key" and at % 2 == 0 else b"k%d" % rng.randrange(9),
            delta_ms,
            headers,
        )
        for at, delta_ms in enumerate(deltas_ms)
    ]
    return Content(records, time_ms, time_ms + max(deltas_ms, default=0))
