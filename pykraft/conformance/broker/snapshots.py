"""B-SNP: how a new broker fetches a metadata snapshot when the log no longer starts at offset 0."""

from __future__ import annotations

from typing import Any, Final

from pykraft.conformance.broker.cluster import PEER_ID
from pykraft.conformance.broker.mutants import gives_up
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, on, own_check, require
from pykraft.journal.request import Request
from pykraft.log.checkpoint import list_checkpoints
from pykraft.log.epochs import OffsetAndEpoch
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_response import SnapshotId
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY

GROUP: Final = Group[Broker]("B-SNP", "metadata snapshots")

CHUNK_BYTES: Final = 1_000
PARTITIONS: Final = 100
"""Enough to trigger a snapshot, and for the snapshot to have several chunks."""


async def begins_with_snapshot(broker: Broker) -> tuple[Topic, OffsetAndEpoch]:
    """Make the controller respond as if its log began at its latest snapshot, until the case ends.

    The controller sends the snapshot in small chunks. Returns a topic in the snapshot, and the snapshot id.
    """
    await broker.cluster.peer()
    topic = await Topic.create_on(broker, [PEER_ID], partitions=PARTITIONS)
    offset = await broker.controller.read(lambda image: image.offset)
    directory = broker.controller.data_directory / METADATA_DIRECTORY

    def written() -> OffsetAndEpoch | None:
        latest = max(list_checkpoints(directory), default=OffsetAndEpoch(0, 0))
        return latest if latest.offset > offset else None

    snapshot = await broker.until(written, "a snapshot of the controller", broker.settings.start_timeout_s)

    def change(request: Request, response: Any) -> None:
        requested = request.message.topics[0].partitions[0]
        for partition in (each for topic in response.responses for each in topic.partitions):
            if not partition.error_code and requested.fetch_offset < snapshot.offset:
                partition.snapshot_id = SnapshotId(snapshot.offset, snapshot.epoch)
                partition.records = b""

    def in_chunks(request: Request) -> None:
        request.message.max_bytes = CHUNK_BYTES

    broker.on("Fetch", change=change, times=None)
    broker.on("FetchSnapshot", change_request=in_chunks, times=None)
    return topic, snapshot


async def starts(broker: Broker, topic: Topic, snapshot: OffsetAndEpoch) -> None:
    """Start a broker without data; wait until it has loaded the snapshot and fetches from its end.

    Raises FailedError.
    """
    await broker.restart(log_dirs=broker.new_directory())
    with own_check():
        await broker.serving()
    fetches = [each.message.topics[0].partitions[0] for each in broker.requests.sent("Fetch")]
    behind = next((each for each in fetches if each.fetch_offset >= snapshot.offset), fetches[-1])
    found = behind.fetch_offset, behind.last_fetched_epoch
    require(
        found == snapshot,
        "first Fetch after the snapshot",
        f"a Fetch from offset {snapshot.offset}, epoch {snapshot.epoch}",
        found,
    )
    await topic.shown(leader_id=PEER_ID)


@GROUP.case(
    "B-SNP-02", Level.MUST, "the broker fetches a snapshot in chunks, and then the log from the snapshot's end offset",
    rule="When a Fetch response has a SnapshotId, a broker must fetch that snapshot chunk by chunk, each from the "
    "position after the last, load it, and then fetch the log from the snapshot's end offset and epoch.",
    apis="Metadata v10+",
    source="KafkaRaftClient.handleFetchSnapshotResponse",
    mutant=on("FetchSnapshot", nth=2, drop=True), symptom="unfences the broker",
)  # fmt: skip
async def chunks(broker: Broker) -> None:
    topic, snapshot = await begins_with_snapshot(broker)
    await starts(broker, topic, snapshot)
    position = 0
    for request in broker.requests.sent("FetchSnapshot"):
        requested = request.message.topics[0].partitions[0]
        found = requested.snapshot_id.end_offset, requested.snapshot_id.epoch, requested.position
        require(
            found == (*snapshot, position),
            "snapshotId and position of FetchSnapshot",
            f"position {position} of {snapshot}",
            found,
        )
        position += len(request.response.topics[0].partitions[0].unaligned_records)


@GROUP.case(
    "B-SNP-03", Level.MUST, "the broker starts over after SNAPSHOT_NOT_FOUND",
    rule="When FetchSnapshot gets SNAPSHOT_NOT_FOUND, a broker must return to Fetch and load the snapshot that the "
    "next Fetch response names.",
    apis="Metadata v10+",
    source="KafkaRaftClientSnapshotTest.testFetchSnapshotResponseMissingSnapshot",
    mutant=gives_up("FetchSnapshot", "SNAPSHOT_NOT_FOUND"), symptom="unfences the broker",
)  # fmt: skip
async def gone(broker: Broker) -> None:
    def change(_: Request, response: Any) -> None:
        partition = response.topics[0].partitions[0]
        partition.error_code, partition.unaligned_records = ErrorCode.SNAPSHOT_NOT_FOUND, b""

    topic, snapshot = await begins_with_snapshot(broker)
    broker.on("FetchSnapshot", change=change)
    await starts(broker, topic, snapshot)


@GROUP.case(
    "B-SNP-04", Level.MUST, "the broker completes a snapshot after the connection closes between two chunks",
    rule="When the connection closes during a snapshot, a broker must reconnect and complete the snapshot, from its "
    "position or from the start.",
    apis="Metadata v10+",
    source="KafkaRaftClient.buildFetchSnapshotRequest",
    mutant=gives_up("FetchSnapshot", ""), symptom="unfences the broker",
)  # fmt: skip
async def cut(broker: Broker) -> None:
    topic, snapshot = await begins_with_snapshot(broker)
    broker.on("FetchSnapshot", nth=2, close=True)
    await starts(broker, topic, snapshot)
