"""Finds the segments and snapshots of a metadata log in a path: a file, a directory, an archive or a text."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

from pykraft.common.path_checks import exists, is_dir, is_file
from pykraft.core.log.batch import HEADER_SIZE, check_header, read_header
from pykraft.core.log.checkpoint import BOOTSTRAP_NAME, DAMAGED_SUFFIX, last_contained_timestamp_ms
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.errors import CorruptBatchError, CorruptLogError
from pykraft.core.log.files import read_state_file
from pykraft.core.log.meta_properties import FILE_NAME as META_PROPERTIES
from pykraft.core.log.partition_metadata import FILE_NAME as PARTITION_METADATA
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.uuids import METADATA_TOPIC_ID, uuid_to_text
from pykraft.toolkit.log.errors import NotALogError, warn_once
from pykraft.toolkit.log.files.archives import HEAD_BYTES, Wanted, is_archive, unpacked
from pykraft.toolkit.log.files.renamed_files import with_renamed
from pykraft.toolkit.log.files.seek import last_batch
from pykraft.toolkit.log.files.text.source import converted, is_text
from pykraft.toolkit.log.files.topic_segments import has_messages
from pykraft.toolkit.log.origins import is_copy, shown_path

SEGMENT_NAME: Final = re.compile(r"(\d{20})\.log")
CHECKPOINT_NAME: Final = re.compile(r"(\d{20})-(\d{10})\.checkpoint")
PARTITION_DIRECTORY: Final = re.compile(r"([a-zA-Z0-9._-]+)-([0-9]{1,10})(?:\.[0-9a-f]+-(?:future|stray))?")
"""Matches the name of a partition directory, except one that ends with -delete, which Kafka is about to remove."""
SURVEY_NAME: Final = "pykraft-survey.json"
SAVED_MARK: Final = ".saved-"
"""The marker in the name of each backup file that a recovery puts at the top of a log directory."""
TOPIC_ID_LINE: Final = re.compile(r"^topic_id: (\S+)", re.MULTILINE)
SEARCHED_DIRECTORIES_MAX: Final = 20_000
LOGS_SHOWN_MAX: Final = 10

_SNAPSHOT_ID: Final = re.compile(r"(\d{20})-(\d{10})")
_OTHER_REPLICA_FILE: Final = re.compile(r"\d{20}\.(index|timeindex|log\.swap)")
_INDEX_NAME: Final = re.compile(r"(\d{20})\.index")
_TIME_INDEX_ENTRY_BYTES: Final = 12
_FIRST_NAME_POSITION: Final = 30
"""Where a zip archive has the name of its first member."""
_STATE_FILES: Final = frozenset(
    {META_PROPERTIES, PARTITION_METADATA, "quorum-state", "leader-epoch-checkpoint", BOOTSTRAP_NAME}
    # A recovery needs these to tell where a broker's replicas begin and end.
    | {f"{kind}-offset-checkpoint" for kind in ("recovery-point", "log-start", "cleaner", "replication")}
    | {".kafka_cleanshutdown", SURVEY_NAME}
)
_SET_ASIDE: Final = ".deleted", ".part", ".swap", ".cleaned", DAMAGED_SUFFIX
_MACOS_PREFIX: Final = "._"
_MACOS_MAGIC: Final = b"\x00\x05\x16\x07"
# After the length of a batch's first record: attributes, two deltas, and the key of a SnapshotHeaderRecord.
_SNAPSHOT_HEADER: Final = b"\0\0\0\x08\0\0\0\x03"
WHAT_TO_NAME: Final = f"name the data directory of a controller or broker, or a file of its {METADATA_DIRECTORY}"


class Checkpoint(NamedTuple):
    """A snapshot of everything before `end.offset`."""

    end: OffsetAndEpoch
    path: Path


class LogFiles(NamedTuple):
    """The directory or single file of a log, and its segments and checkpoints, oldest first.

    `left_out` has a sentence for each other file of the directory that shows the log to have more records.
    """

    root: Path
    segments: tuple[Path, ...]
    checkpoints: tuple[Checkpoint, ...]
    left_out: tuple[str, ...] = ()


def log_files(path: Path) -> LogFiles:
    """Return the files of the one log at `path`. Raises NotALogError, OSError."""
    root = log_root(path)
    if is_dir(root):
        files = _of_directory(root)
        _refuse_topic(files.segments, shown_path(root))
        return files
    checkpoint = checkpoint_of(root)
    if checkpoint is None:
        _refuse_topic((root,), shown_path(root))
        base_offset(root)
        return LogFiles(root, (root,), ())
    if root.name != BOOTSTRAP_NAME and not _SNAPSHOT_ID.search(root.name):
        warn_once(
            f"{root} is a snapshot, and only its original name (OFFSET-EPOCH.checkpoint) tells its offset:"
            " the offset is shown as -1"
        )
    return LogFiles(root, (), (checkpoint,))


def _refuse_topic(segments: tuple[Path, ...], shown: Path) -> None:
    """Raise NotALogError for the segments of an ordinary topic, which would otherwise seem to be corrupt."""
    first = next((each for each in segments if each.stat().st_size), None)
    if first is None or (directory := first.absolute().parent).name == METADATA_DIRECTORY:
        return
    if has_messages(first, is_named_as_topic=PARTITION_DIRECTORY.fullmatch(directory.name) is not None):
        raise NotALogError(
            f"{shown} has the messages of an ordinary topic, and is no metadata log: name the {METADATA_DIRECTORY} of"
            " a controller or broker. For a topic's messages, use kafka-dump-log"
        )


def log_root(path: Path) -> Path:
    """Return the file or the directory with segments that `path` stands for.

    An archive is unpacked, and `ARCHIVE/DIRECTORY` selects a part of one. The text of a dump is converted to a
    directory. Raises NotALogError, OSError.
    """
    found, path = _on_disk(path, Wanted(_is_wanted)), shown_path(path)
    if is_dir(found):
        return _search(found, path, is_unpacked=is_copy(found))
    head = _head(found)
    if head.startswith(_MACOS_MAGIC):
        raise NotALogError(f"{path} holds macOS's attributes of another file: name the file without {_MACOS_PREFIX}")
    return converted(found, path) if not _is_batch(head) and _may_be_text(head) and is_text(found) else found


def with_replicas(path: Path) -> Path:
    """Return `path` or, for an archive, a temporary unpacked copy with the replica files that a recovery needs.

    Raises NotALogError, OSError.
    """
    if archive := _archive_of(path):  # Resolve links, so that two names of one archive give one copy.
        path = archive.resolve() / path.relative_to(archive)
    return _on_disk(path, Wanted(_is_of_a_replica, _is_partition_name))


def begins_as_survey(path: Path) -> bool:
    """Return whether a file starts like the output of `log survey`, even if it is truncated. Raises OSError."""
    return is_file(path) and _is_survey(_head(path))


def _is_survey(head: bytes) -> bool:
    return head.startswith(SURVEY_NAME.encode(), _FIRST_NAME_POSITION)


def _archive_of(path: Path) -> Path | None:
    file = next((each for each in (path, *path.parents) if is_file(each)), None)
    return file if file and not SEGMENT_NAME.fullmatch(file.name) and is_archive(_head(file)) else None


def _on_disk(path: Path, wanted: Wanted) -> Path:
    if (archive := _archive_of(path)) is None:
        if not exists(path):
            raise NotALogError(f"{path} does not exist")
        return path
    inner = path.relative_to(archive)
    found = unpacked(archive, wanted) / inner
    if ".." in inner.parts or not exists(found):
        raise NotALogError(f"{archive} has no metadata log in {inner}")
    return found


def checkpoint_of(path: Path) -> Checkpoint | None:
    """Recognize a snapshot file by its name or content; return None for other files.

    The end offset is 0 if the file name does not give it. Raises OSError.
    """
    if path.name == BOOTSTRAP_NAME:
        return Checkpoint(OffsetAndEpoch(0, 0), path)
    match = CHECKPOINT_NAME.fullmatch(path.name)
    if match is None:
        head = _head(path)
        if not (
            _is_batch(head) and read_header(head).is_control and head.startswith(_SNAPSHOT_HEADER, HEADER_SIZE + 1)
        ):
            return None
        match = _SNAPSHOT_ID.search(path.name)
        if match is None:
            return Checkpoint(OffsetAndEpoch(0, read_header(head).leader_epoch), path)
    return Checkpoint(OffsetAndEpoch(int(match[1]), int(match[2])), path)


def base_offset(segment: Path) -> int:
    """Return a segment's base offset from its file name, or from its first batch if the file was renamed.

    Raises NotALogError if a renamed file does not begin with a batch, OSError.
    """
    match = SEGMENT_NAME.fullmatch(segment.name)
    if match is not None:
        return int(match[1])
    head = _head(segment)
    reason = f"it has only {len(head)} bytes"
    if len(head) >= HEADER_SIZE:
        header = read_header(head)
        try:
            check_header(header)
        except CorruptBatchError as bad:
            reason = f"it begins with {bad.reason}"
        else:
            return header.base_offset
    raise NotALogError(f"{segment} is not a metadata log: {reason}; {WHAT_TO_NAME}")


def _head(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(HEAD_BYTES)


def _is_batch(head: bytes) -> bool:
    if len(head) < HEADER_SIZE:
        return False
    try:
        check_header(read_header(head))
    except CorruptBatchError:
        return False
    return True


def _may_be_text(head: bytes) -> bool:
    """Return whether a file may be text, given its first bytes. A segment starts with zeros even if damaged."""
    return not head.startswith(bytes(3))


def _is_left_out(name: str) -> bool:
    return name.startswith(_MACOS_PREFIX) or name.endswith(_SET_ASIDE) or SAVED_MARK in name


def _is_log_name(name: str) -> bool:
    return bool(SEGMENT_NAME.fullmatch(name) or _SNAPSHOT_ID.search(name)) and not _is_left_out(name)


def _is_wanted(name: PurePosixPath, head: bytes) -> bool:
    has_records = _is_batch(head) or _is_packed_log_file(name.name, head)
    return name.name in _STATE_FILES or _is_log_name(name.name) or (has_records and not _is_left_out(name.name))


def _is_packed_log_file(name: str, head: bytes) -> bool:
    return re.match("[0-9]{20}", name) is not None and is_archive(head)


def _is_of_a_replica(name: PurePosixPath, head: bytes) -> bool:
    if name.suffix == ".timeindex" and head.endswith(bytes(_TIME_INDEX_ENTRY_BYTES)):
        return False  # It is preallocated: 10 MiB that tell nothing.
    return _is_wanted(name, head) or _is_survey(head) or bool(_OTHER_REPLICA_FILE.fullmatch(name.name))


def _is_partition_name(name: PurePosixPath) -> bool:
    return bool(PARTITION_DIRECTORY.fullmatch(name.name))


def _is_of_a_topic(directory: Path) -> bool:
    """Return whether a directory with segments is a topic's partition, and not a renamed metadata log."""
    if found := TOPIC_ID_LINE.search(read_state_file(directory / PARTITION_METADATA) or ""):
        return found[1] != uuid_to_text(METADATA_TOPIC_ID)
    has_its_name = PARTITION_DIRECTORY.fullmatch(directory.name) or directory.name.endswith(("-delete", "-stray"))
    return bool(has_its_name) and exists(directory.parent / META_PROPERTIES)


