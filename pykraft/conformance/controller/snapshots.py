"""C-SNP: FetchSnapshot, for brokers that are far behind."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from itertools import product
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from pykraft.client.metadata_log import FETCH_BYTES, fetch_request, fetch_snapshot_request
from pykraft.common.polling import async_poll
from pykraft.conformance.case import (
    Group,
    Level,
    SkippedError,
    expect,
    expect_errors,
    expect_rejection,
    if_possible,
    omit,
    on,
    only,
    require,
)
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.metadata_log import AFTER_FIRST_RECORD, MetadataLog, metadata_partition
from pykraft.conformance.controller.quorum_requests import describe, expect_leader_endpoint, fetch, fetch_from, log_end
from pykraft.conformance.controller.rejections import other_cluster_ids
from pykraft.conformance.controller.rounds import in_rounds
from pykraft.conformance.controller.target import RETRY_S, Controller
from pykraft.conformance.controller.workload import write_all_kinds
from pykraft.core.image.errors import ReplayError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import BrokerRegistration, ControllerRegistration, PartitionRegistration
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_response import SnapshotId
from pykraft.protocol.messages.fetch_snapshot_request import FetchSnapshotRequestData
from pykraft.protocol.messages.fetch_snapshot_response import FetchSnapshotResponseData

GROUP: Final = Group[Controller]("C-SNP", "FetchSnapshot", runs=in_rounds)

CHUNKS: Final = 5
COMPARED_MAX: Final = 100_000
ENDPOINTS_SINCE_VERSION: Final = 1
MISSING_SNAPSHOT: Final = SnapshotId(end_offset=2**40, epoch=1)
ACCEPTED: Final = on("FetchSnapshot", change={"error_code": "NONE", "topics": {"partitions": {"error_code": "NONE"}}})
FILLING_PARTITIONS: Final = 100


async def latest(controller: Controller) -> SnapshotId:
    """Return the id of the controller's latest snapshot, as Fetch reports it. Raises SkippedError if there is none."""
    for offset in (0, 1):  # Releases before 3.9 send the log from offset 0, if it is there.
        partition = await fetch(controller, fetch_request(controller.log.leader_epoch, offset, 0))
        if partition.snapshot_id.epoch >= 0:
            return partition.snapshot_id
    raise SkippedError("this controller has written no snapshot yet")


async def error_of(controller: Controller, request: FetchSnapshotRequestData) -> int:
    """Send the request and return the top-level error code, or else the partition's."""
    response = await controller.send(request)
    return int(response.error_code or only(only(response.topics).partitions).error_code)


@GROUP.case(
    "C-SNP-01",
    Level.MUST,
    "FetchSnapshot with a wrong ClusterId gets INCONSISTENT_CLUSTER_ID",
    rule="The quorum leader must reject a FetchSnapshot with the ClusterId of another cluster with a top-level error. "
    "The error should be INCONSISTENT_CLUSTER_ID.",
    apis="FetchSnapshot",
    source="KafkaRaftClientSnapshotTest.testFetchSnapshotRequestClusterIdValidation",
    mutant=ACCEPTED,
)
async def another_cluster(controller: Controller) -> None:
    snapshots = [MISSING_SNAPSHOT]
    with if_possible("a snapshot"):
        snapshots.append(await latest(controller))
    for snapshot, position, cluster_id in product(snapshots, (0, 1), await other_cluster_ids(controller)):
        request = fetch_snapshot_request(controller.log.leader_epoch, snapshot, position)
        request.cluster_id, request.replica_id = cluster_id, controller.observer_id if controller.is_varied else -1
        expect_rejection(await controller.send(request), ErrorCode.INCONSISTENT_CLUSTER_ID)


