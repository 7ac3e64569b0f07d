"""Reads the metadata log over the wire, with Fetch and FetchSnapshot.

The request builders and response readers do no IO. `fetch` and `save_snapshot` use them as an anonymous observer
(replica id −1), which the leader does not track. `LogReader` builds an image from them, and `LogCopy` a directory.
"""

import sys
import tempfile
from collections.abc import Awaitable, Callable, Iterable, Sequence
from itertools import repeat
from pathlib import Path
from typing import Any, Final

from pykraft.client.quorum import NodeClient, NodeRequestError, QuorumFacts
from pykraft.common.address import HostPort
from pykraft.common.written_files import naming
from pykraft.core.image.errors import ReplayError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.replay import apply_values
from pykraft.core.log.batch import Batch, BatchHeader, iter_batches, whole_batches
from pykraft.core.log.checkpoint import checkpoint_name, iter_checkpoint, verify_checkpoint
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.errors import LogError, LogWriteError
from pykraft.core.log.files import open_private
from pykraft.errors import PykraftError
from pykraft.protocol.errors import ErrorCode, ProtocolError, error_name
from pykraft.protocol.message import Message
from pykraft.protocol.messages import fetch_snapshot_request as snapshot_request
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic, ReplicaState
from pykraft.protocol.messages.fetch_response import FetchResponseData, PartitionData, SnapshotId
from pykraft.protocol.messages.fetch_snapshot_request import FetchSnapshotRequestData
from pykraft.protocol.messages.fetch_snapshot_response import FetchSnapshotResponseData, PartitionSnapshot
from pykraft.protocol.metadata_topic import METADATA_TOPIC
from pykraft.protocol.record_frame import decode_record
from pykraft.protocol.uuids import METADATA_TOPIC_ID

FETCH_BYTES: Final = 8 << 20
FETCH_WAIT_MS: Final = 500
SNAPSHOT_BYTES_MAX: Final = 1 << 30
"""The size limit of a snapshot. Downloading a larger one fails."""
SNAPSHOT_RESTARTS_MAX: Final = 5
"""The maximum number of attempts to read the log when the leader keeps deleting the snapshot that is being read."""
REPLICA_STATE_SINCE: Final = 15
"""The version of Fetch that moves the replica id into ReplicaState. Source: FetchRequest.json."""

OnRecord = Callable[[Message, int], None]
"""Called with each metadata record and its offset, in order; the records of a snapshot all have its last offset."""


class FetchError(PykraftError):
    """A Fetch or FetchSnapshot response has an error code, or cannot be used."""

    def __init__(self, message: str, error_code: int = ErrorCode.UNKNOWN_SERVER_ERROR) -> None:
        super().__init__(message)
        self.error_code = error_code
        self.leader_epoch = -1
        """The current leader epoch that the node reported when it rejected a Fetch, or -1."""
        self.addresses: Sequence[str] = ()
        """The leader's address, if the node named it."""


class SnapshotNotFoundError(FetchError):
    """The leader does not have the snapshot, or has deleted it."""


class UnusableLogError(NodeRequestError):
    """The records that were read cannot be replayed or are not the leader's, so a new reader has to start over."""


def no_snapshot_served(node: NodeClient, last_failure: FetchError | None) -> str:
    """Return the error message for a leader from which no attempt to fetch a snapshot has succeeded."""
    detail = "" if last_failure is None else f" (the last failure was: {last_failure})"
    return (
        f"{node.address} deletes its snapshots faster than they can be read, or fails to serve them: try again{detail}"
    )


def fetch_request(
    leader_epoch: int, offset: int, last_epoch: int, *, max_wait_ms: int = 0, **partition_fields: Any
) -> FetchRequestData:
    """Build an anonymous Fetch of the metadata log from `offset`, where the previous record has `last_epoch`."""
    usual: dict[str, Any] = {
        "current_leader_epoch": leader_epoch,
        "fetch_offset": offset,
        "last_fetched_epoch": last_epoch,
        "partition_max_bytes": FETCH_BYTES,
    }
    partition = FetchPartition(**(usual | partition_fields))
    topic = FetchTopic(topic=METADATA_TOPIC, topic_id=METADATA_TOPIC_ID, partitions=[partition])
    return FetchRequestData(max_wait_ms=max_wait_ms, max_bytes=FETCH_BYTES, topics=[topic])


def set_replica(request: FetchRequestData, version: int, replica_id: int, replica_epoch: int = -1) -> None:
    """Set the replica id of a Fetch request, in ReplicaId or in ReplicaState, depending on `version`."""
    if version >= REPLICA_STATE_SINCE:
        request.replica_id, request.replica_state = -1, ReplicaState(replica_id, replica_epoch)
    else:
        request.replica_id, request.replica_state = replica_id, ReplicaState()


