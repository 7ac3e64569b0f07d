"""Decides which files are a metadata log, and what that log lacks, in a file, a directory, an archive or a text.

`need_of` selects what is unpacked from an archive and packed into a survey, so `log_files` judges every form alike.
"""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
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
from pykraft.toolkit.log.files.archives import HEAD_BYTES, Need, Wanted, is_archive, unpacked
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
NESTED_ARCHIVES_MAX: Final = 3
LOGS_SHOWN_MAX: Final = 10

_SNAPSHOT_ID: Final = re.compile(r"(\d{20})-(\d{10})")
_INDEX_NAME: Final = re.compile(r"\d{20}[^.]*\.(index|timeindex)")
_LOG_NAME: Final = re.compile(r"^\d{20}.*\.(log|index|timeindex)\b|\d{20}-\d{10}")
"""Matches the name of a segment, an index or a snapshot, also if a copy or a compression has added to it."""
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
_IF_GONE: Final = (
    "restore it. If it is gone for good, go on without its records: move each .index and .timeindex file that has no"
    " .log out of the original directory, and make any archive or survey of that directory again"
)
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
    if not segments or (directory := segments[0].absolute().parent).name == METADATA_DIRECTORY:
        return
    first = next((each for each in segments if each.stat().st_size), segments[0])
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
    found, path = on_disk(path, Wanted(need_of)), shown_path(path)
    if is_dir(found):
        return _search(found)
    head = head_of(found)
    if head.startswith(_MACOS_MAGIC):
        raise NotALogError(f"{path} holds macOS's attributes of another file: name the file without {_MACOS_PREFIX}")
    return converted(found, path) if not _is_batch(head) and _may_be_text(head) and is_text(found) else found


def archive_of(path: Path) -> Path | None:
    """Return the archive that `path` is or leads into, if there is one. Raises OSError."""
    file = next((each for each in (path, *path.parents) if is_file(each)), None)
    return file if file and not SEGMENT_NAME.fullmatch(file.name) and is_archive(head_of(file)) else None


def on_disk(path: Path, wanted: Wanted) -> Path:
    """Return `path` or, for an archive or a part of one, its unpacked copy. Raises NotALogError, OSError."""
    for _ in range(NESTED_ARCHIVES_MAX + 1):
        if (archive := archive_of(path)) is None:
            if not exists(path):
                raise NotALogError(f"{shown_path(path)} does not exist")
            return path
        inner = path.relative_to(archive)
        path = unpacked(archive, wanted) / inner
        if ".." in inner.parts or not (exists(path) or archive_of(path)):
            raise NotALogError(f"{shown_path(archive)} has no metadata log in {inner}, or only a packed one")
    raise NotALogError(f"{shown_path(path)} is packed more than {NESTED_ARCHIVES_MAX} times: unpack it yourself")


def checkpoint_of(path: Path) -> Checkpoint | None:
    """Recognize a snapshot file by its name or content; return None for other files.

    The end offset is 0 if the file name does not give it. Raises OSError.
    """
    if path.name == BOOTSTRAP_NAME:
        return Checkpoint(OffsetAndEpoch(0, 0), path)
    match = CHECKPOINT_NAME.fullmatch(path.name)
    if match is None:
        head = head_of(path)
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
    head = head_of(segment)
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


def head_of(path: Path) -> bytes:
    """Return a file's first bytes, which tell its kind. Raises OSError."""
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
    return _LOG_NAME.search(name) is not None and not _is_left_out(name)


def need_of(name: str, head: bytes) -> Need:
    """Return how much of a file, given its name and first bytes, decides what a log has and what it lacks."""
    if _INDEX_NAME.fullmatch(name):
        return Need.NAME
    has_records = _is_log_name(name) or _is_batch(head) or _is_packed_log_file(name, head)
    return Need.CONTENT if name in _STATE_FILES or (has_records and not _is_left_out(name)) else Need.NOTHING


def needed_files(directory: Path) -> dict[Path, Need]:
    """Return the files of a log's directory that decide what the log has and what it lacks. Raises OSError."""
    needs: dict[Path, Need] = {}
    for entry in sorted(directory.iterdir()):
        need = need_of(entry.name, b"")
        if need is Need.NOTHING and not _is_left_out(entry.name) and is_file(entry):
            with suppress(FileNotFoundError):  # A running node renames its temporary files.
                need = need_of(entry.name, head_of(entry))
        if need is not Need.NOTHING:
            needs[entry] = need
    return needs


def log_in(directory: Path) -> Path | None:
    """Return the directory of the log that `directory` is or directly holds, even if only its indexes are left."""
    log = directory / METADATA_DIRECTORY
    for each in filter(is_dir, (log, directory)):
        if each.name == METADATA_DIRECTORY and any(path.name not in _STATE_FILES for path in needed_files(each)):
            return each
    return directory if any(map(_is_log_name, os.listdir(directory))) else None


def _is_packed_log_file(name: str, head: bytes) -> bool:
    return re.match("[0-9]{20}", name) is not None and is_archive(head)


