"""Reads the metadata log of the controller under test as an anonymous observer, and checks every response."""

from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

import trio

from pykraft.client.metadata_log import (
    FETCH_BYTES,
    FetchError,
    download_snapshot,
    fetch_request,
    fetch_snapshot_request,
)
from pykraft.conformance.case import FailedError, SkippedError, expect, only, require
from pykraft.conformance.controller.batches import read_batches
from pykraft.conformance.needs import Need
from pykraft.core.image.errors import ReplayError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.log.batch import Batch, BatchHeader
from pykraft.core.log.errors import CorruptBatchError
from pykraft.core.log.irregular import Irregularity
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.message import Message
from pykraft.protocol.messages.fetch_response import PartitionData, SnapshotId
from pykraft.protocol.messages.fetch_snapshot_response import PartitionSnapshot
from pykraft.protocol.metadata_topic import METADATA_TOPIC
from pykraft.protocol.record_frame import decode_record
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.unregister_broker_record import UnregisterBrokerRecord
from pykraft.protocol.uuids import METADATA_TOPIC_ID

LOG: Final = Need(ApiKey.FETCH, 13)
"""The versions of Fetch with topic ids, in which the metadata log can be read."""
UNREADABLE: Final = "the metadata log cannot be read with Fetch"
AFTER_FIRST_RECORD: Final = (1, 1)
"""The fetch position that gets records, not a SnapshotId, as long as the log starts at offset 0."""

_TOPIC: Final = {"topic_id": METADATA_TOPIC_ID, "topic_name": METADATA_TOPIC, "name": METADATA_TOPIC}
_PARTITION: Final = {"partition_index": 0, "index": 0}
"""The fields that identify the metadata partition. Each type of response has some of them."""


def metadata_partition(topics: Sequence[Any]) -> Any:
    """Return the only partition of a response. Raises FailedError unless it is the metadata partition."""
    topic = only(topics)
    partition = only(topic.partitions)
    for struct, names in ((topic, _TOPIC), (partition, _PARTITION)):
        expect(struct, **{name: value for name, value in names.items() if hasattr(struct, name)})
    return partition


@dataclass(frozen=True, slots=True)
class Record:
    """A metadata record with its offset, leader epoch and version."""

    offset: int
    epoch: int
    message: Message
    version: int


def _decoded(value: bytes) -> tuple[Message, int]:
    """Return a record and its version. Raises ProtocolError, and SkippedError for an unknown metadata.version."""
    message, version = decode_record(value)
    if (
        isinstance(message, FeatureLevelRecord)
        and message.name == FEATURE_NAME
        and (level := message.feature_level) not in list(MetadataVersion)
    ):
        cause = f"a FeatureLevelRecord has metadata.version {level}, which this release of pykraft does not know"
        raise SkippedError(cause, cause=cause)
    return message, version