def fetch_snapshot_request(
    leader_epoch: int, snapshot: SnapshotId, position: int, max_bytes: int = FETCH_BYTES
) -> FetchSnapshotRequestData:
    """Build an anonymous FetchSnapshot for the chunk at byte `position`."""
    partition = snapshot_request.PartitionSnapshot(
        current_leader_epoch=leader_epoch,
        snapshot_id=snapshot_request.SnapshotId(snapshot.end_offset, snapshot.epoch),
        position=position,
    )
    return FetchSnapshotRequestData(
        max_bytes=max_bytes, topics=[snapshot_request.TopicSnapshot(METADATA_TOPIC, [partition])]
    )


def fetched_partition(response: FetchResponseData) -> PartitionData:
    """Return the partition of a Fetch response, without checking the partition's error code.

    Raises FetchError if the response has a top-level error or no partition.
    """
    partitions = [partition for topic in response.responses for partition in topic.partitions]
    _check("Fetch", response.error_code or (ErrorCode.NONE if partitions else ErrorCode.UNKNOWN_SERVER_ERROR))
    return partitions[0]


def snapshot_chunk(response: FetchSnapshotResponseData) -> PartitionSnapshot:
    """Return the chunk in a FetchSnapshot response. Raises FetchError for any error code."""
    chunks = [chunk for topic in response.topics for chunk in topic.partitions]
    _check("FetchSnapshot", response.error_code or (chunks[0].error_code if chunks else ErrorCode.UNKNOWN_SERVER_ERROR))
    return chunks[0]


def _check(api: str, error_code: int) -> None:
    if error_code:
        kind = SnapshotNotFoundError if error_code == ErrorCode.SNAPSHOT_NOT_FOUND else FetchError
        raise kind(f"{api} failed with {error_name(error_code)}", error_code)


async def download_snapshot(
    fetch_chunk: Callable[[int], Awaitable[PartitionSnapshot]], write: Callable[[bytes], object]
) -> None:
    """Call `fetch_chunk` with one byte position after another, and pass the bytes of the snapshot to `write`.

    Raises FetchError for an empty chunk, and for a snapshot larger than SNAPSHOT_BYTES_MAX.
    """
    position, size = 0, 1
    while position < size:
        chunk = await fetch_chunk(position)
        size, data = chunk.size, chunk.unaligned_records
        if size > SNAPSHOT_BYTES_MAX:
            raise FetchError(f"the snapshot has {size} bytes, and the limit is {SNAPSHOT_BYTES_MAX}")
        if not data:
            raise FetchError(f"FetchSnapshot returned no data at byte {position} of {size}")
        write(data)
        position += len(data)


async def fetch(
    node: NodeClient, leader_epoch: int, offset: int, last_epoch: int, max_wait_ms: int, cluster_id: str | None = None
) -> PartitionData:
    """Send an anonymous Fetch and return its partition. Raises FetchError for any error code."""
    request = fetch_request(leader_epoch, offset, last_epoch, max_wait_ms=max_wait_ms)
    request.cluster_id = cluster_id
    response = await node.ask(request, FetchResponseData)
    partition = fetched_partition(response)
    try:
        _check("Fetch", partition.error_code)
    except FetchError as error:
        error.leader_epoch = partition.current_leader.leader_epoch
        error.addresses = [str(HostPort(each.host, each.port)) for each in response.node_endpoints]
        raise
    return partition


async def save_snapshot(node: NodeClient, leader_epoch: int, snapshot: OffsetAndEpoch, directory: Path) -> Path:
    """Download a snapshot to a file with mode 600, renamed into place when complete. Raises FetchError, LogError."""

    async def fetch_chunk(position: int) -> PartitionSnapshot:
        request = fetch_snapshot_request(leader_epoch, SnapshotId(*snapshot), position)
        try:
            return snapshot_chunk(await node.ask(request, FetchSnapshotResponseData))
        except FetchError as error:
            if error.error_code == ErrorCode.UNKNOWN_SERVER_ERROR:  # Kafka's controller reports a missing snapshot so.
                raise SnapshotNotFoundError(str(error), ErrorCode.SNAPSHOT_NOT_FOUND) from error
            raise

    def write(data: bytes) -> None:
        try:
            with naming(part, also_reads=True), open(part, "ab", opener=open_private) as file:
                file.write(data)
        except OSError as error:  # A caller would take an OSError for one of the connection.
            raise LogWriteError(part, str(error), usable=True) from error

    path = directory / checkpoint_name(snapshot)
    part = path.with_name(f"{path.name}.part")
    try:
        await download_snapshot(fetch_chunk, write)
        verify_checkpoint(part)
        return part.rename(path)
    finally:
        part.unlink(missing_ok=True)


def replay_snapshot(batches: Iterable[Batch], snapshot: SnapshotId, on_record: OnRecord | None = None) -> MetadataImage:
    """Build the image from the batches of a snapshot. Raises ProtocolError, ReplayError."""
    image, offset = MetadataImage(), snapshot.end_offset - 1
    for batch in batches:
        if batch.header.is_control:
            continue
        if on_record is None:
            apply_values(image, batch.values, repeat(offset), snapshot.epoch)
        else:
            for value in batch.values:
                message = decode_record(value).message
                image.apply(message, offset, snapshot.epoch)
                on_record(message, offset)
    image.offset, image.epoch = offset, snapshot.epoch
    return image


