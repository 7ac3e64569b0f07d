"""B-SNP: how a new broker reads a snapshot of the metadata, where the log no longer begins at 0."""

from __future__ import annotations

from typing import Any, Final

from pykraft.conformance.broker.mutants import gives_up
from pykraft.conformance.broker.target import PEER_ID, Broker
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, on, require
from pykraft.journal.request import Request
from pykraft.log.checkpoint import list_checkpoints
from pykraft.log.epochs import OffsetAndEpoch
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_response import SnapshotId
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY

GROUP: Final = Group[Broker]("B-SNP", "snapshots of the metadata")

PIECE_BYTES: Final = 1_000
PARTITIONS: Final = 100
"""Enough to be more than a piece, and for a snapshot to be due."""


async def begins_with_snapshot(broker: Broker) -> tuple[Topic, OffsetAndEpoch]:
    """Have the controller answer as if its log began with its latest snapshot, which it sends in small pieces, until
    the case ends; and a topic that is in it."""
    await broker.peer()
    topic = await Topic.create_on(broker, [PEER_ID], partitions=PARTITIONS)
    offset = await broker.controller.read(lambda image: image.offset)
    directory = broker.controller.data_directory / METADATA_DIRECTORY

    def written() -> OffsetAndEpoch | None:
        latest = max(list_checkpoints(directory), default=OffsetAndEpoch(0, 0))
        return latest if latest.offset > offset else None

    snapshot = await broker.until(written, "the controller writes a snapshot", broker.settings.start_timeout_s)

    def change(request: Request, response: Any) -> None:
        asked = request.message.topics[0].partitions[0]
        for partition in (each for topic in response.responses for each in topic.partitions):
            if not partition.error_code and asked.fetch_offset < snapshot.offset:
                partition.snapshot_id = SnapshotId(snapshot.offset, snapshot.epoch)
                partition.records = b""

    def in_pieces(request: Request) -> None:
        request.message.max_bytes = PIECE_BYTES

    broker.on("Fetch", change=change, times=None)
    broker.on("FetchSnapshot", change_request=in_pieces, times=None)
    return topic, snapshot


async def starts(broker: Broker, topic: Topic, snapshot: OffsetAndEpoch) -> None:
    """Wait until a new broker has read the snapshot and goes on behind it. Raises FailedError."""
    await broker.restart(log_dirs=broker.new_directory())
    await broker.serving()
    fetches = [each.message.topics[0].partitions[0] for each in broker.sent("Fetch")]
    behind = next(each for each in fetches if each.fetch_offset >= snapshot.offset)
    found = behind.fetch_offset, behind.last_fetched_epoch
    require(found == snapshot, f"a Fetch from offset {snapshot.offset}, epoch {snapshot.epoch}", found)
    await topic.shown(leader_id=PEER_ID)


@GROUP.case(
    "B-SNP-02", Level.MUST, "it reads the snapshot piece by piece, and goes on where that ends",
    source="KafkaRaftClient.handleFetchSnapshotResponse", mutant=on("FetchSnapshot", nth=2, drop=True),
)  # fmt: skip
async def pieces(broker: Broker) -> None:
    topic, snapshot = await begins_with_snapshot(broker)
    await starts(broker, topic, snapshot)
    position = 0
    for request in broker.sent("FetchSnapshot"):
        asked = request.message.topics[0].partitions[0]
        found = asked.snapshot_id.end_offset, asked.snapshot_id.epoch, asked.position
        require(found == (*snapshot, position), f"position {position} of {snapshot}", found)
        position += len(request.response.topics[0].partitions[0].unaligned_records)


@GROUP.case(
    "B-SNP-03", Level.MUST, "it starts over when the snapshot is gone",
    source="KafkaRaftClientSnapshotTest.testFetchSnapshotResponseMissingSnapshot",
    mutant=gives_up("FetchSnapshot", "SNAPSHOT_NOT_FOUND"),
)  # fmt: skip
async def gone(broker: Broker) -> None:
    def change(_: Request, response: Any) -> None:
        partition = response.topics[0].partitions[0]
        partition.error_code, partition.unaligned_records = ErrorCode.SNAPSHOT_NOT_FOUND, b""

    topic, snapshot = await begins_with_snapshot(broker)
    broker.on("FetchSnapshot", change=change)
    await starts(broker, topic, snapshot)


@GROUP.case(
    "B-SNP-04", Level.MUST, "it goes on when the connection is cut between two pieces",
    source="KafkaRaftClient.buildFetchSnapshotRequest", mutant=gives_up("FetchSnapshot", ""),
)  # fmt: skip
async def cut(broker: Broker) -> None:
    topic, snapshot = await begins_with_snapshot(broker)
    broker.on("FetchSnapshot", nth=2, close=True)
    await starts(broker, topic, snapshot)
