"""Surveys the data directories of stopped nodes, and changes nothing. Source: LogManager.loadLogs, LogLoader.load."""

import fcntl
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from pykraft.common import real_time
from pykraft.common.path_checks import exists, is_dir
from pykraft.common.terminal import one_line
from pykraft.common.wording import some
from pykraft.core.image.model import DIRECTORY_UNASSIGNED
from pykraft.core.log.epochs import FILE_NAME as EPOCHS
from pykraft.core.log.epochs import read_epochs
from pykraft.core.log.errors import LogStateError
from pykraft.core.log.files import LOCK_NAME, read_state_file
from pykraft.core.log.meta_properties import MetaProperties
from pykraft.core.log.partition_metadata import FILE_NAME as PARTITION_METADATA
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.uuids import Uuid, uuid_from_text
from pykraft.toolkit.log.errors import warn_once
from pykraft.toolkit.log.files.locate import PARTITION_DIRECTORY, TOPIC_ID_LINE
from pykraft.toolkit.log.files.reader import Progress
from pykraft.toolkit.log.origins import shown_path
from pykraft.toolkit.log.recovery.errors import RecoveryError
from pykraft.toolkit.log.recovery.report import NAMES_SHOWN_MAX
from pykraft.toolkit.log.recovery.segment_reader import is_shorter_than_index, read_segment
from pykraft.toolkit.log.recovery.survey import Disk, Replica, Segment, ends_checksum

_OFFSET_LINE: Final = re.compile(r"(\S+)\s+([0-9]{1,10})\s+(-?[0-9]{1,19})")
_SEGMENT_NAME: Final = re.compile(r"[0-9]{20}\.log(\.swap)?")
_DELETED_SEGMENT_NAME: Final = re.compile(r"[0-9]{20}\.log\.deleted")
_BASE_OFFSET: Final = re.compile(r"[0-9]{20}")
_RECOVERY_POINTS: Final = "recovery-point-offset-checkpoint"


def require_stopped(data: Path, name: str) -> None:
    """Raise RecoveryError if a node runs on a data directory, which the user knows as `name`."""
    try:
        with (data / LOCK_NAME).open("rb") as file:
            fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        raise RecoveryError(f"a running node has locked {name}: stop all controllers and brokers first") from None
    except OSError:
        pass  # A copy has no lock file, and some file systems have no locks.


def read_disks(metas: Mapping[Path, MetaProperties], progress: Progress | None) -> list[Disk]:
    """Read the replicas of each data directory whose meta.properties has a node id. Raises RecoveryError."""
    try:
        meter = _Meter(sum(map(_segment_bytes, metas)), progress)
        return [_read_disk(path, meta, meta.node_id, meter) for path, meta in metas.items() if meta.node_id is not None]
    except (OSError, LogStateError, ValueError) as error:
        raise RecoveryError(
            f"a replica cannot be read: {error}. Repair that, or give the replica up: move its directory out of the"
            " broker's log.dirs"
        ) from error


class _Meter:
    """Reports the progress through all segments, in bytes."""

    def __init__(self, total_bytes: int, progress: Progress | None) -> None:
        self._total_bytes = total_bytes
        self._progress = progress
        self._done_bytes = 0

    def on_position(self, position: int) -> None:
        if self._progress is not None:
            self._progress(self._done_bytes + position, self._total_bytes)

    def on_segment(self, segment: Segment) -> None:
        self._done_bytes += segment.size_bytes
        self.on_position(0)


def _partition_directories(data: Path) -> Iterator[tuple[Path, tuple[str, int]]]:
    for path in sorted(data.iterdir()):
        if (name := PARTITION_DIRECTORY.fullmatch(path.name)) and path.name != METADATA_DIRECTORY and is_dir(path):
            yield path, (name[1], int(name[2]))


def _segment_bytes(data: Path) -> int:
    return sum(
        (directory / name).stat().st_size
        for directory, _ in _partition_directories(data)
        for name in os.listdir(directory)
        if _SEGMENT_NAME.fullmatch(name)
    )


def _warn_of_deleted(data: Path, shown: str) -> None:
    deleted = filter(is_dir, data.glob("*-delete"))
    if names := sorted(path.name for path in deleted if any(name.endswith(".log") for name in os.listdir(path))):
        warn_once(
            f"{shown} has copies that do not count, because Kafka removes them at its start:"
            f" {some(names, NAMES_SHOWN_MAX)}. If one may have the last copy of messages that you need, change its"
            " ending from -delete to -stray, and run this command again"
        )


def _read_disk(data: Path, meta: MetaProperties, node_id: int, meter: _Meter) -> Disk:
    shown = one_line(str(shown_path(data)))  # It goes into JSON, and into a line of the pasted commands.
    _warn_of_deleted(data, shown)
    directory_id = meta.directory_id or DIRECTORY_UNASSIGNED
    is_clean = exists(data / ".kafka_cleanshutdown")
    recovery_points = _offsets(data / _RECOVERY_POINTS)
    log_start_offsets = _offsets(data / "log-start-offset-checkpoint")
    cleaner_offsets = _offsets(data / "cleaner-offset-checkpoint")
    high_watermarks = _offsets(data / "replication-offset-checkpoint")
    replicas = []
    for directory, key in _partition_directories(data):
        names = set(os.listdir(directory))
        recovery_point = None if is_clean else recovery_points.get(key, 0)
        segments = _read_segments(directory, names, recovery_point, cleaner_offsets.get(key, 0), meter)
        orphans = sorted(_base_offsets(names, ".index") - _base_offsets(names, ".log"))
        replica = Replica(
            broker=node_id,
            log_dir=shown,
            directory_id=directory_id,
            name=directory.name,
            topic=key[0],
            partition=key[1],
            topic_id=_topic_id(directory),
            segments=tuple(segments),
            checkpointed_epochs=tuple(_checkpointed_epochs(directory)),
            log_start_offset=log_start_offsets.get(key, 0),
            cleaner_offset=cleaner_offsets.get(key, 0),
            high_watermark=high_watermarks.get(key),
            is_damaged=bool(orphans) or any(each.is_torn or each.is_cut or each.has_wrong_index for each in segments),
            removed_segments=_removed_segments(orphans, names, segments),
            lacks_epoch_file=EPOCHS not in names and _has_epochs(segments),
            cleaning_before=_cleaning_before(names),
        )
        replicas.append(replace(replica, renamed_before=_renamed_before(directory, replica)))
    return Disk(
        path=shown,
        host=None,
        surveyed_ms=real_time.time_ms(),
        cluster_id=meta.cluster_id,
        node_id=node_id,
        directory_id=directory_id,
        has_metadata_log=is_dir(data / METADATA_DIRECTORY),
        checkpointed_partitions=len(recovery_points) if exists(data / _RECOVERY_POINTS) else None,
        partition_directories=len(replicas),
        ends_checksum=ends_checksum(replicas),
        settings={},
        replicas=tuple(replicas),
    )