class MetadataLog:
    """Fetches a controller's metadata log, and keeps the committed records and the resulting metadata image.

    `snapshot` is the last snapshot that was loaded, if any; each of its records is given the snapshot's last offset.
    `batches` are the batches after it, and `control_batches` the control batches among them. For each kind of deviation
    from what Kafka writes, `irregularities` describes the first occurrence, and `counts` has the total.
    """

    def __init__(
        self,
        send: Callable[[Message], Awaitable[Any]],
        leader_epoch: int,
        start: tuple[int, int] = (0, 0),
        on_read: Callable[[], None] = lambda: None,
    ) -> None:
        """Prepare to read the log from `start`: the first offset to fetch, and the epoch of the record before it.

        `on_read` is called each time that the log has been read up to the high watermark.
        """
        self._on_read = on_read
        self.leader_epoch = leader_epoch
        self.snapshot: SnapshotId | None = None
        self.batches: list[BatchHeader] = []
        self.control_batches: list[Batch] = []
        self.records: list[Record] = []
        self.image = MetadataImage()
        self.irregularities: dict[Irregularity, str] = {}
        self.counts = Counter[Irregularity]()
        self.first_unreplayable: str | None = None
        """The type of the first record that does not fit the metadata before it."""
        self._send = send
        self._reading = trio.Lock()
        self.end_offset, self._last_epoch = start

    async def read(self) -> Sequence[Record]:
        """Read up to the high watermark, and return the new records. Raises FailedError, SkippedError.

        If the controller responds with a snapshot, all records of the snapshot count as new.
        """
        try:
            async with self._reading:
                records = await self._read()
        except FailedError as failure:
            failure.cause = failure.cause or UNREADABLE
            raise
        self._on_read()
        return records

    async def _read(self) -> Sequence[Record]:
        known = len(self.records)
        while True:
            partition = await self.fetch()
            before = self.end_offset
            try:
                if partition.snapshot_id.epoch >= 0:
                    await self.load(partition.snapshot_id)
                    known = 0
                else:
                    self._append(partition)
            except (CorruptBatchError, ProtocolError) as error:
                raise FailedError("records that can be decoded", str(error), "metadata log") from error
            if self.end_offset >= partition.high_watermark or self.end_offset == before:
                return self.records[known:]

    async def fetch(self) -> PartitionData:
        """Send one Fetch, and retry it if the leader has begun a new epoch. Raises FailedError."""
        response = await self._send(fetch_request(self.leader_epoch, self.end_offset, self._last_epoch))
        expect(response, error_code=ErrorCode.NONE)
        partition: PartitionData = metadata_partition(response.responses)
        epoch = partition.current_leader.leader_epoch
        if partition.error_code == ErrorCode.FENCED_LEADER_EPOCH and epoch > self.leader_epoch:
            self.leader_epoch = epoch
            return await self.fetch()
        expect(partition, error_code=ErrorCode.NONE)
        return partition

    def _append(self, partition: PartitionData) -> None:
        for batch in read_batches(partition.records or b"", self._note):
            header = batch.header
            if header.next_offset > partition.high_watermark:
                return
            is_inside = not self.batches and header.base_offset < self.end_offset < header.next_offset
            follows = header.base_offset == self.end_offset and header.leader_epoch >= self._last_epoch
            wanted = f"a batch at offset {self.end_offset} of epoch {self._last_epoch} or later"
            require(
                follows or is_inside, "next batch", wanted, f"offset {header.base_offset}, epoch {header.leader_epoch}"
            )
            # Otherwise every later Fetch would name this epoch and be rejected, failing all cases that read the log.
            require(
                header.leader_epoch <= self.leader_epoch,
                "partitionLeaderEpoch of a batch",
                f"{self.leader_epoch} at most",
                header.leader_epoch,
            )
            if header.is_control:
                self.control_batches.append(batch)
            else:
                for offset, decoded in enumerate([*map(_decoded, batch.values)], header.base_offset):
                    self._apply(Record(offset, header.leader_epoch, *decoded))
            self.batches.append(header)
            self.end_offset, self._last_epoch = header.next_offset, header.leader_epoch

    def _apply(self, record: Record) -> None:
        try:
            self.image.apply(record.message, record.offset, record.epoch)
        except ReplayError as error:  # A broker logs the fault and goes on (MetadataBatchLoader.handleBatch).
            self._note(Irregularity.REPLAY, str(error))
            message = record.message
            self.first_unreplayable = self.first_unreplayable or type(message).__name__
            if isinstance(message, UnregisterBrokerRecord) and (broker := self.image.brokers.get(message.broker_id)):
                # A broker removes the registration without comparing the epochs (ClusterDelta.replay).
                self.image.apply(UnregisterBrokerRecord(broker.id, broker.epoch), record.offset, record.epoch)
        self.records.append(record)

    def _note(self, kind: Irregularity, actual: str) -> None:
        self.irregularities.setdefault(kind, actual)
        self.counts[kind] += 1

    async def load(self, snapshot: SnapshotId) -> None:
        """Replace the records and the image with those of a snapshot, and drop the batches. Raises FailedError."""
        data = await self.read_snapshot(snapshot)
        try:
            batches = [each for each in read_batches(data, self._note) if not each.header.is_control]
            decoded = [_decoded(value) for batch in batches for value in batch.values]
        except (CorruptBatchError, ProtocolError) as error:
            raise FailedError("records that can be decoded", str(error), "snapshot") from error
        self.image, self.records, self.snapshot = MetadataImage(), [], snapshot
        self.batches, self.control_batches = [], []
        for each in decoded:
            self._apply(Record(snapshot.end_offset - 1, snapshot.epoch, *each))
        self.end_offset, self._last_epoch = snapshot.end_offset, snapshot.epoch

    async def read_snapshot(self, snapshot: SnapshotId, chunk_bytes: int = FETCH_BYTES) -> bytes:
        """Return the bytes of a snapshot, fetched in chunks. Raises FailedError."""

        async def fetch_chunk(position: int) -> PartitionSnapshot:
            response = await self._send(fetch_snapshot_request(self.leader_epoch, snapshot, position, chunk_bytes))
            expect(response, error_code=ErrorCode.NONE)
            chunk: PartitionSnapshot = metadata_partition(response.topics)
            expect(chunk, error_code=ErrorCode.NONE, position=position)
            expect(chunk.snapshot_id, end_offset=snapshot.end_offset, epoch=snapshot.epoch)
            return chunk

        data = bytearray()
        try:
            await download_snapshot(fetch_chunk, data.extend)
        except FetchError as error:
            raise FailedError("the whole snapshot", str(error), "FetchSnapshot") from error
        return bytes(data)
