"""Validates long runs of batches that hold one NoOpRecord each, without a Python loop over the batches.

A controller appends such a batch twice a second, so they make up most of a real log. All have the same size, and differ
only in offset, timestamp and CRC. This module builds the bytes that an intact run would have, from its first batch and
its timestamps, and compares them with the file.

It treats the run as a table with one row per batch, and fills one column at a time with a strided slice. This works for
the CRCs too, because a CRC is linear: each timestamp byte changes it by an XOR value that depends only on that byte, so
`bytes.translate` can look up a whole column.
"""

import re
import struct
from bisect import bisect_left
from collections.abc import Iterator
from functools import cache
from mmap import mmap
from typing import Final

from crc32c import crc32c

NO_OP_VALUE: Final = b"\x01\x14\x00\x00"
NO_OP_BATCH_BYTES: Final = 72
RUN_BATCHES_MAX: Final = 512
"""The maximum number of NoOp batches checked as one run.

A segment's index has no entry inside a run, so this limits how far an offset lookup must scan.
"""

_HOUR_MS: Final = 3_600_000
_OFFSET_MAX: Final = 2**63 - 1
_LENGTH_AT, _CRC_AT, _COVERED_AT, _BASE_TIME_AT, _TIME_AT = 11, 17, 21, 27, 35
_AFTER_EPOCH: Final = rb"\x02.{4}\0{6}(.{8})\%d\xff{14}\0\0\0\x01\x14\0\0\0\x01\x08\x01\x14\0\0\0"
_THREE: Final = re.compile(b"".join(rb".{8}\0\0\0\x3c.{4}" + _AFTER_EPOCH % group for group in (1, 2, 3)), re.DOTALL)
_ROW: Final = struct.Struct(">q9xI14xq29x")


def run_length(data: bytes | mmap, position: int) -> int:
    """Return the number of consecutive intact NoOp batches at `position`, or 0 if there are fewer than three.

    The counted batches have one leader epoch, consecutive offsets, correct CRCs, and ascending timestamps in the same
    clock hour (UTC). The caller checks the offset and epoch of the first batch.
    """
    size = NO_OP_BATCH_BYTES
    if _THREE.match(data, position) is None:
        return 0
    offset, crc, time_ms = _ROW.unpack_from(data, position)
    if crc32c(data[position + _COVERED_AT : position + size]) != crc:
        return 0
    lengths = data[position + _LENGTH_AT : position + RUN_BATCHES_MAX * size : size]
    count = min(len(lengths) - len(lengths.lstrip(lengths[:1])), (len(data) - position) // size, _OFFSET_MAX - offset)
    run = data[position : position + count * size]
    expected, packed_times = _expected(run, offset, count)
    if expected != run:
        bytes_after = ((int.from_bytes(expected) ^ int.from_bytes(run)).bit_length() - 1) // 8
        count -= bytes_after // size + 1
    times = [*struct.unpack_from(f">{count}q", packed_times)]
    if times != sorted(times):
        count = next(at for at in range(1, count) if times[at] < times[at - 1])
    count = bisect_left(times, (time_ms // _HOUR_MS + 1) * _HOUR_MS, hi=count)
    return count if count > 2 else 0


def _expected(run: bytes, offset: int, count: int) -> tuple[bytearray, bytearray]:
    """Return the bytes that `count` intact NoOp batches would have, and their packed timestamps.

    They are built from the first batch of `run` and the timestamps in `run`.
    """
    size = NO_OP_BATCH_BYTES
    expected, times = bytearray(run[:size]) * count, bytearray(run[_TIME_AT : _TIME_AT + 8]) * count
    offsets = struct.pack(f">{count}q", *range(offset, offset + count))
    crc, changes = bytearray(run[_CRC_AT:_COVERED_AT]), [0] * 4
    for at in range(8):
        expected[at::size] = offsets[at::8]
        column = run[_TIME_AT + at :: size]
        if column != column[:1] * count:
            expected[_BASE_TIME_AT + at :: size] = expected[_TIME_AT + at :: size] = times[at::8] = column
            for place, table in enumerate(_crc_changes(at)):
                crc[place] ^= table[column[0]]
                changes[place] ^= int.from_bytes(column.translate(table))
    for place, change in enumerate(changes):
        column = (change ^ int.from_bytes(crc[place : place + 1] * count)).to_bytes(count)
        expected[_CRC_AT + place :: size] = column
    return expected, times


@cache
def _crc_changes(at: int) -> list[bytes]:
    """Return four tables, one per CRC byte, that map a value of timestamp byte `at` to its XOR effect on the CRC."""
    covered, crcs = bytearray(NO_OP_BATCH_BYTES - _COVERED_AT), []
    for value in range(256):
        covered[_BASE_TIME_AT - _COVERED_AT + at] = covered[_TIME_AT - _COVERED_AT + at] = value
        crcs.append(crc32c(bytes(covered)))
    packed = struct.pack(">256I", *(each ^ crcs[0] for each in crcs))
    return [packed[place::4] for place in range(4)]


def run_rows(run: bytes) -> Iterator[tuple[int, int, int]]:
    """Iterate over (offset, CRC, timestamp in ms) of consecutive NoOp batches."""
    return _ROW.iter_unpack(run)
