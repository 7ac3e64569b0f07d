"""Record batches for Produce requests, valid and slightly wrong, built without the broker's code."""

import gzip
import struct
import zlib

import cramjam
from crc32c import crc32c


def varint(value):
    value, out = (value << 1 ^ value >> 63) & (2**64 - 1), bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    return bytes([*out, value])


def sized(data):
    return varint(-1) if data is None else varint(len(data)) + data


def record(offset, value, key=None, delta_ms=0, headers=()):
    tail = varint(len(headers)) + b"".join(sized(name) + sized(each) for name, each in headers)
    return sized(b"\0" + varint(delta_ms) + varint(offset) + sized(key) + sized(value) + tail)


def batch_of(body, count, time_ms, *, attributes=0, producer=(-1, -1, -1), **wrong):
    """Return a batch of records that are compressed already; `wrong` replaces fields of the header."""
    last, largest_ms = wrong.get("last_offset_delta", count - 1), wrong.get("largest_ms", time_ms)
    rest = struct.pack(">hiqqqhii", attributes, last, time_ms, largest_ms, *producer, count) + body
    crc = wrong.get("crc", crc32c(rest))
    length, epoch = wrong.get("length", len(rest) + 9), wrong.get("leader_epoch", -1)
    return struct.pack(">qiibI", wrong.get("base_offset", 0), length, epoch, wrong.get("magic", 2), crc) + rest


def _lz4(data, **options):
    stream = cramjam.lz4.Compressor(**{"content_checksum": False, "block_linked": False} | options)
    stream.compress(data)
    return bytes(stream.finish())


def _xerial(data):
    blocks = (bytes(cramjam.snappy.compress_raw(each)) for each in (data[:9], data[9:]) if each)
    return b"\x82SNAPPY\0\0\0\0\1\0\0\0\1" + b"".join(len(each).to_bytes(4) + each for each in blocks)


def _gzip(data):
    return gzip.compress(data, mtime=0)


def _zstd(data):
    return bytes(cramjam.zstd.compress(data))


CODECS = {
    "none": (0, bytes),
    "gzip": (1, _gzip),
    "gzip in two members": (1, lambda data: _gzip(data[:5]) + _gzip(data[5:])),
    "snappy": (2, _xerial),
    "raw snappy": (2, lambda data: bytes(cramjam.snappy.compress_raw(data))),
    "lz4": (3, _lz4),
    "lz4 with a checksum": (3, lambda data: _lz4(data, content_checksum=True)),
    "zstd": (4, _zstd),
    "zstd in two frames": (4, lambda data: _zstd(data[:5]) + _zstd(data[5:])),
}
WRONG_CODECS = {
    "zlib as gzip": (1, zlib.compress),
    "framed snappy": (2, lambda data: bytes(cramjam.snappy.compress(data))),
    "linked lz4": (3, lambda data: _lz4(data, block_linked=True)),
    "lz4 block": (3, lambda data: bytes(cramjam.lz4.compress_block(data))),
    **{f"plain as codec {each}": (each, bytes) for each in range(1, 8)},
}
FLAWS = (
    "wrong codec", "stream cut off", "bytes behind the stream", "count too high", "count too low", "record cut off",
    "bytes behind the records", "header without a key", "record size", "offsets", "last offset", "no records",
    "largest timestamp low", "largest timestamp high", "no timestamps", "far future", "far past", "claims append time",
    "control", "transactional", "crc", "magic", "base offset", "length", "leader epoch", "batch cut off", "two batches",
    "bytes behind the batch", "no key", "large", "empty",
)  # fmt: skip


def generate(rng, now_ms, producer):
    """Return the records of a partition, and what is special about them. Half of them have a flaw."""
    flaw = rng.choice(FLAWS) if rng.random() < 0.5 else None
    codecs = WRONG_CODECS if flaw == "wrong codec" else CODECS
    codec = "none" if codecs is CODECS and rng.random() < 0.4 else rng.choice(list(codecs))
    if flaw == "record size":
        codec = "none"  # Kafka skips the sizes of compressed records.
    attributes, compress = codecs[codec]
    count = 0 if flaw == "no records" else rng.choice([1, 1, 2, 3, 5, 70])
    deltas_ms = [0, *(rng.choice([0, 1, 7, 300, -20]) for _ in range(count))][:count]
    if flaw in ("far future", "far past"):
        deltas_ms[-1] = 10**9 if flaw == "far future" else -(10**9)
    time_ms = now_ms + rng.randrange(1000)
    if flaw == "no timestamps":
        time_ms, deltas_ms = -1, [0] * count
    headers = [(None, b"v")] if flaw == "header without a key" else rng.choice([[], [], [(b"h", b"v"), (b"", None)]])
    records = [
        record(
            at + (flaw == "offsets") * rng.choice([1, 5]),
            rng.randbytes(6000) if flaw == "large" and not at else rng.choice([None, b"", b"v%d" % rng.randrange(99)]),
            None if flaw == "no key" and at % 2 == 0 else b"k%d" % rng.randrange(9),
            delta_ms,
            headers,
        )
        for at, delta_ms in enumerate(deltas_ms)
    ]
    if flaw == "record size":
        records[-1] = bytes([records[-1][0] + rng.choice([-2, 2])]) + records[-1][1:]
    body = b"".join(records)
    body = compress({"record cut off": body[:-2], "bytes behind the records": body + b"\0"}.get(flaw, body))
    body = {"stream cut off": body[: -rng.choice([1, 4, 6])], "bytes behind the stream": body + b"xy"}.get(flaw, body)
    largest_ms = time_ms + max(deltas_ms, default=0)
    wrong = {
        "last offset": {"last_offset_delta": rng.choice([-1, count])},
        "largest timestamp low": {"largest_ms": rng.choice([-1, largest_ms - 500])},
        "largest timestamp high": {"largest_ms": largest_ms + 10**9},
        "far future": {"largest_ms": rng.choice([time_ms, largest_ms])},
        "crc": {"crc": 1},
        "magic": {"magic": rng.choice([1, 3])},
        "base offset": {"base_offset": 3},
        "length": {"length": rng.choice([-1, 5, 49 + len(body) + 1])},
        "leader epoch": {"leader_epoch": 9},
    }.get(flaw, {})
    attributes |= {"claims append time": 8, "transactional": 16, "control": 32}.get(flaw, 0)
    stated = count + {"count too high": 1, "count too low": -1}.get(flaw, 0)
    data = batch_of(
        body, stated, time_ms, attributes=attributes, producer=producer, **{"largest_ms": largest_ms} | wrong
    )
    data = {
        "batch cut off": data[: rng.choice([5, 14, 40, -1])],
        "two batches": data + data,
        "bytes behind the batch": data + rng.choice([b"x", bytes(20), data[:30]]),
        "empty": b"",
    }.get(flaw, data)
    return data, f"{codec}, {flaw}"
