"""Commits offsets to one partition of `__consumer_offsets`, and keeps `Offsets` in step with that partition."""

from collections.abc import Collection, Mapping

from pykraft.broker.coordinator.records import KeyAndValue
from pykraft.broker.groups.offsets import NO_PRODUCER, Commit, Deletion, Marker, Offsets, PartitionName
from pykraft.broker.groups.offsets_topic import OffsetRecord, encode_record
from pykraft.broker.groups.writer import Writer, coordinator_errors
from pykraft.broker.storage.record_batch import read_marker
from pykraft.core.controller.errors import ApiError, default_error
from pykraft.core.log.batch import BatchHeader, read_header
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.offset_commit_key import OffsetCommitKey
from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue


class OffsetManager:
    """Stores and reads the committed offsets in one partition of `__consumer_offsets`.

    A commit becomes visible when the high watermark has passed it. A deletion is visible at once to later writes, and
    in Kafka 3 also to readers; in Kafka 4 readers see it once it is replicated.
    """

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        self._offsets = Offsets()
        self._for_readers = Offsets() if writer.is_new_coordinator else self._offsets
        self._views = {self._offsets, self._for_readers}

    @property
    def current(self) -> Offsets:
        """The groups' committed offsets as of the high watermark. Deletions apply even before they are replicated."""
        self._advance(self._writer.partition.log.high_watermark)
        return self._offsets

    def _advance(self, high_watermark: int) -> None:
        for each in self._views:
            each.advance(high_watermark)

    def _add(self, entry: Commit | Marker | Deletion) -> None:
        for each in self._views:
            each.add(entry)

    def load(self, header: BatchHeader, batch: bytes, records: Mapping[int, OffsetRecord]) -> None:
        """Replay a batch while loading the partition. `records` has the batch's offset records by log offset."""
        self.on_batch(batch)
        for position, (key, value) in records.items():
            if value is None:
                self._add(Deletion(position, key.group, [(key.topic, key.partition)]))
            else:
                self._add(Commit(position, key.group, (key.topic, key.partition), value, header.producer_id))
        self._advance(header.next_offset)

    def on_batch(self, batch: bytes) -> None:
        """Record the transaction marker in an appended batch, if it has one."""
        if (header := read_header(batch)).is_control and (marker := read_marker(batch)) is not None:
            self._add(Marker(header.base_offset, marker.producer_id, marker.is_commit))

    def forget(self, group_id: str, names: Collection[PartitionName]) -> None:
        """Delete the offsets whose tombstones were just appended."""
        self.current.forget(group_id, names)
        if self._for_readers is not self._offsets:
            self._for_readers.add(Deletion(self._writer.partition.log.end_offset - 1, group_id, names))

    def committed(self, group_id: str) -> Mapping[PartitionName, OffsetCommitValue]:
        """Return a group's committed offsets that are visible to OffsetFetch."""
        self._advance(self._writer.partition.log.high_watermark)
        return self._for_readers.committed(group_id)

    async def unstable(self, group_id: str) -> set[PartitionName]:
        """Return the partitions for which a group has pending offset commits. Raises ApiError NOT_COORDINATOR.

        Kafka 4's coordinator first waits for unreplicated writes, so it reports only offsets in open transactions.
        """
        if not self._writer.is_new_coordinator:
            return self.current.pending(group_id)
        try:
            await self._writer.wait_stored()
        except ApiError as error:
            raise default_error(ErrorCode.NOT_COORDINATOR) from error
        return self.current.in_transactions(group_id)

    async def commit(
        self, group_id: str, offsets: Mapping[PartitionName, OffsetCommitValue], producer: tuple[int, int] | None
    ) -> None:
        """Write a group's offset commits, and wait until the ISR has them. Raises ApiError.

        If `producer` (id, epoch) is given, the offsets take effect only when its transaction commits. If replication
        fails, Kafka 3's coordinator discards the commit from memory, although the next coordinator may load it from the
        log.
        """
        if not offsets:
            await self._writer.wait_stored()
            return
        self._advance(self._writer.partition.log.high_watermark)
        records = [offset_record(group_id, name, value) for name, value in offsets.items()]
        end_offset = self._writer.append(records, producer)
        positions = range(end_offset - len(offsets), end_offset)
        for position, (name, value) in zip(positions, offsets.items(), strict=True):
            self._add(Commit(position, group_id, name, value, producer[0] if producer else NO_PRODUCER))
        try:
            await self._writer.wait_replicated(end_offset)
        except ApiError:
            if not self._writer.is_new_coordinator:
                self._offsets.withdraw(positions)
            raise


def offset_record(group_id: str, name: PartitionName, value: OffsetCommitValue | None) -> KeyAndValue:
    """Return the record of an offset, or of its deletion. Raises ApiError."""
    with coordinator_errors():
        return encode_record(OffsetRecord(OffsetCommitKey(group_id, *name), value))
