"""Writes snapshots of the metadata when Kafka would, without blocking the writer, and removes old ones.

Source: metadata/src/main/java/org/apache/kafka/image/publisher/SnapshotGenerator.java, SnapshotEmitter.java;
raft/src/main/java/org/apache/kafka/raft/KafkaRaftClient.java (the cleaner).
"""

import logging
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from typing import Final

import trio

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.result import ControlRecord
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.snapshot import SnapshotCursor, UnwritableMetadataError
from pykraft.core.log.checkpoint import CheckpointWriter, checkpoint_name
from pykraft.core.log.disk import DiskOperation, DiskStep
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.errors import LogError, OffsetOutOfRangeError
from pykraft.core.log.metadata_log import MetadataLog
from pykraft.protocol.record_frame import ApiMessageAndVersion, encode_record
from pykraft.server.writer import Writer

log = logging.getLogger(__name__)

CHECK_INTERVAL_MS: Final = 500
CLEAN_INTERVAL_MS: Final = 60_000
CHUNK_RECORDS: Final = 500


class Snapshots:
    """Writes a node's snapshots and removes old ones, in the task `run`.

    `control_records(offset)` returns the quorum's control records for a snapshot that ends at `offset`. `now_ms` is the
    wall clock, in ms since 1970; trio's clock decides when a snapshot is due.
    """

    def __init__(
        self,
        writer: Writer,
        opened: MetadataLog,
        config: ControllerConfig,
        now_ms: Callable[[], int],
        control_records: Callable[[int], Sequence[ControlRecord]] = lambda _: (),
    ) -> None:
        self._control_records = control_records
        self._writer = writer
        self._log = opened
        self._config = config
        self._now_ms = now_ms
        self._cursor: SnapshotCursor | None = None
        self._takeovers_at_begin = 0
        self._last_bytes = 0
        self._last_s = 0.0
        writer.subscribe(self._add_delta)

    async def run(self) -> None:
        """Write snapshots when due, until cancelled. A failure is logged, and does not stop later snapshots."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._clean)
            self._reset()
            while True:
                await trio.sleep(CHECK_INTERVAL_MS / 1000)
                reason = self._due()
                if reason is None or not await self._writer.read(self._begin):
                    continue
                self._reset()
                assert self._cursor is not None
                try:
                    with closing(self._cursor):
                        await self._write(reason)
                except (LogError, OSError, UnwritableMetadataError) as error:
                    log.error("The snapshot was not written: %s", error)
                finally:
                    self._cursor = None

    def _reset(self) -> None:
        self._last_bytes, self._last_s = self._log.appended_bytes, trio.current_time()

    def _due(self) -> str | None:
        """Return the reason why a snapshot is due, worded as in Kafka's log, or None."""
        bytes_max = self._config.metadata_log_max_record_bytes_between_snapshots
        interval_ms = self._config.metadata_log_max_snapshot_interval_ms
        appended = self._log.appended_bytes - self._last_bytes
        if appended >= bytes_max:
            return f"we have replayed at least {bytes_max} bytes"
        if appended and interval_ms and trio.current_time() - self._last_s >= interval_ms / 1000:
            return f"we have waited at least {interval_ms // 60_000} minute(s)"
        return None

    def _begin(self, image: MetadataImage) -> bool:
        """Begin a snapshot of the image, and return True.

        Returns False for an empty image, or during a transaction, which may still be aborted.
        """
        if image.in_transaction or image.offset < 0:
            return False
        self._cursor, self._takeovers_at_begin = SnapshotCursor(image), self._writer.takeovers
        return True

    def _add_delta(self, image: MetadataImage, delta: MetadataDelta) -> None:
        if self._cursor is not None:
            self._cursor.add_delta(delta)

    async def _write(self, reason: str) -> None:
        cursor = self._cursor
        assert cursor is not None
        point = OffsetAndEpoch(cursor.offset + 1, cursor.epoch)
        if point in self._log.snapshots or point.offset < self._log.start_offset:
            return
        log.info("Creating new KRaft snapshot file %s because %s.", checkpoint_name(point), reason)
        control_records = self._control_records(point.offset)
        try:
            file = await trio.to_thread.run_sync(self._log.begin_snapshot, point, self._now_ms(), control_records)
        except ValueError, OffsetOutOfRangeError:
            if point.offset >= self._log.start_offset:
                raise
            return  # The leader's snapshot has replaced the log meanwhile.
        try:
            while records := await self._take(cursor):
                await self._on_disk(DiskStep.SNAPSHOT, partial(_append, file, records))
            if self._cursor is cursor:
                await self._on_disk(DiskStep.SNAPSHOT, partial(self._log.add_snapshot, file))
                log.info("Successfully wrote snapshot %s of %d bytes", checkpoint_name(point), file.size)
        finally:
            file.abandon()

    async def _take(self, cursor: SnapshotCursor) -> list[ApiMessageAndVersion]:
        """Return the next chunk of snapshot records.

        It is empty at the end, or if a leader change cancels the snapshot.
        """

        def take(image: MetadataImage) -> list[ApiMessageAndVersion] | None:
            # A standby may have applied the first record of its own epoch before it takes over.
            has_new_leader = image.epoch != cursor.epoch or self._writer.takeovers != self._takeovers_at_begin
            if image is not cursor.image or has_new_leader:
                # Not all changes are published when an image is loaded again, or when a new leader takes over with it.
                self._cursor = None
                return []
            return None if image.in_transaction else cursor.take(image, CHUNK_RECORDS)

        while True:
            await trio.lowlevel.checkpoint()
            records = await self._writer.read(take)
            if records is not None:
                return records
            await trio.sleep(CHECK_INTERVAL_MS / 1000)

    async def _clean(self) -> None:
        while True:
            await trio.sleep(CLEAN_INTERVAL_MS / 1000)
            await self.clean()

    async def clean(self) -> None:
        """Remove the old snapshots that exceed the retention size or time."""
        config, now_ms = self._config, self._now_ms()
        removed: list[OffsetAndEpoch] = []

        def clean() -> None:
            removed.extend(
                self._log.clean(
                    retention_bytes=config.metadata_max_retention_bytes,
                    retention_ms=config.metadata_max_retention_ms,
                    now_ms=now_ms,
                )
            )

        try:
            await self._on_disk(DiskStep.DELETE, clean)
        except (LogError, OSError) as error:
            log.error("Old snapshots were not removed: %s", error)
            return
        for snapshot in removed:
            log.info("Removed snapshot %s: the log now starts at %d", checkpoint_name(snapshot), self._log.start_offset)

    async def _on_disk(self, step: DiskStep, perform: Callable[[], None]) -> None:
        await trio.to_thread.run_sync(self._log.disk, DiskOperation(step, self._log.directory), perform)


def _append(file: CheckpointWriter, records: Sequence[ApiMessageAndVersion]) -> None:
    file.append([encode_record(record.message, record.version) for record in records])
