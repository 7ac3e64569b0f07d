"""Looks up what a recorded log implies: its files, cluster id and last leader, and the offset at a time."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from pykraft.log.batch import ControlRecordType
from pykraft.log.checkpoint import BOOTSTRAP_NAME
from pykraft.log.meta_properties import read_meta_properties
from pykraft.log_tools.locate import base_offset, log_root
from pykraft.log_tools.points import resolve
from pykraft.log_tools.reader import NotALogError, Point, StoredLog
from pykraft.log_tools.text.source import files_as_read
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage

SUFFIXES: Final = (".log", ".checkpoint")


def files_at(path: Path) -> list[Path]:
    """Return the segments and snapshots of the log at `path`, or the file itself. Raises NotALogError, OSError."""
    root = log_root(path)
    if not root.is_dir():
        return [root]
    if files := files_as_read(root):
        return files
    log = StoredLog.at(root)
    bootstrap = [each / BOOTSTRAP_NAME for each in (root.parent, root) if each is root or root != path]
    return [*filter(Path.is_file, bootstrap), *sorted([*log.segments, *(found.path for found in log.checkpoints)])]


def is_log_file(path: Path) -> bool:
    """Return whether a file is named like a segment or a snapshot, or begins with a record batch. Raises OSError."""
    try:
        return path.suffix in SUFFIXES or base_offset(path) is not None
    except NotALogError:
        return False


def offset_at(log: StoredLog, point: Point | None) -> int | None:
    """Return the offset that `point` names, or the last offset at that time. Raises like `StoredLog.image`."""
    if point is None:
        return None
    found = resolve(log, point)
    return found if isinstance(found, int) else log.image(found).offset


def cluster_id(log: StoredLog) -> str | None:
    """Return the cluster id in the meta.properties beside the log's directory, if any. Raises LogError, OSError."""
    found = read_meta_properties((log.root if log.root.is_dir() else log.root.parent).parent)
    return None if found is None else found.cluster_id


def last_leader(log: StoredLog) -> int | None:
    """Return the node id in the last LeaderChange record, if any. Raises LogError, OSError."""
    found = None
    for _, _, batch in log.batches(no_ops="last"):
        if ControlRecordType.LEADER_CHANGE in batch.control_types:
            value = batch.values[batch.control_types.index(ControlRecordType.LEADER_CHANGE)]
            found = LeaderChangeMessage.decode(value, int.from_bytes(value[:2], "big")).leader_id
    return None if found == -1 else found  # The text of an older kafka-dump-log does not name the leader.
