"""A local copy of the committed part of a quorum's metadata log, in Kafka's layout, so that every reader can open it.

A leader responds to a Fetch with replica id -1 as to any other, but does not count it for the high watermark or list
it as an observer. The response includes uncommitted records, which are dropped here.

Source: KafkaRaftClient.tryCompleteFetchRequest, LeaderState.updateReplicaState, ReplicatedLog.validateOffsetAndEpoch.
"""

from contextlib import suppress
from pathlib import Path
from typing import Final

from pykraft.client.metadata_log import (
    FETCH_WAIT_MS,
    SNAPSHOT_RESTARTS_MAX,
    FetchError,
    SnapshotNotFoundError,
    fetch,
    no_snapshot_served,
    save_snapshot,
)
from pykraft.client.quorum import NodeClient
from pykraft.common.user_files import MIB, size_text
from pykraft.core.log.batch import iter_headers, whole_batches
from pykraft.core.log.checkpoint import CheckpointWriter, checkpoint_name
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.files import open_private
from pykraft.core.log.segment import segment_name
from pykraft.errors import PykraftError
from pykraft.protocol.messages.fetch_response import PartitionData

COPY_BYTES_MAX: Final = 8 * 1024 * MIB
SEGMENT_BYTES: Final = 64 * MIB
EPOCHS_TRIED: Final = 16
"""How many epochs to guess when requesting the leader's oldest snapshot, since no response reports its epoch."""
_NOTHING: Final = OffsetAndEpoch(0, 0)


class CopyError(PykraftError):
    """The local copy of the metadata log cannot be continued, whichever controller is the leader."""


