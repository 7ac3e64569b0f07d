"""Commits offsets to one partition of `__consumer_offsets`, and keeps `Offsets` in step with that partition."""

from __future__ import annotations

from collections.abc import Mapping

from pykraft.broker.coordinator.records import KeyAndValue
from pykraft.broker.groups.offsets import NO_PRODUCER, Commit, Marker, Offsets, PartitionName
from pykraft.broker.groups.offsets_topic import OffsetRecord, encode_record
from pykraft.broker.groups.writer import Writer, coordinator_errors
from pykraft.broker.storage.record_batch import read_marker
from pykraft.log.batch import BatchHeader, read_header
from pykraft.protocol.messages.offset_commit_key import OffsetCommitKey
from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue


class OffsetManager:
    """A committed offset becomes visible when the high watermark has passed it, and a deletion at once."""

    def __init__(self, writer: Writer, *, is_new_coordinator: bool) -> None:
        self._writer, self._is_new_coordinator = writer, is_new_coordinator
        self._offsets = Offsets()

    @property
    def current(self) -> Offsets:
        """The offsets as of the high watermark."""
        self._offsets.advance(self._writer.partition.log.high_watermark)
        return self._offsets

    def load(self, header: BatchHeader, batch: bytes, records: Mapping[int, OffsetRecord]) -> None:
        """Apply a batch that the log had when this broker became its leader. `records` are by their offsets."""
        self.on_batch(batch)
        for position, (key, value) in records.items():
            if value is None:
                self._offsets.forget(key.group, [(key.topic, key.partition)])
            else:
                self._offsets.add(Commit(position, key.group, (key.topic, key.partition), value, header.producer_id))
        self._offsets.advance(header.next_offset)

    def on_batch(self, batch: bytes) -> None:
        """Note the markers, which the transaction coordinators write."""
        if (header := read_header(batch)).is_control and (marker := read_marker(batch)) is not None:
            self._offsets.add(Marker(header.base_offset, marker.producer_id, marker.is_commit))

    def committed(self, group_id: str) -> Mapping[PartitionName, OffsetCommitValue]:
        """Return the committed offsets of a group."""
        return self.current.committed(group_id)

    async def unstable(self, group_id: str) -> set[PartitionName]:
        """Return the partitions whose offsets of a group are about to change. Raises ApiError.

        The coordinator of Kafka 4 waits for the writes that are not replicated, and so names only transactions.
        """
        if not self._is_new_coordinator:
            return self.current.pending(group_id)
        if self.current.pending(group_id):
            await self._writer.wait_replicated(self._writer.partition.log.end_offset)
        return self.current.in_transactions(group_id)

    async def commit(
        self, group_id: str, offsets: Mapping[PartitionName, OffsetCommitValue], producer: tuple[int, int] | None
    ) -> None:
        """Write offsets, and wait until the ISR has them. Raises ApiError.

        With a producer's id and epoch, they count only once that producer's transaction commits.
        """
        records = [offset_record(group_id, name, value) for name, value in offsets.items()]
        end_offset = self._writer.append(records, producer)
        for position, (name, value) in enumerate(offsets.items(), end_offset - len(offsets)):
            self.current.add(Commit(position, group_id, name, value, producer[0] if producer else NO_PRODUCER))
        await self._writer.wait_replicated(end_offset)


def offset_record(group_id: str, name: PartitionName, value: OffsetCommitValue | None) -> KeyAndValue:
    """Return the record of an offset, or of its deletion. Raises ApiError."""
    with coordinator_errors():
        return encode_record(OffsetRecord(OffsetCommitKey(group_id, *name), value))
