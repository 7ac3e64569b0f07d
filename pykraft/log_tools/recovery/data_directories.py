"""Reads what the brokers' data directories hold. Source: LogManager.loadLogs."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Final

from pykraft.image.model import DIRECTORY_UNASSIGNED
from pykraft.log.epochs import FILE_NAME as EPOCHS
from pykraft.log.epochs import read_epochs
from pykraft.log.errors import LogStateError
from pykraft.log.files import read_state_file
from pykraft.log.meta_properties import FILE_NAME as META_PROPERTIES
from pykraft.log.meta_properties import MetaProperties
from pykraft.log.partition_metadata import FILE_NAME as PARTITION_METADATA
from pykraft.log_tools.locate import PARTITION_DIRECTORY, SEARCHED_DIRECTORIES_MAX, TOPIC_ID_LINE
from pykraft.log_tools.origins import shown_path
from pykraft.log_tools.reader import Progress
from pykraft.log_tools.recovery.replica_log import epochs_in, log_end, segments_in, segments_to_read
from pykraft.log_tools.recovery.replicas import Disks, RecoveryError, Replica
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.uuids import Uuid, uuid_from_text

_OFFSET_LINE: Final = re.compile(r"(\S+)\s+([0-9]{1,10})\s+(-?[0-9]{1,19})")
_RECOVERY_POINTS: Final = "recovery-point-offset-checkpoint"


def data_directories(top: Path) -> Iterator[Path]:
    """Yield the directories with a meta.properties in or below `top`."""
    for _, (directory, below, names) in zip(range(SEARCHED_DIRECTORIES_MAX), os.walk(top), strict=False):
        below.sort()
        if META_PROPERTIES in names:
            below.clear()
            yield Path(directory)


def read_disks(metas: Mapping[Path, MetaProperties], progress: Progress | None) -> Disks:
    """Read the replicas in these data directories. Raises RecoveryError."""
    found, done = Disks(), 0

    def on_bytes(count: int) -> None:
        nonlocal done
        done += count
        if progress is not None:
            progress(done, total)

    try:
        directories = [
            _LogDirectory(path, meta.node_id, meta.directory_id or DIRECTORY_UNASSIGNED)
            for path, meta in metas.items()
            if meta.node_id is not None
        ]
        total = sum(each.bytes_to_read() for each in directories)
        for each in directories:
            if each.is_log_directory:
                found.directory_ids.setdefault(each.broker, set()).add(each.id)
            elif each.checkpoint.exists():
                found.emptied[shown_path(each.checkpoint)] = each.broker
            found.replicas += each.replicas(on_bytes)
            found.without_segments |= each.without_segments()
    except (OSError, LogStateError) as error:
        raise RecoveryError(
            f"a replica cannot be read: {error}. Repair that, or give the replica up: move its directory out of the"
            " broker's log.dirs"
        ) from error
    return found


class _LogDirectory:
    """A data directory with its checkpoint files. Raises OSError, LogStateError."""

    def __init__(self, path: Path, broker: int, directory_id: Uuid) -> None:
        self.broker, self.id, self.checkpoint = broker, directory_id, path / _RECOVERY_POINTS
        self._partitions = {
            each: (name[1], int(name[2]))
            for each in sorted(path.iterdir())
            if (name := PARTITION_DIRECTORY.fullmatch(each.name)) and each.name != METADATA_DIRECTORY and each.is_dir()
        }
        self._epochs = {each: _checkpointed_epochs(each) for each in self._partitions}
        self._is_clean = (path / ".kafka_cleanshutdown").exists()
        self._recovery_points = _offsets(self.checkpoint)
        self._starts = _offsets(path / "log-start-offset-checkpoint")
        self._cleaned = _offsets(path / "cleaner-offset-checkpoint")
        is_unused = self.checkpoint.exists() and not self._recovery_points
        self.is_log_directory = is_unused or any(map(segments_in, self._partitions))
        """False for a copy that was made without the partitions, which does not show that the broker lacks them."""

    def bytes_to_read(self) -> int:
        read = [segments_to_read(segments_in(each), self._recovery_point(each)) for each in self._partitions]
        read += [segments_in(each) for each in self._partitions if not self._epochs[each]]
        return sum(each.stat().st_size for segments in read for each in segments)

    def replicas(self, on_bytes: Callable[[int], None]) -> Iterator[Replica]:
        for directory, partition in self._partitions.items():
            if not (segments := segments_in(directory)):
                continue
            read = segments_to_read(segments, self._recovery_point(directory))
            end = log_end(read, on_bytes, is_clean=self._is_clean)
            epochs = self._epochs[directory] or epochs_in(segments, end.offset, on_bytes)
            if end.epoch > max((epoch for epoch, _ in epochs), default=-1):
                epochs.append((end.epoch, end.offset - 1 if epochs else 0))
            deleted_before = self._starts.get(partition, 0)
            yield Replica(
                shown_path(directory), self.broker, self.id, *partition, _topic_id(directory), tuple(epochs),
                deleted_before=deleted_before,
                start_offset=max(deleted_before, int(segments[0].stem)),
                end_offset=max(deleted_before, end.offset),
                gap=end.gap if end.gap and end.gap.start >= self._cleaned.get(partition, 0) else None,
            )  # fmt: skip

    def without_segments(self) -> dict[tuple[int, str, int], Path]:
        return {
            (self.broker, *partition): shown_path(each)
            for each, partition in self._partitions.items()
            if not segments_in(each)
        }

    def _recovery_point(self, directory: Path) -> int | None:
        return None if self._is_clean else self._recovery_points.get(self._partitions[directory], 0)


def _checkpointed_epochs(directory: Path) -> list[tuple[int, int]]:
    """Return the entries of a replica's file of epochs, which has no byte until a follower gets its first message."""
    return read_epochs(directory) if read_state_file(directory / EPOCHS) else []


def _offsets(path: Path) -> dict[tuple[str, int], int]:
    """Return the offsets of a checkpoint file by topic and partition. As in Kafka, a malformed file counts as empty."""
    lines = (read_state_file(path) or "").splitlines()
    rows = [found for line in lines[2:] if (found := _OFFSET_LINE.fullmatch(line))]
    is_whole = lines[:2] == ["0", str(len(rows))] and len(rows) == len(lines) - 2
    return {(row[1], int(row[2])): int(row[3]) for row in rows} if is_whole else {}


def _topic_id(directory: Path) -> Uuid | None:
    path = directory / PARTITION_METADATA
    found = TOPIC_ID_LINE.search(read_state_file(path) or "")
    try:
        return None if found is None else uuid_from_text(found[1])
    except ValueError:
        raise LogStateError(path, "has no valid topic id") from None