def _is_of_a_topic(directory: Path) -> bool:
    """Return whether a directory with segments is a topic's partition, and not a renamed metadata log."""
    if found := TOPIC_ID_LINE.search(read_state_file(directory / PARTITION_METADATA) or ""):
        return found[1] != uuid_to_text(METADATA_TOPIC_ID)
    has_its_name = PARTITION_DIRECTORY.fullmatch(directory.name) or directory.name.endswith(("-delete", "-stray"))
    return bool(has_its_name) and exists(directory.parent / META_PROPERTIES)


def walk(top: Path) -> Iterator[tuple[Path, list[str], list[str]]]:
    """Like `os.walk`, but follows links, and visits each directory once. Raises NotALogError if it would miss one."""

    def refuse(error: OSError) -> None:
        if Path(error.filename).name != "lost+found":  # Only root can read that directory of a file system.
            raise NotALogError(f"{error.filename} cannot be read: {error.strerror}. Repair that, or {WHAT_TO_NAME}")

    seen = set[str]()
    for directory, below, names in os.walk(top, onerror=refuse, followlinks=True):
        below.sort()
        if (real := os.path.realpath(directory)) in seen:
            below.clear()
            continue
        seen.add(real)
        if len(seen) > SEARCHED_DIRECTORIES_MAX:
            limit = f"{SEARCHED_DIRECTORIES_MAX:,} directories"
            raise NotALogError(f"{shown_path(top)} has more than {limit}: {WHAT_TO_NAME}")
        for link in filter(Path.is_symlink, (Path(directory, name) for name in names)):
            try:
                link.stat()
            except OSError as error:
                refuse(error)
        yield Path(directory), below, sorted(names)


def _search(top: Path) -> Path:
    """Return the only metadata log in or below `top`, and name it in a warning if it had to be searched for.

    A subdirectory must be named __cluster_metadata-0, because ordinary partitions have segments too. An archive without
    such a directory falls back to a directory of segments that is not known to be a topic's, and then to its only file.
    """
    if own := log_in(top):
        return own
    named: dict[Path, Path] = {}
    others: list[Path] = []
    files: list[Path] = []
    for directory, below, names in walk(top):
        if METADATA_DIRECTORY in below:
            below.clear()  # The others are the partitions of a broker.
            if log := log_in(directory / METADATA_DIRECTORY):
                named.setdefault(log.resolve(), log)
        elif is_copy(top) and any(map(_is_log_name, names)):
            others += [] if _is_of_a_topic(directory) else [directory]
        elif is_copy(top):
            files += [directory / name for name in names if name not in _STATE_FILES]
    found = sorted(named.values() or others or files)
    if not found:
        raise _no_log(top)
    if len(found) > 1:
        listed = ", ".join(str(shown_path(each)) for each in found[:LOGS_SHOWN_MAX])
        raise NotALogError(f"{shown_path(top)} holds {len(found)} metadata logs; name one of them: {listed}")
    warn_once(f"reading the metadata log {found[0]}")
    return found[0]


def _no_log(path: Path) -> NotALogError:
    return NotALogError(
        f"{shown_path(path)} holds neither segments nor checkpoints of a metadata log: name the {METADATA_DIRECTORY}"
        " of a controller or broker, or a directory that holds it"
    )


def _of_directory(directory: Path) -> LogFiles:
    named: dict[int, Path] = {}
    renamed: list[Path] = []
    unplaced: list[Path] = []
    last_index = -1
    checkpoints: dict[OffsetAndEpoch, Checkpoint] = {}
    for entry in needed_files(directory):
        name = entry.name
        if SEGMENT_NAME.fullmatch(name):
            named[int(name[:20])] = entry
        elif _INDEX_NAME.fullmatch(name):
            last_index = int(name[:20])
        elif CHECKPOINT_NAME.fullmatch(name) and (found := checkpoint_of(entry)):
            checkpoints[found.end] = found
        elif name in _STATE_FILES or not is_file(entry):
            continue
        elif _SNAPSHOT_ID.search(name) and (found := checkpoint_of(entry)):
            checkpoints.setdefault(found.end, found)
        elif _is_batch(head := head_of(entry)):
            (renamed if checkpoint_of(entry) is None else unplaced).append(entry)
        elif _is_packed_log_file(name, head):
            unplaced.append(entry)
    segments, unfit = with_renamed(named, renamed)
    files = LogFiles(directory, tuple(segments[base] for base in sorted(segments)), tuple(sorted(checkpoints.values())))
    left_out = [
        f"{path.name} is left out, but has records that the segments lack: restore its name or remove it"
        for path in unfit
    ]
    left_out += _of_unplaced(unplaced, files)
    if last_index > max(segments, default=-1) and not exists(directory / f"{last_index:020}.log"):
        left_out.append(f"the segment {last_index:020}.log is missing, although its index is there: {_IF_GONE}")
    if not segments and not checkpoints:
        raise NotALogError(f"in {shown_path(directory)}, {left_out[0]}") if left_out else _no_log(directory)
    for each in left_out:
        warn_once(f"{directory}: {each}")
    return files._replace(left_out=tuple(left_out))


def _of_unplaced(paths: list[Path], files: LogFiles) -> Iterator[str]:
    """Yield a sentence for each packed file, or snapshot without an offset, that may add something to the log."""
    for path in paths:
        if not _is_packed_log_file(path.name, head_of(path)):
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
