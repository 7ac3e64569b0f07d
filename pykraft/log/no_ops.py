"""Checks runs of batches that hold one NoOpRecord each.

A controller appends such a batch twice a second, so they are most of a real log. They differ only in offset, time and
CRC: a regular expression checks all other bytes of a run, and those three fields are compared as columns.
"""

from __future__ import annotations

import re
import struct
from bisect import bisect_left
from collections.abc import Iterator
from mmap import mmap
from typing import Final

from pykraft.log.crc import crc32c

NO_OP_VALUE: Final = b"\x01\x14\x00\x00"
NO_OP_BATCH_BYTES: Final = 72
RUN_BATCHES_MAX: Final = 512
"""A segment's index has no entry inside a run, so a lookup walks at most this many batches."""

_HOUR_MS: Final = 3_600_000
_AFTER_EPOCH: Final = rb"\x02.{4}\0{6}.{16}\xff{14}\0\0\0\x01\x14\0\0\0\x01\x08\x01\x14\0\0\0"
_RUN: Final = re.compile(
    rb".{8}(\0\0\0\x3c.{4})%s(?:.{8}\1%s){2,%d}" % (_AFTER_EPOCH, _AFTER_EPOCH, RUN_BATCHES_MAX - 1), re.DOTALL
)
_OFFSET_CRC_COVERED: Final = struct.Struct(">q9xI51s")
_TIMES: Final = struct.Struct(">27xqq29x")
_ROW: Final = struct.Struct(">q9xI14xq29x")


def run_length(data: bytes | mmap, position: int) -> int:
    """Return the number of intact NoOp batches that follow each other from `position` on, or 0 for fewer than three.

    The batches of a run have one leader epoch, consecutive offsets, correct CRCs, and ascending times within one hour
    of UTC. The caller checks the offset and epoch of the first batch.
    """
    match = _RUN.match(data, position)
    if match is None:
        return 0
    run = match[0]
    offsets, crcs, covered = zip(*_OFFSET_CRC_COVERED.iter_unpack(run), strict=True)
    base_times, times = zip(*_TIMES.iter_unpack(run), strict=True)
    consecutive, actual = tuple(range(offsets[0], offsets[0] + len(offsets))), tuple(map(crc32c, covered))
    count = len(offsets)
    if offsets != consecutive or crcs != actual or base_times != times or times != tuple(sorted(times)):
        count = next(
            at
            for at in range(count)
            if (offsets[at], crcs[at], base_times[at]) != (consecutive[at], actual[at], times[at])
            or (at and times[at] < times[at - 1])
        )
    count = bisect_left(times, (times[0] // _HOUR_MS + 1) * _HOUR_MS, hi=count)
    return count if count > 2 else 0


def run_rows(run: bytes) -> Iterator[tuple[int, int, int]]:
    """Return (offset, CRC, time in ms) of each batch of a run."""
    return _ROW.iter_unpack(run)