class LogReader:
    """Reads the committed metadata log from the quorum leader.

    Each `read` continues at `next_offset`, where the previous one ended, even with another leader. A reader cannot be
    used again after an error of `read`.
    """

    def __init__(self, on_record: OnRecord) -> None:
        self._on_record = on_record
        self.image = MetadataImage()
        self.next_offset, self._epoch = 0, 0
        self.epoch_start_offset = 0
        """The first offset of the latest leader epoch, or the end of the snapshot if that is later."""
        self.first_batches: list[BatchHeader] = []
        """The header of the first fetched batch of each leader epoch. Loading a snapshot clears the list."""
        self.batch: BatchHeader | None = None
        """The header of the batch that is being passed to `on_record`, or None while a snapshot is being read."""
        self.snapshot_end_offset = 0

    async def read(self, node: NodeClient, facts: QuorumFacts) -> MetadataImage:
        """Fetch the log up to `facts.high_watermark`, and return the metadata image.

        A later call may modify the same image. Raises NodeRequestError.
        """
        if facts.high_watermark < 0:  # The log would seem empty.
            raise NodeRequestError(
                f"{node.address} was just elected and does not know what is committed yet: try again"
            )
        last_failure = None
        for _attempt in range(SNAPSHOT_RESTARTS_MAX):
            try:
                while self.next_offset < facts.high_watermark:
                    await self._fetch(node, facts.leader_epoch, facts.high_watermark)
                return self.image
            except FetchError as error:
                if error.error_code != ErrorCode.SNAPSHOT_NOT_FOUND:
                    raise NodeRequestError(f"the metadata log of {node.address} cannot be read: {error}") from error
                last_failure = error
        raise NodeRequestError(no_snapshot_served(node, last_failure))

    async def read_uncommitted(self, node: NodeClient, leader_epoch: int) -> None:
        """Send one Fetch, which waits for new records, and apply them even if they are not committed yet.

        Raises NodeRequestError. The reader stays usable unless that is an UnusableLogError.
        """
        try:
            await self._fetch(node, leader_epoch, sys.maxsize)
        except FetchError as error:
            raise NodeRequestError(f"the metadata log of {node.address} cannot be read: {error}") from error

    async def _fetch(self, node: NodeClient, leader_epoch: int, end_offset: int) -> None:
        try:
            partition = await fetch(node, leader_epoch, self.next_offset, self._epoch, FETCH_WAIT_MS)
            if partition.snapshot_id.epoch >= 0:
                await self._load_snapshot(node, leader_epoch, partition.snapshot_id)
            elif partition.diverging_epoch.epoch >= 0:
                raise UnusableLogError(f"the metadata log of {node.address} was truncated while it was read: try again")
            else:
                self._apply(partition.records or b"", end_offset)
        except (LogError, ProtocolError, ReplayError) as error:
            raise UnusableLogError(f"the metadata log of {node.address} cannot be replayed: {error}") from error

    def _apply(self, data: bytes, high_watermark: int) -> None:
        for batch in iter_batches(whole_batches(data)):
            header = self.batch = batch.header
            if header.leader_epoch != self._epoch:
                self.epoch_start_offset = header.base_offset
            if not self.first_batches or self.first_batches[-1].leader_epoch != header.leader_epoch:
                self.first_batches.append(header)
            for offset, value in enumerate(batch.values, header.base_offset):
                if offset >= high_watermark or offset < self.next_offset:
                    continue
                if header.is_control:
                    self.image.offset, self.image.epoch = offset, header.leader_epoch
                else:
                    message = decode_record(value).message
                    self.image.apply(message, offset, header.leader_epoch)
                    self._on_record(message, offset)
            # The rest of a partly committed batch is read the next time.
            self.next_offset = min(header.next_offset, high_watermark)
            self._epoch = header.leader_epoch

    async def _load_snapshot(self, node: NodeClient, leader_epoch: int, snapshot: SnapshotId) -> None:
        with tempfile.TemporaryDirectory(prefix="pykraft-") as directory:
            end = OffsetAndEpoch(snapshot.end_offset, snapshot.epoch)
            path = await save_snapshot(node, leader_epoch, end, Path(directory))
            self.batch = None
            self.image = replay_snapshot(iter_checkpoint(path), snapshot, self._on_record)
        self.next_offset, self._epoch = snapshot.end_offset, snapshot.epoch
        self.epoch_start_offset = self.snapshot_end_offset = snapshot.end_offset
        self.first_batches = []


async def read_image(node: NodeClient, facts: QuorumFacts, on_record: OnRecord) -> MetadataImage:
    """Fetch the leader's log up to `facts.high_watermark`, and return the metadata image. Raises NodeRequestError."""
    return await LogReader(on_record).read(node, facts)