@GROUP.case(
    "C-SNP-02",
    Level.SHOULD,
    "FetchSnapshot of a snapshot that does not exist gets SNAPSHOT_NOT_FOUND",
    rule="The quorum leader should respond to a FetchSnapshot for a snapshot that it does not have with "
    "SNAPSHOT_NOT_FOUND.",
    apis="FetchSnapshot, Fetch v13+",
    source="KafkaRaftClientSnapshotTest.testFetchSnapshotRequestMissingSnapshot",
    mutant=ACCEPTED,
)
async def missing(controller: Controller) -> None:
    request = fetch_snapshot_request(controller.log.leader_epoch, MISSING_SNAPSHOT, 0)
    found = {"a missing snapshot": await error_of(controller, request)}
    expect_errors(dict.fromkeys(found, ErrorCode.SNAPSHOT_NOT_FOUND), found)


@GROUP.case(
    "C-SNP-03",
    Level.SHOULD,
    "FetchSnapshot with a wrong leader epoch, topic or partition gets the matching error",
    rule="The quorum leader should reject a FetchSnapshot with FENCED_LEADER_EPOCH for a lower leader epoch, "
    "UNKNOWN_LEADER_EPOCH for a higher one, and UNKNOWN_TOPIC_OR_PARTITION for anything but the metadata "
    "partition.",
    apis="DescribeQuorum, FetchSnapshot",
    source="KafkaRaftClientSnapshotTest.testFetchSnapshotRequestWithOlderEpoch",
    mutant=ACCEPTED,
)
async def wrong_requests(controller: Controller) -> None:
    epoch = (await describe(controller)).leader_epoch
    wanted = {
        "a stale epoch": ErrorCode.FENCED_LEADER_EPOCH,
        "a newer epoch": ErrorCode.UNKNOWN_LEADER_EPOCH,
        "another topic": ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        "another partition": ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    }
    requests = {label: fetch_snapshot_request(epoch, MISSING_SNAPSHOT, 0) for label in wanted}
    requests["a stale epoch"].topics[0].partitions[0].current_leader_epoch -= 1
    requests["a newer epoch"].topics[0].partitions[0].current_leader_epoch += 1
    requests["another topic"].topics[0].name = "another"
    requests["another partition"].topics[0].partitions[0].partition = 1
    expect_errors(wanted, {label: await error_of(controller, request) for label, request in requests.items()})