class LogCopy:
    """Copies the leader's committed metadata batches to segment files in `directory`, with file mode 600.

    With `has_history`, the copy begins at the leader's oldest snapshot, and otherwise at its newest. It can be
    continued from another leader. If the leader has already deleted the next record, the copy starts over and its old
    files are removed.
    """

    def __init__(self, directory: Path, *, has_history: bool) -> None:
        self.directory = directory
        self.cluster_id: str | None = None
        self.start_offset, self.end = 0, _NOTHING
        self.high_watermark = -1
        self._has_history = has_history
        self._segment = directory / segment_name(0)
        self._leaders_start = 0
        self._newest = _NOTHING
        """The leader's newest snapshot, as last reported in a Fetch response."""
        self._lacks_newest = False
        self._beginnings = 0
        self._last_failure: FetchError | None = None

    @property
    def is_current(self) -> bool:
        """Whether the local copy has all records that were committed as of the last Fetch response."""
        return 0 <= self.high_watermark <= self.end.offset and not self._lacks_newest

    @property
    def skipped_offsets(self) -> range:
        """The offsets before the start of the copy at which the leader still responds to a Fetch with records."""
        return range(self._leaders_start + 1, self.start_offset)

    @property
    def last_fetched_epoch(self) -> int:
        """The LastFetchedEpoch to send in the next Fetch.

        Normally this is the epoch of the last copied record. While copying records that the leader's newest snapshot
        also covers, it is that snapshot's epoch, since an older epoch could make the leader respond with a snapshot
        instead of the records. This is safe because those records are committed and cannot diverge.
        """
        is_covered = self._leaders_start < self.end.offset <= self._newest.offset
        return self._newest.epoch if is_covered else self.end.epoch

    async def advance(self, node: NodeClient, leader_epoch: int) -> None:
        """Send one Fetch, and load a snapshot if necessary. Raises FetchError, LogError, CopyError."""
        claimed = self.last_fetched_epoch
        wait_ms = FETCH_WAIT_MS if self.is_current else 0
        partition = await fetch(node, leader_epoch, self.end.offset, claimed, wait_ms, self.cluster_id)
        self.high_watermark, self._leaders_start = partition.high_watermark, partition.log_start_offset
        if partition.diverging_epoch.epoch >= 0:
            raise CopyError(
                f"the log of {node.address} lacks records before offset {self.end.offset} that were committed: the"
                " quorum was recovered or replaced; run the command again"
            )
        if partition.snapshot_id.epoch < 0:
            self._append(partition)
        elif partition.high_watermark >= 0:
            self._newest = OffsetAndEpoch(partition.snapshot_id.end_offset, partition.snapshot_id.epoch)
            if self.last_fetched_epoch <= claimed:
                await self._begin(node, leader_epoch)
        if self._lacks_newest and self.end.offset >= self._newest.offset:
            with suppress(SnapshotNotFoundError):  # It only saves readers time.
                await save_snapshot(node, leader_epoch, self._newest, self.directory)
            self._lacks_newest = False
        if self.is_current:
            self._has_history, self._beginnings = True, 0  # After a gap, as little as possible is to be missed.

    def discard_before(self, segment: Path) -> None:
        """Delete the segment files that precede `segment`. Any thread may call this. Raises OSError."""
        for path in self.directory.glob("*.log"):
            if path.name < segment.name:
                path.unlink(missing_ok=True)

    async def _begin(self, node: NodeClient, leader_epoch: int) -> None:
        self._beginnings += 1
        if self._beginnings > SNAPSHOT_RESTARTS_MAX:
            raise CopyError(no_snapshot_served(node, self._last_failure))
        if self._has_history and self._leaders_start < self._newest.offset:
            # A Fetch from offset 0 gets the newest snapshot, and one from the log's start needs that of the oldest.
            early = await fetch(node, leader_epoch, self._leaders_start + 1, self._newest.epoch, 0, self.cluster_id)
            start = await self._oldest_point(node, leader_epoch, early)
            if start is not None:
                self._restart_at(start)
                self._lacks_newest = True
                if start == _NOTHING:
                    self._append(early)
                return
        try:
            await save_snapshot(node, leader_epoch, self._newest, self.directory)
        except SnapshotNotFoundError as error:
            self._last_failure = error
            raise
        self._restart_at(self._newest)
        self._lacks_newest = False

    async def _oldest_point(self, node: NodeClient, leader_epoch: int, early: PartitionData) -> OffsetAndEpoch | None:
        """Save the snapshot at the start of the leader's log, and return its end offset and epoch; None if not found.

        A log that starts at offset 0 needs no snapshot, so the result is then `_NOTHING`. After a restart, Kafka's
        trimmed log starts at its first segment, where usually no snapshot ends.
        """
        for _, header in iter_headers(whole_batches(early.records or b"")):
            if self._leaders_start > 0:
                for epoch in range(header.leader_epoch, max(0, header.leader_epoch - EPOCHS_TRIED), -1):
                    with suppress(SnapshotNotFoundError):
                        point = OffsetAndEpoch(self._leaders_start, epoch)
                        await save_snapshot(node, leader_epoch, point, self.directory)
                        return point
                return None
            if header.base_offset == 0:
                return _NOTHING
            if not header.is_control:
                # Only LeaderChange records precede this batch, so the state before it is empty.
                point, time_ms = OffsetAndEpoch(header.base_offset, header.leader_epoch), header.base_timestamp_ms
                CheckpointWriter(
                    self.directory, point, last_contained_timestamp_ms=time_ms, timestamp_ms=time_ms
                ).finish()
                return point
            if header.record_count > 1:
                return None
        return None

    def _restart_at(self, point: OffsetAndEpoch) -> None:
        self.start_offset, self.end = point.offset, point
        self._segment = self.directory / segment_name(point.offset)
        self._write(b"", "wb")
        for path in sorted(self.directory.iterdir()):
            if path != self._segment and path.name != checkpoint_name(point):
                path.unlink(missing_ok=True)

    def _append(self, found: PartitionData) -> None:
        data, size = whole_batches(found.records or b""), 0
        offset, epoch = self.end
        if offset < found.high_watermark:
            for position, header in iter_headers(data):
                if header.base_offset != offset:
                    raise FetchError(f"Fetch returned a batch at offset {header.base_offset} instead of {offset}")
                if header.next_offset > found.high_watermark:
                    break
                offset, epoch, size = header.next_offset, header.leader_epoch, position + header.size
                if offset == found.high_watermark:
                    break  # A leader that is deposed during the response may overwrite the rest.
        if not size:
            return
        if self._write(data[:size], "ab") >= SEGMENT_BYTES:
            self._segment = self.directory / segment_name(offset)
            self._check_size()
        self.end = OffsetAndEpoch(offset, epoch)

    def _write(self, data: bytes, mode: str) -> int:
        """Write to the current segment, and return its size."""
        try:
            with open(self._segment, mode, opener=open_private) as file:
                file.write(data)
                return file.tell()
        except OSError as error:
            raise CopyError(f"the copy of the log cannot be written to {self.directory}: {error.strerror}") from error

    def _check_size(self) -> None:
        if len([*self.directory.glob("*.log")]) * SEGMENT_BYTES > COPY_BYTES_MAX:
            raise CopyError(
                f"the copy of the log exceeds {size_text(COPY_BYTES_MAX)}: read the directory of a controller instead"
            )
