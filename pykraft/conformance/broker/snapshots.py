"""B-SNP: how a new broker fetches a metadata snapshot when the log no longer starts at offset 0."""

import sys
from collections.abc import Sequence
from itertools import cycle
from typing import Any, Final

from pykraft.conformance.broker.cluster import PEER_ID
from pykraft.conformance.broker.feed import partition_of
from pykraft.conformance.broker.mutants import gives_up
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.broker.topic import Topic, by_topic
from pykraft.conformance.case import Group, Level, expect, on, own_check, require
from pykraft.core.log.checkpoint import list_checkpoints
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.journal.request import Request
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_response import SnapshotId
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY

GROUP: Final = Group[Broker]("B-SNP", "metadata snapshots")

CHUNK_BYTES: Final = (1_000, 7, 1_500, 600)
PARTITIONS: Final = 30
"""The partitions per topic: enough to trigger a snapshot, and for the snapshot to have several chunks."""


class Snapshots:
    """Makes the controller direct a new broker to a snapshot, and send that snapshot in uneven chunks.

    `named` lists the snapshots to offer, in order. `gone_from` maps a snapshot to a byte position: when the broker
    reaches that position, the snapshot disappears and Fetch offers the next one.
    """

    def __init__(self, broker: Broker) -> None:
        self.named: list[OffsetAndEpoch] = []
        self.gone_from: dict[OffsetAndEpoch, int] = {}
        self.partitions: list[Topic] = []
        self._broker, self._sizes = broker, cycle(CHUNK_BYTES)
        broker.on("Fetch", change=self._name, times=None)
        broker.on("FetchSnapshot", change_request=self._limit, change=self._lose, times=None)

    def _name(self, request: Request, response: Any) -> None:
        for partition in (partition for topic in response.responses for partition in topic.partitions):
            if self.named and not partition.error_code and partition_of(request).fetch_offset < self.named[0].offset:
                partition.snapshot_id, partition.records = SnapshotId(*self.named[0]), b""

    def _limit(self, request: Request) -> None:
        request.message.max_bytes = next(self._sizes)

    def _lose(self, request: Request, response: Any) -> None:
        snapshot, position = _requested(request)
        if snapshot in self.gone_from and position >= self.gone_from[snapshot]:
            self.gone_from[snapshot] = 0
            self.named = [other for other in self.named if other != snapshot]
            partition = response.topics[0].partitions[0]
            partition.error_code, partition.unaligned_records = ErrorCode.SNAPSHOT_NOT_FOUND, b""

    async def write(self) -> OffsetAndEpoch:
        """Create two topics, and wait for a snapshot that has them. Raises FailedError."""
        broker = self._broker
        before = await broker.controller.read(lambda image: image.offset)
        self.partitions += await Topic.create_several(broker, [[PEER_ID]] * PARTITIONS, [[PEER_ID]] * PARTITIONS)
        directory = broker.controller.data_directory / METADATA_DIRECTORY

        def written() -> OffsetAndEpoch | None:
            latest = max(list_checkpoints(directory), default=OffsetAndEpoch(0, 0))
            return latest if latest.offset > before + 2 * PARTITIONS else None

        return await broker.until(written, "a snapshot of the controller", broker.settings.start_timeout_s)

    async def expect_start(self) -> None:
        """Restart the broker with an empty log directory, and check that it loads the snapshot. Raises FailedError."""
        await self._broker.restart(log_dirs=self._broker.new_directory())
        with own_check():
            await self._broker.serving()
        await self.expect_loaded()

    async def expect_loaded(self) -> None:
        """Check that the broker has loaded the last offered snapshot, and resumed fetching at its end offset.

        Raises FailedError.
        """
        broker, snapshot = self._broker, self.named[-1]
        await (await Topic.create(broker)).shown(leader_id=broker.id)
        await broker.next("FetchSnapshot")
        following = await broker.next("Fetch", broker.requests.sent("FetchSnapshot")[-1])
        expect(partition_of(following), fetch_offset=snapshot.offset, last_fetched_epoch=snapshot.epoch)
        for topic in by_topic(self.partitions):
            entry = await topic[0].metadata()
            for partition in topic:
                expect(partition.entry_in(entry), leader_id=PEER_ID)


def _requested(request: Request) -> tuple[OffsetAndEpoch, int]:
    partition = request.message.topics[0].partitions[0]
    return OffsetAndEpoch(partition.snapshot_id.end_offset, partition.snapshot_id.epoch), partition.position


