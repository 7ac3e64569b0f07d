"""Generates record batches that no client library would build: unusually framed, or slightly malformed."""

import zlib

import cramjam

from pykraft.conformance.endpoint.generator import batches
from pykraft.conformance.endpoint.generator.batches import batch_of, lz4, record


def _in_two(codec):
    attributes, compress = batches.CODECS[codec]
    return attributes, lambda data: compress(data[:5]) + compress(data[5:])


CODECS = batches.CODECS | {
    "gzip in two members": _in_two("gzip"),
    "raw snappy": (2, lambda data: bytes(cramjam.snappy.compress_raw(data))),
    "lz4 with a checksum": (3, lambda data: lz4(data, content_checksum=True)),
    "zstd in two frames": _in_two("zstd"),
}
WRONG_CODECS = {
    "zlib as gzip": (1, zlib.compress),
    "framed snappy": (2, lambda data: bytes(cramjam.snappy.compress(data))),
    "linked lz4": (3, lambda data: lz4(data, block_linked=True)),
    "lz4 block": (3, lambda data: bytes(cramjam.lz4.compress_block(data))),
    **{f"plain as codec {each}": (each, bytes) for each in range(1, 8)},
}
FLAWS = (
    "wrong codec",
    "stream cut off",
    "bytes behind the stream",
    "count too high",
    "count too low",
    "record cut off",
    "bytes behind the records",
    "header without a key",
    "record size",
    "offsets",
    "last offset",
    "no records",
    "largest timestamp low",
    "largest timestamp high",
    "no timestamps",
    "claims append time",
    "control",
    "transactional",
    "crc",
    "magic",
    "base offset",
    "length",
    "leader epoch",
    "batch cut off",
    "two batches",
    "bytes behind the batch",
    "empty",
    *batches.FLAWS,
)


def generate(rng, now_ms, producer):
    """Return a random record batch and a description of its codec and flaw. Half of the batches have a flaw."""
    flaw = rng.choice(FLAWS) if rng.random() < 0.5 else None
    codecs = WRONG_CODECS if flaw == "wrong codec" else CODECS
    codec = "none" if codecs is CODECS and rng.random() < 0.4 else rng.choice(list(codecs))
    if flaw == "record size":
        codec = "none"  # Kafka skips the sizes of compressed records.
    attributes, compress = codecs[codec]
    count = 0 if flaw == "no records" else rng.choice([1, 1, 2, 3, 5, 70])

    def encode(at, value, key, delta_ms, headers):
        offset = at + (flaw == "offsets") * rng.choice([1, 5])
        headers = [(None, b"v")] if flaw == "header without a key" else headers
        return record(offset, value, key, delta_ms * (flaw != "no timestamps"), headers)

    records, time_ms, largest_ms = batches.content(rng, now_ms, count, flaw, encode)
    if flaw == "no timestamps":
        time_ms = largest_ms = -1
    if flaw == "record size":
        records[-1] = bytes([records[-1][0] + rng.choice([-2, 2])]) + records[-1][1:]
    body = b"".join(records)
    body = compress({"record cut off": body[:-2], "bytes behind the records": body + b"\0"}.get(flaw, body))
    body = {"stream cut off": body[: -rng.choice([1, 4, 6])], "bytes behind the stream": body + b"xy"}.get(flaw, body)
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