def _search(top: Path, shown: Path, *, is_unpacked: bool) -> Path:
    """Return the only metadata log in or below `top`. Error messages call that directory `shown`.

    A subdirectory must be named __cluster_metadata-0, because ordinary partitions have segments too. An archive without
    such a directory falls back to a directory of segments that is not known to be a topic's, and then to its only file.
    """
    if is_dir(top / METADATA_DIRECTORY):
        return top / METADATA_DIRECTORY
    if any(_is_log_name(entry.name) for entry in top.iterdir()):
        return top
    named: list[Path] = []
    others: list[Path] = []
    files: list[Path] = []
    for count, (directory, below, names) in enumerate(os.walk(top, onerror=_report_unreadable), 1):
        if count > SEARCHED_DIRECTORIES_MAX:
            raise NotALogError(f"{shown} has more than {SEARCHED_DIRECTORIES_MAX:,} directories: {WHAT_TO_NAME}")
        if METADATA_DIRECTORY in below:
            below.clear()  # The others are the partitions of a broker.
            if any(map(_is_log_name, os.listdir(Path(directory, METADATA_DIRECTORY)))):
                named.append(Path(directory, METADATA_DIRECTORY))
        elif is_unpacked and any(map(_is_log_name, names)):
            others += [] if _is_of_a_topic(Path(directory)) else [Path(directory)]
        elif is_unpacked:
            files += [
                Path(directory, name)
                for name in names
                if name not in _STATE_FILES and not _OTHER_REPLICA_FILE.fullmatch(name)
            ]
    found = sorted(named or others or files)
    if not found:
        raise _no_log(shown)
    if len(found) > 1:
        listed = ", ".join(str(shown / each.relative_to(top)) for each in found[:LOGS_SHOWN_MAX])
        raise NotALogError(f"{shown} holds {len(found)} metadata logs; name one of them: {listed}")
    return found[0]