def _expect_chunks(requests: Sequence[Request], snapshot: OffsetAndEpoch) -> None:
    """Check that each FetchSnapshot continues after the last chunk. After a lost response, it may also start over."""
    positions = {0}
    for request in requests:
        named, position = _requested(request)
        if request.errors:
            continue
        expected = f"position {max(positions)} of {snapshot}"
        is_right = named == snapshot and position in positions
        require(is_right, "snapshotId and position of FetchSnapshot", expected, f"position {position} of {named}")
        if request.answer is None:
            positions.add(0)
        else:
            positions = {position + len(request.response.topics[0].partitions[0].unaligned_records)}


@GROUP.case(
    "B-SNP-02",
    Level.MUST,
    "the broker fetches a snapshot in chunks, and then the log from the snapshot's end offset",
    rule="When a Fetch response has a SnapshotId, a broker must fetch that snapshot chunk by chunk, each from the "
    "position after the last, load it, and then fetch the log from the snapshot's end offset and epoch.",
    apis="Metadata v10+",
    source="KafkaRaftClient.handleFetchSnapshotResponse",
    mutant=on("FetchSnapshot", nth=2, drop=True),
    symptom="unfences the broker",
)
async def chunks(broker: Broker) -> None:
    await broker.kill()
    snapshots = Snapshots(broker)
    snapshots.named = [await snapshots.write()]
    await broker.fail_over()  # The snapshot's epoch is not the leader's.
    await snapshots.expect_start()
    _expect_chunks(broker.requests.sent("FetchSnapshot"), snapshots.named[0])
    # The running broker falls behind a second snapshot, which replaces its metadata.
    removed = await Topic.create(broker)
    await removed.shown()
    away = broker.on("Fetch", close=True, times=sys.maxsize)  # A rule with a limit precedes those without.
    latest = await broker.fired(away)
    await removed.delete()
    snapshots.named = [await snapshots.write()]
    away.remove()
    await snapshots.expect_loaded()
    _expect_chunks(broker.requests.sent("FetchSnapshot", latest), snapshots.named[0])
    await removed.expect_unknown()


@GROUP.case(
    "B-SNP-03",
    Level.MUST,
    "the broker starts over after SNAPSHOT_NOT_FOUND",
    rule="When FetchSnapshot gets SNAPSHOT_NOT_FOUND, a broker must return to Fetch and load the snapshot that the "
    "next Fetch response names.",
    apis="Metadata v10+",
    source="KafkaRaftClientSnapshotTest.testFetchSnapshotResponseMissingSnapshot",
    mutant=gives_up("FetchSnapshot", "SNAPSHOT_NOT_FOUND"),
    symptom="unfences the broker",
)
async def gone(broker: Broker) -> None:
    await broker.kill()
    snapshots = Snapshots(broker)
    first, second, third = snapshots.named = [await snapshots.write() for _ in range(3)]
    snapshots.gone_from = {first: 0, second: max(CHUNK_BYTES)}
    await snapshots.expect_start()
    requests = broker.requests.sent("FetchSnapshot")
    rejected = [request for request in requests if "SNAPSHOT_NOT_FOUND" in request.errors]
    missing = {_requested(request)[0] for request in rejected}
    require(missing == snapshots.gone_from.keys(), "missing snapshots that FetchSnapshot has named", 2, len(missing))
    _expect_chunks(broker.requests.sent("FetchSnapshot", rejected[-1]), third)


@GROUP.case(
    "B-SNP-04",
    Level.MUST,
    "the broker completes a snapshot after the connection closes between two chunks",
    rule="When the connection closes during a snapshot, a broker must reconnect and complete the snapshot, from its "
    "position or from the start.",
    apis="Metadata v10+",
    source="KafkaRaftClient.buildFetchSnapshotRequest",
    mutant=gives_up("FetchSnapshot", ""),
    symptom="unfences the broker",
)
async def cut(broker: Broker) -> None:
    await broker.kill()
    snapshots = Snapshots(broker)
    snapshots.named = [await snapshots.write()]
    broker.on("FetchSnapshot", close=True)
    broker.on("FetchSnapshot", close=True, times=3, when=lambda request: _requested(request)[1] > 0)
    broker.on("FetchSnapshot", truncate=100, when=lambda request: _requested(request)[1] > max(CHUNK_BYTES))
    await snapshots.expect_start()
    _expect_chunks(broker.requests.sent("FetchSnapshot"), snapshots.named[0])
