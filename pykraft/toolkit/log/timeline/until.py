"""Builds the metadata image at a user-supplied offset or time, and warns if related changes are cut off.

`log history`, `diagnose` and `bisect` print the offset or time of one record. That record may be in the middle of a
batch, a topic creation or a transaction. Also, a time without milliseconds means the start of that second.
"""

import logging
import re
from contextlib import suppress
from datetime import datetime
from typing import Final

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.log.batch import Batch
from pykraft.core.log.errors import CorruptLogError
from pykraft.core.log.no_ops import NO_OP_VALUE
from pykraft.toolkit.log.errors import RecordError
from pykraft.toolkit.log.files.reader import Point, Progress, StoredLog, time_text
from pykraft.toolkit.log.records.record_bytes import KIND, TOPIC_KIND, new_partitions
from pykraft.toolkit.log.timeline.points import BEFORE_END, milliseconds, resolve

CLOCK_SKEW_MS_MAX: Final = 60_000
"""How far past a requested time to search for older timestamps, which a leader with a slow clock can write."""
_WHOLE_SECOND: Final = re.compile(r"(?:.*[T ])?\d\d:\d\d:\d\d(?:Z|[+-][\d:]+)?")

log = logging.getLogger(__name__)


def image_at(
    source: StoredLog, point: Point | None, *, salvage: bool = False, progress: Progress | None = None
) -> MetadataImage:
    """Return the metadata image at an offset or time, or at the end of the log if `point` is None.

    Warns if the image excludes a change that appears to be at or before the given time, such as one later in the same
    second. Raises the same errors as `StoredLog.image`.
    """
    found = None if point is None else resolve(source, point)
    image = source.image(found, salvage=salvage, progress=progress)
    if isinstance(found, datetime) and not BEFORE_END.fullmatch(str(point)):
        is_whole_second = isinstance(point, str) and _WHOLE_SECOND.fullmatch(point)
        last_ms = milliseconds(found) + (999 if is_whole_second else 0)
        if (later := _last_change_by(source, image.offset, last_ms)) is not None:
            log.warning(
                "%s stands for offset %d, which is before a change at %s: to include that change, give offset %d",
                point,
                image.offset,
                time_text(later.header.max_timestamp_ms),
                later.header.next_offset - 1,
            )
    return image


def _last_change_by(source: StoredLog, after: int, last_ms: int) -> Batch | None:
    """Return the last batch after offset `after` that is no NoOp and whose timestamp is at most `last_ms`."""
    found = None
    if source.segments and after + 1 >= source.start_offset:
        with suppress(CorruptLogError, RecordError):  # The point may have been chosen to end before the damage.
            for logged in source.batches(start=source.place_of(after + 1), is_live=True):
                time_ms = logged.batch.header.max_timestamp_ms
                if time_ms > last_ms + CLOCK_SKEW_MS_MAX:
                    break
                if time_ms <= last_ms and logged.batch.values != [NO_OP_VALUE]:
                    found = logged.batch
    return found


def image_of_whole_batch(source: StoredLog, offset: int | None) -> MetadataImage:
    """Return the metadata image at the end of the batch that contains `offset`, since brokers apply whole batches.

    If the rest of the batch cannot be applied, logs a warning and returns the image before the batch. Raises the same
    errors as `StoredLog.image`.
    """
    image = source.image(offset)
    if offset is None or (batch := _batch_that_continues(source, offset)) is None:
        return image
    try:
        source.advance(image, batch.header.next_offset - 1)
    except RecordError as error:
        if not batch.header.base_offset:
            raise
        image = source.image(batch.header.base_offset - 1)
        log.warning("offset %d is left out with its batch, and the end is offset %d: %s", offset, image.offset, error)
    return image


def end_of_topic_creation(source: StoredLog, offset: int) -> int:
    """If `offset` is in the middle of a topic's creation, return the offset of the topic's last PartitionRecord.

    Otherwise return `offset` unchanged. Raises OSError.
    """
    batch = _batch_that_continues(source, offset)
    if batch is None or batch.control_types:
        return offset
    base, values = batch.header.base_offset, batch.values
    topic = next((index for index in range(offset - base, -1, -1) if values[index][KIND] == TOPIC_KIND), None)
    if topic is None or not (partitions := new_partitions(values, topic, len(values))):
        return offset
    return max(offset, base + partitions[-1])


def _batch_that_continues(source: StoredLog, offset: int) -> Batch | None:
    """Return the intact batch that holds an offset and also later ones, if any. Reads no batch after it."""
    snapshots = source.starting_points(offset)
    if not source.segments or offset < source.start_offset or (snapshots and source.gap_before(snapshots[0])):
        return None
    with suppress(CorruptLogError, RecordError):  # A snapshot can stand for a damaged batch.
        for logged in source.batches(start=source.place_of(offset), is_live=True):
            if (last := logged.batch.header.next_offset - 1) >= offset:
                return logged.batch if last > offset else None
    return None


def warn_of_open_transaction(image: MetadataImage, offset: int) -> None:
    """Log a warning if `offset` is inside a metadata transaction that is still open in `image`."""
    if offset > image.last_stable_offset and image.in_transaction:
        log.warning(
            "offset %d is inside the transaction that begins at offset %d: its changes are not visible to brokers"
            " yet. `pykraft log history` lists them at the offset at which the transaction ends",
            offset,
            image.transaction_start_offset,
        )


def warn_of_partial_topic(source: StoredLog, offset: int) -> None:
    """Warn if the image at an offset lacks partitions of the topic that is being created there. Raises OSError."""
    if (end := end_of_topic_creation(source, offset)) > offset:
        log.warning("offset %d is inside the creation of a topic: for all its partitions, give offset %d", offset, end)