@GROUP.case(
    "C-SNP-05",
    Level.MUST,
    "a snapshot fetched in chunks equals the snapshot fetched in one response",
    rule="The quorum leader must serve a snapshot in chunks from any Position, each with its Position and SnapshotId, "
    "and the chunks must add up to the bytes of the whole snapshot.",
    apis="FetchSnapshot, Fetch v13+",
    source="KafkaRaftClientSnapshotTest.testPartialFetchSnapshotRequestAsLeader",
    mutant=on("FetchSnapshot", nth=2, change={"topics": {"partitions": {"position": 0}}}),
)
async def in_chunks(controller: Controller) -> None:
    snapshot = await latest(controller)
    whole = await controller.log.read_snapshot(snapshot)
    chunks = await controller.log.read_snapshot(snapshot, max(1, len(whole) // CHUNKS))
    require(chunks == whole, "snapshot in chunks", f"the same {len(whole)} bytes", f"{len(chunks)} different bytes")
    for position, max_bytes in (
        (len(whole) - 1, 100),
        (len(whole) // 2, 1),
        (1, len(whole)),
        (1, 7),
        (0, len(whole) - 1),
    ):
        send = await controller.new_sender()
        response = await send(fetch_snapshot_request(controller.log.leader_epoch, snapshot, position, max_bytes))
        chunk = metadata_partition(response.topics)
        expect(chunk, error_code=ErrorCode.NONE, position=position, size=len(whole))
        is_part = chunk.unaligned_records and whole.startswith(chunk.unaligned_records, position)
        require(is_part, f"chunk at position {position}", "the snapshot's bytes from there", "other bytes, or none")


@GROUP.case(
    "C-SNP-06",
    Level.SHOULD,
    "a Position outside the snapshot gets POSITION_OUT_OF_RANGE",
    rule="The quorum leader should reject a FetchSnapshot whose Position is negative, or at or beyond the snapshot's "
    "size, with POSITION_OUT_OF_RANGE.",
    apis="FetchSnapshot, Fetch v13+",
    source="KafkaRaftClientSnapshotTest.testFetchSnapshotRequestWithInvalidPosition",
    mutant=ACCEPTED,
)
async def outside(controller: Controller) -> None:
    snapshot = await latest(controller)
    size = len(await controller.log.read_snapshot(snapshot))
    positions = {"Position at the snapshot's size": size, "Position -1": -1}
    codes = {
        label: await error_of(controller, fetch_snapshot_request(controller.log.leader_epoch, snapshot, position))
        for label, position in positions.items()
    }
    expect_errors(dict.fromkeys(positions, ErrorCode.POSITION_OUT_OF_RANGE), codes)


@GROUP.case(
    "C-SNP-07",
    Level.MUST,
    "a Fetch at the end offset of the snapshot gets neither SnapshotId nor DivergingEpoch",
    rule="The quorum leader must accept a Fetch at the end offset and epoch of its snapshot, without sending the "
    "replica to a snapshot again or making it truncate.",
    apis="Fetch v13+",
    source="KafkaRaftClientSnapshotTest.testFetchRequestAtLogStartOffsetWithValidEpoch",
    mutant=on("Fetch", nth=2, change={"responses": {"partitions": {"snapshot_id": {"end_offset": 1, "epoch": 1}}}}),
)
async def continues_after_snapshot(controller: Controller) -> None:
    snapshot = await latest(controller)
    request = fetch_from(controller, controller.log.leader_epoch, snapshot.end_offset, snapshot.epoch)
    response = await fetch(controller, request)
    expect(response, error_code=ErrorCode.NONE)
    is_redirected = response.snapshot_id.epoch >= 0 or response.diverging_epoch.epoch >= 0
    require(
        not is_redirected,
        "Fetch response",
        "no SnapshotId or DivergingEpoch",
        {"snapshotId": response.snapshot_id, "divergingEpoch": response.diverging_epoch},
    )


@GROUP.case(
    "C-SNP-08",
    Level.MUST,
    "a snapshot has the same metadata as the records that it replaces",
    rule="Loading a snapshot must give the same features, nodes, topics, configs, quotas, ACLs, credentials and "
    "producer ids as replaying the log up to the snapshot's end offset.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, FetchSnapshot, Fetch v13+",
    source="SnapshotEmitter.maybeEmit; MetadataImage.write",
    mutant=on("FetchSnapshot", change={"topics": {"partitions": {"unaligned_records": "", "size": 0}}}),
)
async def same_metadata(controller: Controller) -> None:
    if controller.is_varied:
        return  # The first round has all kinds of metadata already.
    await latest(controller)
    await controller.log.read()
    brokers = await controller.live_brokers(1)
    await write_all_kinds(controller)
    snapshot, epoch = await _next_snapshot(controller, brokers), controller.log.leader_epoch
    log, loaded = MetadataLog(controller.send, epoch, AFTER_FIRST_RECORD), MetadataLog(controller.send, epoch)
    if snapshot.end_offset > COMPARED_MAX:
        raise SkippedError(f"the snapshot covers more than {COMPARED_MAX} records")
    await log.read()
    if log.snapshot is not None:  # The suite may have followed the log since an earlier snapshot.
        log = controller.log
        await log.read()
    if not log.records or (log.snapshot is not None and log.snapshot.end_offset >= snapshot.end_offset):
        raise SkippedError("the records that the snapshot covers are deleted")
    replayed = MetadataImage()
    for record in log.records:
        if record.offset < snapshot.end_offset:
            with suppress(ReplayError):  # C-LOG-10 reports it.
                replayed.apply(record.message, record.offset, record.epoch)
    await loaded.load(snapshot)
    wanted, found = _contents(replayed), _contents(loaded.image)
    different = [part for part in wanted if wanted[part] != found[part]]  # Their values may be secret.
    require(
        not different, "snapshot's", dict.fromkeys(different, "as in the log"), dict.fromkeys(different, "different")
    )


async def _next_snapshot(controller: Controller, brokers: Sequence[Broker]) -> SnapshotId:
    """Write a few kilobytes of metadata to trigger a snapshot, and return its id, or the previous one if none comes."""
    end_offset, _ = await log_end(controller)
    for _ in range(2):
        await controller.topic(*[brokers] * FILLING_PARTITIONS)
        snapshot = await async_poll(
            partial(latest, controller),
            controller.settings.quiet_s,
            until=lambda found: found.end_offset >= end_offset,
            interval_s=RETRY_S,
        )
        if snapshot.end_offset >= end_offset:
            return snapshot
    omit(
        "a snapshot of each kind of metadata",
        SkippedError("set metadata.log.max.record.bytes.between.snapshots to 5000"),
    )
    return snapshot


def _in_order(node: BrokerRegistration | ControllerRegistration) -> BrokerRegistration | ControllerRegistration:
    """Return a registration with sorted features, listeners and directories, since snapshots may reorder them."""
    name = attrgetter("name")
    if isinstance(node, BrokerRegistration):
        node = replace(node, directories=tuple(sorted(node.directories)))
    return replace(
        node, features=tuple(sorted(node.features, key=name)), listeners=tuple(sorted(node.listeners, key=name))
    )


def _with_sorted_sets(state: PartitionRegistration) -> PartitionRegistration:
    sets = "isr", "elr", "adding_replicas", "removing_replicas"
    return replace(state, **{name: tuple(sorted(getattr(state, name))) for name in sets})


def _contents(image: MetadataImage) -> dict[str, object]:
    """Return the parts of an image to compare. A snapshot has neither registration offsets nor producer id owners."""
    return {
        "features": image.features,
        "brokers": {key: replace(_in_order(each), registration_offset=0) for key, each in image.brokers.items()},
        "controllers": {key: _in_order(each) for key, each in image.controllers.items()},
        "topics": {
            name: (topic.id, {index: _with_sorted_sets(state) for index, state in topic.partitions.items()})
            for name, topic in image.topics_by_name.items()
        },
        "configs": {key: configs for key, configs in image.configs.items() if configs},
        "quotas": image.client_quotas,
        "producer ids": image.producer_ids.next_producer_id,
        "ACLs": image.acls,
        "SCRAM credentials": image.scram,
        "delegation tokens": image.delegation_tokens,
    }


@GROUP.case(
    "C-SNP-09",
    Level.MUST,
    "a FetchSnapshot response has CurrentLeader and the leader's endpoint",
    rule="A FetchSnapshot response must have CurrentLeader, and from v1 on also NodeEndpoints with an address of the "
    "quorum leader that accepts connections.",
    apis="FetchSnapshot, Fetch v13+",
    source="RaftUtil.singletonFetchSnapshotResponse; KIP-853",
    mutant=on("FetchSnapshot", change={"topics": {"partitions": {"current_leader": {"leader_id": -1}}}}),
)
async def names_the_leader(controller: Controller) -> None:
    snapshot = await latest(controller)
    for chunk in (0, FETCH_BYTES), (0, 1), (1, 1), (1, FETCH_BYTES):
        response = await controller.send(fetch_snapshot_request(controller.log.leader_epoch, snapshot, *chunk))
        await _expect_leader(controller, response)
    for epoch, named in (controller.log.leader_epoch - 1, snapshot), (controller.log.leader_epoch, MISSING_SNAPSHOT):
        response = await controller.send(fetch_snapshot_request(epoch, named, 0))
        if not response.error_code:  # Kafka fails to encode these responses, as C-SNP-02 and C-SNP-03 show.
            await _expect_leader(controller, response)


async def _expect_leader(controller: Controller, response: FetchSnapshotResponseData) -> None:
    leader = metadata_partition(response.topics).current_leader
    expect(leader, leader_id=controller.quorum.leader_id, leader_epoch=controller.log.leader_epoch)
    if controller.version(ApiKey.FETCH_SNAPSHOT) >= ENDPOINTS_SINCE_VERSION:
        await expect_leader_endpoint(controller, response.node_endpoints)
