"""Reads how far each replica in the brokers' data directories has come. Source: UnifiedLog.scala, LogLoader.scala."""

from __future__ import annotations

import os
import re
import struct
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from pykraft.log.batch import HEADER_SIZE, LENGTH_OVERHEAD, MAGIC, batch_crc, read_header
from pykraft.log.epochs import read_epochs
from pykraft.log.errors import LogStateError
from pykraft.log.files import read_state_file
from pykraft.log.meta_properties import FILE_NAME as META_PROPERTIES
from pykraft.log.partition_metadata import FILE_NAME as PARTITION_METADATA
from pykraft.log_tools.batch_walk import Buffer, file_bytes
from pykraft.log_tools.errors import warn_once
from pykraft.log_tools.locate import SEARCHED_DIRECTORIES_MAX, SEGMENT_NAME
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.uuids import Uuid, uuid_from_text

_PARTITION_DIRECTORY: Final = re.compile(r"([a-zA-Z0-9._-]+)-([0-9]{1,10})")
"""Does not match the directories that Kafka has set aside, which end with -delete, -stray or -future."""
_TOPIC_ID: Final = re.compile(r"^topic_id: (\S+)", re.MULTILINE)
_MESSAGE_HEAD: Final = struct.Struct(">qi4xb")
"""The offset, length and magic, which have the same place in every message format."""
_INDEX_ENTRY: Final = struct.Struct(">4xI")


class Replica(NamedTuple):
    """A partition's directory. `topic_id` is None without a partition.metadata, `leader_epoch` -1 without an epoch."""

    directory: Path
    broker: int
    topic: str
    partition: int
    topic_id: Uuid | None
    leader_epoch: int
    end_offset: int

    @property
    def rank(self) -> tuple[int, int]:
        """The replica of the highest rank has every message that the partition's leaders acknowledged with acks=all."""
        return self.leader_epoch, self.end_offset


def data_directories(top: Path) -> Iterator[Path]:
    """Yield the directories with a meta.properties in or below `top`."""
    for _, (directory, below, names) in zip(range(SEARCHED_DIRECTORIES_MAX), os.walk(top), strict=False):
        if META_PROPERTIES in names:
            below.clear()
            yield Path(directory)


def replicas_in(data_directory: Path, broker: int) -> Iterator[Replica]:
    """Yield the replicas that have segments. One that cannot be read is left out with a warning. Raises OSError."""
    for directory in sorted(data_directory.iterdir()):
        name = _PARTITION_DIRECTORY.fullmatch(directory.name)
        if name is None or directory.name == METADATA_DIRECTORY or not directory.is_dir():
            continue
        try:
            segments = sorted(each for each in directory.iterdir() if SEGMENT_NAME.fullmatch(each.name))
            if not segments:
                continue
            epoch, end_offset = _end_of(segments[-1])
            # The checkpoint can be ahead of a log whose last pages a crash has lost.
            epoch = max([epoch, *(each for each, start in read_epochs(directory) if start <= end_offset)])
            yield Replica(directory, broker, name[1], int(name[2]), _topic_id(directory), epoch, end_offset)
        except (OSError, LogStateError, ValueError) as error:
            warn_once(f"{directory} counts as missing: {error}")


def _topic_id(directory: Path) -> Uuid | None:
    found = _TOPIC_ID.search(read_state_file(directory / PARTITION_METADATA) or "")
    return None if found is None else uuid_from_text(found[1])


def _end_of(segment: Path) -> tuple[int, int]:
    """Return the leader epoch of the last intact batch of a segment, and the offset after that batch."""
    with file_bytes(segment) as data:
        for position in _indexed_positions(segment.with_suffix(".index")):
            if (found := _last_intact(data, position)) is not None:
                return found
        return _last_intact(data, 0) or (-1, int(segment.stem))


def _indexed_positions(index: Path) -> Iterator[int]:
    """Yield the positions of batches that an offset index has, the last first. An open index ends with zeros."""
    with suppress(FileNotFoundError):
        entries, size = index.read_bytes(), _INDEX_ENTRY.size
        used = min(len(entries) // size, -(-len(entries.rstrip(b"\0")) // size))
        for number in reversed(range(used)):
            yield _INDEX_ENTRY.unpack_from(entries, number * size)[0]


def _last_intact(data: Buffer, position: int) -> tuple[int, int] | None:
    found = None
    while position + _MESSAGE_HEAD.size <= len(data):
        offset, length, magic = _MESSAGE_HEAD.unpack_from(data, position)
        size = length + LENGTH_OVERHEAD
        if size < (HEADER_SIZE if magic == MAGIC else _MESSAGE_HEAD.size) or position + size > len(data):
            break
        if magic == MAGIC:
            batch = data[position : position + size]
            header = read_header(batch)
            if batch_crc(batch, 0, size) != header.crc:
                break
            found = header.leader_epoch, header.next_offset
        elif magic in (0, 1):  # Before Kafka 0.11: the offset is that of the last message, and there is no epoch.
            found = -1, offset + 1
        else:
            break
        position += size
    return found
