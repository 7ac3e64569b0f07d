"""Tells an interrupted append from corruption of acknowledged records, and moves corrupt data aside.

A crash during an append leaves a torn tail: the file ends within the batch, or its last sectors are zero (a file grows
before its pages reach the disk). It may be truncated, because it was never acknowledged. Any other damage prevents
startup, unless the user chooses to truncate the log at that point.
"""

import os
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from pykraft.core.log.batch import (
    BATCH_BYTES_MAX,
    HEADER_SIZE,
    LENGTH_OVERHEAD,
    MAGIC,
    batch_crc,
    check_header,
    read_header,
)
from pykraft.core.log.checkpoint import DAMAGED_SUFFIX
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.errors import CorruptBatchError, CorruptLogError
from pykraft.core.log.files import open_private, sync_directory, sync_file
from pykraft.core.log.segment import Segment, segment_name

# producerId, producerEpoch and baseSequence of every batch of this log: -1 in 14 bytes, 43 after the start.
_NO_PRODUCER = b"\xff" * 14
_NO_PRODUCER_AT = 43
_MAGIC_AT = 16
_PAGE_BYTES = 4 * 1024 * 1024
_SECTOR_BYTES = 512
"""The unit that a disk writes atomically. The zeros of an interrupted append begin at a multiple of this size."""
_LOST_BYTES_MIN = 64
"""The minimum number of trailing zero bytes that indicates a torn write. Fewer can be part of a complete batch."""


class TornTail(NamedTuple):
    """The incomplete end that recovery cut off: `size` bytes at `position` of `path`, where `offset` was expected."""

    path: Path
    offset: int
    position: int
    size: int
    reason: str


class RecoveryReport(NamedTuple):
    """The findings of the recovery that runs when a log is opened.

    `torn_tail` is the incomplete write that was truncated, if any. `started_over_at` is the latest checkpoint, if the
    log ended before it and was restarted there. `damaged` has the errors of corrupt but unneeded checkpoints, which
    were renamed. `left_out` is the corruption at which the log was truncated because of `truncate_damaged`.
    """

    segments: int
    batches: int
    size: int
    torn_tail: TornTail | None
    started_over_at: OffsetAndEpoch | None = None
    damaged: tuple[CorruptLogError, ...] = ()
    left_out: CorruptLogError | None = None


def not_torn_because(fd: int, position: int, end: int, expected_offset: int) -> str | None:
    """Return why the damage at `position` of the last segment cannot be a torn write, or None if it can.

    `end` is the segment's size in bytes.
    """
    follower = _find_batch(fd, position + 1, end)
    if follower is not None:
        return f"a whole batch follows at byte {follower}"
    data = os.pread(fd, min(end - position, HEADER_SIZE), position)
    written = _last_nonzero(fd, position, end) - position
    if written <= 0:
        return None
    if written < HEADER_SIZE:
        data = data[:written]
    if len(data) >= 8 and int.from_bytes(data[:8], "big") != expected_offset:
        return f"the batch claims base offset {int.from_bytes(data[:8], 'big', signed=True)}"
    if len(data) < HEADER_SIZE:
        return _bad_partial_header(data)
    header = read_header(data)
    try:
        check_header(header)
    except CorruptBatchError as bad:
        return bad.reason
    if header.size < written:
        return f"{written - header.size} bytes follow that are not a batch"
    left = end - position
    if header.size > left and batch_crc(os.pread(fd, left, position), 0, left) == header.crc:
        return f"only its length is wrong, the CRC fits the {left} bytes there are"
    zeros_from = -(-(position + written) // _SECTOR_BYTES) * _SECTOR_BYTES
    if header.size <= left and end - zeros_from < _LOST_BYTES_MIN:
        return "the whole batch is there"
    return None


def set_aside(segments: Sequence[Segment], damage: CorruptLogError) -> list[Segment]:
    """Truncate the log at `damage`, and return the remaining segments. Raises OSError.

    The removed bytes are kept in files that end with `DAMAGED_SUFFIX`. A crash during this call leaves the damage where
    it was.
    """
    damaged = next(at for at, segment in enumerate(segments) if segment.path == damage.path)
    kept = list(segments[: max(1, damaged + (damage.position > 0))])
    for segment in reversed(segments[len(kept) :]):
        segment.close()
        segment.path.replace(segment.path.with_name(segment.path.name + DAMAGED_SUFFIX))
    last = kept[-1]
    if last.path == damage.path:
        _copy_tail(last.path, damage.position, last.path.with_name(segment_name(damage.offset) + DAMAGED_SUFFIX))
        os.ftruncate(last.fd, damage.position)
        sync_file(last.fd, last.path)
    sync_directory(last.path.parent)
    return kept


def _copy_tail(path: Path, position: int, target: Path) -> None:
    with path.open("rb") as source, open(target, "wb", opener=open_private) as copy:
        source.seek(position)
        shutil.copyfileobj(source, copy)
        copy.flush()
        sync_file(copy.fileno(), target)


def _bad_partial_header(data: bytes) -> str | None:
    """Return why these bytes cannot be the start of a batch header, or None. Trailing zeros must be stripped first."""
    if len(data) > _MAGIC_AT and data[_MAGIC_AT] != MAGIC:
        return f"magic {data[_MAGIC_AT]}, not {MAGIC}"
    if len(data) >= LENGTH_OVERHEAD:
        batch_size = int.from_bytes(data[8:12], "big", signed=True) + LENGTH_OVERHEAD
        if not HEADER_SIZE < batch_size <= BATCH_BYTES_MAX:
            return f"a size of {batch_size} bytes"
    return None


def _last_nonzero(fd: int, position: int, end: int) -> int:
    """Return the file position after the last non-zero byte in the range, or `position` if all bytes are zero."""
    while end > position:
        start = max(position, end - _PAGE_BYTES)
        page = os.pread(fd, end - start, start)
        if page != bytes(len(page)):  # Much faster than stripping a page of zeros.
            return start + len(page.rstrip(b"\0"))
        end = start
    return position


def _find_batch(fd: int, position: int, end: int) -> int | None:
    """Position of the first whole batch with a good CRC, if any."""
    while position < end:
        data = os.pread(fd, min(_PAGE_BYTES + HEADER_SIZE, end - position), position)
        found = data.find(_NO_PRODUCER)
        while found >= 0:
            candidate = found - _NO_PRODUCER_AT
            if candidate >= 0 and _is_batch(fd, position + candidate, end):
                return position + candidate
            found = data.find(_NO_PRODUCER, found + 1)
        position += _PAGE_BYTES
    return None


def _is_batch(fd: int, position: int, end: int) -> bool:
    if end - position < HEADER_SIZE:
        return False
    header = read_header(os.pread(fd, HEADER_SIZE, position))
    try:
        check_header(header)
    except CorruptBatchError:
        return False
    if position + header.size > end:
        return False
    return batch_crc(os.pread(fd, header.size, position), 0, header.size) == header.crc
