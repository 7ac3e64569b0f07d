"""Reads past registrations and deletions from the leader's whole metadata log, including records before its snapshot.

A plain Fetch from offset 0 would return the newest snapshot, even if the log still has the earlier records.
"""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

import trio

from pykraft.client.log_copy import CopyError, LogCopy
from pykraft.client.metadata_log import FetchError
from pykraft.client.quorum import NodeRequestError, connected_to_leader
from pykraft.log.batch import Batch
from pykraft.log.errors import LogError
from pykraft.log_tools.reader import StoredLog
from pykraft.log_tools.record_bytes import KIND
from pykraft.migration_tools.directory_history import DirectoryHistory
from pykraft.migration_tools.single_delta import RECORD_TYPES, SingleDelta
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.record_frame import decode_record
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.security.client import ClientSecurity

HISTORY_TIMEOUT_S: Final = 600.0
_WANTED_KINDS: Final = {bytes([each.API_KEY]) for each in (RegisterBrokerRecord, *RECORD_TYPES)}


class History(NamedTuple):
    """What the records of a metadata log show, and a snapshot of it does not."""

    directories: DirectoryHistory
    delta: SingleDelta


async def whole_history(controllers: Sequence[str], security: ClientSecurity | None, end: int) -> History | None:
    """Copy the leader's log up to offset `end`, and return the history in it.

    Returns None if the copy cannot be stored or read. Raises NodeRequestError.
    """
    try:
        with tempfile.TemporaryDirectory(prefix="pykraft-") as directory:
            copy = LogCopy(Path(directory), has_history=True)
            async with connected_to_leader(controllers, HISTORY_TIMEOUT_S, security) as (node, quorum):
                while copy.end.offset < end:
                    await copy.advance(node, quorum.leader_epoch)
            return await trio.to_thread.run_sync(_history_in, StoredLog.at(copy.directory), end)
    except FetchError as error:
        raise NodeRequestError(f"the history of the metadata log cannot be read: {error}") from error
    except (CopyError, LogError, ProtocolError, OSError):
        return None


def _history_in(log: StoredLog, end: int) -> History:
    start = log.start_offset
    history = History(DirectoryHistory(), SingleDelta(start - 1 if start else None))

    def add(batch: Batch, snapshot_offset: int | None = None) -> None:
        if batch.control_types:
            return
        for offset, value in enumerate(batch.values, batch.header.base_offset):
            if value[KIND] in _WANTED_KINDS and (snapshot_offset is not None or offset < end):
                record = decode_record(value).message
                for part in history:
                    part.add(record, offset if snapshot_offset is None else snapshot_offset)

    if start:
        history.directories.add(NoOpRecord(), start - 1)  # Further records at this offset are those of a snapshot.
        for batch in log.snapshot_batches(log.starting_points()[-1].path):
            add(batch, start - 1)
    for logged in log.batches(no_ops="last"):
        add(logged.batch)
    return history
