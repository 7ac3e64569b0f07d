"""Looks up what a recorded log implies: its files, cluster id, last leader, registrations, and offset at a time."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from pykraft.common.path_checks import is_dir, is_file
from pykraft.core.log.batch import ControlRecordType
from pykraft.core.log.checkpoint import BOOTSTRAP_NAME
from pykraft.core.log.errors import CorruptLogError
from pykraft.core.log.meta_properties import read_meta_properties
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.toolkit.log.errors import NotALogError
from pykraft.toolkit.log.files.locate import base_offset, log_root
from pykraft.toolkit.log.files.reader import Point, StoredLog, decoded
from pykraft.toolkit.log.files.text.source import files_as_read
from pykraft.toolkit.log.records.record_bytes import KIND
from pykraft.toolkit.log.timeline.points import Window, resolve
from pykraft.toolkit.log.timeline.until import image_at

SUFFIXES: Final = (".log", ".checkpoint")
_REGISTRATION: Final = bytes([RegisterBrokerRecord.API_KEY])


def files_at(path: Path) -> list[Path]:
    """Return the segments and snapshots of the log at `path`, or the file itself. Raises NotALogError, OSError."""
    root = log_root(path)
    if not is_dir(root):
        return [root]
    if files := files_as_read(root):
        return files
    log = StoredLog.at(root)
    bootstrap = [each / BOOTSTRAP_NAME for each in (root.parent, root) if each is root or root != path]
    return [*filter(is_file, bootstrap), *sorted([*log.segments, *(found.path for found in log.checkpoints)])]


def is_log_file(path: Path) -> bool:
    """Return whether a file is named like a segment or a snapshot, or begins with a record batch. Raises OSError."""
    try:
        return path.suffix in SUFFIXES or base_offset(path) is not None
    except NotALogError:
        return False


def offset_at(log: StoredLog, point: Point | None) -> int | None:
    """Resolve an offset or time to a log offset. A time gives the last offset written by then.

    Raises the same errors as `StoredLog.image`.
    """
    if point is None:
        return None
    found = resolve(log, point)
    return found if isinstance(found, int) else image_at(log, point).offset


def cluster_id(log: StoredLog) -> str | None:
    """Return the cluster id in the meta.properties beside the log's directory, if any. Raises LogError, OSError."""
    found = read_meta_properties((log.root if is_dir(log.root) else log.root.parent).parent)
    return None if found is None else found.cluster_id


def last_leader(log: StoredLog) -> int | None:
    """Return the node id in the last LeaderChange record before any damage, if any. Raises LogError, OSError."""
    found = None
    with suppress(CorruptLogError):  # A replay may end before it.
        for _, _, batch in log.batches(no_ops="last"):
            if ControlRecordType.LEADER_CHANGE in batch.control_types:
                value = batch.values[batch.control_types.index(ControlRecordType.LEADER_CHANGE)]
                found = LeaderChangeMessage.decode(value, int.from_bytes(value[:2], "big")).leader_id
    return None if found == -1 else found  # The text of an older kafka-dump-log does not name the leader.


def registrations(log: StoredLog, broker_id: int, after: int, last: int) -> Iterator[RegisterBrokerRecord]:
    """Yield a broker's RegisterBrokerRecords in the batches that cover the offsets `after` + 1 to `last`.

    Raises LogError, OSError.
    """
    if after >= last:
        return
    for path, position, batch in Window(after + 1, last).batches(log, None, log.place_of(after + 1)):
        for offset, value in enumerate(() if batch.control_types else batch.values, batch.header.base_offset):
            record = decoded(value, path, offset, position) if value[KIND] == _REGISTRATION else None
            if isinstance(record, RegisterBrokerRecord) and record.broker_id == broker_id:
                yield record