def _report_unreadable(error: OSError) -> None:
    warn_once(f"{error.filename} is not searched for a metadata log: {error.strerror}")


def _no_log(path: Path) -> NotALogError:
    return NotALogError(
        f"{path} holds neither segments nor checkpoints of a metadata log: name the {METADATA_DIRECTORY} of a"
        " controller or broker, or a directory that holds it"
    )


def _of_directory(directory: Path) -> LogFiles:
    named: dict[int, Path] = {}
    renamed: list[Path] = []
    unplaced: list[Path] = []
    last_index = -1
    checkpoints: dict[OffsetAndEpoch, Checkpoint] = {}
    for entry in sorted(directory.iterdir()):
        name = entry.name
        if SEGMENT_NAME.fullmatch(name):
            named[int(name[:20])] = entry
        elif _INDEX_NAME.fullmatch(name):
            last_index = int(name[:20])
        elif name in _STATE_FILES or _is_left_out(name):
            continue
        elif CHECKPOINT_NAME.fullmatch(name) and (found := checkpoint_of(entry)):
            checkpoints[found.end] = found
        elif not is_file(entry) or not os.access(entry, os.R_OK):
            continue
        elif _SNAPSHOT_ID.search(name) and (found := checkpoint_of(entry)):
            checkpoints.setdefault(found.end, found)
        elif _is_batch(head := _head(entry)):
            (renamed if checkpoint_of(entry) is None else unplaced).append(entry)
        elif _is_packed_log_file(name, head):
            unplaced.append(entry)
    segments, unfit = with_renamed(named, renamed)
    if not segments and not checkpoints:
        raise _no_log(directory)
    files = LogFiles(directory, tuple(segments[base] for base in sorted(segments)), tuple(sorted(checkpoints.values())))
    left_out = [
        f"{path.name} is left out, but has records that the segments lack: restore its name or remove it"
        for path in unfit
    ]
    left_out += _of_unplaced(unplaced, files)
    if segments and last_index > max(segments) and not exists(directory / f"{last_index:020}.log"):
        left_out.append(f"the segment {last_index:020}.log is missing, although its index is there")
    for each in left_out:
        warn_once(f"{directory}: {each}")
    return files._replace(left_out=tuple(left_out))


def _of_unplaced(paths: list[Path], files: LogFiles) -> Iterator[str]:
    """Yield a sentence for each packed file, or snapshot without an offset, that may add something to the log."""
    for path in paths:
        if not _is_packed_log_file(path.name, _head(path)):
            if _may_be_newer(path, files):
                yield f"the snapshot {path.name} is left out: restore its original name"
        elif not any(int(path.name[:20]) == base_offset(each) for each in files.segments):
            yield f"{path.name} is left out: unpack it"


def _may_be_newer(snapshot: Path, files: LogFiles) -> bool:
    last = next(filter(None, map(last_batch, reversed(files.segments))), None)
    try:
        times = [last_contained_timestamp_ms(each.path) for each in files.checkpoints]
        return last_contained_timestamp_ms(snapshot) > max([0 if last is None else last[1].max_timestamp_ms, *times])
    except CorruptLogError:
        return True
