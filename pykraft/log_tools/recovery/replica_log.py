"""Finds where Kafka will end a replica when it loads it. Source: LogLoader.recoverLog, LogSegment.recover.

After a clean shutdown Kafka trusts every segment that has an index. Otherwise it validates each batch from the segment
of the recovery point on, and cuts the log at the first invalid one.
"""

from __future__ import annotations

import struct
import zlib
from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from crc32c import crc32c

from pykraft.log.batch import CRC_START, HEADER_SIZE, LENGTH_OVERHEAD, MAGIC, read_header
from pykraft.log_tools.locate import SEGMENT_NAME

CHUNK_BYTES: Final = 1 << 20
_HEAD: Final = struct.Struct(">qiIb")
"""The offset, the length, the CRC of a message from before Kafka 0.11, and the magic."""
_OLD_MESSAGE_BYTES_MIN: Final = 26
_INDEX_ENTRY: Final = struct.Struct(">II")
_RELATIVE_OFFSET_MAX: Final = 2**31 - 1


class LogEnd(NamedTuple):
    """The offset after the last batch that Kafka keeps, and that batch's leader epoch, or -1 if none was read.

    `gap` has the offsets that an unflushed segment has lost without a trace, so that Kafka keeps the next segment.
    """

    offset: int
    epoch: int
    gap: range | None


def segments_in(directory: Path) -> list[Path]:
    """Return the segments of a partition's directory in order. Raises OSError."""
    return sorted(each for each in directory.iterdir() if SEGMENT_NAME.fullmatch(each.name))


def segments_to_read(segments: Sequence[Path], recovery_point: int | None) -> Sequence[Path]:
    """Return the segments that decide where a log ends. `recovery_point` is None after a clean shutdown."""
    if recovery_point is None:
        return segments[-1:]
    return segments[max(0, bisect_right(segments, recovery_point, key=lambda each: int(each.stem)) - 1) :]


def log_end(segments: Sequence[Path], on_bytes: Callable[[int], None], *, is_clean: bool) -> LogEnd:
    """Read the result of `segments_to_read`, and report the bytes that are done. Raises OSError."""
    offset, epoch, gap = int(segments[0].stem), -1, None
    for segment in segments:
        base, index, size = int(segment.stem), segment.with_suffix(".index"), segment.stat().st_size
        gap, offset = gap or range(offset, base) or None, base
        is_trusted = is_clean and index.exists()
        position = _last_indexed(index, size) if is_trusted else 0
        on_bytes(position)
        with segment.open("rb", CHUNK_BYTES) as file:
            file.seek(position)
            for length, batch_epoch, next_offset in _batches(file, size - position, is_trusted=is_trusted):
                if not offset < next_offset <= base + _RELATIVE_OFFSET_MAX + 1:
                    break
                offset, epoch, position = next_offset, batch_epoch, position + length
                on_bytes(length)
        if position < size:
            break
    return LogEnd(offset, epoch, gap)


def epochs_in(segments: Sequence[Path], end_offset: int, on_bytes: Callable[[int], None]) -> list[tuple[int, int]]:
    """Return the leader epochs of the batches before an offset, each with its start offset. Raises OSError."""
    starts: dict[int, int] = {}
    for segment in segments:
        offset = int(segment.stem)
        with segment.open("rb", CHUNK_BYTES) as file:
            for length, epoch, next_offset in _batches(file, segment.stat().st_size, is_trusted=True):
                if epoch >= 0 and offset < end_offset:
                    starts.setdefault(epoch, offset)
                offset = next_offset
                on_bytes(length)
    return sorted(starts.items())


def _last_indexed(index: Path, segment_size: int) -> int:
    """Return the position in the last entry of a closed offset index, or 0 if it has no usable one."""
    with index.open("rb") as file:
        if not (entries := index.stat().st_size // _INDEX_ENTRY.size):
            return 0
        file.seek((entries - 1) * _INDEX_ENTRY.size)
        position: int = _INDEX_ENTRY.unpack(file.read(_INDEX_ENTRY.size))[1]
    return position if position < segment_size else 0


def _batches(file: BinaryIO, left: int, *, is_trusted: bool) -> Iterator[tuple[int, int, int]]:
    """Yield the size, leader epoch and next offset of each batch, up to the first invalid one."""
    while len(head := file.read(_HEAD.size)) == _HEAD.size:
        offset, length, expected, magic = _HEAD.unpack(head)
        size = length + LENGTH_OVERHEAD
        checksum: Callable[[bytes, int], int]
        if magic == MAGIC and HEADER_SIZE <= size <= left:
            head += file.read(HEADER_SIZE - _HEAD.size)
            header = read_header(head.ljust(HEADER_SIZE))
            checksum, covered, expected = crc32c, head[CRC_START:], header.crc
            epoch, next_offset = header.leader_epoch, header.next_offset
        elif magic in (0, 1) and _OLD_MESSAGE_BYTES_MIN <= size <= left:
            checksum, covered, epoch, next_offset = zlib.crc32, head[-1:], -1, offset + 1
        else:
            return
        crc = checksum(covered, 0)
        for done in range(len(head), size, CHUNK_BYTES):
            crc = checksum(file.read(min(CHUNK_BYTES, size - done)), crc)
        if crc != expected and not is_trusted:
            return
        left -= size
        yield size, epoch, next_offset
