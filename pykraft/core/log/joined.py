"""Reads a series of single-record batches in one pass, and presents the series as one batch.

A controller appends one batch with one PartitionChangeRecord for each replica that returns to an ISR, with NoOpRecords
in between. Decoding them separately costs several times as much as replaying them. But the length of such a batch
determines its whole layout, so one precomputed `struct.Struct` unpacks it, and a few comparisons and the CRC validate
it. The first batch that does not match ends the series, and goes to the general decoder.
"""

import struct
from collections.abc import Callable, Iterator
from functools import cache
from mmap import mmap
from typing import Any, Final

from crc32c import crc32c

from pykraft.core.log.batch import (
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
from pykraft.core.log.no_ops import NO_OP_BATCH_BYTES, NO_OP_VALUE

JOINED_BATCHES_MIN: Final = 3
JOINED_BATCHES_MAX: Final = 1024
_VALUE_BYTES_MAX: Final = 127
_CHANGE_FRAME: Final = b"\x01\x05"
_LENGTH_AT: Final = LENGTH_OVERHEAD - 1
"""The position of the lowest byte of batchLength within a batch."""
_PRODUCER_AT: Final = 43
_NO_ATTRIBUTES_OR_DELTA: Final = bytes(6)
_NO_OP_LENGTHS: Final = bytes([NO_OP_BATCH_BYTES - LENGTH_OVERHEAD]) * 24
"""The lowest byte of a NoOp batch's batchLength, repeated 24 times, for detecting 24 NoOp batches in a row.

`no_ops.run_length` validates a series of 24 or more faster than this module does.
"""


class Joined(BatchHeader):
    """A synthetic header that presents consecutive single-record batches as one batch.

    Its timestamps are those of the first and the last batch, and its CRC is the first one's. `values`, `times`, `crcs`
    and `starts` have an item for each original batch. `starts` are byte positions in `data`.
    """

    values: list[bytes]
    times: list[int]
    crcs: list[int]
    starts: list[int]
    data: bytes | mmap

    def distance(self, offset: int) -> int:
        """Return the distance in bytes from the first joined batch to the one with this offset."""
        return self.starts[offset - self.base_offset] - self.starts[0]

    def parts(self, position: int) -> Iterator[tuple[int, Batch]]:
        """Yield (file position, batch) for each original batch, given the file `position` of the first."""
        data = self.data[self.starts[0] : self.starts[0] + self.size]
        for start in self.starts:
            yield position + start - self.starts[0], decode_batch(data, start - self.starts[0])


def batch_of(data: bytes, at: int, header: BatchHeader, position: int) -> Batch:
    """Decode a batch like `decode_body`, but reuse the record values that a `Joined` header already holds."""
    return Batch(header, header.values, []) if isinstance(header, Joined) else decode_body(data, at, header, position)


def join(data: bytes | mmap, position: int) -> Joined | None:
    """Validate the consecutive single-record batches at `position`, and return one header for all, or None if too few.

    The first batch must be complete, and the caller checks its offset and epoch. The joined batches hold
    PartitionChangeRecords or NoOpRecords. They have one leader epoch, consecutive offsets, correct CRCs, ascending
    timestamps, and all other bytes as a controller writes them.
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
    except KeyError, IndexError, struct.error:
        pass  # The next batch has another size, or is not whole.
    count = len(values)
    if count < JOINED_BATCHES_MIN:
        return None
    length = at - position - LENGTH_OVERHEAD
    joined = Joined(first.base_offset, length, *first[2:6], count - 1, times[0], latest_ms, *first[9:12], count)
    joined.values, joined.times, joined.crcs, joined.starts, joined.data = values, times, crcs, starts, data
    return joined


def _begins_no_op_run(data: bytes | mmap, position: int) -> bool:
    first = position + _LENGTH_AT
    return data[first : first + len(_NO_OP_LENGTHS) * NO_OP_BATCH_BYTES : NO_OP_BATCH_BYTES] == _NO_OP_LENGTHS


@cache
def _layouts() -> dict[int, tuple[Callable[[bytes | mmap, int], tuple[Any, ...]], int, bytes]]:
    """Map the batchLength of a single-record batch to (unpack function, size, constant bytes before the value)."""
    found: dict[int, tuple[Callable[[bytes | mmap, int], tuple[Any, ...]], int, bytes]] = {}
    for size in range(len(NO_OP_VALUE), _VALUE_BYTES_MAX + 1):
        batch = encode_batch([bytes(size)], base_offset=0, leader_epoch=0, timestamp_ms=0)
        middle = batch[_PRODUCER_AT : -size - 1]
        layout = struct.Struct(f">q3sx5sI6sqq{len(middle)}s{size}sB")
        found[len(batch) - LENGTH_OVERHEAD] = layout.unpack_from, len(batch), middle
    return found