def _read_segments(
    directory: Path, names: set[str], recovery_point: int | None, cleaner_offset: int, meter: _Meter
) -> list[Segment]:
    """Return the segments among the files of a replica. `recovery_point` is None after a clean shutdown.

    Kafka first validates each segment that has no index, and cuts only that segment at an invalid batch. After a crash
    it then validates from the segment of the recovery point on, and there an invalid batch ends the whole log.
    """
    base_offsets = {name: int(name[:20]) for name in sorted(names) if _SEGMENT_NAME.fullmatch(name)}
    first_unflushed = None
    if recovery_point is not None:
        first_unflushed = max((base for base in base_offsets.values() if base <= recovery_point), default=0)
    has_ended = False
    segments = []
    for name, base_offset in base_offsets.items():
        is_swap = name.endswith(".swap")  # The cleaner was interrupted, and Kafka may or may not complete its work.
        has_index = not is_swap and f"{base_offset:020}.index" in names
        is_flushed = first_unflushed is None or base_offset < first_unflushed
        segment, is_torn = read_segment(directory / name, meter.on_position, is_trusted=is_flushed and has_index)
        meter.on_segment(segment)
        is_cleaned = base_offset < cleaner_offset  # The cleaner flushes its segments, whatever the recovery point is.
        is_durable = (is_flushed or is_cleaned) and not is_swap  # LogSegment.flush writes the index too.
        is_cut = is_durable and (is_torn or (has_index and is_shorter_than_index(directory / name)))
        segments.append(replace(segment, is_loaded=not has_ended and not is_swap, is_torn=is_torn, is_cut=is_cut))
        has_ended |= is_torn and has_index and not is_flushed
    return segments


def _base_offsets(names: set[str], suffix: str) -> set[int]:
    return {int(name[:20]) for name in names if name[20:] == suffix and _BASE_OFFSET.match(name)}


def _removed_segments(orphans: list[int], names: set[str], segments: list[Segment]) -> tuple[int, ...]:
    """Return the base offsets of orphaned index files whose missing segment cannot be explained by a crash.

    Kafka renames a segment before its index, and at its start deletes the files that a `.swap` segment replaces in any
    order. Source: LogSegment.changeFileSuffixes, LogLoader.load.
    """
    renamed = _base_offsets(names, ".log.deleted") | _base_offsets(names, ".log.swap")
    swapped = [range(each.base_offset, each.end_offset) for each in segments if each.is_swap]
    return tuple(base for base in orphans if base not in renamed and not any(base in each for each in swapped))


def _has_epochs(segments: list[Segment]) -> bool:
    """Return whether the last batch has a leader epoch. For older formats, Kafka deletes leader-epoch-checkpoint."""
    return next((segment.runs[-1].epoch >= 0 for segment in reversed(segments) if segment.runs), False)


def _cleaning_before(names: set[str]) -> int:
    """Infer from a partition's file names the offset up to which the log cleaner has replaced segments.

    The cleaner processes groups of segments in order. For each group it writes a `.cleaned` file, renames that to
    `.swap`, renames the old segments to `.deleted`, and gives the new file the name of the group's first segment.
    Source: LocalLog.replaceSegments.
    """
    live = _base_offsets(names, ".log")
    replaced = _base_offsets(names, ".log.swap") | (live & _base_offsets(names, ".log.deleted"))
    ends = [min((base for base in live if base > last), default=0) for last in sorted(replaced)[-1:]]
    return max([0, *ends, *_base_offsets(names, ".log.cleaned")])


def _renamed_before(directory: Path, replica: Replica) -> int:
    """Return the end offset of the last `.deleted` segment before the replica's first live segment.

    Returns 0 if there is none, or if leader-epoch-checkpoint already reflects the deletion. Kafka trims that file in
    the background, so a crash can leave it stale. But it renames deleted segments at once, and keeps them for
    file.delete.delay.ms. Source: LocalLog.deleteSegmentFiles.
    """
    if replica.trimmed_before == replica.start_offset:
        return 0
    names = [name for name in os.listdir(directory) if _DELETED_SEGMENT_NAME.fullmatch(name)]
    last = max((name for name in names if int(name[:20]) < replica.first_base_offset), default=None)
    if last is None:
        return 0
    segment, _ = read_segment(directory / last, lambda _: None, is_trusted=False)
    return segment.end_offset


def _checkpointed_epochs(directory: Path) -> list[tuple[int, int]]:
    """Return the entries of a replica's leader-epoch-checkpoint, which is empty until a follower gets a message."""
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
