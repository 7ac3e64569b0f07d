"""The metadata log of a controller that is judged, read as an observer without an id."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from pykraft.conformance.case import FailedError, expect, only, require
from pykraft.image.errors import ReplayError
from pykraft.image.metadata_image import MetadataImage
from pykraft.log.batch import Batch, BatchHeader, iter_batches
from pykraft.log.errors import CorruptBatchError
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.message import Message
from pykraft.protocol.messages import fetch_snapshot_request as snapshot_request
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic
from pykraft.protocol.messages.fetch_response import PartitionData, SnapshotId
from pykraft.protocol.metadata_topic import METADATA_TOPIC
from pykraft.protocol.record_frame import decode_record
from pykraft.protocol.uuids import METADATA_TOPIC_ID

FETCH_BYTES: Final = 8 << 20
AFTER_FIRST_RECORD: Final = (1, 1)
"""Where a replica is not sent to a snapshot while the log goes back to its beginning."""

_TOPIC: Final = {"topic_id": METADATA_TOPIC_ID, "topic_name": METADATA_TOPIC, "name": METADATA_TOPIC}
_PARTITION: Final = {"partition_index": 0, "index": 0}
"""The fields that name it, of which each answer has others."""


def fetch_request(
    leader_epoch: int, offset: int, last_epoch: int, *, max_wait_ms: int = 0, **fields: Any
) -> FetchRequestData:
    """A Fetch of what follows on `offset`, before which stands a record of `last_epoch`.

    `fields` of its partition are other than usual.
    """
    wanted: dict[str, Any] = {
        "current_leader_epoch": leader_epoch, "fetch_offset": offset, "last_fetched_epoch": last_epoch,
        "partition_max_bytes": FETCH_BYTES,
    }  # fmt: skip
    topic = FetchTopic(
        topic=METADATA_TOPIC, topic_id=METADATA_TOPIC_ID, partitions=[FetchPartition(**(wanted | fields))]
    )
    return FetchRequestData(max_wait_ms=max_wait_ms, max_bytes=FETCH_BYTES, topics=[topic])


def snapshot_piece_request(
    leader_epoch: int, snapshot: SnapshotId, position: int, max_bytes: int = FETCH_BYTES
) -> snapshot_request.FetchSnapshotRequestData:
    """A FetchSnapshot from the byte at `position` on."""
    partition = snapshot_request.PartitionSnapshot(
        current_leader_epoch=leader_epoch,
        snapshot_id=snapshot_request.SnapshotId(snapshot.end_offset, snapshot.epoch),
        position=position,
    )
    topic = snapshot_request.TopicSnapshot(METADATA_TOPIC, [partition])
    return snapshot_request.FetchSnapshotRequestData(max_bytes=max_bytes, topics=[topic])


def metadata_partition(topics: Sequence[Any]) -> Any:
    """The one partition in an answer, which has to be that of the metadata. Raises FailedError."""
    topic = only(topics)
    partition = only(topic.partitions)
    for struct, names in ((topic, _TOPIC), (partition, _PARTITION)):
        expect(struct, **{name: value for name, value in names.items() if hasattr(struct, name)})
    return partition


@dataclass(frozen=True, slots=True)
class Record:
    """A metadata record with its version, its offset and the epoch of its leader."""

    offset: int
    epoch: int
    message: Message
    version: int


class MetadataLog:
    """What is committed, as far as it was read: the records, and the image that they make.

    `snapshot` is what it begins with, if the log does not go back to offset 0: its records all have the offset before
    its end. `batches` are those that follow, `control_batches` the ones among them that are about the quorum.
    """

    def __init__(
        self, ask: Callable[[Message], Awaitable[Any]], leader_epoch: int, start: tuple[int, int] = (0, 0)
    ) -> None:
        """`start` is the offset to begin at, and the epoch of the record before it."""
        self.leader_epoch = leader_epoch
        self.snapshot: SnapshotId | None = None
        self.batches: list[BatchHeader] = []
        self.control_batches: list[Batch] = []
        self.records: list[Record] = []
        self.image = MetadataImage()
        self._ask = ask
        self.end_offset, self._last_epoch = start

    async def read(self) -> Sequence[Record]:
        """Read on to the end of what is committed; the new records. Raises FailedError."""
        known = len(self.records)
        while True:
            partition = await self.fetch()
            before = self.end_offset
            try:
                if partition.snapshot_id.epoch >= 0:
                    await self.load(partition.snapshot_id)
                else:
                    self._take(partition)
            except (CorruptBatchError, ProtocolError, ReplayError) as error:
                raise FailedError("records that can be read", str(error)) from error
            if self.end_offset >= partition.high_watermark or self.end_offset == before:
                return self.records[known:]

    async def fetch(self, **fields: Any) -> PartitionData:
        """One Fetch at the end of what was read, with other fields of its partition if given. Raises FailedError.

        The leader may have begun another epoch since the last one.
        """
        answer = await self._ask(fetch_request(self.leader_epoch, self.end_offset, self._last_epoch, **fields))
        expect(answer, error_code=ErrorCode.NONE)
        partition: PartitionData = metadata_partition(answer.responses)
        epoch = partition.current_leader.leader_epoch
        if partition.error_code == ErrorCode.FENCED_LEADER_EPOCH and epoch > self.leader_epoch:
            self.leader_epoch = epoch
            return await self.fetch(**fields)
        expect(partition, error_code=ErrorCode.NONE)
        return partition

    def _take(self, partition: PartitionData) -> None:
        for batch in iter_batches(partition.records or b""):
            header = batch.header
            if header.next_offset > partition.high_watermark:
                return
            is_inside = not self.batches and header.base_offset < self.end_offset < header.next_offset
            follows = header.base_offset == self.end_offset and header.leader_epoch >= self._last_epoch
            wanted = f"a batch at offset {self.end_offset} of epoch {self._last_epoch} or later"
            require(follows or is_inside, wanted, f"offset {header.base_offset}, epoch {header.leader_epoch}")
            # Else every later Fetch would be refused for naming this epoch, and all cases that read the log would fail.
            require(header.leader_epoch <= self.leader_epoch, f"a batch of epoch {self.leader_epoch} at most", header)
            if header.is_control:
                self.control_batches.append(batch)
            else:
                for offset, value in enumerate(batch.values, header.base_offset):
                    self._apply(value, offset, header.leader_epoch)
            self.batches.append(header)
            self.end_offset, self._last_epoch = header.next_offset, header.leader_epoch

    def _apply(self, value: bytes, offset: int, epoch: int) -> None:
        message, version = decode_record(value)
        self.image.apply(message, offset, epoch)
        self.records.append(Record(offset, epoch, message, version))

    async def load(self, snapshot: SnapshotId) -> None:
        """Begin with a snapshot. Raises FailedError."""
        data = await self.read_snapshot(snapshot)
        self.image, self.records, self.snapshot = MetadataImage(), [], snapshot
        for batch in iter_batches(data):
            for value in [] if batch.header.is_control else batch.values:
                self._apply(value, snapshot.end_offset - 1, snapshot.epoch)
        self.end_offset, self._last_epoch = snapshot.end_offset, snapshot.epoch

    async def read_snapshot(self, snapshot: SnapshotId, piece_bytes: int = FETCH_BYTES) -> bytes:
        """The bytes of a snapshot, read in pieces. Raises FailedError."""
        data, size = b"", 1
        while len(data) < size:
            answer = await self._ask(snapshot_piece_request(self.leader_epoch, snapshot, len(data), piece_bytes))
            expect(answer, error_code=ErrorCode.NONE)
            piece = metadata_partition(answer.topics)
            expect(piece, error_code=ErrorCode.NONE, position=len(data))
            expect(piece.snapshot_id, end_offset=snapshot.end_offset, epoch=snapshot.epoch)
            require(piece.unaligned_records, f"more of the {piece.size} bytes at {len(data)}", "none")
            size, data = piece.size, data + piece.unaligned_records
        return data
