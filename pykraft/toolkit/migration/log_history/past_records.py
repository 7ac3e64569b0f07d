"""Reads past registrations and deletions from the leader's whole metadata log, including records before its snapshot.

A plain Fetch from offset 0 would return the newest snapshot, even if the log still has the earlier records.
"""

import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import trio

from pykraft.client.log_copy import CopyError, LogCopy
from pykraft.client.metadata_log import SNAPSHOT_RESTARTS_MAX, FetchError, SnapshotNotFoundError, fetch
from pykraft.client.quorum import LeaderSearch, NodeClient, NodeRequestError
from pykraft.core.log.batch import Batch, iter_batches, whole_batches
from pykraft.core.log.errors import LogError
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.message import Message
from pykraft.protocol.record_frame import decode_record
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.security.client import ClientSecurity
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.records.record_bytes import KIND
from pykraft.toolkit.migration.log_history.directory_history import DirectoryHistory
from pykraft.toolkit.migration.log_history.single_delta import RECORD_TYPES, SingleDelta

HISTORY_TIMEOUT_S: Final = 600.0
_WANTED_KINDS: Final = {bytes([each.API_KEY]) for each in (RegisterBrokerRecord, *RECORD_TYPES)}


class History(NamedTuple):
    """What the records of a metadata log show, and a snapshot of it does not."""

    directories: DirectoryHistory
    delta: SingleDelta
    first_offset: int
    """The offset from which the leader still had the records."""


async def whole_history(
    controllers: Sequence[str] | LeaderSearch, security: ClientSecurity | None, end: int
) -> History | None:
    """Copy the leader's log up to offset `end`, and return the history in it.

    Returns None if the copy cannot be stored or read. Raises NodeRequestError.
    """
    search = controllers if isinstance(controllers, LeaderSearch) else LeaderSearch(controllers, security)
    try:
        with tempfile.TemporaryDirectory(prefix="pykraft-") as directory:
            copy = LogCopy(Path(directory), has_history=True)
            async with search.connected(HISTORY_TIMEOUT_S) as (node, quorum):
                await _copy_up_to(end, copy, node, quorum.leader_epoch)
                earlier, earlier_from = await _delta_before(copy, node, quorum.leader_epoch)
            return await trio.to_thread.run_sync(_history_in, StoredLog.at(copy.directory), end, earlier, earlier_from)
    except FetchError as error:
        raise NodeRequestError(f"the history of the metadata log cannot be read: {error}") from error
    except CopyError, LogError, ProtocolError, OSError:
        return None


async def _copy_up_to(end: int, copy: LogCopy, node: NodeClient, leader_epoch: int) -> None:
    """Copy the log up to offset `end`. Raises FetchError if the leader keeps deleting the snapshots that it names."""
    deleted_snapshots = 0
    while copy.end.offset < end:
        try:
            await copy.advance(node, leader_epoch)
        except SnapshotNotFoundError:
            deleted_snapshots += 1
            if deleted_snapshots == SNAPSHOT_RESTARTS_MAX:
                raise


async def _delta_before(copy: LogCopy, node: NodeClient, leader_epoch: int) -> tuple[SingleDelta, int]:
    """Follow the records that precede the copy's snapshot, as far as the leader still has them.

    A copy lacks such records if the leader has no snapshot at the start of its log. That is usual after a restart of
    Kafka's controller, which is also what puts a deleted topic's configs into a snapshot.

    Also returns the offset from which the records were followed without a gap.
    """
    delta, skipped = SingleDelta(), copy.skipped_offsets
    first_offset = next_offset = skipped.start
    while next_offset < skipped.stop:
        partition = await fetch(node, leader_epoch, next_offset, copy.end.epoch, 0)
        if not (data := whole_batches(partition.records or b"")):
            is_trimmed = partition.log_start_offset >= next_offset
            # The records before a gap would lead to wrong conclusions about the snapshot.
            delta, next_offset = SingleDelta(), partition.log_start_offset + 1 if is_trimmed else skipped.stop
            first_offset = next_offset
        for batch in iter_batches(data):
            for offset, record in _wanted_records(batch):
                if offset < skipped.stop:
                    delta.add(record, offset)
            next_offset = batch.header.next_offset
    return delta, first_offset


def _wanted_records(batch: Batch) -> Iterator[tuple[int, Message]]:
    for offset, value in enumerate(() if batch.control_types else batch.values, batch.header.base_offset):
        if value[KIND] in _WANTED_KINDS:
            yield offset, decode_record(value).message


def _history_in(log: StoredLog, end: int, earlier: SingleDelta, earlier_from: int) -> History:
    start = log.start_offset
    first_offset = min(start, earlier_from)
    history = History(DirectoryHistory(), SingleDelta(start - 1 if start else None, earlier), first_offset)

    def add(batch: Batch, snapshot_offset: int | None = None) -> None:
        for offset, record in _wanted_records(batch):
            if snapshot_offset is not None or offset < end:
                for part in history.directories, history.delta:
                    part.add(record, offset if snapshot_offset is None else snapshot_offset)

    if start:
        history.directories.add(NoOpRecord(), start - 1)  # Further records at this offset are those of a snapshot.
        for batch in log.snapshot_batches(log.starting_points()[-1].path):
            add(batch, start - 1)
    for logged in log.batches(no_ops="last"):
        add(logged.batch)
    return history
