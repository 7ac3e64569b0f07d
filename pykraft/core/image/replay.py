"""Replays the records of a batch into an image. Every start does this for its snapshot and for the log after it.

The log of a large cluster consists mostly of PartitionRecords. Records whose arrays have the same lengths (the same
*shape*) have every field at the same byte position. A regular expression finds consecutive records of one shape, and
one `struct.Struct` unpacks them directly into PartitionRegistrations, without creating message objects. Every other
record is decoded and applied normally.
"""

import functools
import itertools
import operator
import re
import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import PartitionRegistration
from pykraft.core.image.partition_merge import SHARED_MAX
from pykraft.protocol.record_frame import FRAME_BYTES, FRAME_VERSION, decode_record
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.shapes import Shape, Shaped, pattern, shape_of
from pykraft.protocol.uuids import ZERO_UUID, Uuid

SHAPES_MAX: Final = 1024
"""The maximum number of cached bulk readers, one for each byte layout of PartitionRecords."""

TOGETHER_MIN: Final = 8
"""The number of partition records from which applying them in bulk is faster than applying them one by one."""

_BULK_HANDLERS: Final[dict[type, Callable[[MetadataImage, list[Any], int, int], None]]] = {
    PartitionRecord: MetadataImage.add_partitions,
    PartitionChangeRecord: MetadataImage.change_partitions,
}
_TOPIC_ID: Final = operator.attrgetter("topic_id")
_FRAME: Final = bytes((FRAME_VERSION, PartitionRecord.API_KEY))

READ: Final = (
    "partition_id",
    "topic_id",
    "replicas",
    "isr",
    "leader",
    "leader_epoch",
    "partition_epoch",
    "directories",
)
"""The PartitionRecord fields that the fast path reads, in wire order. A record with other fields is fully decoded."""


class _Reader(NamedTuple):
    """Reads consecutive PartitionRecords that have the same byte layout, in bulk."""

    find: Callable[[bytes, int], re.Match[bytes] | None]  # matches consecutive records
    rows: Callable[[bytes], Iterator[tuple[Any, ...]]]  # yields the `READ` fields of each record, arrays as bytes


# By the size of a record.
_readers: Final[dict[int, _Reader]] = {}
_ints: Final[dict[bytes, tuple[int, ...]]] = {}
_directories: Final[dict[bytes, tuple[Uuid, ...]]] = {}


def apply_values(image: MetadataImage, values: Sequence[bytes], offsets: Iterable[int], epoch: int) -> None:
    """Apply the encoded records of a batch. `offsets` has at least one offset for each record.

    Raises ReplayError and ProtocolError as `decode_record` and `MetadataImage.apply` do.
    """
    if len(values) == 1:  # As in most batches of a real log.
        image.apply(decode_record(values[0])[0], next(iter(offsets)), epoch)
        return
    offsets = iter(offsets)
    for size, group in itertools.groupby(values, len):
        alike = [*group]
        data = b"".join(alike)
        done = 0
        while done < len(alike):
            reader = _readers.get(size)
            count = 0 if reader is None else _apply_partitions(image, reader, data, done * size)
            if count:
                done += count
                image.offset, image.epoch = next(itertools.islice(offsets, count - 1, None)), epoch
                continue
            message, version = decode_record(alike[done])
            image.apply(message, next(offsets), epoch)
            done += 1
            if isinstance(message, PartitionRecord):
                reader = _reader_of(version, shape_of(message, version), size)
                if reader is not None:
                    _readers[size] = reader


def apply_messages(image: MetadataImage, messages: Iterable[Any], offset: int, epoch: int) -> None:
    """Apply records that follow each other from `offset` on. Raises ReplayError as `MetadataImage.apply` does."""
    for kind, group in itertools.groupby(messages, type):
        of_kind = [*group]
        if len(of_kind) < TOGETHER_MIN or kind not in _BULK_HANDLERS:
            offset = _apply_each(image, of_kind, offset, epoch)
            continue
        for _, of_topic in itertools.groupby(of_kind, _TOPIC_ID):
            alike = [*of_topic]
            apply = _apply_each if len(alike) < TOGETHER_MIN else _BULK_HANDLERS[kind]
            apply(image, alike, offset, epoch)
            offset += len(alike)


def _apply_each(image: MetadataImage, messages: list[Any], offset: int, epoch: int) -> int:
    """Apply the records one by one, starting at `offset`, and return the next offset."""
    for message in messages:
        image.apply(message, offset, epoch)
        offset += 1
    return offset


def _apply_partitions(image: MetadataImage, reader: _Reader, data: bytes, position: int) -> int:
    """Apply the consecutive PartitionRecords that `reader` matches at `position`, and return their count.

    Stops before the first record of an unknown topic.
    """
    run = reader.find(data, position)
    if run is None:
        return 0
    topics = image.topics_by_id
    topic, states, done = None, dict[int, PartitionRegistration](), 0
    for number, topic_id, replicas, isr, leader, leader_epoch, partition_epoch, directories in reader.rows(run[0]):
        if topic is None or topic_id != topic.id:
            if topic is not None:
                image.set_partitions(topic, states)
            topic, states = topics.get(topic_id), {}
            if topic is None:
                return done
        done += 1
        states[number] = PartitionRegistration(
            _ints.get(replicas) or _share_ints(replicas),
            _ints.get(isr) or _share_ints(isr),
            leader,
            leader_epoch,
            partition_epoch,
            0,
            (),
            (),
            _directories.get(directories) or _share_directories(directories),
        )
    if topic is not None:
        image.set_partitions(topic, states)
    return done


@functools.lru_cache(SHAPES_MAX)
def _reader_of(version: int, shape: Shape, size: int) -> _Reader | None:
    """Return a bulk reader for PartitionRecords with the array lengths `shape` and `size` bytes each.

    Returns None if such records have fields that the bulk reader does not support.
    """
    shaped = Shaped(PartitionRecord, version, shape, flexible=True)
    read = [part for part in shaped.parts if part.fmt or part.field.attr in READ]
    if tuple(part.field.attr for part in read) != READ[: len(read)] or FRAME_BYTES + shaped.size != size:
        return None
    fmt = f"{FRAME_BYTES}x"
    for part in shaped.parts:
        fmt += "x" * len(part.prefix)
        if part in read:
            fmt += f"{part.size}s" if part.field.is_array else part.fmt
    marks = [*enumerate((*_FRAME, version)), *((FRAME_BYTES + at, byte) for at, byte in shaped.marks())]
    return _Reader(
        re.compile(pattern(marks, size), re.DOTALL).match,
        struct.Struct(f">{fmt}{'0s' * (len(READ) - len(read))}x").iter_unpack,
    )


def _share_ints(packed: bytes) -> tuple[int, ...]:
    """Unpack broker ids and cache the tuple, so that partitions with the same replicas share one object."""
    if len(_ints) >= SHARED_MAX:
        _ints.clear()
    found = _ints[packed] = struct.unpack(f">{len(packed) // 4}i", packed)
    return found


def _share_directories(packed: bytes) -> tuple[Uuid, ...]:
    if len(_directories) >= SHARED_MAX:
        _directories.clear()
    size = len(ZERO_UUID)
    found = _directories[packed] = tuple(packed[at : at + size] for at in range(0, len(packed), size))
    return found
