"""Checks a series of batches that hold one PartitionChangeRecord or NoOpRecord each, and presents it as one batch.

A controller appends such a batch for each replica that returns to an ISR. Reading them one by one costs several times
as much as replaying their records.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from functools import cache
from mmap import mmap
from typing import Any, Final

from crc32c import crc32c

from pykraft.log.batch import (
    CRC_START,
    HEADER_SIZE,
    LENGTH_OVERHEAD,
    Batch,
    BatchHeader,
    decode_batch,
    decode_body,
    encode_batch,
    read_header,
)
from pykraft.log.no_ops import NO_OP_BATCH_BYTES, NO_OP_VALUE

JOINED_BATCHES_MIN: Final = 3
JOINED_BATCHES_MAX: Final = 1024
_VALUE_BYTES_MAX: Final = 127
_CHANGE_FRAME: Final = b"\x01\x05"
_LENGTH_AT: Final = LENGTH_OVERHEAD - 1
"""The lowest byte of a batch's length."""
_PRODUCER_AT: Final = 43
_NO_ATTRIBUTES_OR_DELTA: Final = bytes(6)
_NO_OP_LENGTHS: Final = bytes([NO_OP_BATCH_BYTES - LENGTH_OVERHEAD]) * 24
"""The lengths of a run of NoOp batches that is faster to check as a whole than batch by batch."""


class Joined(BatchHeader):
    """The header of a series as if it were one batch: its times are the first and the last, and its CRC is the first.

    `values`, `times`, `crcs` and `starts` have an item for each batch; `starts` are positions in `data`.
    """

    values: list[bytes]
    times: list[int]
    crcs: list[int]
    starts: list[int]
    data: bytes | mmap

    def distance(self, offset: int) -> int:
        """Return how many bytes of the series are before the batch with an offset."""
        return self.starts[offset - self.base_offset] - self.starts[0]

    def parts(self, position: int) -> Iterator[tuple[int, Batch]]:
        """Yield each batch and its byte position, for a series that begins at `position`."""
        data = self.data[self.starts[0] : self.starts[0] + self.size]
        for start in self.starts:
            yield position + start - self.starts[0], decode_batch(data, start - self.starts[0])


def batch_of(data: bytes, at: int, header: BatchHeader, position: int) -> Batch:
    """Return a series as one batch, and decode any other batch as `decode_body` does."""
    return Batch(header, header.values, []) if isinstance(header, Joined) else decode_body(data, at, header, position)


def join(data: bytes | mmap, position: int) -> Joined | None:
    """Return the series of intact batches that begins with the whole batch at `position`, or None for too few.

    Its batches have one leader epoch, consecutive offsets, correct CRCs, ascending times, and all other bytes as a
    controller writes them. The caller checks the offset and epoch of the first batch.
    """
    if _begins_no_op_run(data, position):
        return None
    first = read_header(data[position : position + HEADER_SIZE])
    epoch_and_magic = data[position + LENGTH_OVERHEAD : position + LENGTH_OVERHEAD + 4] + b"\x02"
    values: list[bytes] = []
    times: list[int] = []
    crcs: list[int] = []
    starts: list[int] = []
    layouts, at, latest_ms = _layouts(), position, first.base_timestamp_ms
    try:
        for expected in range(first.base_offset, first.base_offset + JOINED_BATCHES_MAX):
            unpack, size, expected_middle = layouts[data[at + _LENGTH_AT]]
            offset, high, epoch, crc, zeros, base_ms, time_ms, middle, value, headers = unpack(data, at)
            if (
                offset != expected
                or high != b"\0\0\0"
                or epoch != epoch_and_magic
                or zeros != _NO_ATTRIBUTES_OR_DELTA
                or not latest_ms <= base_ms == time_ms
                or middle != expected_middle
                or headers
                or crc32c(data[at + CRC_START : at + size]) != crc
            ):
                break
            if value[:2] != _CHANGE_FRAME and (value != NO_OP_VALUE or _begins_no_op_run(data, at)):
                break
            values.append(value)
            times.append(time_ms)
            crcs.append(crc)
            starts.append(at)
            at += size
            latest_ms = time_ms
    except (KeyError, IndexError, struct.error):
        pass  # The next batch has another size, or is not whole.
    count = len(values)
    if count < JOINED_BATCHES_MIN:
        return None
    length = at - position - LENGTH_OVERHEAD
    found = Joined(first.base_offset, length, *first[2:6], count - 1, times[0], latest_ms, *first[9:12], count)
    found.values, found.times, found.crcs, found.starts, found.data = values, times, crcs, starts, data
    return found


def _begins_no_op_run(data: bytes | mmap, position: int) -> bool:
    first = position + _LENGTH_AT
    return data[first : first + len(_NO_OP_LENGTHS) * NO_OP_BATCH_BYTES : NO_OP_BATCH_BYTES] == _NO_OP_LENGTHS


@cache
def _layouts() -> dict[int, tuple[Callable[[bytes | mmap, int], tuple[Any, ...]], int, bytes]]:
    """By the length of a batch: how to read it, its size, and the bytes between its times and its record's value."""
    found: dict[int, tuple[Callable[[bytes | mmap, int], tuple[Any, ...]], int, bytes]] = {}
    for size in range(len(NO_OP_VALUE), _VALUE_BYTES_MAX + 1):
        batch = encode_batch([bytes(size)], base_offset=0, leader_epoch=0, timestamp_ms=0)
        middle = batch[_PRODUCER_AT : -size - 1]
        layout = struct.Struct(f">q3sx5sI6sqq{len(middle)}s{size}sB")
        found[len(batch) - LENGTH_OVERHEAD] = layout.unpack_from, len(batch), middle
    return found
