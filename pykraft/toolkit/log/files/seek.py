"""Finds an offset in a segment without an index, by binary search over its bytes."""

import re
from pathlib import Path
from typing import Final

from pykraft.core.log.batch import HEADER_SIZE, BatchHeader, batch_crc, check_header, read_header
from pykraft.core.log.batch_walk import Buffer, file_bytes
from pykraft.core.log.errors import CorruptBatchError

_MAGIC_AT: Final = 16
# From the magic to the base sequence: the batches of this log have no producer.
_HEADER_MARKS: Final = re.compile(rb"\x02.{4}\0[\0\x20].{20}\xff{14}", re.DOTALL)


def last_batch(segment: Path, offset: int | None = None) -> tuple[int, BatchHeader] | None:
    """Return the position and header of the last intact batch that begins at `offset` or earlier, if there is one.

    Without `offset`, return the last intact batch of the file. Raises OSError.
    """
    found = None
    with file_bytes(segment) as data:
        low, high = 0, len(data)
        while low < high:
            middle = (low + high) // 2
            batch = _first_batch(data, middle, high)
            if batch is None or (offset is not None and batch[1].base_offset > offset):
                high = middle
            else:
                found, low = batch, batch[0] + batch[1].size
    return found


def first_batch(segment: Path) -> BatchHeader | None:
    """Return the header of the batch that a file begins with, if it is intact. Raises OSError."""
    with file_bytes(segment) as data:
        found = _first_batch(data, 0, 1)
    return None if found is None else found[1]


def next_batch(segment: Path, position: int, offsets: range) -> tuple[int, BatchHeader] | None:
    """Return the position and header of the first intact batch from `position` on that begins within `offsets`."""
    with file_bytes(segment) as data:
        while (found := _first_batch(data, position, len(data))) and found[1].base_offset not in offsets:
            position = found[0] + found[1].size
    return found


def _first_batch(data: Buffer, start: int, stop: int) -> tuple[int, BatchHeader] | None:
    """Return the first intact batch that begins in [start, stop)."""
    while (match := _HEADER_MARKS.search(data, start + _MAGIC_AT, stop + HEADER_SIZE)) is not None:
        position = match.start() - _MAGIC_AT
        if position >= stop or position + HEADER_SIZE > len(data):
            break
        header = read_header(data[position : position + HEADER_SIZE])
        try:
            check_header(header)
            if batch_crc(data[position : position + header.size], 0, header.size) == header.crc:
                return position, header
        except CorruptBatchError:
            pass  # The marks are part of a record, or the batch is damaged.
        start = position + 1
    return None
